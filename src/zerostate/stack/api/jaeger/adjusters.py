"""Trace adjusters, as in Jaeger: unique span ids and span warnings."""

from collections.abc import Hashable, Iterator, Sequence
from dataclasses import replace
from operator import itemgetter
from typing import Final, cast

from zerostate.stack.otlp import AnyValue, Attributes, SpanKind, StatusCode
from zerostate.stack.store import SpanOrigin, StoredSpan, Trace, separate_shared_ids
from zerostate.trace_analysis.reading.timed_spans import TimedSpan, parents_first
from zerostate.trace_analysis.timing.clock_skew import (
    MIN_SKEW_NS,
    clock_offsets,
    host_of,
)
from zerostate.units import format_duration

WARNINGS_KEY: Final = "@jaeger@warnings"
"""Attribute in which Jaeger stores a span's warnings, as an array of strings."""

_KEY: Final = itemgetter(0)


def adjusted(trace: Trace) -> Trace:
    """Return `trace` with unique span ids and with warnings on its spans.

    Server spans that share their client's span id get a new id (`separate_shared_ids`).
    A span gets a warning for a missing parent, a duplicate id or suspected clock skew.
    As in Jaeger's default configuration, timestamps are not changed.
    """
    if not trace.omitted_spans and _is_regular(trace):
        return trace
    spans = separate_shared_ids(trace.spans)
    # Resources are slow to compare and to hash, so each clock gets a number.
    origins = {id(stored.origin): stored.origin for stored in spans}
    numbers: dict[Hashable, int] = {}
    clocks = {
        key: numbers.setdefault(_clock(origin), len(numbers))
        for key, origin in origins.items()
    }
    warnings = span_warnings([timed(row, clocks[id(row.origin)]) for row in spans])
    if trace.omitted_spans:
        warnings[0] = *warnings.get(0, ()), truncation_warning(trace)
    return replace(
        trace,
        spans=tuple(
            with_warnings(stored, warnings[index]) if index in warnings else stored
            for index, stored in enumerate(spans)
        ),
    )


def _is_regular(trace: Trace) -> bool:
    """Return whether ids are unique, parents exist and causality holds, as in most traces.

    A span may start after its parent has ended, unless that awaited its response.
    """
    spans = {stored.span.span_id: stored.span for stored in trace.spans}
    return len(spans) == len(trace.spans) and all(
        (parent := spans.get(span.parent_span_id))
        and span.start_ns >= parent.start_ns - MIN_SKEW_NS
        and (
            span.start_ns <= parent.end_ns + MIN_SKEW_NS
            or parent.kind != SpanKind.CLIENT
        )
        for span in spans.values()
        if span.parent_span_id
    )


def marked(trace: Trace) -> Trace:
    """Return `trace` unadjusted, except for a warning on its first span if it is truncated."""
    if not trace.omitted_spans:
        return trace
    first = with_warnings(trace.spans[0], [truncation_warning(trace)])
    return replace(trace, spans=(first, *trace.spans[1:]))


def truncation_warning(trace: Trace) -> str:
    return (
        f"trace is truncated: its latest {trace.omitted_spans:,} spans exceed the memory "
        "limit for query results"
    )


def split_warnings(attributes: Attributes) -> tuple[Attributes, list[str]]:
    """Split span attributes into the ordinary attributes and the warnings."""
    if WARNINGS_KEY not in map(_KEY, attributes):
        return attributes, []
    values = [value for key, value in attributes if key == WARNINGS_KEY]
    rest = tuple(pair for pair in attributes if pair[0] != WARNINGS_KEY)
    return rest, [text for value in values for text in _strings(value)]


def _strings(value: AnyValue) -> list[str]:
    values = value if isinstance(value, tuple) else (value,)
    return [item for item in values if isinstance(item, str)]


def with_warnings(stored: StoredSpan, warnings: Sequence[str]) -> StoredSpan:
    # A re-imported trace already has its warnings.
    rest, existing = split_warnings(stored.span.attributes)
    merged = tuple(dict.fromkeys([*existing, *warnings]))
    return replace(
        stored, span=replace(stored.span, attributes=(*rest, (WARNINGS_KEY, merged)))
    )


def span_warnings(spans: Sequence[TimedSpan]) -> dict[int, tuple[str, ...]]:
    """Return the warnings of the spans that have any, by index. Ids must be bytes."""
    warnings: dict[int, tuple[str, ...]] = {}
    # All spans of a large trace may have the same warning.
    shared: dict[tuple[str, ...], tuple[str, ...]] = {}
    for index, warning in _warnings(spans):
        texts = *warnings.get(index, ()), warning
        warnings[index] = shared.setdefault(texts, texts)
    return warnings


def _warnings(spans: Sequence[TimedSpan]) -> Iterator[tuple[int, str]]:
    by_id: dict[Hashable, int] = {}
    for index, span in enumerate(spans):
        if by_id.setdefault(span.span_id, index) != index:
            yield (index, "duplicate span ID; skipping clock skew detection")
    may_have_skew = False
    for index in by_id.values():
        span = spans[index]
        parent_id = cast("bytes", span.parent_id)
        if parent_id in by_id:
            parent = spans[by_id[parent_id]]
            if span.clock != parent.clock:
                may_have_skew |= (
                    not parent.start_ns <= span.start_ns <= span.end_ns <= parent.end_ns
                )
        elif parent_id:
            missing = f"parent span ID={parent_id.hex()} is not in the trace"
            yield index, f"{missing}; skipping clock skew detection"
    if may_have_skew:
        del by_id  # The traversal builds its own index.
        yield from _skew_warnings(spans)


def _skew_warnings(spans: Sequence[TimedSpan]) -> Iterator[tuple[int, str]]:
    for index, skew_ns in clock_offsets(spans, parents_first(spans)).items():
        if skew_ns:
            off = format_duration(abs(skew_ns))
            off += " behind" if skew_ns > 0 else " ahead"
            warning = f"clock skew suspected: this host's clock seems to be {off}"
            yield index, f"{warning}; times are shown as sent"


def _clock(origin: SpanOrigin) -> Hashable:
    # Many SDKs report no host. Identical resources are most likely one process.
    return host_of(dict(origin.resource.attributes)) or origin.resource


def timed(stored: StoredSpan, clock: int | None = None) -> TimedSpan:
    """Return a span's timestamps and the identity of its clock."""
    span = stored.span
    return TimedSpan(
        span.span_id,
        span.parent_span_id,
        span.start_ns,
        span.end_ns,
        _clock(stored.origin) if clock is None else clock,
        span.kind == SpanKind.CONSUMER,
        span.kind == SpanKind.CLIENT and span.status.code != StatusCode.ERROR,
        span.kind == SpanKind.CLIENT,
    )
