"""The hold for a service that is used in sessions, whose pauses are learned from its past."""

from typing import Final, NamedTuple

import numpy as np

from zerostate.trace_analysis.incidents.decisions import rule
from zerostate.trace_analysis.incidents.detector.records import Hold
from zerostate.trace_analysis.incidents.holds.situation import PAST_STEP_S, Situation
from zerostate.trace_analysis.incidents.measure.summaries import last_starts_s
from zerostate.trace_analysis.incidents.thresholds import DAY_S, MIN_GAP_RATIO
from zerostate.trace_analysis.incidents.wording.facts import define

_REASON: Final = define(
    "held_as_usual_pause",
    "{count:?It has paused {count} time{count:s} before, for up to {longest_s:length}}"
    "{count:^It is still running, and so new that its usual pauses are unknown}. A pause"
    " may last {limit_s:length}.",
)

_SESSIONS: Final = define(
    "held_as_session",
    "It has paused {count} times before, so its rate follows the sessions of a few users.",
)

MIN_NIGHT_S: Final = 4 * 3_600
"""A longer pause is a night or a weekend, which says nothing about the pauses of a day."""

LEARNED_S: Final = 4 * DAY_S
"""The time from which pauses are learned. On a Monday, it includes two working days."""

_MIN_PAUSED_SHARE: Final = 0.15
"""A service that pauses for less of its time is continuous, and its pauses were outages."""

_MIN_PAUSES: Final = 3
_MAX_UNPROVEN_S: Final = 2 * 3_600
"""Fewer pauses may have been outages, so they delay only the notification, by at most this."""


class Habit(NamedTuple):
    """The number of a service's pauses, the longest, and the time that another may last."""

    pauses: int = 0
    longest_s: float = 0
    limit_s: float = 0


def habit_of(situation: Situation) -> Habit:
    """Return the usual pauses of a service, or none if it normally runs without any."""
    change = situation.change
    first_s = change.start_s - LEARNED_S
    cells = situation.requests(first_s, change.start_s + 1)
    if change.track.series.operation or not len(cells) or situation.has_lost_probes:
        return Habit()
    lasts_s = np.maximum.accumulate(last_starts_s(cells))
    gaps_s = cells["start_s"][1:] - lasts_s[:-1]
    # Coarse steps show every long pause, and the earlier changes add the short ones.
    lengths_s = gaps_s[
        gaps_s >= max(PAST_STEP_S, change.wait_s / MIN_GAP_RATIO)
    ].tolist()
    lengths_s += [
        length_s
        for each in situation.earlier
        if each.start_s >= first_s
        and (length_s := each.progress.end_s - each.start_s) < PAST_STEP_S
    ]
    pauses_s = [each for each in lengths_s if each < MIN_NIGHT_S]
    in_use_s = change.start_s - cells["start_s"][0] - sum(lengths_s) + sum(pauses_s)
    if change.share < 1 and len(pauses_s) < _MIN_PAUSES:
        return Habit()
    if not pauses_s or sum(pauses_s) < _MIN_PAUSED_SHARE * in_use_s:
        is_unknown = in_use_s < _MAX_UNPROVEN_S and situation.is_alive
        return Habit(limit_s=_MAX_UNPROVEN_S * (is_unknown and change.share == 1))
    most_s = MIN_NIGHT_S if len(pauses_s) >= _MIN_PAUSES else _MAX_UNPROVEN_S
    limit_s = min(MIN_GAP_RATIO * max(pauses_s), most_s)
    return Habit(len(pauses_s), max(pauses_s), limit_s)


@rule
def judge(situation: Situation) -> Hold | None:
    count, longest_s, limit_s = habit_of(situation)
    if not limit_s:
        return None
    if situation.change.share < 1:
        reason, until_s = _SESSIONS(count=count), situation.change.alarm_s
        return Hold("usual_pause", reason, until_s, is_final=True)
    return Hold(
        "usual_pause",
        _REASON(count=count, longest_s=longest_s, limit_s=limit_s),
        situation.change.start_s + limit_s,
        is_listed=not count or (count < _MIN_PAUSES and bool(situation.outages)),
    )
