"""The environments in which all requests have stopped, so that incidents cannot be detected."""

import math
from collections.abc import Sequence
from typing import Final, NamedTuple

import numpy as np

from zerostate.stack.derived.presence import Presence
from zerostate.trace_analysis.incidents.detector.silences import longest_usual_s
from zerostate.trace_analysis.incidents.detector.traffic import is_production
from zerostate.trace_analysis.incidents.holds.activity import Activity
from zerostate.trace_analysis.incidents.holds.context import PAST_S, PAST_STEP_S
from zerostate.trace_analysis.incidents.shared.thresholds import (
    BASELINE_STEPS,
    DAY_S,
    MIN_BASELINE,
    MIN_GAP_RATIO,
)
from zerostate.trace_analysis.reading.tables.conventions import LOCAL_ENVIRONMENTS

NO_DATA_S: Final = 120
"""Without a request for this long, the absence of incidents says nothing about the present."""

_MIN_CONTINUOUS_S: Final = 6 * 3_600
"""Outside production, a shorter run proves nothing, because developers stop their programs."""


class Stopped(NamedTuple):
    """The last request of an environment, and when its pause is due to be notified."""

    last_s: float
    due_s: float


def stopped_environments(
    presence: Presence, first_s: float, now_s: float
) -> dict[str, Stopped]:
    """Return the environments whose requests stopped after `first_s` for unusually long. Blocks."""
    found = {}
    for name, last_s in presence.environments(first_s, now_s).items():
        if last_s >= now_s - NO_DATA_S or name.lower() in LOCAL_ENVIRONMENTS:
            continue
        minutes = presence.active_minutes(name, last_s)
        alarm_s = last_s + _wait_s(minutes)
        if alarm_s > now_s:
            continue
        if is_production(name):
            for age_s in range(DAY_S, PAST_S, DAY_S):
                minutes += presence.active_minutes(name, last_s - age_s)
        found[name] = Stopped(last_s, max(alarm_s, _excused_until_s(name, minutes)))
    return found


def _wait_s(minutes: Sequence[int]) -> float:
    """Return how long a gap in requests must be to be unusual, given the last day's active minutes."""
    if len(minutes) < MIN_BASELINE:
        return math.inf
    ages_s = 60 * (minutes[-1] - np.array(minutes))
    gaps_s = -np.diff(ages_s)
    # The previous day shows how far the rate is about to fall.
    is_compared = ages_s[:-1] > DAY_S - 60 * BASELINE_STEPS
    is_compared[-BASELINE_STEPS:] = True
    gaps_s = gaps_s[is_compared]
    empty_s = longest_usual_s(gaps_s, float(np.median(gaps_s))) - 60
    # Empty minutes mean few visitors, whose gaps grow quickly in the evening.
    return MIN_GAP_RATIO * (60 + 2 * empty_s)


def _excused_until_s(environment: str, minutes: Sequence[int]) -> float:
    starts_s = 60 * np.unique(minutes)
    activity = Activity.of(starts_s, starts_s + 60, PAST_STEP_S)
    if not is_production(environment):
        is_continuous = (
            len(activity.runs) == 1 and activity.active_s >= _MIN_CONTINUOUS_S
        )
        return 0 if is_continuous else math.inf
    return max((each.until_s for each in activity.forecasts()), default=0)
