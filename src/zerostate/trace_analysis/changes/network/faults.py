"""What the symptoms of the task network mean: whether they are a fault, whose, and which."""

from collections.abc import Sequence
from typing import Final, NamedTuple

import numpy as np

from zerostate.trace_analysis.changes.measure.charges import Signal
from zerostate.trace_analysis.changes.measure.scales import TIME
from zerostate.trace_analysis.changes.measure.spans import Array
from zerostate.trace_analysis.changes.measure.statistics import median
from zerostate.trace_analysis.changes.measure.timeline import Timeline
from zerostate.trace_analysis.changes.network import tasks
from zerostate.trace_analysis.changes.symptoms import Symptom
from zerostate.trace_analysis.changes.thresholds import (
    BASELINE_S,
    LONG_WAIT_S,
    MIN_AFFECTED,
    NOTICEABLE_S,
    ONSET_S,
)
from zerostate.trace_analysis.changes.tracks import Effect

STATES: Final = {
    "peer_lost": "disconnected",
    "peer_unreachable": "disconnected",
    "request_timeout": "unresponsive",
    "task_deadline": "unresponsive",
    "spot_check": "excluded after a wrong result",
    "message_refused": "unusable",
    "store_unavailable": "unusable",
    "insufficient_balance": "out of funds",
    "insufficient_gas": "out of funds",
    "chain_unreachable": "unreachable",
    "not_confirmed": "stalled",
}
"""The state of the blamed party, by the code of its errors."""

_CHAIN_ERRORS: Final = ("chain_unreachable", "not_confirmed")
_DISCONNECTS: Final = ("peer_lost", "peer_unreachable", "request_timeout")

_MIN_LOAD_RATIO: Final = 1.5
_MAX_LOAD_DELAY_S: Final = 1.0
"""A large job or a busy requester delays the messages of all peers, by less than this."""

_MIN_GENERAL_RATIO: Final = 1.5

_MIN_STALLED_SHARE: Final = 0.25


class Failure(NamedTuple):
    """The commonest error of some calls or tasks, and how many of them have it."""

    code: str
    message: str
    hits: int
    size: int


def is_of_network(timeline: Timeline, symptom: Symptom) -> bool:
    is_peer = timeline.origins[symptom.rows["origin"][0]].peer
    return bool(is_peer) and symptom.series.operation.startswith(tasks.PREFIXES)


def is_ordinary(timeline: Timeline, symptom: Symptom) -> bool:
    """Return whether a symptom of the network results from ordinary work."""
    peer, start_s = symptom.series.server, symptom.start_s
    if symptom.effect in (Effect.SLOW, Effect.MORE_CALLS):
        return _is_ordinary_delay(timeline, symptom)
    onset_s = start_s - ONSET_S, start_s + ONSET_S
    # Checks end at a shutdown, so those that fail after it concern a new process.
    announcements = _calls(timeline, onset_s, server=peer, operation=tasks.LEAVE)
    is_announced = len(announcements) and symptom.series.operation != tasks.CHECK
    has_left = is_announced or len(
        _calls(timeline, onset_s, service=peer, operation=tasks.CLOSE)
    )
    if symptom.effect is not Effect.SILENT:
        failure = failure_of(timeline, symptom.rows)
        return bool(has_left and failure and failure.code in _DISCONNECTS)
    # A job ends, or prefers other executors. Checks, if there are any, know better.
    period_s = start_s, symptom.end_s
    is_checked = len(_calls(timeline, period_s, server=peer, operation=tasks.CHECK))
    return bool(has_left or is_checked or not len(last_failures(timeline, symptom)))


def _is_ordinary_delay(timeline: Timeline, symptom: Symptom) -> bool:
    if _is_chain(timeline, symptom.series.server):
        return symptom.added_s < LONG_WAIT_S  # Confirmations wait for blocks.
    if not NOTICEABLE_S <= symptom.added_s < _MAX_LOAD_DELAY_S:
        return symptom.added_s < NOTICEABLE_S
    return _is_under_load(timeline, symptom) or _is_general(timeline, symptom)


def _is_under_load(timeline: Timeline, symptom: Symptom) -> bool:
    start_s, last_s = symptom.start_s, symptom.last_s
    periods_s = (start_s, last_s), (start_s - BASELINE_S, start_s)
    now, before = (
        _calls(timeline, each, Signal.OWN, operation=tasks.TASK) for each in periods_s
    )
    usual_s = start_s - before["start_s"].min(initial=start_s - 1)
    expected = before["weight"].sum() / usual_s * max(last_s - start_s, 1)
    return bool(0 < _MIN_LOAD_RATIO * expected <= now["weight"].sum())


def _is_general(timeline: Timeline, symptom: Symptom) -> bool:
    """Return whether executors on other routes were about as slow meanwhile."""
    series, ratios = symptom.series, []
    for code, each in enumerate(timeline.series):
        is_alike = (each.operation, each.signal) == (series.operation, series.signal)
        is_same_route = each.server == series.server or each.relay == series.relay != ""
        if is_alike and not is_same_route and not _is_chain(timeline, each.server):
            now_s = median(
                timeline.during(code, symptom.start_s, symptom.end_s)["time_s"]
            )
            usual_s = median(timeline.during(code, 0, symptom.start_s)["time_s"])
            if now_s and usual_s:
                ratios.append(now_s / usual_s)
    return bool(ratios) and median(np.array(ratios)) >= _MIN_GENERAL_RATIO


def _calls(
    timeline: Timeline,
    period_s: tuple[float, float],
    signal: Signal = Signal.CALL,
    **fields: str,
) -> Array:
    """Return the rows in a period of the series that have the values `fields`."""
    parts = [
        timeline.during(code, *period_s)
        for code, each in enumerate(timeline.series)
        if each.signal is signal
        and all(getattr(each, name) == value for name, value in fields.items())
    ]
    return np.concatenate([timeline.rows[:0], *parts])


def last_failures(timeline: Timeline, silence: Symptom) -> Array:
    """Return the failed calls after which an executor received no more tasks."""
    period_s = silence.start_s - ONSET_S, silence.start_s + ONSET_S
    rows = _calls(timeline, period_s, server=silence.series.server)
    # A task that succeeded after a failure shows that the failure ended nothing.
    is_task = np.array([e.operation == tasks.TASK for e in timeline.series])[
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


def failure_of(timeline: Timeline, rows: Array, code: str = "") -> Failure | None:
    """Return the commonest error of rows, with the names of peers instead of their ids.

    If `code` is given, it must occur in the rows, and only its errors are candidates.
    """
    errors = [timeline.labels[code].error for code in rows["label"].tolist()]
    if not (errors := sorted(filter(None, errors))):
        return None
    codes = [each.partition(": ")[0] for each in errors]
    code = code or max(dict.fromkeys(codes), key=codes.count)
    own = [each.partition(": ")[2] for each in errors if each.startswith(f"{code}: ")]
    message = max(dict.fromkeys(own), key=own.count)
    for peer_id, name in timeline.peers.items():
        message = message.replace(peer_id, name)
    return Failure(code, message, len(own), len(rows))


def responsible(timeline: Timeline, symptom: Symptom) -> str:
    """Return the peer or the chain that is at fault."""
    series = symptom.series
    if symptom.effect in (Effect.SLOW, Effect.MORE_CALLS):
        return series.server
    # The code of a failed call to an executor may be its claim.
    is_own = symptom.effect is Effect.FAILING and series.signal is not Signal.CALL
    failure = failure_of(timeline, symptom.rows)
    if is_own and failure and failure.code in _CHAIN_ERRORS:
        servers = (each.server for each in timeline.series)
        return next((each for each in servers if _is_chain(timeline, each)), "chain")
    relays = {each.relay for each in timeline.series if each.server == series.server}
    for relay in sorted(relays - {""}):
        rows = _calls(timeline, (symptom.start_s, symptom.end_s), server=relay)
        errors = (timeline.labels[code].error for code in rows["label"].tolist())
        if sum(each.startswith(_DISCONNECTS) for each in errors) >= MIN_AFFECTED:
            return relay
    return series.server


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


def is_relay_slow(
    timeline: Timeline, symptom: Symptom, others: Sequence[Symptom]
) -> bool:
    """Return whether calls to several executors are slow, and to all that use their relay."""
    relay, period_s = symptom.series.relay, (symptom.start_s, symptom.end_s)
    slow = {each.series.server for each in others if each.series.relay == relay}
    codes = np.unique(_calls(timeline, period_s, relay=relay)["series"]).tolist()
    return len(slow) > 1 and slow >= {timeline.series[code].server for code in codes}
