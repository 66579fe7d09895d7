"""The holds for requests that only seem to be missing, because fewer traces are being sampled."""

from typing import Final

from zerostate.trace_analysis.incidents.detector.records import Hold
from zerostate.trace_analysis.incidents.holds.limits import BoundedHold, Stop
from zerostate.trace_analysis.incidents.holds.situation import Situation
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.facts import define
from zerostate.trace_analysis.incidents.shared.thresholds import (
    MIN_AFFECTED,
    MIN_BASELINE,
)

_REASON: Final = define(
    "held_as_sampled",
    "Its health checks became just as rare, so a smaller share of its traces is probably"
    " being sampled. Failures, slowdowns and a complete stop are still incidents.",
)

_JOB: Final = define(
    "held_as_sampled_job",
    "Its runs became rare together with all other requests, so most of their traces are"
    " probably not being sampled.",
)

_MAX_RATIO: Final = 3
"""The remaining shares of requests and of health checks agree within this factor."""


@rule
def judge(situation: Situation) -> BoundedHold | None:
    """Hold a drop in traffic if the service's health checks became just as rare."""
    change, around = situation.change, situation.surroundings
    usual, *later = around.rates(around.probes)
    remaining = 1 - change.share
    if not remaining or usual * change.wait_s < MIN_BASELINE:
        return None
    share = sum(later) / len(later) / usual
    is_alike = remaining / _MAX_RATIO <= share <= min(_MAX_RATIO * remaining, 0.6)
    hold = Hold("sampled", _REASON(), change.alarm_s, is_final=True)
    # Rare health checks may seem to have stopped.
    return BoundedHold(hold, stop=Stop.WITH_PROBES) if is_alike else None


@rule
def judge_job(situation: Situation) -> BoundedHold | None:
    """Hold the missed runs of a job whose traces are probably dropped by sampling.

    This applies if its previous gap was no outage, and only one or two runs have been seen since.
    """
    change, earlier = situation.change, situation.earlier[-1:]
    if (
        not (change.track.series.operation and earlier)
        or earlier[0] in situation.outages
    ):
        return None
    runs = (change.start_s - earlier[0].progress.end_s) / change.usual_gap_s
    hold = Hold("sampled", _JOB(), change.alarm_s, is_final=True)
    return (
        BoundedHold(hold, stop=Stop.IN_PRODUCTION) if runs < MIN_AFFECTED - 1 else None
    )
