"""The resource that is responsible for a symptom, where it is not the one that was charged."""

from collections import Counter
from collections.abc import Sequence
from enum import StrEnum
from typing import Final, NamedTuple

import numpy as np

from zerostate.trace_analysis.changes.charges import Signal
from zerostate.trace_analysis.changes.detection import MIN_AFFECTED, evidence
from zerostate.trace_analysis.changes.spans import Array
from zerostate.trace_analysis.changes.symptoms import (
    CALLS,
    TIME,
    Effect,
    Symptom,
    median,
)
from zerostate.trace_analysis.changes.timeline import Timeline

_MAX_ROLLOUT_S: Final = 600
_MIN_CONFINEMENT: Final = 0.9
_MIN_CONFINEMENT_EVIDENCE: Final = 8.0
_MIN_POOL_WAIT_S: Final = 0.1
"""A refused connection fails faster than this, and a pool's timeout does not."""


class Mechanism(StrEnum):
    DEPLOYMENT = "deployment"
    POOL = "pool_exhaustion"
    STOPPED = "stopped"
    MORE_CALLS = "more_calls"
    INSTANCE = "instance"
    HOST = "host"
    ZONE = "zone"
    STALLED_CALLER = "stalled_caller"
    CONTENTION = "contention"
    BLOCKED = "blocked"
    CONCURRENCY_LIMIT = "concurrency_limit"
    MORE_LOAD = "more_load"


class Blame(NamedTuple):
    """A symptom with its cause. `value` is the version, instance, host or zone, if any."""

    symptom: Symptom
    server: str
    mechanism: Mechanism | None = None
    value: str = ""


def blame(  # noqa: PLR0911  # a list of rules
    timeline: Timeline, symptom: Symptom, others: Sequence[Symptom]
) -> Blame:
    """Attribute a symptom, given those of its environment that start at about the same time."""
    series, rows, baseline = symptom.series, symptom.rows, symptom.baseline
    if series.signal is Signal.QUEUE or symptom.effect is Effect.SILENT:
        return Blame(symptom, series.server)
    if _is_relay_slow(symptom, others):
        return Blame(symptom, series.relay)
    is_outgoing = series.signal is not Signal.OWN
    # A callee that also fails its other callers, or itself, is at fault.
    is_shared = is_outgoing and any(
        each.series.server == series.server and each.series.service != series.service
        for each in others
    )
    if not is_shared and (version := _new_version(timeline, symptom)):
        return Blame(symptom, series.service, Mechanism.DEPLOYMENT, version)
    if series.signal is Signal.CONNECTION:
        has_slow_queries = any(
            each.series.server == series.server and each.series.signal is Signal.CALL
            for each in others
        )
        is_refused = symptom.effect is Effect.FAILING and (
            median(rows["time_s"]) < _MIN_POOL_WAIT_S
        )
        if not (has_slow_queries or is_refused or is_shared):
            return Blame(symptom, series.service, Mechanism.POOL)
    elif makes_more_calls(rows, baseline) and not are_retries(rows, baseline):
        return Blame(symptom, series.service, Mechanism.MORE_CALLS)
    if series.signal is Signal.TRANSIT and (
        place := _place(timeline, symptom, "callee")
    ):
        return Blame(symptom, series.server, *place)
    if not is_shared and (place := _place(timeline, symptom, "origin")):
        return Blame(symptom, series.service, *place)
    if is_outgoing and _is_caller_stalled(timeline, symptom, others):
        return Blame(symptom, series.service, Mechanism.STALLED_CALLER)
    return Blame(symptom, series.server)


def _is_relay_slow(symptom: Symptom, others: Sequence[Symptom]) -> bool:
    """Return whether relayed calls are slow in transit, while nothing else at either end is."""
    series = symptom.series
    ends = {series.service, series.server}
    return (
        bool(series.relay)
        and (series.signal, symptom.effect) == (Signal.TRANSIT, Effect.SLOW)
        and not any(
            each.series.signal is Signal.TRANSIT
            and each.series.relay != series.relay
            and each.series.server in ends
            for each in others
        )
    )


def makes_more_calls(rows: Array, baseline: Array) -> bool:
    """Return whether the number of calls per request rose by more than the time of each."""
    calls, usual = median(rows["calls"]), max(1, median(baseline["calls"]))
    slowdown = median(rows["time_s"]) / max(median(baseline["time_s"]), 1e-6)
    is_new = not baseline["calls"].any()
    return bool(calls >= CALLS.limit(usual)) and (
        is_new or (calls / usual) ** 2 >= slowdown
    )


def are_retries(rows: Array, baseline: Array) -> bool:
    """Return whether requests make more calls than usual, and now have failed ones."""
    return median(rows["calls"]) > max(1, median(baseline["calls"])) and (
        median(rows["has_error"] * 1) > median(baseline["has_error"] * 1)
    )


def _values(timeline: Timeline, field: str, origins: Array) -> Array:
    return np.array([*(getattr(each, field) for each in timeline.origins), ""])[origins]


def _commonest(values: Array) -> tuple[str, float]:
    distinct, counts = np.unique(values, return_counts=True)
    return str(distinct[counts.argmax()]), int(counts.max()) / len(values)


def _new_version(timeline: Timeline, symptom: Symptom) -> str:
    """Return the version that has had the symptom since it started, unlike the one before."""
    rows = symptom.rows
    version, share = _commonest(_values(timeline, "version", rows["origin"]))
    if not version or share < _MIN_CONFINEMENT:
        return ""
    own = timeline.own(symptom.code)
    past = timeline.during(own, symptom.start_s - _MAX_ROLLOUT_S, symptom.start_s)
    is_same = _values(timeline, "version", past["origin"]) == version
    if np.count_nonzero(~is_same) < MIN_AFFECTED:
        return ""
    # Requests that the version served well show that something else changed later.
    during = timeline.during(own, symptom.start_s - 1, rows["start_s"][-1])
    served = int(
        np.count_nonzero(_values(timeline, "version", during["origin"]) == version)
    )
    expected = int(np.count_nonzero(is_same)) * len(rows) / max(int(served), len(rows))
    return version if expected <= MIN_AFFECTED + 1 else ""


def _place(
    timeline: Timeline, symptom: Symptom, side: str
) -> tuple[Mechanism, str] | None:
    """Return the instance, host or zone to which a symptom is confined."""
    during = timeline.during(symptom.code, *symptom.rows["start_s"][[0, -1]])
    during = during[during[side] >= 0]
    is_abnormal = np.isin(during["span"], symptom.rows["span"])
    if is_abnormal.all() or not is_abnormal.any():
        return None
    for mechanism in (Mechanism.INSTANCE, Mechanism.HOST, Mechanism.ZONE):
        values = _values(timeline, mechanism.value, during[side])
        value, share = _commonest(values[is_abnormal])
        here, elsewhere = is_abnormal[values == value], is_abnormal[values != value]
        if (
            value
            and share >= _MIN_CONFINEMENT
            and len(elsewhere)
            and here.mean() > elsewhere.mean()
            and evidence(here.sum(), len(here), elsewhere.sum(), len(elsewhere))
            >= _MIN_CONFINEMENT_EVIDENCE
        ):
            return mechanism, value
    return None


def _is_caller_stalled(
    timeline: Timeline, symptom: Symptom, others: Sequence[Symptom]
) -> bool:
    """Return whether most callees of a service became slow at once, and only for it."""
    environment, service = symptom.series[:2]
    shared = {each.series.server for each in others if each.series.service != service}
    slow = {
        each.series.server
        for each in others
        if each.series.service == service
        and each.effect is Effect.SLOW
        and each.series.signal in (Signal.CALL, Signal.TRANSIT)
    } - shared
    if symptom.series.server not in slow or len(slow) == 1:
        return False
    calls: Counter[str] = Counter()
    delayed: Counter[str] = Counter()
    for code, series in enumerate(timeline.series):
        is_call = series.signal in (Signal.CALL, Signal.TRANSIT)
        if is_call and series[:2] == (environment, service):
            rows = timeline.during(code, symptom.start_s, symptom.end_s)
            times_s = rows["time_s"][~np.isnan(rows["time_s"])]
            calls[series.server] += len(times_s)
            delayed[series.server] += int(np.count_nonzero(times_s >= TIME.margin))
    unaffected = [
        server
        for server, count in calls.items()
        if count >= MIN_AFFECTED and not delayed[server]
    ]
    return len(slow) > len(unaffected)
