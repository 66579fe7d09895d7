"""The rules that decide whether slow or failed calls between peers are a fault, and whose.

A delay is blamed on the peer that is on the most delayed routes and the fewest healthy ones.
The reason is the error that the requester recorded.
"""

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from itertools import groupby, pairwise
from typing import Final, NamedTuple

import numpy as np

from zerostate.trace_analysis.incidents.impact.load import risen_rates
from zerostate.trace_analysis.incidents.impact.symptoms import Symptom
from zerostate.trace_analysis.incidents.measure import network_tasks
from zerostate.trace_analysis.incidents.measure.charges import Series, Signal
from zerostate.trace_analysis.incidents.measure.scales import TIME
from zerostate.trace_analysis.incidents.measure.statistics import median
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.incidents.measure.tracks import Effect
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.thresholds import (
    AFTERMATH_S,
    BASELINE_S,
    CERTAIN_SHARE,
    LONG_WAIT_S,
    MIN_AFFECTED,
    MIN_FAILED_CHECKS,
    NOTICEABLE_S,
    ONSET_S,
    STALL_S,
)
from zerostate.trace_analysis.labels.peer_names import with_names
from zerostate.trace_analysis.reading.columns.spans import Array, by_start

STATES: Final = {
    "peer_lost": "disconnected",
    "peer_unreachable": "disconnected",
    "request_timeout": "unresponsive",
    "task_deadline": "unresponsive",
    "offline": "offline",
    "packet_loss": "losing packets",
    "no_executor": "without an executor",
    "spot_check": "excluded after a wrong result",
    "not_reproduced": "unreliable",
    "message_refused": "unusable",
    "store_unavailable": "unusable",
    "insufficient_balance": "out of funds",
    "insufficient_gas": "out of funds",
    "chain_unreachable": "unreachable",
    "not_confirmed": "stalled",
}
"""The state of the blamed party, by the code of its errors."""

_CHAIN_ERRORS: Final = ("chain_unreachable", "not_confirmed")
DISCONNECTS: Final = ("peer_lost", "peer_unreachable", "request_timeout")
_LINK_ERRORS: Final = (*DISCONNECTS, "offline", "packet_loss", "task_interrupted")


_MIN_SHARED_RATIO: Final = 0.2
"""An executor shares the delay of another if it has this much of it. Routes differ in length."""

_MIN_STALLED_SHARE: Final = 0.25


class PeerFailure(NamedTuple):
    """The commonest error of some calls or tasks, and how many of them have it."""

    code: str
    message: str
    hits: int
    size: int
    are_checks: bool = False


def is_of_network(timeline: Timeline, symptom: Symptom) -> bool:
    is_peer = timeline.origins[symptom.rows["origin"][0]].peer
    return bool(is_peer) and symptom.series.operation.startswith(network_tasks.PREFIXES)


def faulty_parts(timeline: Timeline, symptom: Symptom) -> list[Symptom]:
    """Split a peer's failed or missing calls into faults, omitting those that are normal."""
    if symptom.effect is Effect.FAILING:
        # A change outlasts a short recovery, so it may span several faults.
        cuts_s, failures = _recoveries(timeline, symptom.series.server)
        runs = np.split(symptom.rows, np.searchsorted(symptom.rows["start_s"], cuts_s))
        faults = (
            replace(symptom, rows=rows)
            for rows, count in zip(runs, failures, strict=True)
            # A stray failure between two recoveries must not date or name a fault.
            if len(rows) and (not cuts_s or max(count, len(rows)) >= MIN_FAILED_CHECKS)
        )
        return [each for each in faults if not is_ordinary(timeline, each)]
    return [] if is_ordinary(timeline, symptom) else [symptom]


def continues_fault(
    timeline: Timeline, peer: str, earlier: Sequence[Symptom], symptom: Symptom
) -> bool:
    """Return whether a peer's newly slow or failed calls belong to its `earlier` fault."""
    start_s = earlier[0].start_s
    if symptom.effect is Effect.FAILING and any(
        start_s < each <= symptom.start_s for each in _recoveries(timeline, peer)[0]
    ):
        return False
    effects = {each.effect for each in earlier}
    return symptom.start_s <= start_s + ONSET_S or effects == {symptom.effect}


def _recoveries(timeline: Timeline, peer: str) -> tuple[list[float], list[int]]:
    """Return the times at which a faulty peer was healthy, and the failed checks around them."""
    kinds = [
        _calls(timeline, (0, np.inf), server=peer, operation=e)
        for e in network_tasks.CHECKS
    ]
    checks = by_start(np.concatenate(kinds))
    outcomes = zip(checks["failed"].tolist(), checks["start_s"].tolist(), strict=True)
    runs = [
        (has_failed, [at_s for _, at_s in run])
        for has_failed, run in groupby(outcomes, key=lambda each: each[0])
    ]
    cuts_s, failures = list[float](), [0]
    for (has_failed, times_s), (_, next_s) in pairwise([*runs, (False, [])]):
        if has_failed:
            failures[-1] += len(times_s)
        elif failures[-1] and next_s and _prove_health(times_s, next_s[0]):
            cuts_s.append(times_s[len(times_s) // 2])
            failures.append(0)
    has_fault = max(failures) >= MIN_FAILED_CHECKS
    return (cuts_s, failures) if has_fault else ([], [sum(failures)])


def _prove_health(passed_s: Sequence[float], failed_s: float) -> bool:
    """Return whether passed checks are many, or cover a long time as those of a busy peer do."""
    is_long = len(passed_s) > 1 and failed_s - passed_s[0] >= ONSET_S
    return is_long or len(passed_s) >= MIN_FAILED_CHECKS


@rule
def is_ordinary(timeline: Timeline, symptom: Symptom) -> bool:
    """Return whether slow, failed or missing calls to a peer are normal, as after a clean shutdown."""
    peer, start_s = symptom.series.server, symptom.start_s
    if not is_of_network(timeline, symptom):
        return False
    if symptom.effect in (Effect.SLOW, Effect.MORE_CALLS):
        return _is_ordinary_delay(timeline, symptom)
    onset_s = start_s - ONSET_S, start_s + ONSET_S
    # Checks end at a shutdown, so those that fail after it concern a new process.
    announcements = _calls(
        timeline, onset_s, server=peer, operation=network_tasks.LEAVE
    )
    is_announced = (
        len(announcements) and symptom.series.operation != network_tasks.CHECK
    )
    has_left = is_announced or len(
        _calls(timeline, onset_s, service=peer, operation=network_tasks.CLOSE)
    )
    if symptom.effect is not Effect.SILENT:
        failure = failure_of(timeline, symptom.rows)
        return bool(has_left and failure and failure.code in DISCONNECTS)
    # A job ends, or prefers other executors. Checks, if there are any, know better.
    range_s = start_s, symptom.end_s
    is_checked = len(
        _calls(timeline, range_s, server=peer, operation=network_tasks.CHECK)
    )
    return bool(has_left or is_checked or not len(last_failures(timeline, symptom)))


@rule
def _is_ordinary_delay(timeline: Timeline, symptom: Symptom) -> bool:
    """Return whether slow calls to a peer are explained by load or block times, or are negligible."""
    if _is_chain(timeline, symptom.series.server):
        return symptom.added_s < LONG_WAIT_S  # Confirmations wait for blocks.
    # A large job delays the messages of all peers, but stalls none.
    if not NOTICEABLE_S <= symptom.added_s < STALL_S:
        return symptom.added_s < NOTICEABLE_S
    start_s, last_s = symptom.start_s, symptom.last_s
    range_s = start_s - BASELINE_S, last_s
    tasks = _calls(timeline, range_s, Signal.OWN, operation=network_tasks.TASK)
    # A few large tasks suffice for such a delay, so their rise need not be significant.
    return bool(risen_rates(by_start(tasks), start_s, last_s, min_evidence=0))


def _slowest_hop(timeline: Timeline, symptom: Symptom) -> str:
    """Return the callee, relay or caller of slow calls that best explains all similar delays."""
    own = symptom.series

    def delay_s(code: int) -> float:
        now_s = median(timeline.during(code, symptom.start_s, symptom.end_s)["time_s"])
        usual_s = median(timeline.during(code, 0, symptom.start_s)["time_s"])
        return now_s - usual_s if now_s and usual_s else np.nan

    least_s = _MIN_SHARED_RATIO * np.fmax(delay_s(symptom.code), NOTICEABLE_S)
    votes = Counter[str]()
    for code, each in enumerate(timeline.series):
        is_alike = (each.operation, each.signal) == (own.operation, own.signal)
        if is_alike and code != symptom.code and np.isfinite(added_s := delay_s(code)):
            for hop in {each.server, each.relay, each.service}:
                votes[hop] += 1 if added_s >= least_s else -1
    hops = filter(None, (own.server, own.relay, own.service))
    return max(hops, key=votes.__getitem__)


def _calls(
    timeline: Timeline,
    range_s: tuple[float, float],
    signal: Signal = Signal.CALL,
    **fields: str,
) -> Array:
    """Return the rows in a time range of the series that have the values `fields`."""
    parts = [
        timeline.during(code, *range_s)
        for code, each in enumerate(timeline.series)
        if each.signal is signal
        and all(getattr(each, name) == value for name, value in fields.items())
    ]
    return np.concatenate([timeline.rows[:0], *parts])


def last_failures(timeline: Timeline, silence: Symptom) -> Array:
    """Return the failed calls after which an executor received no more tasks."""
    range_s = silence.start_s - ONSET_S, silence.start_s + ONSET_S
    rows = _calls(timeline, range_s, server=silence.series.server)
    # A task that succeeded after a failure shows that the failure ended nothing.
    is_task = np.array([e.operation == network_tasks.TASK for e in timeline.series])[
        rows["series"]
    ]
    successes_s = rows["request_start_s"][
        is_task & ~rows["request_failed"] & ~rows["has_error"]
    ]
    last_s = successes_s.max(initial=0)
    rows = rows[rows["request_start_s"] + rows["request_time_s"] >= last_s]
    return np.asarray(
        rows[rows["failed"]] if rows["failed"].any() else rows[rows["has_error"]]
    )


def failure_of(timeline: Timeline, rows: Array, code: str = "") -> PeerFailure | None:
    """Return the commonest error of rows, with the names of peers instead of their ids.

    If `code` is given, it must occur in the rows, and only its errors are candidates.
    """
    errors = [timeline.labels[code].error for code in rows["label"].tolist()]
    if not (errors := sorted(filter(None, errors))):
        return None
    codes = [each.partition(": ")[0] for each in errors]
    code = code or max(dict.fromkeys(codes), key=codes.count)
    # An error of another instrumentation has no code before its message.
    own = [
        each.removeprefix(f"{code}: ")
        for each in errors
        if each.partition(": ")[0] == code
    ]
    message = max(dict.fromkeys(own), key=own.count)
    message = with_names(message, timeline.peers)
    return PeerFailure(code, message, len(own), len(rows))


def responsible(timeline: Timeline, symptom: Symptom) -> str:
    """Return the peer or the chain that is at fault."""
    series = symptom.series
    # The code of a failed call to an executor may be its claim.
    is_own = symptom.effect is Effect.FAILING and series.signal is not Signal.CALL
    failure = failure_of(timeline, symptom.rows)
    if is_own and failure and failure.code in _CHAIN_ERRORS:
        servers = (each.server for each in timeline.series)
        return next((each for each in servers if _is_chain(timeline, each)), "chain")
    # A route can delay or cut off calls, but it fills no disk and slows no program.
    is_of_route = series.signal is Signal.CALL or symptom.effect is Effect.SILENT
    if symptom.effect is Effect.FAILING and failure:
        is_of_route = failure.code in _LINK_ERRORS
    if not is_of_route or _is_chain(timeline, series.server):
        return series.server
    for hop in _hops(timeline, series):
        if _has_failed(timeline, hop, symptom):
            return hop
    is_slow = symptom.effect is Effect.SLOW
    return _slowest_hop(timeline, symptom) if is_slow else series.server


def _hops(timeline: Timeline, series: Series) -> list[str]:
    """Return the requester of some calls, or those of an executor's tasks, and then their relays.

    Other peers that call the same one are not on the route.
    """
    calls = [
        each
        for each in timeline.series
        if (each.signal, each.server) == (Signal.CALL, series.server)
        and (
            each.service == series.service
            if series.signal is Signal.CALL
            else each.operation == network_tasks.TASK
        )
    ]
    return sorted({e.service for e in calls}) + sorted({e.relay for e in calls} - {""})


@rule
def _has_failed(timeline: Timeline, hop: str, symptom: Symptom) -> bool:
    """Return whether a requester's or relay's own link was down while calls through it were affected."""
    range_s = symptom.start_s - ONSET_S, symptom.end_s + ONSET_S
    rows = _calls(timeline, range_s, server=hop)
    is_of_link = np.array([e.error.startswith(_LINK_ERRORS) for e in timeline.labels])
    is_lost = is_of_link[rows["label"]]
    if len(times_s := rows["start_s"][is_lost]) < MIN_AFFECTED:
        return False
    # A busy peer misses some calls too, but responds to most of those in between.
    is_between = (rows["start_s"] >= times_s.min()) & (rows["start_s"] <= times_s.max())
    return bool(
        is_lost[is_between].mean() > CERTAIN_SHARE
        and times_s.min() <= symptom.start_s + ONSET_S
        and times_s.max() >= symptom.end_s - AFTERMATH_S
    )


def behind_relay(timeline: Timeline, relay: str, at_s: float) -> set[str]:
    """Return the executors that a requester last reached through a relay, before a time."""
    rows = _calls(timeline, (at_s - BASELINE_S, at_s), operation=network_tasks.TASK)
    # Each requester has its own route: a relay reaches its executors directly.
    is_relayed: dict[tuple[str, str], bool] = {}
    # Not all calls of a task record a route, so those through the relay come last.
    uses_relay = np.array([e.relay == relay for e in timeline.series])[rows["series"]]
    for at in np.lexsort((uses_relay, rows["request_start_s"])).tolist():
        # A failed call may have had no route at all.
        if uses_relay[at] or not rows["failed"][at]:
            series = timeline.series[rows["series"][at]]
            is_relayed[series.service, series.server] = uses_relay[at]
    return {server for (_, server), is_behind in is_relayed.items() if is_behind}


def is_stall(symptom: Symptom) -> bool:
    return symptom.series.operation == network_tasks.QUEUE_CHECK


def _is_chain(timeline: Timeline, server: str) -> bool:
    # An executor could take the name of a chain.
    return server.startswith("chain-") and server not in timeline.services


def executes_normally(timeline: Timeline, symptom: Symptom) -> bool:
    """Return whether the callee of slow calls is known to have run programs as fast as before."""
    start_s, peer = symptom.start_s, symptom.series.server
    now, before = (
        timeline.served({peer}, *each)["request_time_s"]
        for each in ((start_s, symptom.end_s), (start_s - BASELINE_S, start_s))
    )
    if min(len(now), len(before)) < MIN_AFFECTED:
        return False
    return bool(np.mean(now >= TIME.limit(median(before))) < _MIN_STALLED_SHARE)
