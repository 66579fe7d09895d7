"""The hold for a program that ran for some minutes beside services that had long been running."""

from typing import Final

import numpy as np

from zerostate.trace_analysis.incidents.decisions import rule
from zerostate.trace_analysis.incidents.detector.records import Hold
from zerostate.trace_analysis.incidents.holds.situation import (
    PAST_S,
    PAST_STEP_S,
    Situation,
)
from zerostate.trace_analysis.incidents.holds.surroundings import cells_of
from zerostate.trace_analysis.incidents.thresholds import BASELINE_STEPS, STEP_S
from zerostate.trace_analysis.incidents.wording.facts import define

_REASON: Final = define(
    "held_as_short_lived",
    "It had been running for only {length_s:length}, so it is taken for a program that"
    " has finished.",
)

_ESTABLISHED_S: Final = 2 * 3_600
"""A program that has run for this long in the last days is a service, which may have crashed."""


@rule
def judge(situation: Situation) -> Hold | None:
    change = situation.change
    if change.step_s > STEP_S or change.track.series.operation or situation.is_relapse:
        return None
    around = situation.surroundings
    starts_s = cells_of(around.traffic, set().union(*around.others.values()))["start_s"]
    oldest_s = (change.start_s // STEP_S - BASELINE_STEPS + 1) * STEP_S
    is_earlier = (starts_s >= oldest_s) & (starts_s < around.first_s - change.wait_s)
    if around.calls or not is_earlier.any():
        return None
    past = situation.requests(change.start_s - PAST_S / 2, around.first_s)
    if len(np.unique(past["start_s"] // PAST_STEP_S)) * PAST_STEP_S >= _ESTABLISHED_S:
        return None
    reason = _REASON(length_s=change.baseline_s)
    return Hold("short_lived", reason, change.alarm_s, is_final=True)
