"""The division of each request's time and failures among the resources that it used."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Final, NamedTuple, Self

import numpy as np

from zerostate.trace_analysis import conventions
from zerostate.trace_analysis.calls import TimedCall, duplicate_calls
from zerostate.trace_analysis.changes.arrays import (
    combine,
    encode,
    largest_of,
    union_lengths,
)
from zerostate.trace_analysis.changes.spans import (
    Array,
    Kind,
    Origin,
    Shape,
    Spans,
    find,
    roots,
    span_keys,
)
from zerostate.units import NS_PER_S


class Signal(StrEnum):
    OWN = "own_work"
    """The part of a request that none of its calls covers."""
    TRANSIT = "transit"
    """A client span minus its server span."""
    CALL = "call"
    """A client span without a server span."""
    CONNECTION = "connection"
    QUEUE = "queue_wait"
    RECEIPT = "receipt"
    """The start of a consumer, which `timeline` joins with its message."""
    REQUEST = "request"
    """A whole request. Only summaries have this signal and the following ones."""
    UNFINISHED = "unfinished"
    """A trace with spans whose parent, in the same service, has not ended."""
    LOG = "log"
    """A log record of severity ERROR or higher."""


class Series(NamedTuple):
    """The use of one resource by one operation."""

    environment: str
    service: str
    operation: str
    signal: Signal
    resource: str
    server: str
    """The resource without its database name, because databases of a server fail together."""
    relay: str = ""
    """The intermediary that forwards the calls, if their spans name one."""
    address: str = ""
    """The resource to which calls of `Signal.TRANSIT` would be charged without a response."""


class Label(NamedTuple):
    text: str
    error: str
    tables: tuple[str, ...] = ()


CHARGE: Final = np.dtype(
    [
        *((name, "u8") for name in ("trace_high", "trace_low")),
        *((name, "u8") for name in ("request", "caller", "span")),
        *((name, "f8") for name in ("start_s", "request_start_s")),
        *((name, "f4") for name in ("time_s", "step_s", "request_time_s", "weight")),
        *((name, "i4") for name in ("series", "label", "origin", "callee", "calls")),
        *((name, "?") for name in ("failed", "has_error", "request_failed")),
        *((name, "?") for name in ("has_failed_span", "rejected", "request_rejected")),
        *((name, "?") for name in ("is_orphan", "is_job", "is_model", "is_open_ended")),
    ],
    align=True,
)
"""What one request spent on one series.

A request is a span at which work enters a service, and ``caller`` is the request above it,
or 0. ``span``, ``start_s``, ``step_s`` and ``label`` describe the step that failed or took most
of the time. ``callee`` is the origin of the other side, or -1. ``failed`` is set only where
a failure originated, and ``has_error`` also where a call passed one on or was retried.
``has_failed_span`` includes the rejections that the request handled. ``time_s`` counts
concurrent calls once.

Each request has exactly one row of `Signal.OWN`. There, ``rejected`` is set where a
rejection originated, ``is_orphan`` if an inner span lacks its parent, ``is_job`` for a root
that serves no request or message, and ``is_open_ended`` if it waits for a stream or a model.
"""

_MAX_DETACHED_DEPTH: Final = 3
_MAX_DEPTH: Final = 64


@dataclass(frozen=True, slots=True)
class Charges:
    """Rows of `CHARGE`, and the lists that they index."""

    rows: Array
    series: Sequence[Series]
    labels: Sequence[Label]
    origins: Sequence[Origin]

    def where(self, selected: Array) -> Self:
        return replace(self, rows=self.rows[selected])

    def has_signal(self, signal: Signal) -> Array:
        """Return a mask of the rows."""
        matches = np.array([each.signal is signal for each in self.series], bool)
        return np.asarray(matches[self.rows["series"]])

    def compacted(self) -> Self:
        """Drop the series and origins that no row refers to."""
        rows = self.rows.copy()
        series, rows["series"] = np.unique(rows["series"], return_inverse=True)
        origins = np.union1d(rows["origin"], rows["callee"][rows["callee"] >= 0])
        for name in ("origin", "callee"):
            rows[name] = np.where(
                rows[name] < 0, -1, np.searchsorted(origins, rows[name])
            )
        return replace(
            self,
            rows=rows,
            series=[self.series[code] for code in series.tolist()],
            origins=[self.origins[code] for code in origins.tolist()],
        )

    @classmethod
    def join(cls, parts: Sequence[Self]) -> Self:
        # As bytes, because NumPy copies records field by field.
        raw = [part.rows.view(np.uint8) for part in parts]
        rows = np.concatenate([np.empty(0, np.uint8), *raw]).view(CHARGE)
        series: dict[Series, int] = {}
        labels: dict[Label, int] = {}
        origins: dict[Origin, int] = {}
        codes: dict[int, tuple[Array, Array, Array]] = {}
        end = 0
        for part in parts:
            if id(part.series) not in codes:
                codes[id(part.series)] = (
                    encode(part.series, series),
                    encode(part.labels, labels),
                    np.append(encode(part.origins, origins), -1),
                )
            own = rows[end : (end := end + len(part.rows))]
            new = codes[id(part.series)]
            for name, index in (
                ("series", 0),
                ("label", 1),
                ("origin", 2),
                ("callee", 2),
            ):
                own[name] = new[index][own[name]]
        return cls(rows, list(series), list(labels), list(origins))


def charges_of(spans: Spans) -> Charges:
    """Charge the requests of any number of traces."""
    return _Forest(spans).charges()


def request_keys(spans: Spans) -> Array:
    """Return the key of the request that each span belongs to."""
    return np.asarray(spans.rows["key"][_Forest(spans).request])


class _Forest:
    """Spans as arrays. A span without a parent is its own parent."""

    def __init__(self, spans: Spans) -> None:
        self.spans, self.rows, self.parent = spans, spans.rows, spans.parents
        self.index = np.arange(len(self.rows))
        self.start_s, self.time_s = self.rows["start_s"], self.rows["time_s"]
        self.kind = self.fact("kind")
        self.has_parent = self.parent != self.index
        self.is_call = (self.kind == Kind.CLIENT) | (self.kind == Kind.PRODUCER)
        services = encode((each.service for each in spans.origins), {})
        service = services[self.rows["origin"]]
        self.is_foreign = service != service[self.parent]
        self.is_entry = (
            ~self.has_parent
            | (self.kind == Kind.CONSUMER)
            # Middleware may record a second server span inside the first.
            | ((self.kind == Kind.SERVER) & (self.kind[self.parent] != Kind.SERVER))
            # Some programs record a call to a database under the database's name.
            | (self.is_foreign & ((self.kind != Kind.CLIENT) | self._has_children()))
        )
        self.request = roots(np.where(self.is_entry, self.index, self.parent))
        self.is_served = self.is_entry & self.has_parent & (self.kind != Kind.CONSUMER)
        self.server = np.full(len(self.rows), -1)
        self.server[self.parent[self.is_served]] = self.index[self.is_served]
        self.series: dict[Series, int] = {}
        self.labels: dict[Label, int] = {}

    def fact(self, name: str) -> Array:
        values = np.array([getattr(shape, name) for shape in self.spans.shapes], int)
        return np.asarray(values[self.rows["shape"]])

    def _has_children(self) -> Array:
        counts = np.bincount(self.parent[self.has_parent], minlength=len(self.rows))
        return counts > 0

    def charges(self) -> Charges:
        # Skew must not move a server span out of the span that waits for it.
        slack_s = self.time_s[self.parent] - self.time_s
        is_awaited = self.is_served & (self.is_call[self.parent] | (slack_s >= 0))
        first_s = self.start_s[self.parent]
        inside_s = np.clip(self.start_s, first_s, first_s + np.maximum(slack_s, 0))
        start_s = np.where(is_awaited, inside_s, self.start_s)
        is_child = self.has_parent & (self.kind != Kind.CONSUMER)
        self_s = self._uncovered_s(is_child, self.parent, start_s)
        is_below = self.is_entry & self.has_parent
        owner = self.request[np.where(is_below, self.parent, self.index)]
        own_s = self._uncovered_s(self.is_call | is_below, owner, start_s)
        calls, has_failed_call = self._calls(self_s)
        parts = [self._own(own_s, self_s, has_failed_call), calls, *self._messages()]
        rows = np.concatenate([part.view(np.uint8) for part in parts]).view(CHARGE)
        # Rounding errors depend on the other traces, and must not change a bucket.
        rows["time_s"] = rows["time_s"].astype(float).round(6)
        return Charges(rows, list(self.series), list(self.labels), self.spans.origins)

    def _uncovered_s(self, covers: Array, owners: Array, start_s: Array) -> Array:
        """Return the time of each span that none of the spans it owns covers."""
        owner = owners[covers]
        length_s = self.time_s[owner]
        begin_s = start_s[covers] - self.start_s[owner]
        end_s = np.clip(begin_s + self.time_s[covers], 0, length_s)
        covered_s = union_lengths(
            owner, np.clip(begin_s, 0, length_s), end_s, len(self.rows)
        )
        return np.asarray(np.maximum(self.time_s - covered_s, 0))

    def _own(self, own_s: Array, self_s: Array, has_failed_call: Array) -> Array:
        inner = np.flatnonzero(~self.is_call | self.is_entry)
        failed = self.rows["failed"]
        largest = inner[largest_of(self.request[inner], self_s[inner])]
        entries = self.request[largest]
        failures = self._own_failures(failed & self.is_entry & ~has_failed_call)[
            entries
        ]
        is_rejected, is_origin = self._rejections()
        shown = np.where((failed | is_rejected)[entries], entries, largest)
        rows = self._rows(np.where(failures >= 0, failures, shown), Signal.OWN)
        rows["start_s"], rows["failed"] = self.start_s[entries], failures >= 0
        rows["rejected"] = is_origin[entries]
        rows["request_rejected"] = is_rejected[entries]
        is_blocking = self.fact("is_blocking") > 0
        rows["time_s"] = np.where(is_blocking[entries], np.nan, own_s[entries])
        is_waiting = self._with_ancestors(is_blocking | (self.fact("is_model") > 0))
        rows["is_open_ended"] = is_waiting[entries]
        spans = self.rows.take(entries)
        no_parent = span_keys(spans["trace_high"], spans["trace_low"], np.uint64(0))
        is_inner = ~np.isin(self.kind[entries], (Kind.SERVER, Kind.CONSUMER))
        is_inner &= ~self.has_parent[entries]
        rows["is_job"] = is_inner & (spans["parent"] == no_parent)
        rows["is_orphan"] = is_inner & (spans["parent"] != no_parent)
        return rows

    def _with_ancestors(self, is_marked: Array) -> Array:
        """Extend a mask of spans to those that wait for them."""
        is_marked, at = is_marked.copy(), np.flatnonzero(is_marked)
        for _ in range(_MAX_DEPTH):
            at = self.parent[at[self.kind[at] != Kind.CONSUMER]]
            if not len(at := np.unique(at[~is_marked[at]])):
                break
            is_marked[at] = True
        return np.asarray(is_marked)

    def _rejections(self) -> tuple[Array, Array]:
        """Return masks of the rejected requests, and of those at which that originated."""
        statuses = [each.rejection for each in self.spans.shapes]
        shapes = self.rows["shape"]
        is_rejected = np.array(list(map(bool, statuses)), bool)[shapes] & self.is_entry
        at = np.flatnonzero(is_rejected & self.is_served)
        callers = self.request[self.parent[at]]
        is_origin = is_rejected.copy()
        is_origin[callers] = False
        # To a caller that goes on, "not found" is a normal response.
        is_missing = np.isin(statuses, conventions.NOT_FOUND_STATUSES)[shapes[at]]
        is_handled = is_missing & ~(is_rejected | self.rows["failed"])[callers]
        is_origin[at[is_handled]] = False
        return is_rejected, is_origin

    def _own_failures(self, is_unexplained: Array) -> Array:
        """Return the span at which each request's own failure originated, or -1.

        A request that fails without a failed call may have awaited work that outlived its
        call, as after "202 Accepted". A failure inside that work is then the origin.
        """
        failures = np.where(is_unexplained, self.index, -1)
        end_s = self.start_s + self.time_s
        at = np.flatnonzero(self.rows["failed"] & ~self.is_call)
        at = at[end_s[self.request[at]] > end_s[self.parent[self.request[at]]]]
        above = self.request[at]
        for _ in range(_MAX_DETACHED_DEPTH):
            above = self.request[self.parent[above]]
            is_cause = is_unexplained[above] & (self.start_s[at] <= end_s[above])
            is_cause &= (above != self.request[at]) & ~self.rows["failed"][
                self.request[at]
            ]
            failures[above[is_cause]] = -1
            failures[self.request[at[is_cause]]] = at[is_cause]
        return failures

    def _calls(self, self_s: Array) -> tuple[Array, Array]:
        """Return the rows of calls, and a mask of the requests that a call may have failed."""
        failed, count = self.rows["failed"], len(self.rows)
        is_propagated = np.zeros(count, bool)
        is_propagated[self.parent[failed & self.has_parent]] = True
        at = np.flatnonzero(self.is_call & ~self._are_copies())
        signals = np.where(self.fact("is_connection")[at], 2, self.server[at] >= 0)
        rows = np.empty(len(at), CHARGE)
        for code, signal in enumerate((Signal.CALL, Signal.TRANSIT, Signal.CONNECTION)):
            rows[signals == code] = self._rows(at[signals == code], signal)
        texts = encode((label.text for label in self.labels), {})
        _, steps = combine(self.request[at], rows["series"], texts[rows["label"]])
        # Rows are in time order, so a step's last call shows whether retries succeeded.
        has_failed = np.zeros(len(at), bool)
        has_failed[steps] = failed[at]
        is_failure = failed[at] & has_failed[steps]
        has_failed_call = np.zeros(count, bool)
        has_failed_call[self.request[at[is_failure]]] = True
        is_direct = self.is_served & failed & ~self.is_call[self.parent]
        has_failed_call[self.request[self.parent[is_direct]]] = True
        # A rejection that the caller handles, such as "not found", is a normal response.
        is_handled = (self.fact("is_rejected")[at] > 0) & (
            ~failed[self.request[at]] | self.is_entry[at]
        )
        is_failure &= ~is_propagated[at] & ~is_handled
        has_error = failed[at] & ~is_handled
        time_s = np.where(self.fact("is_blocking")[at], 0, self_s[at])
        _, groups = combine(self.request[at], rows["series"])
        rows["step_s"] = step_s = np.bincount(steps, time_s)[steps]
        rows = rows[largest_of(groups, time_s, step_s, is_failure)]
        is_outer = ~self.is_call[self.parent[at]] | self.is_entry[at]
        rows["time_s"] = np.bincount(groups, time_s)
        concurrency = self._concurrency(at[is_outer], groups[is_outer], len(rows))
        rows["time_s"] /= concurrency
        rows["step_s"] /= concurrency
        rows["has_failed_span"] = np.bincount(groups, failed[at]) > 0
        rows["is_model"] = np.bincount(groups, self.fact("is_model")[at]) > 0
        rows["calls"] = np.bincount(groups, is_outer)
        rows["failed"] = np.bincount(groups, is_failure) > 0
        rows["has_error"] = np.bincount(groups, has_error) > 0
        return rows, has_failed_call

    def _concurrency(self, at: Array, groups: Array, count: int) -> Array:
        """Return the mean number of spans that run while any span of their group does."""
        is_several = np.bincount(groups)[groups] > 1
        at, groups = at[is_several], groups[is_several]
        first_s = np.full(count, np.inf)
        np.minimum.at(first_s, groups, self.start_s[at])
        begin_s, time_s = self.start_s[at] - first_s[groups], self.time_s[at]
        covered_s = union_lengths(groups, begin_s, begin_s + time_s, count)
        total_s = np.bincount(groups, time_s, count)
        return np.asarray(np.maximum(total_s / np.maximum(covered_s, 1e-9), 1))

    def _are_copies(self) -> Array:
        """Return a mask of the `duplicate_calls`."""
        at = np.flatnonzero((self.fact("is_query") > 0) & self.has_parent)
        shapes, shape = self.spans.shapes, self.rows["shape"][at]
        scopes = encode((each.scope for each in shapes), {})[shape]
        peers = encode((each.peer for each in shapes), {})[shape]
        firsts, groups = combine(self.parent[at], peers)
        is_mixed = np.bincount(groups, scopes != scopes[firsts][groups])[groups] > 0
        at = at[is_mixed]
        start_ns = (self.start_s[at] - self.start_s[self.parent[at]]) * NS_PER_S
        calls = map(
            TimedCall,
            start_ns.tolist(),
            (start_ns + self.time_s[at] * NS_PER_S).tolist(),
            [shapes[each].scope for each in shape[is_mixed].tolist()],
            groups[is_mixed].tolist(),
            at.tolist(),
        )
        return np.isin(self.index, np.array(list(duplicate_calls(calls)), int))

    def _messages(self) -> tuple[Array, Array]:
        at = np.flatnonzero(self.kind == Kind.PRODUCER)
        sent = self._rows(at, Signal.QUEUE)
        sent["start_s"] += self.time_s[at]
        links = self.spans.links
        linking = find(self.rows["key"], links[:, 0])
        is_consumer = self.kind == Kind.CONSUMER
        is_known = (linking >= 0) & is_consumer[linking]
        consumers = np.flatnonzero(is_consumer)
        received = self._rows(np.append(consumers, linking[is_known]), Signal.RECEIPT)
        received["span"] = np.append(self.rows["parent"][consumers], links[is_known, 1])
        return sent[~self.rows["failed"][at]], received

    def _rows(self, at: Array, signal: Signal) -> Array:
        """Return a row for each of the spans `at`, without a time or a failure."""
        spans, request = self.rows, self.request[at]
        rows = np.zeros(len(at), CHARGE)
        for name in ("trace_high", "trace_low", "start_s"):
            rows[name] = spans[name][at]
        rows["span"], rows["request"] = spans["key"][at], spans["key"][request]
        caller = spans["key"][self.request[self.parent[request]]]
        rows["caller"] = np.where(self.has_parent[request], caller, 0)
        rows["request_start_s"] = self.start_s[request]
        rows["request_time_s"] = self.time_s[request]
        rows["request_failed"] = spans["failed"][request]
        rows["origin"] = spans["origin"][request]
        rows["weight"], rows["calls"] = spans["weight"][request], 1
        other = self.server[at] if signal is Signal.TRANSIT else at
        rows["callee"] = spans["origin"][other] if signal is Signal.TRANSIT else -1
        shape, origin = spans["shape"], spans["origin"]
        columns = origin[request], shape[request], shape[at], origin[other]
        firsts, groups = combine(*columns, shape[other])
        shapes, origins = self.spans.shapes, self.spans.origins
        distinct = list(zip(*(each[firsts].tolist() for each in columns), strict=True))
        series = (
            _series(origins[a], shapes[b], shapes[c], origins[d], signal)
            for a, b, c, d in distinct
        )
        labels = (
            Label(
                shapes[named].text,
                shapes[own].error or shapes[own].rejection,
                shapes[own].tables,
            )
            for named, own in zip(shape[other[firsts]], shape[at[firsts]], strict=True)
        )
        rows["series"] = encode(series, self.series)[groups]
        rows["label"] = encode(labels, self.labels)[groups]
        return rows


def _series(
    origin: Origin, entry: Shape, step: Shape, other: Origin, signal: Signal
) -> Series:
    resource = server = other.service
    if signal not in (Signal.OWN, Signal.TRANSIT):
        is_foreign = other.service != origin.service
        resource = step.peer or (other.service if is_foreign else step.name)
        server = step.server or resource
    caller = origin.environment, origin.service, entry.name
    relay = "" if signal is Signal.OWN else step.relay
    address = (step.peer or step.name) if signal is Signal.TRANSIT else ""
    return Series(*caller, signal, resource, server, relay, address)
