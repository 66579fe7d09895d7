"""The requests that an episode affected, followed up to their entry points."""

from collections import Counter
from typing import Final, NamedTuple

import numpy as np

from zerostate.trace_analysis.incidents.detector.traffic import is_probe
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.spans import Array, find
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.incidents.symptoms import Symptom
from zerostate.trace_analysis.incidents.tracks import Effect

_MAX_DEPTH: Final = 32


class Impact(NamedTuple):
    """The requests of an operation that an incident affected, by sampling weight."""

    service: str
    operation: str
    is_entry: bool
    affected: int
    failed: int
    total: int


def _end_s(rows: Array) -> Array:
    return np.asarray(rows["request_start_s"] + rows["request_time_s"])


def affected_requests(
    timeline: Timeline, symptoms: list[Symptom], start_s: float, end_s: float
) -> tuple[list[Impact], Array]:
    """Return the affected operations, and the affected requests that nothing else waits for."""
    keys = [
        each.rows["request"]
        for each in symptoms
        if each.effect is not Effect.SILENT and each.series.signal is not Signal.QUEUE
    ]
    receipts = timeline.of_signal(Signal.RECEIPT)
    messages, consumed = (timeline.rows[name][receipts] for name in ("span", "request"))
    keys += [
        consumed[np.isin(messages, each.rows["span"])]
        for each in symptoms
        if each.series.signal is Signal.QUEUE
    ]
    known = new = np.unique(np.concatenate([consumed[:0], *keys]))
    for _ in range(_MAX_DEPTH):
        callees = timeline.find_requests(new)
        callers = timeline.find_requests(callees["caller"])
        at = find(callers["request"], callees["caller"])
        callees, callers = callees[at >= 0], callers.take(at[at >= 0])
        # A producer is affected only if it waits for its consumer, or fails with it.
        waits = ~np.isin(callees["request"], consumed)
        waits |= _end_s(callers) >= _end_s(callees)
        waits |= callees["failed"] & callers["request_failed"]
        if not len(new := np.setdiff1d(callers["request"][waits], known)):
            break
        known = np.append(known, new)
    rows = timeline.find_requests(known)
    rows = rows[~rows["is_background"]]
    if all(each.is_minor for each in symptoms):
        # A mild delay makes nothing fail.
        rows = rows[~rows["request_failed"]]
    if any(each.effect is Effect.REJECTING for each in symptoms):
        rows["request_failed"] |= rows["request_rejected"]
    is_top = ~np.isin(rows["caller"], rows["request"])
    operations = []
    for code in np.unique(rows["series"]).tolist():
        is_own = rows["series"] == code
        own = rows[is_own]
        during = timeline.during(code, min(start_s, own["start_s"].min()), end_s)
        affected, failed, total = (
            round(float(each["weight"].sum()))
            for each in (own, own[own["request_failed"]], during)
        )
        _, service, operation, *_ = timeline.series[code]
        is_entry = bool(is_top[is_own].any())
        operations.append(
            Impact(service, operation, is_entry, affected, failed, max(total, affected))
        )
    operations.sort(key=lambda each: (-each.failed, -each.affected, each))
    return operations, rows[is_top]


def path_to_entry(timeline: Timeline, main: Symptom) -> list[tuple[str, str]]:
    series, keys = main.series, main.rows["request"]
    path = (
        []
        if series.signal in (Signal.OWN, Signal.REQUEST)
        else [(series.subsystem, "")]
    )
    while len(path) < _MAX_DEPTH and len(rows := timeline.find_requests(keys)):
        [(code, _)] = Counter(np.sort(rows["series"]).tolist()).most_common(1)
        path.append(timeline.series[code][1:3])
        keys = rows["caller"][rows["series"] == code]
    return path


def served_beside(timeline: Timeline, affected: Array) -> float:
    """Return the requests that entered the same services, from the first affected one to the last.

    Health checks count only if they are affected, because they would dilute an outage.
    """
    if not len(affected):
        return 0
    services = {
        timeline.series[code].service for code in np.unique(affected["series"]).tolist()
    }
    rows = timeline.served(
        services, affected["start_s"].min(), affected["start_s"].max()
    )
    is_entry = ~(rows["is_background"] | np.isin(rows["caller"], rows["request"]))
    probes = [code for code, each in enumerate(timeline.series) if is_probe(each)]
    is_entry &= ~np.isin(rows["series"], np.setdiff1d(probes, affected["series"]))
    is_entry |= np.isin(rows["request"], affected["request"])
    return float(rows["weight"][is_entry].sum(dtype=float))
