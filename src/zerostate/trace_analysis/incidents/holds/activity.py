"""The prediction of how long a pause in a service's traffic may last, from its earlier pauses.

A service that works in short runs, such as sessions or batches, may pause at any time. Any
other service may pause for long only at a time of day at which it has paused before.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import cached_property
from itertools import pairwise
from typing import Final, NamedTuple, Self

import numpy as np

from zerostate.trace_analysis.incidents.shared.thresholds import (
    DAY_S,
    MIN_AFFECTED,
    MIN_GAP_RATIO,
)
from zerostate.trace_analysis.reading.columns.spans import Array

LONG_S: Final = 4 * 3_600
"""A longer run is continuous operation, and a longer pause is a night or a day off."""

_MIN_PAUSED_SHARE: Final = 0.15
"""A service that pauses for less of its time is continuous, and its pauses were outages."""

_SLACK_S: Final = 900
"""Daily pauses start and end within this time, and a shorter run does not interrupt them."""

_WEEK_DAYS: Final = 7
_WEEKEND: Final = frozenset((5, 6))


class Interval(NamedTuple):
    start_s: float
    end_s: float

    @property
    def length_s(self) -> float:
        return self.end_s - self.start_s


class Forecast(NamedTuple):
    """The time by which a pause in traffic should end, and the earlier pauses that predict it."""

    until_s: float
    precedents: Sequence[Interval]
    is_daily: bool


@dataclass(frozen=True)
class Activity:
    """The periods in which a service or an environment had traffic, up to the present pause."""

    runs: Sequence[Interval]

    @classmethod
    def of(
        cls,
        starts_s: Array,
        ends_s: Array,
        min_pause_s: float,
        brief_pauses: Sequence[Interval] = (),
    ) -> Self:
        """Build the history of activity from sorted time ranges with requests; there must be one.

        Ranges less than `min_pause_s` apart are joined. `brief_pauses` are known pauses that
        the ranges may be too coarse to show.
        """
        ends_s = np.maximum.accumulate(ends_s)
        pauses = [
            Interval(float(ends_s[at]), float(starts_s[at + 1]))
            for at in np.flatnonzero(starts_s[1:] - ends_s[:-1] >= min_pause_s)
        ]
        runs = []
        start_s = float(starts_s[0])
        for pause in sorted([*pauses, *brief_pauses]):
            if pause.start_s >= start_s:
                runs.append(Interval(start_s, pause.start_s))
                start_s = pause.end_s
        return cls([*runs, Interval(start_s, float(ends_s[-1]))])

    @property
    def period(self) -> Interval:
        return Interval(self.runs[0].start_s, self.runs[-1].end_s)

    @cached_property
    def active_s(self) -> float:
        return sum(each.length_s for each in self.runs)

    @cached_property
    def has_short_runs(self) -> bool:
        """Whether the last period of traffic, and most of the activity, came in runs under `LONG_S`."""
        long_s = sum(each.length_s for each in self.runs if each.length_s >= LONG_S)
        return self.runs[-1].length_s < LONG_S and 2 * long_s <= self.active_s

    @property
    def is_intermittent(self) -> bool:
        """Whether the traffic comes in short sessions or batches, and pauses for much of the time."""
        length_s = self.period.length_s
        paused_s = length_s - self.active_s
        return self.has_short_runs and paused_s > _MIN_PAUSED_SHARE * length_s

    def forecasts(self) -> list[Forecast]:
        """Predict the end of the present pause, from earlier pauses in general and at this time of day."""
        found = self._like_any_pause(), self._like_earlier_days()
        return [each for each in found if each]

    def _like_any_pause(self) -> Forecast | None:
        if not self.is_intermittent:
            return None
        pauses = [_without_weekend(each) for each in _pauses_between(self.runs)]
        longest_s = max(each.length_s for each in pauses)
        until_s = self.period.end_s + min(MIN_GAP_RATIO * longest_s, longest_s + LONG_S)
        if longest_s >= LONG_S:
            until_s += self.days_off_s(self.period.end_s + DAY_S)
        return Forecast(until_s, pauses, is_daily=False)

    def _like_earlier_days(self) -> Forecast | None:
        """Predict the end of a pause that also occurred at this time a week ago, or on half the days."""
        lasting = [each for each in self.runs[:-1] if each.length_s >= _SLACK_S]
        pauses = _pauses_between([*lasting, self.runs[-1]])
        rest_of_days: dict[int, Interval] = {}
        busy_days = 0
        for days in range(1, _WEEK_DAYS + 1):
            at_s = self.period.end_s - days * DAY_S
            covering = [e for e in pauses if e.start_s - _SLACK_S <= at_s < e.end_s]
            if not covering:
                busy_days += at_s >= self.period.start_s
            elif at_s < (end_s := _without_weekend(covering[-1]).end_s):
                rest_of_days[days] = Interval(at_s, min(end_s, at_s + DAY_S))
        precedents = list(rest_of_days.values())
        longest_s = max((each.length_s for each in precedents), default=0)
        is_usual = _WEEK_DAYS in rest_of_days or len(precedents) >= busy_days
        if not is_usual or (longest_s < LONG_S and len(precedents) <= 1):
            return None
        until_s = self.period.end_s + longest_s
        if longest_s >= LONG_S:
            # The time zone is unknown, but some hours after a morning, UTC has its date too.
            until_s += self.days_off_s(until_s + LONG_S)
        until_s += max(_SLACK_S, longest_s / 8)
        return Forecast(until_s, precedents, is_daily=True)

    def chance_gap_s(self, wait_s: float, outages: Sequence[Interval]) -> float:
        """Return how long a service with few visitors may lack them at this hour, or 0.

        Visitors send bursts of requests, so the rate before a gap, from which the alarm's
        `wait_s` follows, understates how long it can be.
        """
        gaps = [
            gap
            for gap in _pauses_between(self.runs)
            if MIN_GAP_RATIO * gap.length_s < LONG_S
            and not any(
                e.start_s < gap.end_s and gap.start_s < e.end_s for e in outages
            )
        ]
        if len(gaps) < MIN_AFFECTED:
            return 0
        earliest_s = self.period.end_s - LONG_S / 2
        nearby_s = [
            e.length_s for e in gaps if (e.start_s - earliest_s) % DAY_S < LONG_S
        ]
        return MIN_GAP_RATIO * max([wait_s, *nearby_s])

    def days_off_s(self, time_s: float) -> float:
        """Return the duration of the consecutive weekend days from the date of `time_s` on.

        A Saturday or Sunday on which the service has been active before counts as a working day.
        """
        # In another time zone, the edges of a weekend belong to working days.
        days_off = _WEEKEND - {
            _weekday(each.start_s + LONG_S)
            for each in self.runs
            if _weekday(each.start_s - LONG_S) in _WEEKEND
        }
        length_s = 0
        while _weekday(time_s + length_s) in days_off:
            length_s += DAY_S
        return length_s


def _pauses_between(runs: Sequence[Interval]) -> list[Interval]:
    return [Interval(before.end_s, after.start_s) for before, after in pairwise(runs)]


def _without_weekend(pause: Interval) -> Interval:
    """Shorten a weekend to its first night, because it says nothing about working days."""
    is_as_long = 2 * DAY_S < pause.length_s < 4 * DAY_S
    if is_as_long and _weekday(pause.start_s + pause.length_s / 2) in _WEEKEND:
        return Interval(pause.start_s, pause.end_s - 2 * DAY_S)
    return pause


def _weekday(time_s: float) -> int:
    return datetime.fromtimestamp(time_s, UTC).weekday()
