"""The hold for requests that were also missing at this time on earlier days."""

import math
from datetime import UTC, datetime
from typing import Final

import numpy as np

from zerostate.trace_analysis.changes.detector.traffic import totals
from zerostate.trace_analysis.changes.facts import define
from zerostate.trace_analysis.changes.holds.pauses import MIN_NIGHT_S, habit_of
from zerostate.trace_analysis.changes.holds.situation import (
    PAST_STEP_S,
    Hold,
    Situation,
)
from zerostate.trace_analysis.changes.measure.spans import Array
from zerostate.trace_analysis.changes.thresholds import DAY_S

_REASON: Final = define(
    "held_by_schedule",
    "{days:?It was also quiet at this time {days} day{days:s} earlier}{days:^It is used in"
    " sessions, and this may be its first night}. It is expected back within"
    " {length_s:length}.",
)

_WEEK_DAYS: Final = 7
_SATURDAY: Final = 5

_SLACK_S: Final = 900
_MAX_NIGHT_S: Final = 18 * 3_600

_BLOCK_S: Final = 2 * PAST_STEP_S
_STRAY_SHARE: Final = 0.05
"""Up to this share of the usual requests does not end a silence."""


def judge(situation: Situation) -> Hold | None:
    start_s, pause_s = situation.change.start_s, habit_of(situation).limit_s
    # A service that pauses anyway ends its day, and begins the next, at irregular times.
    slack_s = max(_SLACK_S, pause_s)
    is_weekend = _is_weekend(start_s)
    alike = [
        days
        for days in range(1, _WEEK_DAYS)
        if (days == 1 and (is_weekend or not _is_weekend(start_s - DAY_S)))
        or _is_weekend(start_s - days * DAY_S) is is_weekend
    ]
    known = {
        days: length_s
        for days in (*alike[:2], _WEEK_DAYS)
        if (length_s := _quiet_s(situation, days, slack_s)) is not None
    }
    daily_s = [known[days] for days in alike[:2] if days in known]
    # One short pause on an earlier day may have been an outage, and proves no schedule.
    is_daily = all(daily_s) and (len(daily_s) > 1 or sum(daily_s) >= MIN_NIGHT_S)
    if is_daily:
        days, length_s = min(known), max(daily_s)
    elif known.get(_WEEK_DAYS, 0) >= MIN_NIGHT_S:
        days, length_s = _WEEK_DAYS, known[_WEEK_DAYS]
    elif pause_s and not known:
        days, length_s = 0, _MAX_NIGHT_S
    else:
        return None
    until_s = start_s + length_s
    while length_s >= MIN_NIGHT_S and _is_day_off(situation, until_s):
        until_s += DAY_S
    until_s += max(slack_s, length_s / 8)
    reason = _REASON(days=days, length_s=until_s - start_s)
    return Hold("schedule", reason, until_s, is_listed=not days)


def _is_weekend(time_s: float) -> bool:
    return datetime.fromtimestamp(time_s, UTC).weekday() >= _SATURDAY


def _is_day_off(situation: Situation, morning_s: float) -> bool:
    """Return whether a morning is on a weekend, and no earlier weekend had requests."""
    # The time zone is unknown, but six hours after a morning, its date has come in UTC too.
    if not _is_weekend(morning_s + DAY_S / 4):
        return False
    earlier_s = morning_s - _WEEK_DAYS * DAY_S
    times_s = np.array([earlier_s, earlier_s + DAY_S / 4])
    return not _is_busy(situation, times_s).any()


def _is_busy(
    situation: Situation, edges_s: Array, peak_rate: float = math.inf
) -> Array:
    """Return for each interval whether it had clearly more requests than remain now.

    `peak_rate` is the highest rate of that day, because a surge may precede an outage.
    """
    change = situation.change
    weights = totals(situation.requests(edges_s[0], edges_s[-1]), edges_s)
    rate = _STRAY_SHARE * min(1 / change.usual_gap_s, peak_rate)
    if remaining := 1 - change.share:
        rate = min(2 * remaining, (1 + remaining) / 2) / change.usual_gap_s
    return np.asarray(weights > rate * np.diff(edges_s))


def _quiet_s(situation: Situation, days: int, slack_s: float) -> float | None:
    """Return for how long after this time an earlier day was quiet, or None without data."""
    at_s = situation.change.start_s - days * DAY_S
    if not len(before := situation.requests(at_s - DAY_S, at_s + slack_s)):
        return None
    first_s = -(-(at_s + slack_s) // PAST_STEP_S) * PAST_STEP_S
    edges_s = np.arange(first_s, at_s + DAY_S, _BLOCK_S)
    blocks = ((before["start_s"] - before["start_s"][0]) // _BLOCK_S).astype(int)
    peak_rate = np.bincount(blocks, before["weight"]).max() / _BLOCK_S
    is_busy = _is_busy(situation, edges_s, float(peak_rate))
    if is_busy[0]:
        return 0
    if is_busy.any():
        return float(edges_s[is_busy.argmax() + 1] - at_s)
    # The next day had no requests either, like a Saturday.
    return _MAX_NIGHT_S
