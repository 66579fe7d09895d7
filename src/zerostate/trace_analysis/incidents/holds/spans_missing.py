"""The hold for a service that still works, and of which only the spans are missing."""

from typing import Final

from zerostate.trace_analysis.incidents.detector.records import Hold
from zerostate.trace_analysis.incidents.detector.traffic import is_probe
from zerostate.trace_analysis.incidents.holds.context import HoldContext
from zerostate.trace_analysis.incidents.holds.limits import BoundedHold, Stop
from zerostate.trace_analysis.incidents.holds.surroundings import Surroundings
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.facts import define

RULE: Final = "spans_missing"

_REASON: Final = define(
    "held_without_spans",
    "Its spans are missing, but {has_callers:?calls to it succeed}{has_callers:^its calls"
    " still arrive}. If that ends, its {has_callers:?callers}{has_callers:^callees} show it.",
)


@rule
def judge(context: HoldContext) -> BoundedHold | None:
    """Hold a service's silence if its callers or callees show that it still works."""
    change, around = context.change, context.surroundings
    if change.track.series.operation:
        return None
    # A message is accepted even if nobody consumes it.
    calls = {each for each in around.attempts if each.signal is not Signal.RECEIPT}
    if calls:
        is_working = around.continues(calls, of_successes=True)
    else:
        is_working = _still_calls(around, change.track.series.service)
    reason = _REASON(has_callers=bool(calls))
    hold = Hold(RULE, reason, change.alarm_s, is_final=True)
    # The spans of its health checks are missing too.
    return BoundedHold(hold, stop=Stop.WITH_PROBES) if is_working else None


def _still_calls(around: Surroundings, service: str) -> bool:
    """Return whether the callees of a service go on serving calls that no caller records."""
    calls = {each for each in around.before if each.signal is Signal.TRANSIT}
    own = {each for each in calls if each.service == service}
    callees = {each.subsystem for each in own}
    served = {
        e
        for e in around.before
        if e.signal is Signal.REQUEST and e.service in callees and not is_probe(e)
    }
    recorded = {each for each in calls if each.subsystem in callees}
    unrecorded = around.rates(served) - around.rates(recorded)
    return bool(2 * (unrecorded[1:].min() - unrecorded[0]) >= around.rates(own)[0] > 0)
