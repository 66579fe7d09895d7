"""The division of each request's time and failures among its own code, its callees and queues."""

import re
from typing import Final

import numpy as np

from zerostate.trace_analysis.incidents.measure.charges import (
    CHARGE,
    Charges,
    Label,
    Series,
    Signal,
)
from zerostate.trace_analysis.reading.calls import TimedCall, duplicate_calls
from zerostate.trace_analysis.reading.columns.arrays import (
    combine,
    encode,
    largest_of,
    union_lengths,
)
from zerostate.trace_analysis.reading.columns.linked_statements import (
    with_linked_statements,
)
from zerostate.trace_analysis.reading.columns.requests import RequestColumns
from zerostate.trace_analysis.reading.columns.spans import (
    MAX_DEPTH,
    Array,
    Spans,
    roots,
)
from zerostate.trace_analysis.reading.origin import Origin
from zerostate.trace_analysis.reading.requests import Work
from zerostate.trace_analysis.reading.shape import Shape
from zerostate.trace_analysis.reading.span_kind import Kind
from zerostate.trace_analysis.reading.statements.statement import Cursor
from zerostate.trace_analysis.reading.tables import conventions
from zerostate.units import NS_PER_S

_MAX_DETACHED_DEPTH: Final = 3

_ROUNDING_S: Final = 1e-6
"""The error of a time as a float."""

_EXCEPTION: Final = re.compile(r"(?:\w+\.)*[A-Z]\w*: ")
"""The start of a status message that reports an exception. Columns have no span events."""


def charges_of(spans: Spans) -> Charges:
    """Attribute the time and the failure of each request to the subsystems that it used."""
    return _Forest(spans).charges()


def request_keys(spans: Spans) -> Array:
    """Return the key of the request that each span belongs to."""
    return np.asarray(spans.rows["key"][RequestColumns(spans).entries])


def queries_of(spans: Spans) -> tuple[Array, Array, RequestColumns]:
    """Return the indices and times of the queries that do not wait by design, and the requests.

    A query that both an ORM and its driver record is returned once.
    """
    forest = _Forest(spans)
    is_query = forest.spans.column("is_query") > 0
    is_query[forest.parent[is_query & forest.has_parent]] = False
    at = np.flatnonzero(is_query & ~forest.are_copies() & ~forest.is_blocking)
    return at, forest.times_with_rows_s()[at], forest.requests


class _Forest:
    """Spans as arrays. A span without a parent is its own parent."""

    def __init__(self, spans: Spans) -> None:
        self.requests = RequestColumns(with_linked_statements(spans))
        self.spans = self.requests.refined()
        self.rows = self.spans.rows
        self.parent = self.requests.parents
        self.has_parent = self.requests.has_parent
        self.is_entry = self.requests.is_entry
        self.request = self.requests.entries
        self.index = np.arange(len(self.rows))
        self.start_s, self.time_s = self.rows["start_s"], self.rows["time_s"]
        self.kind = self.spans.column("kind")
        self.is_call = (self.kind == Kind.CLIENT) | (self.kind == Kind.PRODUCER)
        self.is_served = self.is_entry & self.has_parent & (self.kind != Kind.CONSUMER)
        self.server = np.full(len(self.rows), -1)
        self.server[self.parent[self.is_served]] = self.index[self.is_served]
        self.series: dict[Series, int] = {}
        self.labels: dict[Label, int] = {}
        self.is_blocking = self._blocking()

    def _blocking(self) -> Array:
        """Return a mask of the spans that wait by design; see `Cursor.NEXT_BATCH`."""
        is_blocking = self.spans.column("is_blocking", bool)
        is_blocking |= self.requests.messages.is_poll
        if any(each.cursor is Cursor.NEXT_BATCH for each in self.spans.shapes):
            cursors = self.spans.column("cursor")
            is_finite = np.zeros(len(cursors), bool)
            is_finite[self.request[cursors == Cursor.FINITE]] = True
            is_finite[self.request[cursors == Cursor.ENDLESS]] = False
            is_blocking[(cursors == Cursor.NEXT_BATCH) & is_finite[self.request]] = (
                False
            )
        return is_blocking

    def times_with_rows_s(self) -> Array:
        """Return the time of each span, to which a query adds the iteration over its rows.

        An iteration counts only until the next call, which the loop over the rows may make.
        """
        times_s = np.array(self.time_s)
        if not any(each.is_rows for each in self.spans.shapes):
            return times_s
        calls = np.flatnonzero(self.is_call)
        calls = calls[np.argsort(self.request[calls], kind="stable")]
        earlier, later = calls[:-1], calls[1:]
        is_pair = self.request[earlier] == self.request[later]
        earlier, later = earlier[is_pair], later[is_pair]
        until_next_s = np.full(len(times_s), np.inf)
        until_next_s[earlier] = self.start_s[later] - self.start_s[earlier]
        rows_s = np.minimum(times_s, until_next_s) * self.spans.column("is_rows")
        times_s[earlier] += rows_s[later]
        return times_s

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
        """Return each span's duration minus the time in which its subordinate spans ran.

        `covers` is a mask of the subordinate spans, and `owners` has the span to which each
        belongs.
        """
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
        # Repeated steps, such as the templates of a page, count together.
        _, steps = combine(self.request[inner], self.rows["shape"][inner])
        rows["step_s"] = np.bincount(steps, self_s[inner])[
            steps[np.searchsorted(inner, largest)]
        ]
        rows["rejected"] = is_origin[entries]
        rows["request_rejected"] = is_rejected[entries]
        is_blocking = self.is_blocking
        rows["time_s"] = np.where(is_blocking[entries], np.nan, own_s[entries])
        is_waiting = self._with_ancestors(
            is_blocking | (self.spans.column("is_model") > 0)
        )
        rows["is_open_ended"] = is_waiting[entries]
        rows["is_orphan"] = self.requests.is_orphan[entries]
        rows["is_named_by_callee"] = self.requests.is_named_by_callee[entries]
        callers = self.request[self.parent[entries]]
        is_cut = self.requests.lacks_parent[entries] | self.requests.is_orphan[callers]
        rows["lacks_caller"] = is_cut & (self.kind[entries] == Kind.SERVER)
        is_received = np.array([each.is_received for each in Work])
        is_top = ~self.has_parent[entries] & ~is_received[self.requests.work[entries]]
        rows["is_job"] = is_top & ~rows["is_orphan"]
        return rows

    def _with_ancestors(self, is_marked: Array) -> Array:
        """Extend a mask of spans to their ancestors, stopping at message consumers."""
        is_marked, at = is_marked.copy(), np.flatnonzero(is_marked)
        for _ in range(MAX_DEPTH):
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
        """Return the charges for outgoing calls, and a mask of the requests with a relevant failed call."""
        failed, count = self.rows["failed"], len(self.rows)
        is_propagated = self._pass_on_failures()
        at = np.flatnonzero(self.is_call & ~self.are_copies())
        signals = np.where(
            self.spans.column("is_connection")[at], 2, self.server[at] >= 0
        )
        rows = np.empty(len(at), CHARGE)
        for code, signal in enumerate((Signal.CALL, Signal.TRANSIT, Signal.CONNECTION)):
            rows[signals == code] = self._rows(at[signals == code], signal)
        texts = encode((label.text for label in self.labels), {})
        _, steps = combine(self.request[at], rows["series"], texts[rows["label"]])
        is_failure = failed[at] & ~self._are_repaired(at, steps)
        failures = at[is_failure]
        causes = failures[is_propagated[failures] | ~self._are_superseded(failures)]
        has_failed_call = np.zeros(count, bool)
        has_failed_call[self.request[causes]] = True
        is_direct = self.is_served & failed & ~self.is_call[self.parent]
        has_failed_call[self.request[self.parent[is_direct]]] = True
        # A rejection that the caller handles, such as "not found", is a normal response.
        is_handled = (self.spans.column("is_rejected")[at] > 0) & (
            ~failed[self.request[at]] | self.is_entry[at]
        )
        is_failure &= ~is_propagated[at] & ~is_handled
        has_error = failed[at] & ~is_handled
        time_s = np.where(self.is_blocking[at], 0, self_s[at])
        _, groups = combine(self.request[at], rows["series"])
        rows["step_s"] = step_s = np.bincount(steps, time_s)[steps]
        # The first failure causes the later ones, as in an aborted transaction.
        precedence = np.where(is_failure, count - at, 0)
        rows = rows[largest_of(groups, time_s, step_s, precedence)]
        is_outer = ~self.is_call[self.parent[at]] | self.is_entry[at]
        rows["time_s"] = np.bincount(groups, time_s)
        concurrency = self._concurrency(at[is_outer], groups[is_outer], len(rows))
        rows["time_s"] /= concurrency
        rows["step_s"] /= concurrency
        rows["has_failed_span"] = np.bincount(groups, failed[at]) > 0
        rows["is_model"] = np.bincount(groups, self.spans.column("is_model")[at]) > 0
        rows["calls"] = np.bincount(groups, is_outer)
        rows["failed"] = np.bincount(groups, is_failure) > 0
        rows["has_error"] = np.bincount(groups, has_error) > 0
        return rows, has_failed_call

    def _are_repaired(self, calls: Array, steps: Array) -> Array:
        """Return a mask of the calls that were repeated later, with a successful last attempt."""
        # Rows are in time order.
        lasts = np.zeros(len(calls), int)
        lasts[steps] = calls
        retries = lasts[steps]
        end_s = self.start_s[calls] + self.time_s[calls]
        is_later = self.start_s[retries] >= end_s - _ROUNDING_S
        return np.asarray(is_later & ~self.rows["failed"][retries])

    def _are_superseded(self, failures: Array) -> Array:
        """Return whether the request of each failed call continued, and raised another error."""
        if not len(failures):
            return np.zeros(0, bool)
        end_s = self.start_s + self.time_s
        is_success = (self.kind == Kind.CLIENT) & ~self.rows["failed"]
        is_success &= self.start_s < end_s[self.request]
        last_success_s = np.full(len(self.rows), -np.inf)
        np.maximum.at(
            last_success_s, self.request[is_success], self.start_s[is_success]
        )
        requests = self.request[failures]
        has_continued = last_success_s[requests] >= end_s[failures] - _ROUNDING_S
        outer = self.rows["shape"][requests]
        inner = self.rows["shape"][failures]
        examples, groups = combine(outer, inner)
        shapes = self.spans.shapes
        is_unrelated = [
            _is_own_exception(shapes[outer[each]].error, shapes[inner[each]].error)
            for each in examples
        ]
        return np.asarray(has_continued & np.array(is_unrelated)[groups])

    def _pass_on_failures(self) -> Array:
        """Return a mask of the spans below which a call or a request failed.

        Other failed spans, such as a driver's TCP handshake, are steps of their parent.
        """
        failed, is_step = self.rows["failed"], ~(self.is_call | self.is_entry)
        owners = roots(np.where(failed & is_step, self.parent, self.index))
        is_passed_on = np.zeros(len(failed), bool)
        is_passed_on[owners[self.parent[failed & self.has_parent & ~is_step]]] = True
        return is_passed_on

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

    def are_copies(self) -> Array:
        """Return a mask of the query spans that duplicate another instrumentation's span."""
        at = np.flatnonzero((self.spans.column("is_query") > 0) & self.has_parent)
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
        messages = self.requests.messages
        at = messages.sends
        sent = self._rows(at, Signal.QUEUE)
        sent["start_s"] += self.time_s[at]
        due_in_s = messages.due_in_s - self.time_s[at]
        sent["is_scheduled"], sent["due_in_s"] = np.isfinite(due_in_s), due_in_s
        sent["is_resend"] = np.isin(at, messages.resends)
        sent["is_dead_letter"] = np.isin(at, messages.dead_letters)
        deliveries = messages.deliveries
        is_consumer = self.kind[deliveries.at] == Kind.CONSUMER
        at = deliveries.at[is_consumer]
        received = self._rows(at, Signal.RECEIPT)
        received["span"] = deliveries.senders[is_consumer]
        received["calls"] = (deliveries.counts * deliveries.is_certain)[is_consumer]
        received["message_id"] = self.rows["message_id"][at]
        received["due_in_s"] = self.rows["due_in_s"][at]
        received["is_scheduled"] = np.isfinite(received["due_in_s"])
        sent["partition"] = self.rows["partition"][messages.sends]
        received["partition"] = self.rows["partition"][at]
        return sent, received

    def _rows(self, at: Array, signal: Signal) -> Array:
        """Create a `CHARGE` row for each span index in `at`; the caller fills in time and failure."""
        spans, request = self.rows, self.request[at]
        rows = np.zeros(len(at), CHARGE)
        for name in ("trace_high", "trace_low", "start_s", "is_partial"):
            rows[name] = spans[name][at]
        rows["span"], rows["request"] = spans["key"][at], spans["key"][request]
        caller = spans["key"][self.request[self.parent[request]]]
        rows["caller"] = np.where(self.has_parent[request], caller, 0)
        rows["request_start_s"] = self.start_s[request]
        rows["request_time_s"] = self.time_s[request]
        rows["request_failed"] = spans["failed"][request]
        rows["is_background"] = self.requests.work[request] == Work.BACKGROUND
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
            _label(shapes[named].text, shapes[own])
            for named, own in zip(shape[other[firsts]], shape[at[firsts]], strict=True)
        )
        rows["series"] = encode(series, self.series)[groups]
        rows["label"] = encode(labels, self.labels)[groups]
        return rows


def _is_own_exception(error: str, call_error: str) -> bool:
    """Return whether a request has an exception that a failed call neither raised nor explains."""
    if not _EXCEPTION.match(error) or _EXCEPTION.match(call_error):
        return False
    return not call_error or call_error.removeprefix("HTTP ") not in error


def _label(text: str, step: Shape) -> Label:
    facts = step.network
    peer = (facts.peer, facts.peer_name) if facts and facts.peer_name else ()
    has_callee = bool(step.peer or step.queue)
    return Label(text, step.error or step.rejection, step.tables, peer, has_callee)


def _series(
    origin: Origin, entry: Shape, step: Shape, other: Origin, signal: Signal
) -> Series:
    subsystem = server = other.service
    if signal not in (Signal.OWN, Signal.TRANSIT):
        is_foreign = other.service != origin.service
        subsystem = step.peer or (other.service if is_foreign else step.name)
        server = step.server or subsystem
    if signal is Signal.QUEUE and step.queue:
        subsystem = server = step.queue
    caller = origin.environment, origin.service, entry.name
    relay = "" if signal is Signal.OWN else step.relay
    address = (step.peer or step.name) if signal is Signal.TRANSIT else ""
    return Series(*caller, signal, subsystem, server, relay, address)
