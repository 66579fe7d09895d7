"""The validity of per-minute rollups, judged by the rows inserted since their refresh."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from itertools import accumulate
from typing import Final, NamedTuple

from zerostate.stack.store.clickhouse.intervals import (
    MAX_MINUTE_INTERVALS,
    Intervals,
    around,
    covers,
)

MAX_EXACT_ROWS: Final = 100_000
"""Spans that a query aggregates itself rather than use slightly outdated rollups."""

MAX_MISSING_RATIO: Final = 0.01
"""Share of a minute's spans that a slightly outdated rollup may lack until its refresh."""

MAX_LAG_S: Final = 60
"""Age up to which a rollup counts as slightly outdated, however many spans it lacks."""

BATCH_ROWS: Final = 250_000
"""Spans per refresh statement, unless one minute has more. This bounds server memory."""

_BATCH_MINUTES: Final = 720
"""Minutes per refresh statement, each of which adds to the length of the SQL."""

SETTLE_S: Final = 30
"""Time after which an insert is assumed to be visible in all tables and replicas."""

_EXPORT_DELAY_S: Final = 45
"""Time after its end until a minute that still receives a few spans is aggregated."""

_FAR_ROWS_PER_S: Final = 1_000
_FAR_DELAYS_S: Final = 60, 900
"""A minute is refreshed for changes in distant minutes after one second per
`_FAR_ROWS_PER_S` of its spans, within these bounds."""


class Reach(NamedTuple):
    """The distances in minutes at which other spans affect a rollup often, and at all."""

    near: int
    far: int


class Counts(NamedTuple):
    """The rows inserted into a minute, and into the minutes within each `Reach`."""

    own: int
    near: int
    far: int


class Stored(NamedTuple):
    """The metadata of a rollup. `version` is the server time of its refresh."""

    version: int
    counts: Counts
    has_copies: bool


class Minute(NamedTuple):
    """A minute with spans. `changed_s` is the last insert within the near reach."""

    number: int
    counts: Counts
    changed_s: int
    stored: Stored | None

    @property
    def is_exact(self) -> bool:
        return self.stored is not None and self.stored.counts == self.counts

    @property
    def is_current(self) -> bool:
        return self.stored is not None and self.stored.counts.near == self.counts.near

    @property
    def missing_rows(self) -> int:
        """The rows inserted since the refresh."""
        return self.counts.own - (self.stored.counts.own if self.stored else 0)

    @property
    def is_usable(self) -> bool:
        return 0 <= self.missing_rows <= self.counts.own * MAX_MISSING_RATIO


def minutes_of(
    log: Sequence[tuple[int, int, int]], stored: dict[int, Stored], reach: Reach
) -> list[Minute]:
    """Join sorted (minute, rows, time of the last insert) tuples with their rollups."""
    numbers = [number for number, _, _ in log]
    totals = [0, *accumulate(rows for _, rows, _ in log)]
    minutes = []
    for number, rows, _ in log:
        near, far = (
            slice(bisect_left(numbers, number - by), bisect_right(numbers, number + by))
            for by in reach
        )
        counts = Counts(rows, *(totals[s.stop] - totals[s.start] for s in (near, far)))
        changed_s = max(at_s for _, _, at_s in log[near])
        minutes.append(Minute(number, counts, changed_s, stored.get(number)))
    return minutes


def rows_in(minutes: Sequence[Minute], intervals: Intervals) -> int:
    return sum(m.counts.own for m in minutes if covers(intervals, m.number))


def omitted_rows(
    minutes: Sequence[Minute], first: int, last: int, raw: Intervals
) -> int:
    """Return the rows in a range that are neither in a rollup nor in the minutes `raw`."""
    return sum(
        max(0, minute.missing_rows)
        for minute in minutes
        if first <= minute.number <= last and not covers(raw, minute.number)
    )


def plan(
    minutes: Sequence[Minute], first: int, last: int, reach: Reach, now_s: int
) -> tuple[Intervals, Intervals]:
    """Return the minutes that a query must aggregate itself, and those to read for that.

    `minutes` covers the range from `first` to `last` and its far reach. The result is
    exact if that is cheap. Otherwise new and late spans, and calls between distant
    minutes, may wait for the next refresh.
    """
    inside = [minute for minute in minutes if first <= minute.number <= last]
    inexact = [minute.number for minute in inside if not minute.is_exact]
    if rows_in(minutes, around(inexact, reach.far)) <= MAX_EXACT_ROWS:
        raw = around(inexact)
        return raw, _widened(raw, reach.far)
    outdated, budget = [], MAX_EXACT_ROWS
    recent_s = now_s - MAX_LAG_S
    is_refreshed = any(m.stored and m.stored.version >= recent_s for m in minutes)
    for minute in reversed(inside):
        as_of_s = minute.stored.version if minute.stored else minute.number * 60
        is_recent = is_refreshed and recent_s <= as_of_s <= now_s + MAX_LAG_S
        if not (minute.is_usable or is_recent):
            outdated.append(minute.number)
        elif not minute.is_current and minute.counts.near <= budget:
            budget -= minute.counts.near
            outdated.append(minute.number)
    raw = around(outdated)
    return raw, _widened(raw, reach.near)


def _widened(intervals: Intervals, margin: int) -> Intervals:
    return [(first - margin, last + margin) for first, last in intervals]


def due(minutes: Sequence[Minute], now_s: int, reach: Reach) -> list[Minute]:
    """Return the minutes to refresh: unusable ones, newest first, then the least recent."""

    def is_due(minute: Minute) -> bool:
        is_settled = now_s >= minute.changed_s + SETTLE_S
        if minute.stored is None or not minute.is_current:
            end_s = (minute.number + reach.near + 1) * 60
            is_costly = not minute.is_usable and minute.counts.near > MAX_EXACT_ROWS
            return is_settled or is_costly or now_s >= end_s + _EXPORT_DELAY_S
        refreshed_s = minute.stored.version
        if refreshed_s < minute.changed_s + SETTLE_S:
            # The refresh may have counted an insert whose spans it could not see yet.
            return is_settled
        shortest_s, longest_s = _FAR_DELAYS_S
        delay_s = min(max(minute.counts.own / _FAR_ROWS_PER_S, shortest_s), longest_s)
        return not minute.is_exact and now_s >= refreshed_s + delay_s

    return sorted(
        filter(is_due, minutes),
        key=lambda m: (m.stored.version if m.stored and m.is_usable else 0, -m.number),
    )


def batches(minutes: Sequence[Minute]) -> Iterator[list[Minute]]:
    """Split `minutes` into batches that `intervals.around` covers exactly."""
    batch: list[Minute] = []
    rows = runs = 0
    for minute in minutes:
        runs += not batch or abs(batch[-1].number - minute.number) > 1
        rows += minute.counts.own
        if batch and (
            rows > BATCH_ROWS
            or runs > MAX_MINUTE_INTERVALS
            or len(batch) == _BATCH_MINUTES
        ):
            yield batch
            batch, rows, runs = [], minute.counts.own, 1
        batch.append(minute)
    if batch:
        yield batch
