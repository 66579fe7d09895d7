"""The hold for a loss of traffic that is a lower sampling rate, which the spans do not record."""

from typing import Final

from zerostate.trace_analysis.changes.facts import define
from zerostate.trace_analysis.changes.holds.situation import Hold, Situation
from zerostate.trace_analysis.changes.thresholds import MIN_BASELINE

_REASON: Final = define(
    "held_as_sampled",
    "Its health checks became just as rare, so a smaller share of its traces is probably"
    " being sampled. Failures, slowdowns and a silence are still incidents.",
)

_MAX_RATIO: Final = 3
"""The remaining shares of requests and of health checks agree within this factor."""


def judge(situation: Situation) -> Hold | None:
    change, around = situation.change, situation.surroundings
    usual, *later = around.rates(around.probes)
    remaining = 1 - change.share
    if not remaining or usual * change.wait_s < MIN_BASELINE:
        return None
    share = sum(later) / len(later) / usual
    is_alike = remaining / _MAX_RATIO <= share <= min(_MAX_RATIO * remaining, 0.6)
    return (
        Hold("sampled", _REASON(), change.alarm_s, is_final=True) if is_alike else None
    )
