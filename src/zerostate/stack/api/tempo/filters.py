"""Queries that people are still writing, which choose what they are offered next."""

from itertools import pairwise

from zerostate.errors import QuerySyntaxError
from zerostate.stack.traceql import parse
from zerostate.stack.traceql.syntax import Filter, Spans
from zerostate.stack.traceql.tokens import tokens


def finished_part(query: str) -> Spans:
    """Return what selects spans in a query, as far as it can be understood.

    Of ``{ span.a = 1 && span.b = }`` this is the first condition. Where nothing can be
    understood, all spans are selected: an error would only hinder who is typing.
    """
    found = _parsed(query)
    if found is not None:
        return found
    try:
        parts = _conditions(query)
    except QuerySyntaxError:
        return Filter(None)
    understood = [one for one in parts if _parsed(f"{{{one}}}") is not None]
    return _parsed(f"{{{'&&'.join(understood)}}}") or Filter(None)


def _parsed(query: str) -> Spans | None:
    try:
        root = parse(query).root
    except QuerySyntaxError:
        return None
    return root if isinstance(root, Spans) else None


def _conditions(query: str) -> list[str]:
    """Return what stands between braces and ``&&``; nothing if ``||`` is there too."""
    found = list(tokens(query))
    if any(one.text == "||" for one in found):
        return []
    cuts = [one for one in found if one.text in ("{", "&&", "}") or one.kind == "end"]
    parts = (query[a.start + len(a.text) : b.start] for a, b in pairwise(cuts))
    return [one for one in parts if one.strip()]
