"""The hold for a healthy service or an operation that its callers no longer need."""

from typing import Final

from zerostate.trace_analysis.incidents.detector.records import Hold
from zerostate.trace_analysis.incidents.holds.context import HoldContext
from zerostate.trace_analysis.incidents.holds.limits import BoundedHold, Stop
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.facts import define
from zerostate.trace_analysis.incidents.shared.thresholds import BASELINE_S, SIGNS_S

_REASON: Final = define(
    "held_as_unused",
    "No caller tries to reach it{is_alive:?, and it is still running}{is_released:?, since"
    " a release}. Calls that fail or messages that wait would be an incident.",
)
_CONSUMER: Final = define(
    "held_as_consumer",
    "It consumes messages, so its queues show whether it is needed. If messages wait,"
    " that is reported as an incident.",
)


@rule
def judge(context: HoldContext) -> BoundedHold | None:
    """Hold the silence of a service or an operation if its callers no longer try to reach it."""
    change, around = context.change, context.surroundings
    if not around.calls:
        return None
    operation = change.track.series.operation
    is_message = [each.signal is Signal.RECEIPT for each in around.calls]
    # One operation follows its callers, and the queue shows a consumer that has stopped.
    if operation or all(is_message):
        reason = _CONSUMER() if any(is_message) else _REASON()
        hold = Hold("unused", reason, change.alarm_s, is_final=True)
        return _bounded(hold, is_released=_has_released_caller(context))
    if around.rates(around.attempts)[1:].any() or not around.continues(around.demand):
        return None
    is_alive = context.is_alive
    is_released = not is_alive and _has_released_caller(context)
    reason = _REASON(is_alive=is_alive, is_released=is_released)
    reason = _CONSUMER() if any(is_message) else reason
    # Its metrics and logs need some time to show whether it is running.
    until_s = max(change.alarm_s, change.start_s + SIGNS_S[0]) + SIGNS_S[1]
    hold = Hold("unused", reason, until_s, is_final=is_alive or is_released)
    return _bounded(hold, is_released=is_released)


def _bounded(hold: Hold, *, is_released: bool) -> BoundedHold:
    # A service that a release has made obsolete is shut down, with its health checks.
    return BoundedHold(
        hold, stop=Stop.WITH_PROBES if is_released else Stop.IN_PRODUCTION
    )


def _has_released_caller(context: HoldContext) -> bool:
    change = context.change
    first_s, end_s = change.start_s - BASELINE_S, change.alarm_s
    for environment, caller in {each[:2] for each in context.surroundings.calls}:
        name = caller.rpartition("/")[2]
        versions = context.versions(environment, name, first_s - BASELINE_S, end_s)
        starts_s = [start_s for start_s, _ in versions.values()]
        if len(starts_s) > 1 and max(starts_s) >= first_s:
            return True
    return False
