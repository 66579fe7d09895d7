"""The rules that attach consequences, such as a backlog or a slow recovery, to the fault behind them."""

from collections import defaultdict
from collections.abc import Sequence

import numpy as np

from zerostate.trace_analysis.incidents.grouping.backlogs import workers_of
from zerostate.trace_analysis.incidents.grouping.fault import Fault
from zerostate.trace_analysis.incidents.impact.losses import Loss, is_similar
from zerostate.trace_analysis.incidents.impact.network_faults import (
    is_of_network,
    is_stall,
)
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.timeline import Timeline, field_of
from zerostate.trace_analysis.incidents.measure.tracks import DELAYS
from zerostate.trace_analysis.incidents.search.suspect import Mechanism
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.thresholds import (
    AFTERMATH_S,
    BASELINE_S,
    CERTAIN_SHARE,
    IMMEDIATE_S,
    LONG_WAIT_S,
    MAX_ENDURED_WAITS,
    MIN_AFFECTED,
    MIN_GAP_RATIO,
    MIN_GAP_S,
    ONSET_S,
    QUIET_S,
    STALL_S,
)


def attach_consequences(timeline: Timeline, faults: Sequence[Fault]) -> list[Fault]:
    """Nest each fault under the one that caused it, and return the root causes."""
    faults = [part for each in faults for part in _divided(timeline, each, faults)]
    callers = defaultdict(set)
    for series in timeline.series:
        if series.signal is Signal.TRANSIT:
            callers[series.subsystem].add(series.service)

    def waiting_for(fault: Fault) -> set[str]:
        services = [each.series.service for each in fault.symptoms] + [fault.server]
        for service in services:
            services += callers[service].difference(services)
        return set(services)

    waiting = {fault: waiting_for(fault) for fault in faults}
    spans_s = {fault: (fault.start_s, fault.end_s) for fault in faults}

    def is_consequence(cause: Fault, fault: Fault) -> bool:
        start_s, end_s = spans_s[cause]
        if fault.start_s > end_s + ONSET_S / 2 or cause in fault.with_explained():
            return False
        is_later = fault.start_s >= start_s - ONSET_S - _uncertainty_s(fault)
        return not _unrelated_routes(timeline, cause, fault) and (
            (is_later and _explains(timeline, cause, fault, waiting[cause]))
            or (cause.is_backlog and _accompanies_backlog(timeline, cause, fault))
        )

    tops = []
    for fault in sorted(faults, key=lambda each: -each.start_s):
        causes = [cause for cause in faults if is_consequence(cause, fault)]
        if causes:
            min(causes, key=lambda c: abs(c.start_s - fault.start_s)).explained.append(
                fault
            )
        else:
            tops.append(fault)
    return tops


def _divided(timeline: Timeline, fault: Fault, others: Sequence[Fault]) -> list[Fault]:
    """Separate a sender's routes that no backlog explains from those that wait for jobs."""
    codes = {
        code
        for other in others
        if abs(fault.start_s - other.start_s) <= AFTERMATH_S
        and any(each.series.service == fault.server for each in other.symptoms)
        for code in _unrelated_routes(timeline, other, fault)
    }
    apart = [e for e in fault.suspects if timeline.own(e.symptom.code) in codes]
    rest = [e for e in fault.suspects if timeline.own(e.symptom.code) not in codes]
    if not (apart and rest):
        return [fault]
    return [Fault(timeline, each, fault.periods) for each in (apart, rest)]


def _unrelated_routes(timeline: Timeline, backlog: Fault, fault: Fault) -> set[int]:
    """Return the operations in `fault` that stall during a backlog, but not because of it."""
    if not backlog.is_backlog or fault.is_backlog or not fault.loss.is_delay:
        return set()
    workers, routes = workers_of(timeline, backlog.loss), defaultdict(list)
    for each in fault.symptoms:
        # Requests that wait for jobs may use up the threads and connections of any route.
        is_queueing = each.series.signal in (Signal.TRANSIT, Signal.CONNECTION)
        if not (is_queueing or each.series.service in workers):
            routes[timeline.own(each.code)].append(each)
    return {
        code
        for code, own in routes.items()
        if _stalls_by_itself(timeline, backlog, Loss(own))
    }


@rule
def _stalls_by_itself(timeline: Timeline, backlog: Fault, route: Loss) -> bool:
    """Return whether a route stalls, although it neither sends messages nor polls for results.

    One that polls is slow as soon as messages wait.
    """
    if route.delay_s < STALL_S or len(route.rows) < MIN_AFFECTED:
        return False
    senders = timeline.rows["request"][timeline.of_signal(Signal.QUEUE)]
    has_sent = np.isin(route.rows["request"], senders)
    return bool(has_sent.mean() < CERTAIN_SHARE) and route.begins_after(
        timeline, backlog.start_s + ONSET_S
    )


def _uncertainty_s(fault: Fault) -> float:
    """Return how uncertain the start of an outage is, if it shows only as missing requests, or else 0.

    Such an outage is dated by the last request, which in a quiet service may be long before it.
    """
    gaps_s = [each.change.usual_gap_s for each in fault.symptoms if each.change]
    return MIN_GAP_RATIO * min(gaps_s) if fault.is_silence else 0


@rule
def _explains(
    timeline: Timeline, cause: Fault, fault: Fault, waiting: set[str]
) -> bool:
    """Return whether the slow, failed or missing requests in `fault` result from the fault `cause`.

    `waiting` has the services that `cause` affects, with their direct and indirect callers.
    """
    first = fault.symptoms[0]
    if fault.is_silence:
        return _explains_silence(timeline, cause, fault, waiting)
    if first.series.signal is Signal.QUEUE:
        return _explains_backlog(timeline, cause, fault, waiting)
    if not (fault.is_within(cause) and cause.loss.may_cause(fault.loss)):
        return False
    if is_of_network(timeline, first) and (
        first.series.signal is Signal.CALL or not fault.loss.is_delay
    ):
        return _explains_peer(timeline, cause, fault, waiting)
    if fault.server == cause.server:
        return _is_recovery(cause, fault)
    return not cause.is_silence and _is_side_effect(timeline, cause, fault, waiting)


@rule
def _is_recovery(cause: Fault, fault: Fault) -> bool:
    """Return whether `fault` is only a slowdown that accompanies a worse fault of its subsystem.

    For example, a database is slow for a moment after an outage.
    """
    if cause.is_silence:
        return fault.loss.is_delay and fault.start_s > cause.start_s + ONSET_S
    follows_failures = not (cause.loss.is_delay or fault.is_beside(cause))
    return fault.loss.is_delay and (fault.loss.is_minor or follows_failures)


@rule
def _is_side_effect(
    timeline: Timeline, cause: Fault, fault: Fault, waiting: set[str]
) -> bool:
    """Return whether `fault` is a side effect of `cause`, spread by calls or by a shared process."""
    loss, lag_s = fault.loss, fault.start_s - cause.start_s
    is_smaller = loss.impact <= cause.loss.impact
    # The calls that a faulty service makes also affect the other users of their callee.
    callees = {each.series.server for each in cause.symptoms}
    if (
        (error := loss.error(timeline))
        and error == cause.loss.error(timeline)
        and loss.series.server in callees
    ):
        return is_smaller
    # A stall that preceded the failures of another subsystem would give them its start.
    is_earlier = fault.has(Mechanism.STALLED_CALLER) and lag_s < -IMMEDIATE_S
    # The search has already preferred a delayed caller to its callees.
    is_preferred = fault.has(Mechanism.DELAYED_CALLER) and not is_smaller
    if (
        fault.has(Mechanism.DEPLOYMENT)
        or (is_preferred and cause.loss.is_delay)
        or (is_earlier and not cause.loss.is_delay)
    ):
        return False
    if loss.is_delay and is_smaller and fault.server in callees:
        return True
    if loss.is_far_milder(cause.loss) or (loss.is_minor and is_smaller):
        # Other callees seem slow while a service is overloaded, or catches up afterwards.
        is_timely = (
            min(lag_s, abs(cause.loss.core.end_s - fault.start_s)) <= AFTERMATH_S
        )
        return fault.server in waiting or (is_timely and loss.series.service in waiting)
    service = loss.series.service
    is_own_and_calls = service == cause.loss.series.service and service in (
        cause.loss.series.server,
        loss.series.server,
    )
    if is_own_and_calls and loss.effect in DELAYS and cause.loss.effect in DELAYS:
        # A busy service lengthens the calls that it times, and the reverse, but by less.
        is_timely = any(
            abs(fault.start_s - e.start_s) <= ONSET_S for e in cause.symptoms
        )
        if not is_similar(loss.delay_s, cause.loss.delay_s):
            is_smaller = loss.delay_s < cause.loss.delay_s
        return is_timely and is_smaller
    # Requests that wait for a slow callee occupy their service's workers and connections.
    is_queueing = loss.series.signal in (Signal.TRANSIT, Signal.CONNECTION)
    if (
        is_queueing
        and loss.is_delay
        and cause.loss.delay_s >= max(STALL_S, loss.delay_s)
    ):
        lag_s = 0  # They may run out at any peak of the traffic.
    return fault.server in waiting and lag_s <= (
        AFTERMATH_S if is_queueing else ONSET_S
    )


def _explains_peer(
    timeline: Timeline, cause: Fault, fault: Fault, waiting: set[str]
) -> bool:
    """Return whether the fault `cause` explains slow or failed calls in the task network.

    Peers fail independently, but an outage can fail a requester or leave its tasks waiting.
    """
    if cause.loss.is_delay or cause.is_silence:
        return False
    if fault.symptoms[0].series.signal is not Signal.CALL:
        return _is_side_effect(timeline, cause, fault, waiting)
    starts_s = cause.loss.rows["start_s"]
    is_meanwhile = (starts_s >= fault.start_s) & (starts_s <= fault.end_s)
    return (
        is_of_network(timeline, cause.loss.main)
        and int(is_meanwhile.sum()) >= MIN_AFFECTED
        and fault.start_s - cause.start_s <= AFTERMATH_S
        and all(map(is_stall, fault.symptoms))
    )


def _accompanies_backlog(timeline: Timeline, backlog: Fault, fault: Fault) -> bool:
    """Return whether a slowdown of a backlog's senders or workers results from it.

    Most of the delay must occur during the backlog. Its ends prove nothing, because
    these requests may always have been slow now and then.
    """
    if fault.is_backlog or not fault.loss.is_delay or fault.has(Mechanism.DEPLOYMENT):
        return False
    rows, delays_s = fault.loss.distinct
    is_during = (rows["start_s"] >= backlog.start_s - ONSET_S) & (
        rows["start_s"] <= backlog.end_s + ONSET_S
    )
    if delays_s[is_during].sum() < CERTAIN_SHARE * delays_s.sum():
        return False
    services = {each.series.service for each in fault.symptoms}
    if services.isdisjoint(workers_of(timeline, backlog.loss)):
        return _waits_for_jobs(backlog, fault)
    # A harmless slowdown may span several backlogs, so its start says nothing.
    return fault.loss.is_minor and fault.loss.is_far_milder(backlog.loss)


@rule
def _waits_for_jobs(backlog: Fault, fault: Fault) -> bool:
    """Return whether the slow requests in `fault` wait for the jobs of a backlog.

    Such a wait has no span, or is a call to the store of the results.
    """
    senders = {each.series.service for each in backlog.symptoms}
    has_sent = np.isin(fault.loss.rows["request"], backlog.loss.rows["request"])
    return bool(
        fault.start_s <= backlog.start_s + AFTERMATH_S
        and fault.loss.delay_s <= 2 * backlog.loss.delay_s
        and (fault.server in senders or has_sent.mean() >= CERTAIN_SHARE)
    )


def _explains_backlog(
    timeline: Timeline, cause: Fault, fault: Fault, waiting: set[str]
) -> bool:
    first = fault.symptoms[0]
    if cause.is_silence or cause.symptoms[0].series.signal is Signal.QUEUE:
        return False
    # Even a mild slowdown overloads a busy consumer, but then the backlog starts with it.
    is_mild = cause.loss.is_minor or cause.loss.is_far_milder(fault.loss)
    if is_mild and fault.start_s > cause.start_s + AFTERMATH_S:
        return False
    # A producer that was held up sends its messages at once when it is released.
    is_released = abs(fault.start_s - cause.end_s) <= IMMEDIATE_S
    ends = workers_of(timeline, fault.loss)
    ends += [first.series.service] if is_released else []
    # A consumer that does not resume after the cause has ended is another incident.
    resumed_s = (first.rows["start_s"] + first.rows["time_s"]).min()
    return bool(resumed_s <= cause.end_s + QUIET_S) and (
        not waiting.isdisjoint(ends) or _workers_wait_for(timeline, cause, fault)
    )


def _workers_wait_for(timeline: Timeline, outage: Fault, backlog: Fault) -> bool:
    """Return whether workers use a server, and have completed no call to it since its outage began.

    A call is recorded only when it ends, so workers that hang in one have no symptom of their own.
    """
    loss, start_s = outage.loss, outage.start_s
    if backlog.start_s > start_s + ONSET_S or (
        loss.is_delay and loss.delay_s < STALL_S
    ):
        return False
    last_s = float(loss.rows["start_s"].max())
    calls = timeline.calls_to(outage.server, start_s - BASELINE_S, last_s)
    services = field_of(timeline, "service", calls["origin"])
    is_own = np.isin(services, workers_of(timeline, backlog.loss))
    is_during = calls["start_s"] >= start_s
    ends_s = calls["request_start_s"] + calls["request_time_s"]
    is_completed = is_during & ~calls["has_error"] & (ends_s < last_s)
    # A fault of a few statements or routes is no outage.
    is_general = len(loss.rows) >= CERTAIN_SHARE * np.count_nonzero(is_during)
    return bool(is_general and is_own.any() and not (is_own & is_completed).any())


@rule
def _explains_silence(
    timeline: Timeline, cause: Fault, fault: Fault, waiting: set[str]
) -> bool:
    """Return whether the fault `cause` explains why the service of `fault` has no requests."""
    if cause.is_silence:
        return _stopped_together(cause, fault)
    own = [each for each in cause.symptoms if each.series.service == fault.server]
    others = [each for each in cause.symptoms if each.series.service != fault.server]
    # The silent service's symptoms stay open for lack of requests, even after the fault.
    has_ended = not any(each.is_open for each in others or own)
    is_unobserved = (
        fault.server in waiting - {cause.server}
        and not cause.loss.is_delay
        and cause.end_s <= fault.start_s + ONSET_S
    )
    outlasts = fault.end_s > cause.end_s + AFTERMATH_S + _uncertainty_s(fault)
    if outlasts and (has_ended or is_unobserved):
        return False
    is_delay = cause.loss.is_delay
    lag_s = fault.start_s - min(each.start_s for each in own or others)
    is_blocking = may_occupy_all_workers(cause.loss.delay_s, lag_s, is_delay=is_delay)
    if fault.server in waiting and is_blocking:
        return True
    if fault.server == cause.server and cause.loss.main.is_unanswered:
        return True
    # Requests that are only slow would still make their calls.
    is_only_slow = is_delay and not is_blocking
    return (
        fault.start_s - cause.start_s <= ONSET_S
        and not is_only_slow
        and fault.server in _connected(timeline, waiting)
    )


def may_occupy_all_workers(wait_s: float, lag_s: float, *, is_delay: bool) -> bool:
    """Return whether waits of `wait_s` can explain a silence that starts `lag_s` after the first wait.

    Waits below the shortest detectable silence can only be the start of a hang. Longer ones
    use up a service's workers within a few of them, or not at all. But a request that has timed
    out may keep its worker, so failures can add up slowly.
    """
    if wait_s < MIN_GAP_S:
        return wait_s >= LONG_WAIT_S and lag_s <= wait_s + ONSET_S
    return not is_delay or lag_s <= AFTERMATH_S + MAX_ENDURED_WAITS * wait_s


def _connected(timeline: Timeline, names: set[str]) -> set[str]:
    """Return the subsystems that calls or messages link to the given ones, in any direction."""
    found, edges = set(names), {(each.service, each.server) for each in timeline.series}
    while linked := {edge for edge in edges if not found.isdisjoint(edge)}:
        found.update(*linked)
        edges -= linked
    return found


@rule
def _stopped_together(cause: Fault, fault: Fault) -> bool:
    """Return whether two services stopped at about the same time, and `cause` is the busier one."""
    gaps_s = [
        (min(s.change.usual_gap_s for s in each.symptoms if s.change), each.server)
        for each in (cause, fault)
    ]
    slack_s = ONSET_S + MIN_GAP_RATIO * gaps_s[1][0]
    return gaps_s[0] < gaps_s[1] and abs(fault.start_s - cause.start_s) <= slack_s
