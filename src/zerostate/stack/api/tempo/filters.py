"""Lenient parsing of incomplete TraceQL queries, for autocompletion."""

from itertools import pairwise

from zerostate.errors import QuerySyntaxError
from zerostate.stack.traceql import parse
from zerostate.stack.traceql.syntax import Filter, SpansetExpression
from zerostate.stack.traceql.tokens import tokens


def parse_incomplete(query: str) -> SpansetExpression:
    """Return the span selector formed by the valid conditions of `query`.

    For ``{ span.a = 1 && span.b = }`` this is the first condition. If nothing parses,
    all spans are selected, because an error is useless while the user is typing.
    """
    spans = _parsed(query)
    if spans is not None:
        return spans
    try:
        parts = _conditions(query)
    except QuerySyntaxError:
        return Filter(None)
    valid = [part for part in parts if _parsed(f"{{{part}}}") is not None]
    return _parsed(f"{{{'&&'.join(valid)}}}") or Filter(None)


def _parsed(query: str) -> SpansetExpression | None:
    try:
        root = parse(query).root
    except QuerySyntaxError:
        return None
    return root if isinstance(root, SpansetExpression) else None


def _conditions(query: str) -> list[str]:
    """Split `query` at braces and ``&&``; return no conditions if it contains ``||``."""
    query_tokens = list(tokens(query))
    if any(token.text == "||" for token in query_tokens):
        return []
    separators = [
        token
        for token in query_tokens
        if token.text in ("{", "&&", "}") or token.kind == "end"
    ]
    parts = (query[a.start + len(a.text) : b.start] for a, b in pairwise(separators))
    return [part for part in parts if part.strip()]
