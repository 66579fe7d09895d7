"""The hold for a service or an operation whose requests continue under a new name."""

from typing import Final

import numpy as np

from zerostate.trace_analysis.incidents.detector.records import Hold
from zerostate.trace_analysis.incidents.detector.traffic import Traffic, totals
from zerostate.trace_analysis.incidents.holds.context import HoldContext
from zerostate.trace_analysis.incidents.holds.limits import BoundedHold, Stop
from zerostate.trace_analysis.incidents.measure.tracks import Track
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.facts import define
from zerostate.trace_analysis.incidents.shared.thresholds import (
    BASELINE_S,
    DAY_S,
    EXPORT_DELAY_S,
)

_REASON: Final = define(
    "held_as_renamed",
    "A new {is_operation:?operation}{is_operation:^service} began at the same time. It is"
    " taken for a new name, provided that it carries half of the missing requests.",
)

_TRIAL_WAITS: Final = 4
"""A successor is observed for this many times the wait for the alarm."""


@rule
def judge(context: HoldContext) -> BoundedHold | None:
    """Hold missing requests if a new service or operation took over at least half of them."""
    change, around = context.change, context.surroundings
    start_s, step_s = change.start_s, change.step_s
    until_s = start_s + max(_TRIAL_WAITS * change.wait_s, BASELINE_S)
    end_s = max(min(until_s, context.now_s - EXPORT_DELAY_S), change.alarm_s)
    end_s = end_s // step_s * step_s
    traffic = context.traffic(step_s, around.first_s, end_s)
    missing = change.share * (end_s - start_s) / change.usual_gap_s
    earliest_s = max(start_s - BASELINE_S, around.first_s + change.wait_s)
    for other in traffic.members:
        if _may_succeed(traffic, other, change.track):
            # A burst of requests to a rare page has as many requests, but does not go on.
            latest_s = max(earliest_s, end_s - change.wait_s)
            edges_s = np.array([around.first_s, earliest_s, latest_s, end_s])
            before, early, late = totals(traffic.requests(other), edges_s)
            is_carried = not before and late and 2 * (early + late) >= missing
            if is_carried and _is_new(context, traffic, other, earliest_s):
                reason = _REASON(is_operation=bool(other.series.operation))
                hold = Hold("renamed", reason, until_s, is_final=True)
                # Its health checks have the new name too.
                return BoundedHold(hold, stop=Stop.WITH_PROBES)
    return None


def _is_new(
    context: HoldContext, traffic: Traffic, track: Track, since_s: float
) -> bool:
    """Return whether a service or an operation had no requests in the day before `since_s`."""
    series = {traffic.series[code] for code in traffic.members[track]}
    return not len(context.requests(since_s - DAY_S, since_s, series))


def _may_succeed(traffic: Traffic, other: Track, track: Track) -> bool:
    """Return whether `other` could be the new name of the silent operation or service `track`.

    It must be another operation of the same service, or share an operation name with it.
    """
    new, old = other.series, track.series
    is_alike = bool(new.operation) == bool(old.operation)
    if new == old or new.environment != old.environment or not is_alike:
        return False
    names, old_names = (
        {traffic.series[code].operation for code in traffic.members.get(each, ())}
        for each in (other, track._replace(symptom=""))
    )
    return new.service == old.service or not names.isdisjoint(old_names)
