"""The hold for a slowdown or a logged error that also occurred at this time on earlier days."""

from typing import Final

import numpy as np

from zerostate.trace_analysis.incidents.detector.records import Hold
from zerostate.trace_analysis.incidents.holds.context import HoldContext
from zerostate.trace_analysis.incidents.holds.limits import BoundedHold
from zerostate.trace_analysis.incidents.measure.scales import LEVELS_PER_OCTAVE
from zerostate.trace_analysis.incidents.measure.statistics import quantile
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.facts import define
from zerostate.trace_analysis.incidents.shared.thresholds import DAY_S

_REASON: Final = define(
    "held_as_daily",
    "The same happened at this time on the previous day{days:s}. It becomes an incident if"
    " it is twice as bad, or lasts more than {length_s:length}.",
)

_SLACK_S: Final = 600
_MAX_LENGTH_S: Final = DAY_S / 2


@rule
def judge(context: HoldContext) -> BoundedHold | None:
    """Hold a slowdown or logged errors that recur daily, as during a backup, unless twice as bad."""
    change, usual = context.change, context.baseline
    length_s = context.now_s - change.start_s
    if length_s > _MAX_LENGTH_S or not len(cells := context.abnormal):
        return None
    lowest = max(
        quantile(cells["level"], cells["weight"]) - LEVELS_PER_OCTAVE,
        quantile(usual["level"], usual["weight"]) + LEVELS_PER_OCTAVE,
    )
    usual_share = np.average(usual["level"] >= lowest, weights=usual["weight"])
    # Hours follow the daily load, so one day suffices for them. A short fault needs two.
    days, lengths_s = 1 if change.step_s >= _SLACK_S else 2, []
    weights = []
    for at_s in (change.start_s - (1 + each) * DAY_S for each in range(days)):
        earlier = context.observations(at_s - _SLACK_S, at_s + length_s + _SLACK_S)
        is_high = earlier["level"] >= lowest
        excess = (earlier["weight"] * (is_high - usual_share)).sum()
        if excess <= 0:
            return None
        weights.append(excess)
        lengths_s.append(_length_s(context, at_s, lowest, float(usual_share)))
    limit_s = min(2 * min(lengths_s) + _SLACK_S, _MAX_LENGTH_S)
    # One earlier incident is no habit yet, so its repetition stays in the list.
    is_listed = _was_incident(context, 1) and not _was_incident(context, 2)
    reason = _REASON(days=days, length_s=limit_s)
    hold = Hold("daily", reason, change.start_s + limit_s, is_listed=is_listed)
    return BoundedHold(hold, weight=2 * min(weights))


def _was_incident(context: HoldContext, days: int) -> bool:
    """Return whether the same anomaly was an incident at this time of day, `days` days earlier."""
    first_s = context.change.start_s - days * DAY_S - _SLACK_S
    last_s = context.now_s - days * DAY_S + _SLACK_S
    return any(
        each.start_s <= last_s and each.progress.end_s >= first_s
        for each in context.outages
    )


def _length_s(
    context: HoldContext, at_s: float, lowest: float, usual_share: float
) -> float:
    """Return how long a similar anomaly lasted on an earlier day, counted from `at_s`.

    Observations are abnormal from the histogram bucket `lowest` up.
    """
    length_s = context.now_s - context.change.start_s
    cells = context.observations(at_s - _SLACK_S, at_s + 2 * length_s + 6 * _SLACK_S)
    is_high = cells["level"] >= lowest
    middle = (usual_share + context.change.share / 2) / 2
    sums = np.cumsum(cells["weight"] * (is_high - middle))
    last = np.argmax(sums - np.minimum.accumulate(sums))
    return max(0, float(cells["start_s"][last] + cells["length_s"][last] - at_s))
