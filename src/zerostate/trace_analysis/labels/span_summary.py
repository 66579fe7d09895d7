"""One-line summaries of spans, and the token usage of a trace."""

import math
import re
from collections.abc import Hashable, Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from zerostate.trace_analysis.labels.readable_names import readable_name
from zerostate.trace_analysis.reading.calls import CallKind, call_of, queue_of
from zerostate.trace_analysis.reading.tables import conventions as keys
from zerostate.trace_analysis.reading.tables.conventions import first_text

MAX_SUMMARY_CHARS: Final = 300

_LABELS: Final = ("input", "output", "cache read", "cache write", "reasoning")
_SCHEME_AND_CREDENTIALS: Final = re.compile(r"\A\w+://(?:[^/?#]*@)?")


class TokenUsage(NamedTuple):
    calls: int
    input_tokens: int
    output_tokens: int
    cache_read_tokens: int = 0
    cache_write_tokens: int = 0
    reasoning_tokens: int = 0


def summary_of(name: str, attributes: Mapping[str, object]) -> str:
    """Return the statement, URL, model, topic or message of a span; empty if it has none.

    The summary is displayed after the span name, so it omits what the name already says.
    """
    name = readable_name(name)
    statement = readable_name(first_text(attributes, *keys.STATEMENT))
    text = statement or _model(name, attributes)
    text = text or _request(name, attributes) or _destination(name, attributes)
    text = text or first_text(attributes, *keys.LOG_MESSAGE)
    text = " ".join(text[: 20 * MAX_SUMMARY_CHARS].split())
    text = "" if text == name else text.removeprefix(f"{name} ")
    if len(text) > MAX_SUMMARY_CHARS:
        return text[: MAX_SUMMARY_CHARS - 1] + "…"
    return text


def template_of(name: str, attributes: Mapping[str, object], *, is_client: bool) -> str:
    """Return a text that is equal for repetitions of a call with different arguments."""
    call = call_of(name, attributes, is_client=is_client)
    if call and call.kind in (CallKind.QUERY, CallKind.HTTP, CallKind.RPC):
        return call.template
    return queue_of(attributes)


def token_usage(
    spans: Iterable[tuple[Hashable, Hashable, Mapping[str, object]]],
) -> TokenUsage | None:
    """Total the tokens of ``(span id, parent id, attributes)``; None if no span has any.

    Agent and framework spans repeat the usage of the model calls below them, so only the
    innermost spans with a usage count.
    """
    parents: dict[Hashable, Hashable] = {}
    usages: dict[Hashable, list[int]] = {}
    for span_id, parent_id, attributes in spans:
        parents[span_id] = parent_id
        if counts := _token_counts(attributes):
            usages[span_id] = [count or 0 for count in counts]
    ancestors: set[Hashable] = set()
    for span_id in usages:
        ancestor = parents[span_id]
        while ancestor in parents and ancestor not in ancestors:
            ancestors.add(ancestor)
            ancestor = parents[ancestor]
    calls = [usage for span_id, usage in usages.items() if span_id not in ancestors]
    if not calls:
        return None
    return TokenUsage(len(calls), *map(sum, zip(*calls, strict=True)))


def _model(name: str, attributes: Mapping[str, object]) -> str:
    model = first_text(attributes, *keys.MODEL)
    tool = first_text(attributes, *keys.TOOL)
    parts = [part for part in (model, tool) if part not in name]
    if counts := _token_counts(attributes):
        parts.append(f"{tokens_text(counts, ' + ')} tokens")
    return ", ".join(parts)


def _token_counts(attributes: Mapping[str, object]) -> list[int | None]:
    """Return the counts in the order of `TokenUsage`; an empty list without a usage."""
    totals = [_count(attributes, k) for k in (keys.INPUT_TOKENS, keys.OUTPUT_TOKENS)]
    if totals == [None, None]:
        return []
    parts = keys.CACHE_READ_TOKENS, keys.CACHE_WRITE_TOKENS, keys.REASONING_TOKENS
    return totals + [_count(attributes, names) for names in parts]


def tokens_text(counts: Sequence[int | None], separator: str) -> str:
    """Format the counts of `TokenUsage`, as in ``900 input (800 cache read), 50 output``."""
    texts = []
    for total, parts in ((0, (2, 3)), (1, (4,))):
        if counts[total] is not None:
            text = f"{counts[total]:,} {_LABELS[total]}"
            details = [f"{counts[at]:,} {_LABELS[at]}" for at in parts if counts[at]]
            texts.append(f"{text} ({', '.join(details)})" if details else text)
    return separator.join(texts)


def _request(name: str, attributes: Mapping[str, object]) -> str:
    method = first_text(attributes, *keys.HTTP_METHOD)
    if not method:
        return ""
    # Only server spans have a path; their host is that of the service itself.
    target = first_text(attributes, *keys.URL_PATH)
    if keys.URL[0] in attributes or not target:
        url = first_text(attributes, *keys.URL)
        target = _SCHEME_AND_CREDENTIALS.sub("", url)
    elif "?" not in target and (query := first_text(attributes, *keys.URL_QUERY)):
        target += f"?{query}"
    if not target or name == f"{method} {target}":
        return ""
    if target.startswith(f"{name.removeprefix(f'{method} ')}?"):
        return target[target.index("?") :]
    return target if method in name.split() else f"{method} {target}"


def _destination(name: str, attributes: Mapping[str, object]) -> str:
    # A bare name could be taken for the service that consumes it.
    queue = queue_of(attributes)
    return f"destination {queue}" if queue and queue not in name.split() else ""


def _count(attributes: Mapping[str, object], names: Iterable[str]) -> int | None:
    for key in names:
        value = attributes.get(key)
        if isinstance(value, str) and re.fullmatch(r"[0-9]{1,18}", value):
            return int(value)
        if isinstance(value, int | float) and 0 <= value < math.inf:
            return int(value)
    return None
