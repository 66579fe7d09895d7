"""The holds for missing requests that may be a normal pause, judging by the service's history."""

from collections.abc import Iterator
from typing import Final

from zerostate.trace_analysis.incidents.detector.records import Hold
from zerostate.trace_analysis.incidents.detector.silences import FREQUENT_PERIOD_S
from zerostate.trace_analysis.incidents.holds.activity import LONG_S, Forecast, Interval
from zerostate.trace_analysis.incidents.holds.context import (
    LULL_S,
    PAST_S,
    PAST_STEP_S,
    HoldContext,
)
from zerostate.trace_analysis.incidents.holds.limits import BoundedHold, Stop
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.facts import define
from zerostate.trace_analysis.incidents.shared.thresholds import (
    DAY_S,
    MIN_AFFECTED,
    MIN_SERVICE_PRESENCE_S,
)

_RULE: Final = "usual_pause"

_USUAL: Final = define(
    "held_like_earlier_pauses",
    "It has paused {is_daily:?at this time of day }before."
    " It is reported if this pause is clearly longer.",
)
_RUNNING: Final = define(
    "held_while_running", "It is still running, and may merely have no users."
)
_FINISHED: Final = define(
    "held_as_finished",
    "It ran only briefly, so it may be a program or a batch that has finished.",
)

_MAX_SCRIPT_S: Final = 900
"""A program that has served requests for longer than this is a service."""


@rule
def judge(context: HoldContext) -> Iterator[BoundedHold]:
    """Yield a hold for each harmless explanation of missing requests, such as a usual night off."""
    change, activity = context.change, context.activity
    for forecast in activity.forecasts():
        if hold := _as_forecast(context, forecast):
            # One or two earlier outages of a steady server do not excuse the next.
            is_steady = all(
                each.length_s >= _MAX_SCRIPT_S for each in activity.runs[:-1]
            )
            is_doubted = (
                is_steady
                and hold.is_listed
                and not (forecast.is_daily or context.is_worker or context.is_alive)
            )
            yield BoundedHold(
                hold, stop=Stop.AMBIGUOUS if is_doubted else Stop.IN_PRODUCTION
            )
    # A job with a longer period is no batch.
    is_frequent = (
        not change.track.series.operation or change.usual_gap_s < FREQUENT_PERIOD_S
    )
    if change.share == 1 and is_frequent and _may_have_finished(context):
        # Even in production, a service that goes on may finish a batch.
        goes_on = change.track.series.operation or context.has_other_jobs
        stop = Stop.IN_PRODUCTION if goes_on else Stop.AMBIGUOUS
        hold = Hold(_RULE, _FINISHED(), change.alarm_s, is_final=True)
        yield BoundedHold(hold, stop=stop)
    if change.track.series.operation or change.share < 1:
        return
    outages = [Interval(e.start_s, e.progress.end_s) for e in context.outages]
    if gap_s := activity.chance_gap_s(change.wait_s, outages):
        hold = Hold(_RULE, _USUAL(), change.start_s + gap_s)
        yield BoundedHold(hold, stop=Stop.IN_PRODUCTION)
    if context.is_alive and not context.is_worker:
        yield from _without_users(context)


def _without_users(context: HoldContext) -> Iterator[BoundedHold]:
    """Yield holds for a server that has no requests but is still running, so may just lack users."""
    start_s, activity = context.change.start_s, context.activity
    if context.serves_probes:
        yield BoundedHold(Hold(_RULE, _RUNNING(), start_s + LULL_S))
    if activity.is_intermittent:
        working_days = 2  # An entire day may pass without a session.
    elif context.has_awaited_users and activity.period.length_s < LONG_S:
        working_days = 1  # This may have been its first session.
    else:
        return
    until_s = start_s
    for _ in range(working_days):
        until_s += DAY_S + activity.days_off_s(until_s + DAY_S)
    hold = Hold(_RULE, _RUNNING(), until_s + 2 * LONG_S, is_listed=True)
    yield BoundedHold(hold, stop=Stop.IN_PRODUCTION)


def _as_forecast(context: HoldContext, forecast: Forecast) -> Hold | None:
    """Return a hold that lasts until a pause is predicted to end.

    If the earlier pauses may have been outages, return None or a hold that only defers the
    notification.
    """
    change, precedents = context.change, forecast.precedents
    until_s = forecast.until_s
    is_doubted = any(e.start_s > change.start_s - PAST_S for e in context.outages)
    if forecast.is_daily:
        is_doubted &= not context.is_alive
        is_habit = len(precedents) > 1
        # An outage does not become usual by recurring every day.
        if is_doubted and all(each.length_s < LONG_S for each in precedents):
            return None
    else:
        is_habit = len(precedents) >= MIN_AFFECTED
        if not is_habit and (change.track.series.operation or change.share < 1):
            return None
        if change.share < 1:
            # A quieter session lasts no longer than the others.
            longest_s = max(each.length_s for each in context.activity.runs)
            until_s = min(until_s, change.start_s + longest_s)
    reason = _USUAL(is_daily=forecast.is_daily)
    return Hold(_RULE, reason, until_s, is_listed=is_doubted and not is_habit)


def _may_have_finished(context: HoldContext) -> bool:
    """Return whether a script or a batch has run beside services that started earlier."""
    activity = context.activity
    is_brief = activity.active_s < _MAX_SCRIPT_S
    is_batch = context.is_worker and activity.has_short_runs
    if context.outages or context.surroundings.calls or not (is_brief or is_batch):
        return False
    if context.is_worker and activity.active_s < MIN_SERVICE_PRESENCE_S:
        return True  # The data may start with a batch.
    earlier_s = activity.period.start_s - MIN_SERVICE_PRESENCE_S
    others = context.traffic(PAST_STEP_S, earlier_s - PAST_STEP_S, earlier_s)
    return bool((others.cells["start_s"] < earlier_s).any())
