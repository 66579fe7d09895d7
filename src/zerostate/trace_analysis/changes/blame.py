"""The resource that is responsible for a symptom, where it is not the one that was charged."""

from collections import Counter
from collections.abc import Sequence
from enum import StrEnum
from itertools import product
from typing import Final, NamedTuple

import numpy as np

from zerostate.trace_analysis import conventions
from zerostate.trace_analysis.changes.contrast import (
    MIN_CONFINEMENT_EVIDENCE,
    Confinement,
    Requests,
    chance_of,
    confinement,
    typical_values,
)
from zerostate.trace_analysis.changes.facts import Fact, fact, listed
from zerostate.trace_analysis.changes.impact import Loss, new_demand
from zerostate.trace_analysis.changes.measure.charges import Signal
from zerostate.trace_analysis.changes.measure.scales import TIME
from zerostate.trace_analysis.changes.measure.spans import Array, by_start
from zerostate.trace_analysis.changes.measure.statistics import median, quantile
from zerostate.trace_analysis.changes.measure.timeline import Timeline, field_of
from zerostate.trace_analysis.changes.network import faults
from zerostate.trace_analysis.changes.releases import starts_with_release
from zerostate.trace_analysis.changes.saturation import (
    STALLING,
    Meters,
    Periods,
    Saturation,
)
from zerostate.trace_analysis.changes.symptoms import (
    Symptom,
    are_retries,
    fails_with,
    makes_more_calls,
)
from zerostate.trace_analysis.changes.thresholds import (
    BASELINE_S,
    MIN_AFFECTED,
    MIN_BASELINE,
)
from zerostate.trace_analysis.changes.tracks import Effect

_MIN_VERSION_EVIDENCE: Final = 5.0
"""A version is one candidate, and a likely one."""

_MAX_DELAY_RATIO: Final = 3
"""A packet delay applies once to a response, but several times to a call with a handshake."""

_TOTAL_SHARE: Final = 0.9
_MIN_CROWDED_SHARE: Final = 0.7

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
    HANGING = "hanging"
    DELAYED_CALLER = "delayed_caller"
    SATURATION = "saturation"
    NAME_RESOLUTION = "name_resolution"
    CACHE_MISSES = "cache_misses"


PLACES: Final = (Mechanism.INSTANCE, Mechanism.HOST, Mechanism.ZONE)
"""Their values are the names of fields of `Origin`, narrowest first."""


class Blame(NamedTuple):
    """A symptom with its cause. `values` are the versions, instances, hosts or zones, if any."""

    symptom: Symptom
    server: str
    mechanism: Mechanism | None = None
    values: tuple[str, ...] = ()
    proof: Confinement | None = None

    @property
    def value(self) -> str:
        return listed(self.values) if self.values else ""

    @property
    def place(self) -> Fact:
        kind = "version" if self.mechanism is Mechanism.DEPLOYMENT else self.mechanism
        return fact("place", kind=str(kind), count=len(self.values), names=self.values)


def blame(  # noqa: C901, PLR0911  # a list of rules
    timeline: Timeline,
    loss: Loss,
    concurrent: Sequence[Loss],
    meters: Meters | None = None,
) -> Blame:
    """Attribute a loss, given those of its environment that begin with it, itself included."""
    symptom, others = loss.main, [each.main for each in concurrent]
    series, rows, baseline = symptom.series, symptom.rows, symptom.baseline
    if _is_relay_slow(timeline, symptom, others):
        return Blame(symptom, series.relay)
    if faults.is_of_network(timeline, symptom):
        return Blame(symptom, faults.responsible(timeline, symptom))
    if series.signal is Signal.QUEUE or symptom.effect is Effect.SILENT:
        return Blame(symptom, series.server)
    if _lacks_descriptors(timeline, symptom):
        return Blame(symptom, series.service)
    is_outgoing = series.signal not in (Signal.OWN, Signal.REQUEST)
    # A callee that also fails its other callers, or itself, is at fault.
    sharers = [
        each
        for each in concurrent
        if is_outgoing
        and each.series.server == series.server
        and each.series.service != series.service
    ]
    is_shared = bool(sharers)
    is_side_effect = any(
        e.series.service == series.service and loss.is_minor(e) for e in concurrent
    )
    if not is_side_effect and (release := _release(timeline, loss, sharers)):
        return release
    if _is_starved(timeline, loss, concurrent):
        return Blame(symptom, series.service, Mechanism.MORE_LOAD)
    is_delay = is_outgoing and not is_shared and symptom.effect is Effect.SLOW
    if is_delay and (mechanism := _callers_delay(timeline, symptom, others, meters)):
        return Blame(symptom, series.service, mechanism)
    if series.signal is Signal.CONNECTION:
        has_slow_queries = any(
            each.series.server == series.server and each.series.signal is Signal.CALL
            for each in others
        )
        if not (has_slow_queries or is_shared) and _waits_for_pool(timeline, loss):
            return Blame(symptom, series.service, Mechanism.POOL)
    elif makes_more_calls(rows, baseline) and not are_retries(rows, baseline):
        return Blame(symptom, series.service, Mechanism.MORE_CALLS)
    if place := _blamed_place(timeline, loss, is_shared=is_shared):
        return place
    comparable = [each.main for each in concurrent if not each.is_minor(loss)]
    if is_outgoing and _is_caller_stalled(timeline, symptom, comparable):
        return Blame(symptom, series.service, Mechanism.STALLED_CALLER)
    return Blame(symptom, series.server)


def _release(timeline: Timeline, loss: Loss, sharers: Sequence[Loss]) -> Blame | None:
    """Blame a new version, unless the callee also fails callers that have none."""
    found = []
    for each in (loss, *sharers):
        proof = confined(timeline, each, "origin", "version")
        if not (proof and proof.is_new):
            return None
        if proof.is_against_past and not starts_with_release(
            timeline, each, proof.values
        ):
            return None
        found.append((len(each.rows), each.series.service, proof))
    _, service, proof = max(found)
    return Blame(loss.main, service, Mechanism.DEPLOYMENT, proof.values, proof)


def _waits_for_pool(timeline: Timeline, loss: Loss) -> bool:
    """Return whether other requests could have held the connections. Else opening one is slow."""
    rows = loss.rows
    if not loss.is_delay:
        return median(rows["time_s"]) >= _MIN_POOL_WAIT_S
    served = timeline.served({loss.series.service}, -np.inf, loss.end_s)
    ends_s = np.sort(served["start_s"] + served["request_time_s"])
    started, ended = (
        np.searchsorted(each, rows["start_s"], "right")
        for each in (served["start_s"], ends_s)
    )
    # In a sample, the requests in flight are unknown.
    return bool(
        rows["weight"].max() > 1 or np.mean(started - ended > 1) >= _MIN_CROWDED_SHARE
    )


def _is_starved(timeline: Timeline, loss: Loss, concurrent: Sequence[Loss]) -> bool:
    """Return whether a service was slow itself while one route kept it busy."""
    service = loss.series.service
    if not (loss.is_delay and any(e.series.server == service for e in concurrent)):
        return False
    return new_demand(timeline, service, loss.start_s, loss.end_s) is not None


def _lacks_descriptors(timeline: Timeline, symptom: Symptom) -> bool:
    """Return whether calls failed before they left the caller, which could open no socket."""
    # A callee that responded may have sent the text of its own error.
    is_unanswered = (
        symptom.series.signal in (Signal.CALL, Signal.CONNECTION)
        or symptom.is_unanswered
    )
    pattern = conventions.DESCRIPTOR_ERRORS
    return is_unanswered and fails_with(timeline, symptom, pattern)


def _is_relay_slow(
    timeline: Timeline, symptom: Symptom, others: Sequence[Symptom]
) -> bool:
    """Return whether relayed calls are slow in transit, while nothing else at either end is."""
    series = symptom.series
    ends = {series.service, series.server}
    if not series.relay or symptom.effect is not Effect.SLOW:
        return False
    if faults.is_of_network(timeline, symptom):
        return faults.is_relay_slow(timeline, symptom, others)
    return series.signal is Signal.TRANSIT and not any(
        each.series.signal is Signal.TRANSIT
        and each.series.relay != series.relay
        and each.series.server in ends
        for each in others
    )


def confined(
    timeline: Timeline, loss: Loss, side: str, field: str
) -> Confinement | None:
    """Search the values of a field of the ``origin`` or ``callee`` of a loss's rows."""
    known = field_of(timeline, field, np.append(np.arange(len(timeline.origins)), -1))
    names, codes = np.unique(known, return_inverse=True)
    if not codes[loss.rows[side]].any():
        return None
    # A call that a release has added has no earlier rows, but its requests do.
    series = {
        timeline.own(e.code) if side == "origin" else e.code for e in loss.symptoms
    }
    last_s = loss.rows["start_s"][-1]
    parts = [timeline.during(code, -np.inf, last_s) for code in sorted(series)]
    rows = by_start(np.concatenate(parts))
    is_affected = np.isin(rows["request"], loss.rows["request"])
    is_earlier = rows["request_start_s"] < loss.rows["request_start_s"].min()
    requests = Requests(is_affected, is_earlier, np.ones(len(rows)), rows["series"])
    # The empty name has the code 0.
    codes = codes[rows[side]]
    is_version = field == "version"
    at = np.flatnonzero((codes > 0) & (is_version | ~is_earlier))
    if not is_affected[at].any():
        return None
    chosen = typical_values(requests, at, codes[at])
    min_evidence = _MIN_VERSION_EVIDENCE if is_version else MIN_CONFINEMENT_EVIDENCE
    min_evidence += chance_of(len(chosen), len(np.unique(codes[at])))
    has_value = np.isin(codes, chosen)
    # The successor of an instance may be healthy only because the fault has ended.
    is_compared = (rows[side] >= 0) & (
        rows["start_s"] <= rows["start_s"][has_value][-1]
    )
    proof = confinement(requests, has_value, is_compared, min_evidence)
    return proof and proof._replace(values=tuple(sorted(names[chosen].tolist())))


def _blamed_place(timeline: Timeline, loss: Loss, *, is_shared: bool) -> Blame | None:
    """Find the fewest instances, hosts or zones of either side to which a loss is confined."""
    series, sides = loss.series, {}
    if series.signal is Signal.TRANSIT:
        sides["callee"] = series.server
    if not is_shared:
        sides["origin"] = series.service
    found: dict[int, Blame] = {}
    for (side, service), mechanism in product(sides.items(), PLACES):
        proof = confined(timeline, loss, side, mechanism.value)
        # Every restart replaces the only instance of a service.
        if proof and not proof.is_against_past:
            place = Blame(loss.main, service, mechanism, proof.values, proof)
            found.setdefault(len(proof.values), place)
    return found[min(found)] if found else None


def periods_of(symptoms: Sequence[Symptom]) -> Periods:
    start_s = min(each.start_s for each in symptoms)
    end_s = max(each.end_s for each in symptoms)
    return Periods((start_s, end_s), (start_s - 2 * BASELINE_S, start_s))


def saturations(
    timeline: Timeline, meters: Meters, origins: Array, periods: Periods
) -> list[Saturation]:
    """Return what was saturated in the processes of affected requests, and not in their peers."""
    codes, counts = np.unique(origins[origins >= 0], return_counts=True)
    affected = {
        timeline.origins[code]: count
        for code, count in zip(codes.tolist(), counts.tolist(), strict=True)
    }
    services = {each.service for each in affected}
    instances = {each.instance for each in affected}
    served = timeline.served(services, *periods.during_s)["origin"]
    healthy = [
        timeline.origins[code]
        for code in np.flatnonzero(np.bincount(served) >= MIN_BASELINE).tolist()
        if timeline.origins[code].instance not in instances
    ]
    return meters.saturations(affected, healthy, periods)


def _callers_delay(
    timeline: Timeline,
    symptom: Symptom,
    others: Sequence[Symptom],
    meters: Meters | None,
) -> Mechanism | None:
    """Return why a caller is itself at fault for its slow calls, if it is."""
    periods = periods_of([symptom])
    found = (
        saturations(timeline, meters, symptom.rows["origin"], periods) if meters else ()
    )
    # A callee on the same host may be what saturates that.
    if any(e.meter.resource in STALLING and not e.meter.is_of_host for e in found):
        return Mechanism.SATURATION
    return (
        Mechanism.DELAYED_CALLER
        if _is_caller_delayed(timeline, symptom, others)
        else None
    )


def _is_caller_delayed(
    timeline: Timeline, symptom: Symptom, others: Sequence[Symptom]
) -> bool:
    """Return whether a service's responses are as late as its calls.

    A service whose workers wait for a slow callee also responds late. But then its queue
    makes that delay vary, and the callee is slow for its other callers too.
    """
    series = symptom.series
    serves_others = (
        sum(
            len(timeline.during(code, symptom.start_s, symptom.last_s))
            for code, each in enumerate(timeline.series)
            if (each.signal, each.server) == (Signal.TRANSIT, series.server)
            and each.service != series.service
        )
        >= MIN_BASELINE
    )
    added_s = symptom.added_s / max(1, median(symptom.rows["calls"]))
    for inbound in others:
        is_inbound = inbound.series.server == series.service != inbound.series.service
        if not is_inbound or inbound.series.signal is not Signal.TRANSIT:
            continue
        rows = inbound.rows
        delay_s = inbound.added_s / max(1, median(rows["calls"]))
        times_s = rows["time_s"] / np.maximum(rows["calls"], 1)
        low_s, high_s = (quantile(times_s, rows["weight"], q) for q in (0.25, 0.75))
        calls = timeline.during(inbound.code, *rows["start_s"][[0, -1]])
        is_constant = high_s - low_s <= delay_s / 2 and len(rows) >= _TOTAL_SHARE * len(
            calls
        )
        if (
            inbound.effect is Effect.SLOW
            and max(added_s, delay_s) <= _MAX_DELAY_RATIO * min(added_s, delay_s)
            and (serves_others or is_constant)
        ):
            return True
    return False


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
