"""Selection of segments for retention and compaction."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from zerostate.stack.config.bounds import StoreBounds
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.write.memtable import max_request_bytes
from zerostate.units import NS_PER_S

_WINDOWS: Final = 10
"""Number of compaction windows per retention period. A segment expires with its newest
span, so compacting only within a window limits how long older spans outlive
`StoreBounds.keep_s`."""

_MAX_COLUMNS: Final = 128
"""Maximum attribute columns in a compacted segment, which has the union of its inputs' columns."""


def expired(
    segments: Iterable[Segment],
    bounds: StoreBounds,
    now_ns: int,
    derived_bytes: int = 0,
) -> tuple[list[Segment], list[Segment]]:
    """Return the segments past the retention period, and those over the size limits.

    Age is measured from ingestion, not from span timestamps: client clocks may be
    wrong, and old traces may be imported. The newest segment is never evicted for size,
    since it may have been written under higher limits.
    """
    oldest_ns = now_ns - round(bounds.keep_s * NS_PER_S)
    old: list[Segment] = []
    evicted: list[Segment] = []
    # Incidents are never evicted, but must not displace all spans either.
    spans, size = 0, min(derived_bytes, bounds.max_bytes // 2)
    for segment in sorted(segments, key=_age, reverse=True):
        spans += segment.span_count
        size += segment.file_bytes
        if segment.stored_ns < oldest_ns:
            old.append(segment)
        elif spans > segment.span_count and (
            spans > bounds.max_spans or size > bounds.max_bytes
        ):
            evicted.append(segment)
    return old, evicted


def mergeable(
    segments: Iterable[Segment], bounds: StoreBounds
) -> Iterator[Sequence[Segment]]:
    """Yield groups of two or more segments that are small enough to compact."""
    group: list[Segment] = []
    for segment in sorted(segments, key=_age):
        if not _can_merge([*group, segment], bounds):
            if len(group) > 1:
                yield group
            group = []
        group.append(segment)
    if len(group) > 1:
        yield group


def _can_merge(group: Sequence[Segment], bounds: StoreBounds) -> bool:
    columns = frozenset[str]().union(
        *(segment.labels.columns.values for segment in group)
    )
    window_ns = bounds.keep_s * NS_PER_S / _WINDOWS
    spans = sum(segment.span_count for segment in group)
    return (
        spans <= bounds.generation_spans
        and sum(each.request_bytes for each in group)
        <= max_request_bytes(bounds, spans)
        and len({segment.stored_ns // window_ns for segment in group}) == 1
        and len(columns) <= _MAX_COLUMNS
    )


def _age(segment: Segment) -> tuple[int, int]:
    return segment.stored_ns, segment.number
