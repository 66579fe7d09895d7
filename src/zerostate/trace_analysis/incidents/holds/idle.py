"""The hold for a service that has no requests while nothing shows that it was needed.

A service is needed if the operations that used to call it still have successful requests. If it
has no callers, its health checks and the other entry points are examined instead.
"""

import math
from collections.abc import Collection
from dataclasses import replace
from typing import Final

import numpy as np

from zerostate.trace_analysis.incidents.detector.records import Hold
from zerostate.trace_analysis.incidents.detector.traffic import totals
from zerostate.trace_analysis.incidents.holds.context import PAST_STEP_S, HoldContext
from zerostate.trace_analysis.incidents.holds.limits import BoundedHold, Stop
from zerostate.trace_analysis.incidents.holds.surroundings import cells_of
from zerostate.trace_analysis.incidents.measure.charges import Series
from zerostate.trace_analysis.incidents.shared import thresholds
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.facts import define

_REASON: Final = define(
    "held_while_idle",
    "{has_callers:?The successful requests of its callers}"
    "{has_callers:^All other requests} stopped too, or became rare."
    " If they resume while it stays silent, an incident opens.",
)

_HOUR_S: Final = 3_600


@rule
def judge(context: HoldContext) -> BoundedHold | None:
    """Hold a service's silence if the traffic that would lead to it has stopped as well."""
    # The remaining requests of a partial loss show that the telemetry works.
    if context.change.share < 1:
        return None
    if hold := _hold(context):
        return hold
    whole = _despite_stray_runs(context)
    return _hold(whole) if whole else None


def _despite_stray_runs(context: HoldContext) -> HoldContext | None:
    """Return a job's silence as if it had begun with the earlier ones that a run or two interrupted.

    After a drop in the sampling rate, an occasional run is still recorded. By then the lower
    traffic has become the baseline, so only the first silence coincides with the drop.
    """
    change = first = context.change
    for each in reversed(context.earlier if change.track.series.operation else ()):
        runs = (first.start_s - each.progress.end_s) / each.usual_gap_s
        if each in context.outages or runs >= thresholds.MIN_AFFECTED - 1:
            break
        first = each
    if first is change:
        return None
    return replace(context, change=replace(first, checkpoints=change.checkpoints))


def _hold(context: HoldContext) -> BoundedHold | None:
    """Return a hold that lasts until the other traffic returns, or None if that never stopped."""
    change, around = context.change, context.surroundings
    groups = [around.demand] if around.calls else list(around.others.values())
    is_called = bool(around.calls)
    if any(around.continues(each, of_successes=is_called) for each in groups):
        return None
    if not change.is_open and any(_went_on(context, each) for each in groups):
        return None
    is_established = (
        context.is_relapse or change.baseline_s >= thresholds.MIN_SERVICE_PRESENCE_S
    )
    # If the other requests became rare too, sampling may have dropped a job's runs.
    may_be_sampled = bool(change.track.series.operation and groups)
    has_other_telemetry = context.signs.of_environment and is_established
    if has_other_telemetry and not (is_called or may_be_sampled):
        return None
    # A program that has run for only an hour may simply not be started again.
    presence_s = min(context.activity.active_s, thresholds.DAY_S)
    until_s = change.start_s + change.wait_s + max(_HOUR_S, presence_s)
    reason = _REASON(has_callers=is_called)
    # If it was shut down together with its callers, their own silence is judged instead.
    stop = Stop.IN_PRODUCTION if around.has_running_caller else Stop.WITH_PROBES
    for step_s, last_s in ((60, change.start_s + _HOUR_S), (PAST_STEP_S, until_s)):
        if returned_s := _return_s(context, groups, step_s, last_s):
            return BoundedHold(Hold("idle", reason, returned_s), stop=stop)
    return BoundedHold(Hold("idle", reason, until_s, is_final=True), stop=stop)


def _went_on(context: HoldContext, group: set[Series]) -> bool:
    """Return whether other traffic (`group`) kept half its rate while a service was briefly silent.

    A quiet service may have had no request in the wait for the alarm, merely by chance.
    """
    change, around = context.change, context.surroundings
    step_s, is_called = change.step_s, bool(around.calls)
    first_s = (change.start_s // step_s + 1) * step_s
    end_s = change.progress.end_s // step_s * step_s
    if not 0 < end_s - first_s <= thresholds.BASELINE_S:
        return False
    traffic = context.traffic(step_s, first_s, end_s)
    cells = cells_of(traffic, group, of_successes=is_called)
    [count] = totals(cells, np.array([first_s, end_s]))
    usual = around.rates(group, of_successes=is_called)[0] * (end_s - first_s)
    return bool(count >= max(usual / 2, thresholds.MIN_AFFECTED))


def _return_s(
    context: HoldContext, groups: Collection[set[Series]], step_s: int, last_s: float
) -> float:
    """Return when other traffic, which stopped together with a silent service, resumed, or 0.

    One of the `groups` of series must be back in two consecutive intervals, normally at half its
    usual rate.
    """
    change, around = context.change, context.surroundings
    half_s = math.ceil(max(change.wait_s, thresholds.BASELINE_S) / 2 / step_s) * step_s
    first_s = (change.start_s // step_s + 1) * step_s
    edges_s = np.arange(first_s, min(last_s, context.now_s) + 1, half_s)
    if len(edges_s) <= 2 or not groups:  # noqa: PLR2004  # two halves
        return 0
    traffic, found = context.traffic(step_s, edges_s[0], edges_s[-1]), []
    # In production, any other requests show that an entry point should be running.
    is_entry_point = not (around.calls or change.track.series.operation)
    must_run = context.is_in_production and is_entry_point
    for group in groups:
        usual = around.rates(group, of_successes=bool(around.calls))[0] * half_s
        cells = cells_of(traffic, group, of_successes=bool(around.calls))
        needed = 1 if must_run else max(usual / 2, thresholds.MIN_AFFECTED)
        is_back = totals(cells, edges_s) >= needed
        is_back_twice = is_back[:-1] & is_back[1:]
        found += edges_s[2:][is_back_twice].tolist()
    # The silence must outlast this time, so it lies just before the evidence is complete.
    return float(min(found) - half_s) if found else 0
