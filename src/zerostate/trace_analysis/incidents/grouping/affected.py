"""The counting of the user requests that a fault affected, by following calls up to entry points."""

from collections import Counter
from collections.abc import Sequence
from itertools import groupby
from typing import Final, NamedTuple, final

import numpy as np

from zerostate.trace_analysis.incidents.detector.traffic import is_probe
from zerostate.trace_analysis.incidents.grouping.fault import Fault
from zerostate.trace_analysis.incidents.impact.symptoms import Symptom
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.incidents.measure.tracks import FAILURES, Effect
from zerostate.trace_analysis.incidents.measure.user_requests import UserRequests
from zerostate.trace_analysis.incidents.shared.thresholds import (
    AFTERMATH_S,
    EXPORT_DELAY_S,
    IMMEDIATE_S,
    MIN_AFFECTED,
    ONSET_S,
    STEP_S,
)
from zerostate.trace_analysis.reading.columns.arrays import combine, encode
from zerostate.trace_analysis.reading.columns.spans import Array, find

MAX_TRACES: Final = 200
"""A query for this many trace ids fits into the URL that a reverse proxy accepts."""

_MAX_DEPTH: Final = 32

_MAX_OMITTED_SHARE: Final = 0.05
"""A route that omits a call more often, as with a cache, does not depend on it."""

_BACKGROUND_FAILURE_RATIO: Final = 0.2
"""Fewer failures among slow requests are ascribed to the incident only if they are new."""


class OperationImpact(NamedTuple):
    """The requests of an operation that an incident affected, by sampling weight.

    With `is_entry`, these are requests of users. Otherwise each retry counts.

    Attributes:
        traces: The ``trace_low`` of each of the first `MAX_TRACES` affected requests.
        failed_traces: The same for the failed ones.
        shortest_s: The shortest duration of an affected request that did not fail, or 0.
        proxy_operation: The operation of their series, if they have that of a backend.
    """

    service: str
    operation: str
    is_entry: bool
    affected: int
    failed: int
    total: int
    traces: tuple[int, ...] = ()
    failed_traces: tuple[int, ...] = ()
    shortest_s: float = 0
    proxy_operation: str = ""

    @property
    def series_operation(self) -> str:
        return self.proxy_operation or self.operation


class Affected(NamedTuple):
    """The counts of the user requests that a fault affected, in total and by operation.

    Attributes:
        served: All that entered the same services during the episode.
        failed_traces: The ``trace_low`` of the failed ones.
        jobs: The part of `requests` that consumes messages.
    """

    operations: list[OperationImpact]
    requests: float
    failed: float
    served: float
    is_estimate: bool
    failed_traces: Array
    jobs: float
    failed_jobs: float


@final
class ImpactCounter:
    """The counter of user requests by the fault that affected them. A failure counts for only one."""

    def __init__(self, timeline: Timeline, faults: Sequence[Fault]) -> None:
        self._timeline = timeline
        self._users = UserRequests(timeline)
        self._rows = self._users.rows
        self._weights = self._rows["weight"] * self._users.batch_sizes
        self._faults = faults
        self._is_probe = np.array(list(map(is_probe, timeline.series)), bool)[
            self._rows["series"]
        ]
        ends_s = self._rows["start_s"] + self._rows["request_time_s"]
        self._is_new = ends_s > timeline.end_s - EXPORT_DELAY_S
        """Whether further spans of each request may still arrive."""
        self._owners = np.full(len(self._rows), -1)
        """For each failed user request, the index of the fault that made it fail, or -1."""
        for find_failures in (self._observed_failures, self._further_failures):
            for number, fault in enumerate(faults):
                entries = find_failures(fault)
                self._owners[entries[self._owners[entries] < 0]] = number

    def affected(self, fault: Fault) -> Affected:
        """Count the requests that a fault affected. It need not be one of the constructor's `faults`."""
        users = self._users
        rows = self._rows
        start_s, end_s = fault.reported_s
        is_own = np.isin(
            self._owners, [n for n, e in enumerate(self._faults) if e is fault]
        )
        entries, origins = users.failures
        keys = np.append(
            self._abnormal_requests(fault), origins["request"][is_own[entries]]
        )
        is_affected = users.with_callers(users.find(keys))
        is_affected |= users.with_callers(self._bypassing(fault, is_affected))
        # Another episode of the same subsystem, and so of the same incident, counts these.
        siblings = [n for n, e in enumerate(self._faults) if e.server == fault.server]
        is_affected &= (is_own | ~np.isin(self._owners, siblings))[users.entries]
        is_affected &= ~(users.is_uncertain & self._is_new)[users.entries]
        is_uncertain = (is_affected & (users.is_uncertain | users.is_ambiguous)).any()
        is_affected &= ~rows["is_background"]
        if all(each.is_minor for each in fault.counted):
            # A mild delay makes nothing fail.
            is_affected &= ~rows["request_failed"]
        is_user = users.is_entry
        if (is_affected & is_user & ~self._is_probe).any():
            is_user = is_user & ~self._is_probe
        has_failed = self._has_failed(fault, is_affected, is_own)
        is_counted = is_affected & is_user
        starts_s = rows["start_s"]
        is_dating = is_counted.copy()
        is_dating[entries[self._is_interrupted(fault)]] = False
        first_s = starts_s[is_dating].min(initial=start_s)
        is_during = is_affected | ((starts_s >= first_s) & (starts_s <= end_s))
        is_beside = self._in_services_of(is_counted) & is_during
        if users.is_job[is_counted].all():
            # Their number does not depend on whether their senders waited.
            is_retried = rows["series"][users.callers] == rows["series"]
            is_beside &= users.is_job & (is_user | ~is_retried)
        else:
            is_beside &= is_user
        sampling_weights = self._sampling_weights(fault, keys)
        weights = sampling_weights * users.batch_sizes
        return Affected(
            operations=self._operations(
                weights, is_user, is_affected, has_failed, is_during
            ),
            requests=float(weights[is_counted].sum()),
            failed=float(weights[is_counted & has_failed].sum()),
            served=self._weight(is_beside),
            is_estimate=bool(
                is_uncertain or sampling_weights[is_counted].max(initial=1) > 1
            ),
            failed_traces=rows["trace_low"][is_counted & has_failed],
            jobs=float(weights[is_counted & users.is_job].sum()),
            failed_jobs=float(weights[is_counted & has_failed & users.is_job].sum()),
        )

    @property
    def repeated_attempts(self) -> Array:
        return self._users.repeated

    def _weight(self, is_counted: Array) -> float:
        return float(self._weights[is_counted].sum())

    def _sampling_weights(self, fault: Fault, keys: Array) -> Array:
        """Return the weights, with that of its evidence for each affected user request.

        `keys` are the abnormal requests. One that is always kept counts once, because it stands
        in for its entry point in a partial trace. A slow transit shows only in sampled traces.
        """
        users, own = self._users, self._rows["weight"]
        if not self._timeline.has_partial_traces:
            return own
        evidence = own.copy()
        for each in fault.counted:
            if each.series.signal is Signal.TRANSIT:
                at = find(self._rows["request"], each.rows["request"])
                evidence[at[at >= 0]] = each.rows["weight"][at >= 0]
        at = users.find(keys)
        lightest = np.where(self._rows["request_failed"], own, np.inf)
        np.minimum.at(lightest, users.entries[at], evidence[at])
        return np.where(np.isinf(lightest), own, lightest)

    def _abnormal_requests(self, fault: Fault) -> Array:
        """Return the keys of the requests that a fault slowed or failed, or whose message it delayed."""
        receipts = self._timeline.rows.take(self._timeline.of_signal(Signal.RECEIPT))
        keys, messages = list[Array](), [receipts["span"][:0]]
        for each in fault.counted:
            if each.series.signal is Signal.QUEUE:
                messages.append(each.rows["span"])
            elif (
                each.effect is Effect.SLOW
                and each.series.signal is Signal.OWN
                and each.series.server != fault.server
            ):
                # The time of a failed attempt without a client span looks like own work.
                keys.append(
                    np.setdiff1d(each.rows["request"], self._hit_by_others(fault))
                )
            elif each.effect is not Effect.SILENT:
                keys.append(each.rows["request"])
        is_delayed = np.isin(receipts["span"], np.concatenate(messages))
        keys.append(receipts["request"][is_delayed])
        # A call that a retry has repaired is no symptom, but its request did suffer.
        calls = self._timeline.rows[self._timeline.rows["has_error"]]
        failing = [e.code for e in fault.counted if e.effect is Effect.FAILING]
        is_repaired = ~calls["request_failed"] & np.isin(calls["series"], failing)
        is_repaired &= _is_during(calls, fault)
        return np.concatenate([*keys, calls["request"][is_repaired]])

    def _hit_by_others(self, fault: Fault) -> Array:
        """Return the keys of the requests whose user request had a failure of another fault."""
        keys = [
            each.rows["request"]
            for other in self._faults
            for each in other.counted
            if other is not fault and each.effect is Effect.FAILING
        ]
        requests = self._rows["request"]
        at = self._users.find(np.concatenate([requests[:0], *keys]))
        entries = self._users.entries
        return np.asarray(requests[np.isin(entries, entries[at])])

    def _bypassing(self, fault: Fault, is_affected: Array) -> Array:
        """Return the requests that omitted a call to the failing subsystem which they nearly always made.

        An open circuit breaker answers these from its fallback, and no span shows an error.
        """
        rows = self._rows
        failing = [
            e
            for e in fault.counted
            if e.effect is Effect.FAILING and e.series.server == fault.server
        ]
        calls = self._timeline.rows
        keys = calls["request"][self._at_servers(calls, failing)]
        has_called = self._users.with_callers(self._users.find(keys))
        is_answered = ~(rows["request_failed"] | rows["request_rejected"])
        has_omitted = is_answered & ~has_called
        start_s, _ = fault.reported_s
        is_earlier = rows["start_s"] < start_s
        omitted = np.bincount(rows["series"], has_omitted & is_earlier)
        earlier = np.bincount(rows["series"], is_earlier)
        with_fallback = np.setdiff1d(
            rows["series"][is_affected & is_answered & has_called],
            np.flatnonzero(omitted > _MAX_OMITTED_SHARE * earlier),
        )
        return np.flatnonzero(
            has_omitted
            & ~self._is_new
            & _is_during(rows, fault)
            & np.isin(rows["series"], with_fallback)
        )

    def _observed_failures(self, fault: Fault) -> Array:
        """Return the user requests whose failure originated in a call or code known to be faulty."""
        entries, origins = self._users.failures
        is_own = np.zeros(len(entries), bool)
        for each in fault.counted:
            if each.effect in FAILURES:
                is_same = np.isin(origins["request"], each.rows["request"])
                is_own |= is_same & (origins["series"] == each.code)
        return np.asarray(entries[is_own])

    def _further_failures(self, fault: Fault) -> Array:
        """Return the user requests with new failures that were too few to be detected by themselves.

        These are the failures of its subsystem on rare routes, and those that seem to originate
        in a caller because a span was lost, or because a circuit breaker made no call.
        """
        users = self._users
        entries, origins = users.failures
        failing = [each for each in fault.counted if each.effect is Effect.FAILING]
        if not failing:
            return entries[:0]
        keys = np.concatenate([each.rows["request"] for each in failing])
        on_path = self._rows["series"][users.with_callers(users.find(keys))]
        # The first request of an outage may fail in a call, and the others before they make it.
        operations = encode((each[:3] for each in self._timeline.series), {})
        own = [each.code for each in failing if each.series.signal is Signal.OWN]
        beside = np.flatnonzero(np.isin(operations, operations[own]))
        is_near = np.isin(
            origins["series"], np.append(on_path, beside)
        ) | self._at_servers(origins, failing)
        # For the series of its symptoms, detection has decided when the fault ends.
        is_followed = np.isin(origins["series"], [each.code for each in failing])
        _, end_s = fault.reported_s
        is_near &= ~is_followed | (origins["start_s"] <= end_s)
        is_during = _is_during(origins, fault) | self._is_interrupted(fault)
        return np.asarray(entries[is_near & is_during & ~self._is_older(fault)])

    def _is_interrupted(self, fault: Fault) -> Array:
        """Return a mask of the failed user requests whose call ended when its server failed."""
        _, origins = self._users.failures
        failing = [each for each in fault.counted if each.effect is Effect.FAILING]
        start_s, _ = fault.reported_s
        lead_s = start_s - origins["start_s"]
        has_ended = (lead_s > 0) & (np.abs(origins["step_s"] - lead_s) <= IMMEDIATE_S)
        return np.asarray(has_ended & self._at_servers(origins, failing))

    def _at_servers(self, rows: Array, symptoms: Sequence[Symptom]) -> Array:
        servers = {each.series.server for each in symptoms}
        is_own = np.array(
            [each.server in servers for each in self._timeline.series], bool
        )
        return np.asarray(is_own[rows["series"]])

    def _is_older(self, fault: Fault) -> Array:
        """Return a mask of the failed user requests whose source of failure predates the fault."""
        _, origins = self._users.failures
        start_s, end_s = fault.reported_s
        lead_s = start_s - origins["start_s"]
        is_before = (lead_s > ONSET_S) & (
            lead_s <= ONSET_S + max(AFTERMATH_S, end_s - start_s)
        )
        is_before &= ~self._is_interrupted(fault)
        return np.isin(origins["series"], origins["series"][is_before])

    def _has_failed(self, fault: Fault, is_affected: Array, is_own: Array) -> Array:
        """Return a mask of the affected requests that failed, unless another fault caused that."""
        users = self._users
        entries, origins = users.failures
        is_foreign = self._owners >= 0
        if fault.main.symptom.series.signal is not Signal.REQUEST:
            is_foreign[entries] |= self._is_older(fault) & ~self._at_servers(
                origins, fault.counted
            )
        is_foreign &= ~is_own
        is_spared = users.with_callers(
            users.find(origins["request"][is_foreign[entries]])
        )
        has_failed = self._rows["request_failed"] & ~is_spared
        if any(each.effect is Effect.REJECTING for each in fault.counted):
            has_failed |= self._rows["request_rejected"]
        has_failed &= is_affected
        failed = self._weight(has_failed & users.is_entry)
        are_its_own = (
            any(each.effect in FAILURES for each in fault.counted)
            or (
                failed >= MIN_AFFECTED
                and not fault.main.symptom.baseline["request_failed"].any()
            )
            or failed
            >= self._weight(is_affected & users.is_entry) * _BACKGROUND_FAILURE_RATIO
        )
        return np.asarray(has_failed & are_its_own)

    def _in_services_of(self, is_marked: Array) -> Array:
        services = encode((each.service for each in self._timeline.series), {})[
            self._rows["series"]
        ]
        return np.isin(services, services[is_marked])

    def _operations(
        self,
        weights: Array,
        is_user: Array,
        is_affected: Array,
        has_failed: Array,
        is_during: Array,
    ) -> list[OperationImpact]:
        naming = self._users.naming_series
        examples, groups = combine(self._rows["series"], naming, is_user)
        affected, failed, total = (
            np.bincount(groups, each).round().astype(int).tolist()
            for each in (
                weights * is_affected,
                weights * has_failed,
                self._weights * is_during,
            )
        )
        at = np.flatnonzero(is_affected)
        at = at[np.argsort(self._rows["request_start_s"][at], kind="stable")]
        operations = []
        for group in np.flatnonzero(affected).tolist():
            series = self._timeline.series[self._rows["series"][examples[group]]]
            name = self._timeline.series[naming[examples[group]]].operation
            is_entry = bool(is_user[examples[group]])
            counts = affected[group], failed[group], max(total[group], affected[group])
            own = at[groups[at] == group]
            traces = self._rows["trace_low"][own]
            times_s = self._rows["request_time_s"][own[~has_failed[own]]]
            operations.append(
                OperationImpact(
                    series.service,
                    name,
                    is_entry,
                    *counts,
                    traces=tuple(traces[:MAX_TRACES].tolist()),
                    failed_traces=tuple(traces[has_failed[own]][:MAX_TRACES].tolist()),
                    shortest_s=min(times_s.tolist(), default=0),
                    proxy_operation=""
                    if name == series.operation
                    else series.operation,
                )
            )
        return sorted(operations, key=lambda each: (-each.failed, -each.affected, each))


def _is_during(rows: Array, fault: Fault) -> Array:
    """Return a mask of the rows that start during a fault, with a margin of `STEP_S`."""
    (start_s, end_s), starts_s = fault.reported_s, rows["start_s"]
    return np.asarray((starts_s >= start_s - STEP_S) & (starts_s <= end_s + STEP_S))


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
    # The attempts of a task are one step.
    return [step for step, _ in groupby(path)]
