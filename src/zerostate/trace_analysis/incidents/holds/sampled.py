"""The hold for requests that only seem to be missing, because fewer traces are being sampled."""

from typing import Final

from zerostate.trace_analysis.incidents.detector.records import Hold
from zerostate.trace_analysis.incidents.holds.context import HoldContext
from zerostate.trace_analysis.incidents.holds.limits import BoundedHold, Stop
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.facts import define
from zerostate.trace_analysis.incidents.shared.thresholds import MIN_BASELINE

_REASON: Final = define(
    "held_as_sampled",
    "Its health checks became just as rare, so a smaller share of its traces is probably"
    " being sampled. Failures, slowdowns and a complete stop are still incidents.",
)

_MAX_RATIO: Final = 3
"""The remaining shares of requests and of health checks agree within this factor."""


@rule
def judge(context: HoldContext) -> BoundedHold | None:
    """Hold a drop in traffic if the service's health checks became just as rare."""
    change, around = context.change, context.surroundings
    usual, *later = around.rates(around.probes)
    remaining = 1 - change.share
    if not remaining or usual * change.wait_s < MIN_BASELINE:
        return None
    share = sum(later) / len(later) / usual
    is_alike = remaining / _MAX_RATIO <= share <= min(_MAX_RATIO * remaining, 0.6)
    hold = Hold("sampled", _REASON(), change.alarm_s, is_final=True)
    # Rare health checks may seem to have stopped.
    return BoundedHold(hold, stop=Stop.WITH_PROBES) if is_alike else None
