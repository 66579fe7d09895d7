"""The hold for requests that were also missing at this time on earlier days."""

import math
from datetime import UTC, datetime
from typing import Final

import numpy as np

from zerostate.trace_analysis.incidents.decisions import rule
from zerostate.trace_analysis.incidents.detector.records import Hold
from zerostate.trace_analysis.incidents.detector.traffic import totals
from zerostate.trace_analysis.incidents.holds.pauses import MIN_NIGHT_S, habit_of
from zerostate.trace_analysis.incidents.holds.situation import PAST_STEP_S, Situation
from zerostate.trace_analysis.incidents.measure.spans import Array
from zerostate.trace_analysis.incidents.thresholds import DAY_S
from zerostate.trace_analysis.incidents.wording.facts import define

_REASON: Final = define(
    "held_by_schedule",
    "{days:?It was also quiet at this time {days} day{days:s} earlier}{days:^It may be used"
    " in sessions, and this may be its first night}. The pause may last"
    " {length_s:length}.",
)

_DAY_OFF: Final = define(
    "held_for_day_off",
    "It is still running, and is used in a few sessions, of which a day may have none."
    " The pause may last {length_s:length}.",
)

_WEEK_DAYS: Final = 7
_SATURDAY: Final = 5

_SLACK_S: Final = 900
_MAX_NIGHT_S: Final = 18 * 3_600

_BLOCK_S: Final = 2 * PAST_STEP_S
_STRAY_SHARE: Final = 0.05
"""Up to this share of the usual requests does not end a silence."""


@rule
def judge(situation: Situation) -> Hold | None:
    if situation.has_lost_probes:
        return None
    start_s, pause_s = situation.change.start_s, habit_of(situation).limit_s
    # A service that pauses anyway ends its day, and begins the next, at irregular times.
    slack_s = max(_SLACK_S, pause_s)
    daily_s = _comparable_days(situation, slack_s)
    weekly_s = _quiet_s(situation, _WEEK_DAYS, slack_s)
    # Earlier pauses that were incidents may have been outages, unless they were nights.
    is_doubted = not situation.is_alive and any(
        each.start_s > start_s - _WEEK_DAYS * DAY_S for each in situation.outages
    )
    is_night = max(daily_s.values(), default=0) >= MIN_NIGHT_S
    is_repeated = len(daily_s) > 1
    if all(daily_s.values()) and (is_night or (is_repeated and not is_doubted)):
        days, length_s = min(daily_s), max(daily_s.values())
    elif weekly_s and weekly_s >= MIN_NIGHT_S:
        days, length_s, is_repeated = _WEEK_DAYS, weekly_s, False
    elif pause_s and not daily_s and weekly_s is None:
        days, length_s, is_doubted = 0, _MAX_NIGHT_S, True
    else:
        return None
    until_s = start_s + length_s
    if length_s >= MIN_NIGHT_S:
        until_s = _working_morning_s(situation, until_s)
    until_s += max(slack_s, length_s / 8)
    reason = _REASON(days=days, length_s=until_s - start_s)
    return Hold("schedule", reason, until_s, is_listed=is_doubted and not is_repeated)


def _comparable_days(situation: Situation, slack_s: float) -> dict[int, float]:
    """Return `_quiet_s` for the last two working days, or days of a weekend, that have data."""
    start_s = situation.change.start_s
    alike = [
        days
        for days in range(1, _WEEK_DAYS)
        if _is_weekend(start_s - days * DAY_S) is _is_weekend(start_s)
    ][:2]
    # Any yesterday will do if it was in use shortly before this time.
    yesterday_s = start_s - DAY_S
    if len(situation.requests(yesterday_s - MIN_NIGHT_S, yesterday_s)):
        alike = sorted({1, *alike})[:2]
    found = {days: _quiet_s(situation, days, slack_s) for days in alike}
    return {days: each for days, each in found.items() if each is not None}


@rule
def judge_day_off(situation: Situation) -> Hold | None:
    """Delay the notification by a working day, if a service is used in sessions and runs."""
    if not (habit_of(situation).pauses and situation.is_alive):
        return None
    start_s = situation.change.start_s
    until_s = start_s + _MAX_NIGHT_S
    until_s = _working_morning_s(
        situation, _working_morning_s(situation, until_s) + DAY_S
    )
    until_s += DAY_S / 2
    reason = _DAY_OFF(length_s=until_s - start_s)
    return Hold("day_off", reason, until_s, is_listed=True)


def _working_morning_s(situation: Situation, morning_s: float) -> float:
    while _is_day_off(situation, morning_s):
        morning_s += DAY_S
    return morning_s


def _is_weekend(time_s: float) -> bool:
    return datetime.fromtimestamp(time_s, UTC).weekday() >= _SATURDAY


def _is_day_off(situation: Situation, morning_s: float) -> bool:
    """Return whether a morning is on a weekend, and no earlier weekend had requests."""
    # The time zone is unknown, but six hours after a morning, its date has come in UTC too.
    if not _is_weekend(morning_s + DAY_S / 4):
        return False
    earlier_s = morning_s - _WEEK_DAYS * DAY_S
    return not _has_returned(situation, np.array([earlier_s, earlier_s + DAY_S / 4]))[0]


def _has_returned(
    situation: Situation, edges_s: Array, peak_rate: float = math.inf
) -> Array:
    """Return for each interval whether, by its end, enough requests for an alarm had come.

    `peak_rate` is the highest rate of that day, because a surge may precede an outage.
    """
    change = situation.change
    weights = totals(situation.requests(edges_s[0], edges_s[-1]), edges_s)
    rate = min(1 / change.usual_gap_s, peak_rate)
    usual_rate = _STRAY_SHARE * rate
    if remaining := 1 - change.share:
        usual_rate = min(2 * remaining, (1 + remaining) / 2) / change.usual_gap_s
    excess = np.maximum(weights - usual_rate * np.diff(edges_s), 0)
    return np.asarray(excess.cumsum() > change.share * rate * change.wait_s / 2)


def _quiet_s(situation: Situation, days: int, slack_s: float) -> float | None:
    """Return for how long after this time an earlier day was quiet, or None without data."""
    at_s = situation.change.start_s - days * DAY_S
    cells = situation.requests(at_s - DAY_S, at_s + DAY_S / 2)
    if not len(cells) or cells["start_s"][0] > at_s + slack_s:
        return None
    first_s = -(-(at_s + slack_s) // PAST_STEP_S) * PAST_STEP_S
    edges_s = np.arange(first_s, at_s + DAY_S, _BLOCK_S)
    blocks = ((cells["start_s"] - cells["start_s"][0]) // _BLOCK_S).astype(int)
    peak_rate = np.bincount(blocks, cells["weight"]).max() / _BLOCK_S
    has_returned = _has_returned(situation, edges_s, float(peak_rate))
    if not has_returned.any():
        # The next day had no requests either, like a Saturday.
        return _MAX_NIGHT_S
    returned_s = float(edges_s[has_returned.argmax() + 1])
    is_quiet = returned_s - first_s > max(_BLOCK_S, situation.change.wait_s)
    return (returned_s - at_s) * is_quiet
