"""Selection of segments for retention and compaction.

Once a minute, adjacent small segments are merged, and expired ones deleted. A segment
expires with its newest span, so only segments of similar age are merged: with
``--keep 10d``, those of the same day. Size limits never delete the newest segment.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from zerostate.stack.bounds import StoreBounds
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.write.memtable import max_request_bytes, max_spans
from zerostate.units import NS_PER_S

_WINDOWS: Final = 10
"""Number of compaction windows per retention period. A segment expires with its newest
span, so compacting only within a window limits how long older spans outlive
`StoreBounds.keep_s`."""

MAX_EXCESS_RATIO: Final = 0.05
"""The share of the size limit that new segments, or the inputs of one compaction, may add
until the next round."""

_MAX_COLUMNS: Final = 128
"""Maximum attribute columns in a compacted segment, which has the union of its inputs' columns."""


class Overhead(NamedTuple):
    """The space of the other files that share the size limit with the segments."""

    derived_bytes: int = 0
    log_bytes: int = 0
    catalog_bytes: int = 0


def expired(
    segments: Sequence[Segment],
    bounds: StoreBounds,
    now_ns: int,
    overhead: Overhead,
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
    fixed_bytes = min(overhead.derived_bytes, bounds.max_bytes // 2)
    # A log that is longer, after a burst or a large request, is about to be sealed.
    fixed_bytes += min(overhead.log_bytes, 2 * bounds.log_file_bytes)
    total_bytes = max(1, sum(segment.file_bytes for segment in segments))
    spans = file_bytes = 0
    for segment in sorted(segments, key=_age, reverse=True):
        spans += segment.span_count
        file_bytes += segment.file_bytes
        # An eviction also frees the segment's share of the catalog.
        catalog_bytes = overhead.catalog_bytes * file_bytes // total_bytes
        size = fixed_bytes + file_bytes + catalog_bytes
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
        spans <= max_spans(bounds)
        and sum(each.request_bytes for each in group)
        <= max_request_bytes(bounds, spans)
        and len({segment.stored_ns // window_ns for segment in group}) == 1
        and sum(each.file_bytes for each in group)
        <= bounds.max_bytes * MAX_EXCESS_RATIO
        and len(columns) <= _MAX_COLUMNS
    )


def _age(segment: Segment) -> tuple[int, int]:
    return segment.stored_ns, segment.number
