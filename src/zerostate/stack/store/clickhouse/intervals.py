"""Sets of times as short lists of inclusive intervals, for use in conditions."""

import itertools
from collections.abc import Iterable
from typing import Final, TypeAlias

from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS

Intervals: TypeAlias = list[tuple[int, int]]

MAX_MINUTE_INTERVALS: Final = 64
"""Maximum number of intervals in a condition on minutes. Each is checked per row."""

_NS_RANGE: Final = -(2**63) + 1, 2**63 - 1


def merge_intervals(
    intervals: Iterable[tuple[int, int]], limit: int = MAX_MINUTE_INTERVALS
) -> Intervals:
    """Merge `intervals` into at most `limit` intervals, closing the smallest gaps first."""
    ordered: Intervals = []
    for first, last in sorted(intervals):
        if ordered and first <= ordered[-1][1] + 1:
            ordered[-1] = (ordered[-1][0], max(last, ordered[-1][1]))
        else:
            ordered.append((first, last))
    if len(ordered) <= limit:
        return ordered
    widest = sorted(
        range(1, len(ordered)), key=lambda at: ordered[at][0] - ordered[at - 1][1]
    )[len(ordered) - limit :]
    cuts = itertools.pairwise([0, *sorted(widest), len(ordered)])
    return [(ordered[start][0], ordered[end - 1][1]) for start, end in cuts]


def around(minutes: Iterable[int], margin: int = 0) -> Intervals:
    """Return intervals that cover at least `minutes`, with `margin` on both sides."""
    return merge_intervals((minute - margin, minute + margin) for minute in minutes)


def clipped(intervals: Intervals, first: int, last: int) -> Intervals:
    inside = ((max(start, first), min(end, last)) for start, end in intervals)
    return [(start, end) for start, end in inside if start <= end]


def covers(intervals: Intervals, value: int) -> bool:
    return any(first <= value <= last for first, last in intervals)


def within(column: str, intervals: Iterable[tuple[object, object]]) -> str:
    terms = (f"{column} BETWEEN {first} AND {last}" for first, last in intervals)
    return f"({' OR '.join(terms) or 'false'})"


def started_in(minutes: Intervals) -> str:
    """Return a condition for the spans of `minutes` that can use the table's indexes."""
    return within(
        "Timestamp",
        (
            (_timestamp(first * MINUTE_NS), _timestamp((last + 1) * MINUTE_NS - 1))
            for first, last in minutes
        ),
    )


def started_during(starts_ns: range) -> str:
    """Return a condition for the spans that start in a range."""
    return within("Timestamp", [(_timestamp(starts_ns[0]), _timestamp(starts_ns[-1]))])


def _timestamp(at_ns: int) -> str:
    return f"fromUnixTimestamp64Nano({min(max(at_ns, _NS_RANGE[0]), _NS_RANGE[1])})"
