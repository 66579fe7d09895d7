"""A stored trace made ready for people to look at, as Jaeger's adjusters do it."""

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from zerostate.stack.otlp import AnyValue, Attributes, SpanKind
from zerostate.stack.store import StoredSpan, Trace, separate_shared_ids
from zerostate.trace_analysis.clock_skew import (
    TimedSpan,
    clock_offsets,
    host_of,
    parents_first,
)
from zerostate.units import format_duration

WARNINGS_KEY: Final = "@jaeger@warnings"
"""Attribute in which Jaeger keeps a span's warnings, an array of texts."""


def adjusted(trace: Trace) -> Trace:
    """Return `trace` with span ids that are unique and with warnings on its spans.

    Server spans no longer share their client's id (`separate_shared_ids`). A span is
    warned about when its parent is missing, when its id is another span's too, and when
    its host's clock seems to be off; as in Jaeger unless told otherwise, no time is
    changed.
    """
    spans = separate_shared_ids(trace.spans)
    warnings: defaultdict[int, list[str]] = defaultdict(list)
    for index, warning in _warnings(spans):
        warnings[index].append(warning)
    return Trace(
        trace.trace_id,
        tuple(
            _warned(one, warnings[index]) if index in warnings else one
            for index, one in enumerate(spans)
        ),
    )


def split_warnings(attributes: Attributes) -> tuple[Attributes, list[str]]:
    """Return a span's attributes without its warnings, and these."""
    found = [value for key, value in attributes if key == WARNINGS_KEY]
    if not found:
        return attributes, []
    rest = tuple(pair for pair in attributes if pair[0] != WARNINGS_KEY)
    return rest, [text for value in found for text in _texts(value)]


def _texts(value: AnyValue) -> list[str]:
    values = value if isinstance(value, tuple) else (value,)
    return [one for one in values if isinstance(one, str)]


def _warned(one: StoredSpan, warnings: list[str]) -> StoredSpan:
    # A trace that was downloaded and sent back has its warnings already.
    rest, known = split_warnings(one.span.attributes)
    every = tuple(dict.fromkeys([*known, *warnings]))
    return replace(
        one, span=replace(one.span, attributes=(*rest, (WARNINGS_KEY, every)))
    )


def _warnings(spans: tuple[StoredSpan, ...]) -> Iterator[tuple[int, str]]:
    """Yield each warning with the position of its span."""
    by_id: dict[bytes, int] = {}
    for index, one in enumerate(spans):
        if by_id.setdefault(one.span.span_id, index) != index:
            yield (
                index,
                "another span has the same ID, so clock skew was not looked for",
            )
    for index in by_id.values():
        parent_id = spans[index].span.parent_span_id
        if parent_id and parent_id not in by_id:
            missing = f"parent span ID={parent_id.hex()} is not in the trace"
            yield index, f"{missing}, so clock skew was not looked for"
    yield from _skew_warnings([timed(one) for one in spans])


def _skew_warnings(spans: list[TimedSpan]) -> Iterator[tuple[int, str]]:
    for index, skew_ns in clock_offsets(spans, parents_first(spans)).items():
        if skew_ns:
            off = format_duration(abs(skew_ns))
            off += " behind" if skew_ns > 0 else " ahead"
            suspicion = f"clock skew suspected: this host's clock seems to be {off}"
            yield index, f"{suspicion}; times are shown as sent"


def timed(one: StoredSpan) -> TimedSpan:
    """Return the times of a span, and whose clock they are by."""
    span, resource = one.span, one.origin.resource
    return TimedSpan(
        span.span_id,
        span.parent_span_id,
        span.start_ns,
        span.end_ns,
        # Many SDKs name no host. What describes itself alike is most likely one process.
        host_of(dict(resource.attributes)) or resource,
        span.kind == SpanKind.CONSUMER,
    )
