"""The individual requests behind a detected anomaly, read from the spans around its start."""

import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import compress
from typing import Final

import numpy as np

from zerostate.trace_analysis.error_groups.fingerprint import normalise_message
from zerostate.trace_analysis.incidents.detector.records import Change
from zerostate.trace_analysis.incidents.measure.charges import Label, Series, Signal
from zerostate.trace_analysis.incidents.measure.scales import CALLS, TIME
from zerostate.trace_analysis.incidents.measure.statistics import median
from zerostate.trace_analysis.incidents.measure.summaries import as_requests
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.incidents.measure.tracks import DELAYS, Effect, scale_of
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.thresholds import (
    BASELINE_S,
    CERTAIN_SHARE,
    LONG_WAIT_S,
    MIN_AFFECTED,
    STALL_S,
)
from zerostate.trace_analysis.reading.columns.spans import Array, by_start

_MAX_SHARE_RATIO: Final = 10
"""A series takes part in the change of its pool unless its share is this much lower."""

_SLACK_S: Final = 0.001
"""The times in summaries are rounded."""


@dataclass(frozen=True)
class Symptom:
    """The abnormal requests of one operation on one subsystem, such as its slow calls to Redis.

    Attributes:
        rows: The abnormal rows, in time order. For a service that fell silent, its last row.
        baseline: Earlier healthy rows; empty if the series is new.
        change: The change that this is a part of, if it comes from detection.
        is_minor: Whether it belongs to a period that harms no request noticeably.
    """

    code: int
    series: Series
    effect: Effect
    rows: Array
    baseline: Array
    change: Change | None = None
    until_s: float = 0
    is_minor: bool = False

    @property
    def is_open(self) -> bool:
        return self.change is not None and self.change.is_open

    @property
    def is_unanswered(self) -> bool:
        """Whether most of these calls went to a traced service that recorded no span for them."""
        if self.series.signal is not Signal.TRANSIT:
            return False
        # A partial trace omits a callee that is healthy, but not one that takes long.
        is_evidence = ~self.rows["is_partial"]
        if not is_evidence.any():
            is_evidence = self.rows["step_s"] >= STALL_S
        callees = self.rows["callee"][is_evidence]
        return len(callees) > 0 and median(callees) < 0

    @property
    def is_background(self) -> bool:
        """Whether this is work outside of any request, for which nobody waits."""
        return bool(self.rows["is_background"].all())

    @cached_property
    def start_s(self) -> float:
        return float(self.rows["start_s"][0])

    @property
    def starts_s(self) -> Array:
        """The estimated time at which each request first used the subsystem.

        A row records only the start of its longest call. If the total time of the calls does not
        fit between then and the request's end, the start is moved back by the excess.
        """
        rows = self.rows
        if self.series.signal is not Signal.CALL:
            return rows["start_s"]
        overrun_s = rows["start_s"] + self._times_s - self._ends_s
        earliest_s = np.fmin(rows["start_s"], rows["request_start_s"])
        return np.asarray(np.fmax(rows["start_s"] - overrun_s, earliest_s))

    @property
    def last_s(self) -> float:
        """The start of the last affected request or, if requests are missing, the end of that gap."""
        return max(float(self.rows["start_s"][-1]), self.until_s)

    @property
    def _times_s(self) -> Array:
        """The time of each row or, for a call without a server span, the time that its caller waited."""
        times_s = self.rows["time_s"].astype(float)
        return np.where(np.isnan(times_s), self.rows["step_s"], times_s)

    @cached_property
    def end_s(self) -> float:
        return max(float(self._ends_s.max()), self.until_s)

    @property
    def _ends_s(self) -> Array:
        rows = self.rows
        ends_s = rows["start_s"] + self._times_s
        latest_s = rows["request_start_s"] + rows["request_time_s"]
        if self.series.signal is Signal.CALL:
            # The time is that of all calls, some of which may precede the longest.
            ends_s = np.fmin(
                ends_s, np.fmax(latest_s, rows["start_s"] + rows["step_s"])
            )
        elif self.series.signal is Signal.OWN:
            # The time of a task is per unit of work, so its step may last longer.
            steps_s = np.fmin(rows["start_s"] + rows["step_s"], latest_s)
            ends_s = np.fmax(ends_s, steps_s)
        return np.asarray(ends_s)

    @cached_property
    def usual_s(self) -> float:
        return median(self.baseline["time_s"])

    @cached_property
    def added_s(self) -> float:
        return max(0, median(self.rows["time_s"]) - self.usual_s)

    @cached_property
    def delays_s(self) -> Array:
        """The seconds by which each observation exceeded the usual duration."""
        return np.asarray(np.maximum(self._times_s - self.usual_s, 0))

    @cached_property
    def impact(self) -> float:
        """The total harm in seconds: the added time, plus a fixed cost for each failure."""
        costs = self.delays_s + (
            0 if self.effect in DELAYS else failure_costs_s(self.rows)
        )
        return float((costs * self.rows["weight"]).sum())


def lacks_callee(timeline: Timeline, symptom: Symptom) -> bool:
    """Return whether the subsystem of some calls or messages is only the name of their spans."""
    series = symptom.series
    return (
        series.signal in (Signal.CALL, Signal.CONNECTION, Signal.QUEUE)
        and series.server not in timeline.services
        and not timeline.labels[symptom.rows["label"][0]].has_callee
    )


def failure_costs_s(rows: Array) -> Array:
    """Return the cost of each failure in seconds, so that failures and delays can be ranked together.

    A failure costs less if its request succeeded anyway.
    """
    return np.where(
        rows["request_failed"] | rows["request_rejected"], LONG_WAIT_S, STALL_S
    )


def label_of(
    labels: Sequence[Label], rows: Array, weights: Array | None = None
) -> Label:
    """Return the most common label (step and error) among the rows with the most common error."""
    totals = np.bincount(rows["label"], weights)
    by_error = defaultdict[str, dict[Label, float]](dict)
    for code in sorted(np.unique(rows["label"]).tolist(), key=labels.__getitem__):
        by_error[normalise_message(labels[code].error)][labels[code]] = totals[code]
    own = max(by_error.values(), key=lambda each: sum(each.values()))
    return max(own, key=own.__getitem__)


def symptoms(timeline: Timeline, changes: Sequence[Change]) -> list[Symptom]:
    """Find the abnormal requests behind detected changes, separately by operation and dependency."""
    found: list[Symptom] = []
    for change in changes:
        if change.track.effect is Effect.SILENT:
            found += _of_silence(timeline, change)
        elif change.track.series.signal is Signal.REQUEST:
            found += _of_requests(timeline, change)
        else:
            found += _of_subsystem(timeline, change)
    return found


def _of_silence(timeline: Timeline, change: Change) -> Iterator[Symptom]:
    track = change.track.series
    codes = {
        code
        for each, code in timeline.sources.items()
        if (each[:2], each.signal) == (track[:2], Signal.OWN)
        and track.operation in ("", each.operation)
    }
    times_s = change.start_s - BASELINE_S, change.start_s + _SLACK_S
    parts = [timeline.during(code, *times_s) for code in sorted(codes)]
    rows = by_start(np.concatenate([timeline.rows[:0], *parts]))
    if len(rows) and not _is_start_up(timeline, change, rows):
        code = int(rows["series"][-1])
        until_s = min(change.progress.last_s, timeline.end_s)
        until_s = timeline.end_s if change.is_open else until_s
        yield Symptom(
            code, timeline.series[code], Effect.SILENT, rows[-1:], rows, change, until_s
        )


@rule
def _is_start_up(timeline: Timeline, change: Change, runs: Array) -> bool:
    """Return whether a supposed periodic job is only work that each server does when it starts."""
    origins = np.unique(runs["origin"]).tolist()
    if not (
        change.track.series.operation and runs["is_job"].all() and len(origins) > 1
    ):
        return False
    served = timeline.served({timeline.origins[origins[0]].service}, -np.inf, np.inf)
    served = served[~(served["is_job"] | served["is_background"])]
    for origin in origins:
        starts_s = served["start_s"][served["origin"] == origin]
        if (
            not len(starts_s)
            or starts_s[0] < runs["start_s"][runs["origin"] == origin][-1]
        ):
            return False
    return True


def _members(timeline: Timeline, change: Change) -> list[Symptom]:
    """Return each operation and dependency that a change affects, with its abnormal and healthy rows."""
    track, limits = change.track, dict(change.limits)
    is_whole = track.series.signal is Signal.REQUEST
    members, totals = [], []
    for code, covered in sorted(timeline.covered_by(track).items()):
        level = limits.get(covered, change.level)
        rows = as_requests(timeline.of(code)) if is_whole else timeline.of(code)
        signal = Signal.REQUEST if is_whole else timeline.series[code].signal
        is_valid, values = measured(rows, signal, track.effect)
        is_high = scale_of(signal, track.effect).level(np.nan_to_num(values)) >= level
        starts_s = rows["request_start_s"]
        is_before = is_valid & (starts_s < change.start_s - _SLACK_S)
        is_during = (
            is_valid & ~is_before & (starts_s <= change.progress.last_s + _SLACK_S)
        )
        if (is_during & is_high).any():
            abnormal, healthy = rows[is_during & is_high], rows[is_before & ~is_high]
            series = timeline.series[code]
            members.append(
                Symptom(code, series, track.effect, abnormal, healthy, change)
            )
            totals.append(float(rows["weight"][is_during].sum()))
    # The other series of a pool have their usual few failures and stalls meanwhile.
    hits = [float(each.rows["weight"].sum()) for each in members]
    share = sum(hits) / (sum(totals) or 1)
    return list(compress(members, np.divide(hits, totals) * _MAX_SHARE_RATIO >= share))


def _of_subsystem(timeline: Timeline, change: Change) -> Iterator[Symptom]:
    for member in _members(timeline, change):
        baseline = member.baseline
        # A call that fails just as often in successful requests is not why they fail.
        is_handled = baseline["has_failed_span"] & ~baseline["has_error"]
        is_usual = len(baseline) >= MIN_AFFECTED and is_handled.mean() >= CERTAIN_SHARE
        if member.effect is not Effect.FAILING or not is_usual:
            yield member


def _of_requests(timeline: Timeline, change: Change) -> Iterator[Symptom]:
    """Yield slow or failed requests, each set attributed to the call or code that accounts for it.

    If no single part of their traces does, they are attributed to their own service.
    """
    for member in _members(timeline, change):
        series, abnormal, healthy = member.series, member.rows, member.baseline
        if member.effect is Effect.SLOW:
            series = series._replace(signal=Signal.REQUEST)
        located = _located(timeline, change, abnormal, healthy)
        yield located or replace(member, series=series)


def _below(timeline: Timeline, requests: Array) -> Array:
    """Return the measurements of requests and of everything that they called and waited for."""
    rows = timeline.rows[np.isin(timeline.rows["trace_low"], requests["trace_low"])]
    is_message = np.array(
        [e.signal in (Signal.QUEUE, Signal.RECEIPT) for e in timeline.series]
    )
    is_receipt = np.array([each.signal is Signal.RECEIPT for each in timeline.series])
    consumers = rows["request"][is_receipt[rows["series"]]]
    rows = rows[~is_message[rows["series"]]]
    is_below, keys = np.isin(rows["request"], requests["request"]), requests["request"]
    is_awaited = ~np.isin(rows["request"], consumers)
    while (is_new := np.isin(rows["caller"], keys) & is_awaited & ~is_below).any():
        is_below |= is_new
        keys = rows["request"][is_new]
    return np.asarray(rows[is_below])


@rule
def _located(
    timeline: Timeline, change: Change, abnormal: Array, healthy: Array
) -> Symptom | None:
    """Return the call or code that accounts for most of the difference from healthy requests."""
    effect, size = change.track.effect, len(timeline.series)
    if effect is Effect.SLOW and min(len(healthy), len(abnormal)) < MIN_AFFECTED:
        return None
    now, before = _below(timeline, abnormal), _below(timeline, healthy)

    def per_request(rows: Array, requests: Array) -> Array:
        values = np.nan_to_num(rows["time_s"])
        if effect is Effect.FAILING:
            values = rows["failed"] | rows["has_failed_span"] & (requests is healthy)
        return np.asarray(
            np.bincount(rows["series"], values, size) / max(len(requests), 1)
        )

    added = per_request(now, abnormal) - per_request(before, healthy)
    total = 1.0
    if effect is Effect.SLOW:
        total = float(abnormal["time_s"].mean() - healthy["time_s"].mean())
    code = int(added.argmax())
    if added[code] < total / 2:
        return None
    rows, baseline = now[now["series"] == code], before[before["series"] == code]
    if effect is Effect.FAILING:
        rows = rows[rows["failed"]]
    else:
        is_slow = rows["time_s"] >= TIME.limit(median(baseline["time_s"]))
        rows = rows[is_slow] if is_slow.any() else rows
    if not len(baseline):
        # The dependency is new, so the earlier requests made no call to it.
        baseline = healthy.copy()
        baseline["time_s"] = baseline["calls"] = 0
    return Symptom(code, timeline.series[code], effect, rows, baseline, change)


def makes_more_calls(rows: Array, baseline: Array) -> bool:
    """Return whether a slowdown comes from more calls per request, rather than from slower calls."""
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


def measured(rows: Array, signal: Signal, effect: Effect) -> tuple[Array, Array]:
    """Return a mask of the valid rows, and the value by which `effect` is measured in each row.

    The value is a duration, a number of calls, or 1 for a failure or rejection.
    """
    is_own = signal is Signal.OWN
    if effect is Effect.FAILING:
        return np.ones(len(rows), bool), rows["failed"].astype(float)
    if effect is Effect.REJECTING:
        return np.ones(len(rows), bool), rows["rejected"].astype(float)
    # A failure may end a step early or late, which says nothing about its speed.
    is_valid = ~rows["request_failed" if is_own else "failed"]
    values = rows["time_s" if effect is Effect.SLOW else "calls"].astype(float)
    return is_valid & ~np.isnan(values), values


def fails_with(timeline: Timeline, symptom: Symptom, pattern: str) -> bool:
    """Return whether a regular expression matches the errors of most of the failed requests."""
    codes, counts = np.unique(symptom.rows["label"], return_counts=True)
    matches = sum(
        count
        for code, count in zip(codes.tolist(), counts.tolist(), strict=True)
        if re.search(pattern, timeline.labels[code].error)
    )
    return symptom.effect is Effect.FAILING and 2 * matches > len(symptom.rows)


def consumers(timeline: Timeline, symptom: Symptom) -> list[str]:
    """Return the services that consumed a queue's messages, during its backlog or before."""
    origins = {*symptom.rows["callee"].tolist(), *symptom.baseline["callee"].tolist()}
    return sorted({timeline.origins[at].service for at in origins if at >= 0})
