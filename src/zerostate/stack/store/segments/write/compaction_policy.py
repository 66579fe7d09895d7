"""Which segments go, and which become one."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from zerostate.stack.config.bounds import StoreBounds
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.units import NS_PER_S

_PERIODS: Final = 10
"""A segment stays for as long as its youngest span. So that the others do not outlive
`StoreBounds.keep_s` by much, only what came in the same tenth of that time is merged."""

_MAX_COLUMNS: Final = 128
"""Columns of attributes in a merged segment: it has those of all that went into it."""


def expired(
    segments: Iterable[Segment], bounds: StoreBounds, now_ns: int
) -> tuple[list[Segment], list[Segment]]:
    """Return the segments that were kept for long enough, and what does not fit besides.

    What was stored first goes first, whatever its spans say of their time: clocks of
    senders may be wrong, and old traces are imported to be looked at. The newest segment
    fits always: it may have been written when the bounds were wider.
    """
    oldest_ns = now_ns - round(bounds.keep_s * NS_PER_S)
    old: list[Segment] = []
    too_many: list[Segment] = []
    spans = size = 0
    for one in sorted(segments, key=_age, reverse=True):
        spans += one.span_count
        size += one.file_bytes
        if one.stored_ns < oldest_ns:
            old.append(one)
        elif spans > one.span_count and (
            spans > bounds.max_spans or size > bounds.max_bytes
        ):
            too_many.append(one)
    return old, too_many


def mergeable(
    segments: Iterable[Segment], bounds: StoreBounds
) -> Iterator[Sequence[Segment]]:
    """Yield groups of two segments or more that are small enough to become one."""
    group: list[Segment] = []
    for one in sorted(segments, key=_age):
        if not _fit([*group, one], bounds):
            if len(group) > 1:
                yield group
            group = []
        group.append(one)
    if len(group) > 1:
        yield group


def _fit(group: Sequence[Segment], bounds: StoreBounds) -> bool:
    columns = frozenset[str]().union(*(one.labels.columns.values for one in group))
    period_ns = bounds.keep_s * NS_PER_S / _PERIODS
    return (
        sum(one.span_count for one in group) <= bounds.generation_spans
        and sum(one.request_bytes for one in group) <= bounds.generation_bytes
        and len({one.stored_ns // period_ns for one in group}) == 1
        and len(columns) <= _MAX_COLUMNS
    )


def _age(segment: Segment) -> tuple[int, int]:
    return segment.stored_ns, segment.number
