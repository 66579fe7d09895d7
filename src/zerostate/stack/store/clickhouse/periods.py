"""Rollups of hours and days, merged from those of their minutes.

They are rows of the per-minute tables, with keys beyond any real minute, so an existing
database needs neither DDL nor privileges for them. A row stores the sums of its minutes'
versions and row counts. It is valid while these sums are unchanged.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple, TypeAlias

from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS, MetricsQuery
from zerostate.stack.store.clickhouse.intervals import Intervals, clipped, within
from zerostate.stack.store.clickhouse.minutes import SETTLE_S, Minute, Reach

LENGTHS_MINUTES: Final = 60, 24 * 60
"""Each length is merged from the one before it."""

KEY_FACTOR: Final = 24 * 60 * 2**30
"""Separates the keys of different lengths. It is a whole number of daily partitions."""

State: TypeAlias = tuple[int, int]
"""The sums of ``Version`` and of ``FarRows``."""


class Period(NamedTuple):
    length: int
    first: int

    @property
    def last(self) -> int:
        return self.first + self.length - 1

    @property
    def key(self) -> int:
        return self.length * KEY_FACTOR + self.first


def periods_of(minute: int) -> list[Period]:
    return [Period(length, minute - minute % length) for length in LENGTHS_MINUTES]


def _grouped(minutes: Iterable[Minute], length: int) -> dict[Period, list[Minute]]:
    groups = defaultdict(list)
    for minute in minutes:
        groups[minute.number - minute.number % length].append(minute)
    return {Period(length, first): group for first, group in groups.items()}


def _state(minutes: Iterable[Minute]) -> State:
    stored = [minute.stored for minute in minutes if minute.stored]
    return sum(each.version for each in stored), sum(each.counts.far for each in stored)


def usable(
    minutes: Sequence[Minute],
    states: Mapping[int, State],
    query: MetricsQuery,
    raw: Intervals,
) -> list[Period]:
    """Return the longest valid periods that lie within one step, and outside `raw`."""
    chosen: set[Period] = set()
    for length in reversed(LENGTHS_MINUTES):
        for period, group in _grouped(minutes, length).items():
            point = query.point_of(period.first * MINUTE_NS)
            if (
                point is not None
                and point == query.point_of(period.last * MINUTE_NS)
                and chosen.isdisjoint(periods_of(period.first))
                and not clipped(raw, period.first, period.last)
                and states.get(period.key) == _state(group)
            ):
                chosen.add(period)
    return sorted(chosen)


def outdated(
    minutes: Sequence[Minute], states: Mapping[int, State], length: int
) -> dict[Period, list[Minute]]:
    """Return the periods of one length whose minutes were refreshed since their merge."""
    return {
        period: group
        for period, group in _grouped(minutes, length).items()
        if states.get(period.key, (0, 0)) < _state(group)
    }


def is_settled(
    period: Period, minutes: Iterable[Minute], reach: Reach, now_s: int
) -> bool:
    """Return whether only late spans can still change the rollups of a period."""
    return now_s >= (period.last + reach.far + 1) * 60 and all(
        minute.is_exact and now_s >= minute.changed_s + SETTLE_S for minute in minutes
    )


def merge_sql(table: str, periods: Sequence[Period], merges: str) -> str:
    """Return the statement that replaces the rows of periods of the same length.

    One scan yields both the series and the state, so they agree even on a lagging replica.
    """
    length = periods[0].length
    shorter = max((each for each in LENGTHS_MINUTES if each < length), default=0)
    offset = shorter * KEY_FACTOR
    sources = [(offset + each.first, offset + each.last) for each in periods]
    return f"""
INSERT INTO {table}
SELECT point, sum(state.1), sum(state.2), 0, sum(state.3), 0,
    groupArrayIf((key, sums), has_series)
FROM (
    SELECT toInt64(Minute - Minute % {length} + {length * KEY_FACTOR - offset}) AS point,
        series.1 AS key, ordinal > 0 AS has_series, ({merges}) AS sums,
        (sumIf(Version, ordinal <= 1), sumIf(Rows, ordinal <= 1),
            sumIf(FarRows, ordinal <= 1)) AS state
    FROM (SELECT * FROM {table} FINAL WHERE {within("Minute", sources)})
    LEFT ARRAY JOIN Series AS series, arrayEnumerate(Series) AS ordinal
    GROUP BY point, key, has_series
) GROUP BY point
"""  # noqa: S608  # our own names
