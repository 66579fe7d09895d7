"""The boundaries, names and outcomes of the requests in many traces, computed with NumPy.

`reading.requests` defines the same rules for a single trace.
"""

from collections.abc import Callable
from functools import cached_property
from typing import Final, final

import numpy as np

from zerostate.trace_analysis.reading import routes
from zerostate.trace_analysis.reading.columns.arrays import (
    combine,
    encode,
    largest_of,
    reshaped,
)
from zerostate.trace_analysis.reading.columns.messages import MessageColumns
from zerostate.trace_analysis.reading.columns.spans import (
    Array,
    Spans,
    find,
    is_root,
    roots,
    span_keys,
)
from zerostate.trace_analysis.reading.requests import (
    ABANDONED,
    MAX_ADOPTING_S,
    MAX_OVERRUN_S,
    MIN_ABANDONED_NS,
    MIN_LATE_NS,
    Outcome,
    Work,
)
from zerostate.trace_analysis.reading.roles import Role
from zerostate.trace_analysis.reading.shape import Shape
from zerostate.trace_analysis.reading.span_kind import Kind
from zerostate.trace_analysis.reading.standard_form import Ending
from zerostate.trace_analysis.reading.tables.conventions import MIN_WAIT_S
from zerostate.trace_analysis.reading.tables.dialects import MIN_STREAM_NS
from zerostate.units import NS_PER_S

_MIN_RUN: Final = 30
"""If this many requests in a row are withdrawn, a short deadline or a bug is cancelling them."""

_WITHDRAWN: Final = "a cancellation"


@final
class RequestColumns:
    """The request to which each span belongs and its outcome, as arrays with an element per span.

    A span without a parent is its own parent.

    Attributes:
        entries: The index of the span at which its work entered the service.
        work: Like `outcome`, `naming` and `deciding`, a field of `Request` for entry spans.
        messages: The sends and deliveries among the spans.
        is_abandoned: Whether it is an operation for which its request stopped waiting.
        is_forwarded: The field of `Request`.
        named: The spans, in which a request without a route has the name of the one that served it.
        is_withdrawn: Whether it belongs to a request whose caller left without waiting.
    """

    def __init__(self, spans: Spans, *, across_traces: bool = True) -> None:
        """Without `across_traces`, only an attempt in its own trace makes a job a retry, however late."""
        self._spans = spans
        self._index = np.arange(len(spans.rows))
        services = encode((each.service for each in spans.origins), {})
        self._service = services[spans.rows["origin"]]
        self._kind = spans.column("kind")
        self._role = spans.column("role")
        self._is_server = self._kind == Kind.SERVER
        self._is_served = self._is_server | (self._kind == Kind.CONSUMER)
        self._is_operation = self._role == Role.OPERATION
        self._is_session = spans.column("is_session", bool)
        self.parents: Final = self._with_adoptions()
        self.has_parent: Final = self.parents != self._index
        self._is_root = is_root(spans.rows)
        self.lacks_parent: Final = ~(self.has_parent | self._is_root)
        self.is_orphan: Final = self.lacks_parent & ~self._is_served
        self.is_entry: Final = self._enters()
        self.is_entry[self._separate_operations()] = True
        self.entries: Final = self._nearest(self.is_entry)
        self.messages: Final = MessageColumns(spans, self.parents, self.entries)
        self.work: Final = self._work()
        self.work[self.messages.retried(across_traces=across_traces)] = Work.RETRY
        self.naming: Final = self._naming()
        self.is_abandoned: Final = self._abandoned()
        self._has_departures = any(e.ending is Ending.CALLER_LEFT for e in spans.shapes)
        self._is_closed = self._closed()
        self.is_withdrawn: Final = self._withdrawn()
        self.outcome: Final = np.full(len(self._index), Outcome.SUCCEEDED)
        self.deciding: Final = self._index.copy()
        self._decide()
        self._routed = self._with_inner_routes()
        proxied = self._proxied()
        self._pass_on_failures(proxied)
        self.is_forwarded: Final = self._forwarded(proxied)
        self.named: Final = self._with_forwarded_routes(self._routed)

    @property
    def is_named_by_callee(self) -> Array:
        """A mask of the requests of proxies that have the route of the request behind them."""
        return np.asarray(self.named.rows["shape"] != self._routed.rows["shape"])

    @cached_property
    def is_excused(self) -> Array:
        """A mask of the spans whose errors are harmless cancellations.

        These are sessions that their client closed, requests whose caller left early, the calls to them, and the calls that a request
        cancelled immediately without failing.
        """
        is_excused = np.array(self.is_withdrawn)
        if not self._has_departures:
            return is_excused
        is_excused |= self._is_closed
        is_excused |= (
            (self._kind == Kind.CLIENT)
            & (self._spans.column("ending") == Ending.CALLER_LEFT)
            & (self._spans.rows["time_s"] < MIN_WAIT_S)
            & (self.outcome[self.entries] != Outcome.FAILED)
        )
        callers = self.parents[self.is_withdrawn & self.is_entry]
        is_excused[callers[self._kind[callers] == Kind.CLIENT]] = True
        return is_excused

    def refined(self) -> Spans:
        """Return the spans with the name and the outcome of each request on its entry span.

        A proxy keeps its own names. Its waits do not depend on the route, and a series for
        each route would have too few requests to show them.
        """
        spans = self._routed
        if self.is_excused.any():
            spans = spans._replace(rows=spans.rows.copy())
            spans.rows["failed"][self.is_excused] = False
            spans = self._with_lasting_withdrawals(spans)
        is_hidden = self.deciding != self._index
        at = np.flatnonzero(is_hidden | (self.naming != self._index))
        if not len(at):
            return spans
        rows = spans.rows.copy()
        codes = [
            rows["shape"][each] for each in (at, self.naming[at], self.deciding[at])
        ]
        is_unmarked = self.is_abandoned & ~rows["failed"]
        lacks_error = is_unmarked[self.deciding[at]] & (
            self.outcome[at] == Outcome.FAILED
        )
        examples, groups = combine(*codes, lacks_error)
        shapes = list(spans.shapes)
        for example in examples.tolist():
            entry, naming, deciding = (shapes[each[example]] for each in codes)
            shapes.append(
                entry._replace(
                    name=naming.name,
                    text=naming.name,
                    error=ABANDONED if lacks_error[example] else deciding.error,
                    rejection=deciding.rejection,
                )
            )
        rows["shape"][at] = len(spans.shapes) + groups
        rows["failed"][at] = self.outcome[at] == Outcome.FAILED
        # The call of a proxy fails with its request, which otherwise would be an origin.
        calls = self.parents[is_hidden & self.has_parent]
        is_forwarded = (
            self.deciding[self.entries[calls]]
            == self.deciding[is_hidden & self.has_parent]
        )
        rows["failed"][calls[is_forwarded]] = True
        return spans._replace(rows=rows, shapes=shapes)

    def _with_lasting_withdrawals(self, spans: Spans) -> Spans:
        """Mark requests as rejected if callers cancelled many in a row, so that detection sees them.

        The rows are modified in place.
        """
        names = encode((each.name for each in spans.shapes), {})
        at = np.flatnonzero(self.is_entry & self._is_server)
        _, operations = combine(self._service[at], names[spans.rows["shape"][at]])
        order = np.argsort(operations, kind="stable")
        at = at[order]
        is_withdrawn = self.is_withdrawn[at]
        runs = np.cumsum(~is_withdrawn | (np.diff(operations[order], prepend=-1) != 0))
        at = at[is_withdrawn & (np.bincount(runs, is_withdrawn)[runs] >= _MIN_RUN)]
        used, codes = np.unique(spans.rows["shape"][at], return_inverse=True)
        spans.rows["shape"][at] = len(spans.shapes) + codes
        added = (spans.shapes[e]._replace(rejection=_WITHDRAWN) for e in used.tolist())
        return spans._replace(shapes=[*spans.shapes, *added])

    def _count(self, indices: Array) -> Array:
        return np.bincount(indices, minlength=len(self._index))

    def _nearest(self, is_marked: Array) -> Array:
        """Return the nearest marked span among each span and its ancestors, or else the top."""
        return roots(np.where(is_marked, self._index, self.parents))

    def _with_adoptions(self) -> Array:
        rows = self._spans.rows
        parents = self._spans.parents.copy()
        is_request = self._is_served
        orphans = np.flatnonzero((parents == self._index) & ~is_request)
        orphans = orphans[
            np.isin(rows["trace_low"][orphans], rows["trace_low"][is_request])
        ]
        if not len(orphans):
            return parents
        orphans = orphans[find(rows["key"], rows["parent"][orphans]) < 0]
        requests = np.flatnonzero(is_request & (rows["time_s"] <= MAX_ADOPTING_S))
        processes = span_keys(
            rows["trace_high"], rows["trace_low"], rows["origin"].astype(np.uint64)
        )
        # Rows are in time order, so each orphan follows the latest request of its process.
        both = np.union1d(requests, orphans)
        both = both[np.argsort(processes[both], kind="stable")]
        latest = both[np.maximum.accumulate(np.arange(len(both)) * is_request[both])]
        is_adopted = (
            (is_request[latest] & ~is_request[both])
            & (processes[latest] == processes[both])
            & (rows["start_s"][both] <= (rows["start_s"] + rows["time_s"])[latest])
            & (roots(parents)[latest] < both)
        )
        parents[both[is_adopted]] = latest[is_adopted]
        return parents

    def _enters(self) -> Array:
        is_foreign = self._service != self._service[self.parents]
        is_call = self._kind == Kind.CLIENT
        has_children = self._count(self.parents[self.has_parent]) > 0
        is_carried = self._is_server[self.parents] | (
            self._is_operation & ~is_call[self.parents]
        )
        is_carried = np.where(
            self._is_session[self.parents], self._is_session, is_carried
        )
        return np.asarray(
            ~self.has_parent
            | (self._kind == Kind.CONSUMER)
            | (is_foreign & (has_children | ~is_call))
            | (self._is_server & ~is_carried)
        )

    def _is_nested(self) -> Array:
        """Return a mask of the spans in a nested operation, such as a GraphQL query run by another."""
        if not self._is_operation.any():
            return np.zeros(len(self._index), bool)
        operations = self._nearest(self._is_operation | self.is_entry)
        outer = operations[self.parents[operations]]
        return np.asarray(~self.is_entry[operations] & self._is_operation[outer])

    def _outermost_operations(self) -> tuple[Array, Array]:
        """Return the indexes of the outermost operations, such as GraphQL queries, inside requests.

        The second array indicates whether each is the only operation of a server span.
        """
        at = np.flatnonzero(self._is_operation & ~self.is_entry & ~self._is_nested())
        entries = self._nearest(self.is_entry)[at] if len(at) else at
        return at, self._is_server[entries] & (self._count(entries)[entries] == 1)

    def _separate_operations(self) -> Array:
        at, is_only = self._outermost_operations()
        is_separate = ~is_only & self._is_server[at]
        if len(at) and self._is_session.any():
            is_inside = self._is_session[self._nearest(self.is_entry)[at]]
            is_separate |= is_inside & ~self._is_session[at]
        return np.asarray(at[is_separate])

    def _naming(self) -> Array:
        at, is_only = self._outermost_operations()
        naming = self._index.copy()
        naming[self.entries[at[is_only]]] = at[is_only]
        return naming

    def _handlers(self) -> Array:
        at = np.flatnonzero(self._spans.column("is_handler", bool))
        times_s = self._spans.rows["time_s"][self.entries[at]]
        return np.asarray(
            at[(times_s >= MIN_WAIT_S) & (times_s < MIN_STREAM_NS / NS_PER_S)]
        )

    def _abandoned(self) -> Array:
        is_abandoned = np.zeros(len(self._index), bool)
        at = np.append(self._outermost_operations()[0], self._handlers())
        if not len(at):
            return is_abandoned
        start_s = self._spans.rows["start_s"]
        end_s = start_s + self._spans.rows["time_s"]
        expects_result = self._spans.column("expects_result", bool)
        servers = self.entries[at]
        is_abandoned[at] = (
            self._is_server[servers]
            & (end_s[servers] - start_s[at] >= MIN_WAIT_S)
            & (end_s[at] - end_s[servers] > MAX_OVERRUN_S)
            & expects_result[servers]
            & expects_result[at]
        )
        return is_abandoned

    def may_be_abandoned(self) -> Array:
        """Return `is_abandoned`, and the operations that a late span could add to it."""
        rows = self._spans.rows
        end_s = rows["start_s"] + rows["time_s"]
        was_awaited = self._is_server[self.entries] & (
            end_s - end_s[self.entries] <= MAX_OVERRUN_S
        )
        is_long = rows["time_s"] >= MIN_ABANDONED_NS / NS_PER_S
        is_open = is_long & ~was_awaited & self._spans.column("may_be_awaited", bool)
        return np.asarray(self.is_abandoned | is_open)

    def _closed(self) -> Array:
        """Return a mask of the sessions whose error only means that the client has disconnected."""
        if not self._has_departures:
            return np.zeros(len(self._index), bool)
        has_left = self._spans.column("ending") == Ending.CALLER_LEFT
        return np.asarray(self._is_session & self.is_entry & has_left)

    def _withdrawn(self) -> Array:
        spans = self._spans
        if not self._has_departures:
            return np.zeros(len(self._index), bool)
        endings = spans.column("ending")
        worst = np.zeros_like(endings)
        np.maximum.at(worst, self.entries, endings)
        time_s = spans.rows["time_s"]
        is_harmless = (endings < Ending.OTHER_ERROR) & (
            endings[self.entries] != Ending.TIMEOUT
        )
        is_early = np.where(
            self._kind[self.parents] == Kind.CLIENT,
            (is_harmless & (time_s < MIN_WAIT_S))[self.parents],
            time_s < spans.column("min_wait_s", float),
        )
        is_failed = self._is_server & ~self._is_session & spans.rows["failed"]
        is_withdrawn = is_failed & (worst == Ending.CALLER_LEFT) & is_early
        return np.asarray(is_withdrawn[self.entries])

    def _transports(self) -> Array:
        is_called = self._is_server & (self._kind[self.parents] == Kind.CLIENT)
        operations = np.flatnonzero(is_called & self._is_operation)
        if not len(operations):
            return operations
        # Adding an offset to the index of a call identifies it together with a service.
        offsets = self._service.astype(np.int64) * len(self._index)
        served = self.parents[operations] + offsets[operations]
        at = np.flatnonzero(is_called & ~self._is_operation)
        calls = np.stack([self.parents[at], self.parents[self.parents[at]]])
        return np.asarray(at[np.isin(calls + offsets[at], served).any(axis=0)])

    def _work(self) -> Array:
        is_background = (
            self.is_orphan
            | (self._role == Role.PROCESS)
            | self._spans.column("may_poll", bool)
        )
        work = np.select(
            [self._is_served, is_background], [Work.SERVED, Work.BACKGROUND], Work.JOB
        )
        if self._is_session.any():
            is_inside = self._is_session[self.entries[self.parents]] & self.has_parent
            work[is_inside & self._is_operation] = Work.SERVED
            work[self._is_session] = Work.SESSION
        work[self.messages.is_poll] = Work.BACKGROUND
        work[self._transports()] = Work.BACKGROUND
        return work

    def _decide(self) -> None:
        """Set each request's outcome and the span that decides it. Later rules override earlier ones."""
        failed = self._spans.rows["failed"]
        is_rejected = self._spans.column("rejection", bool)
        responds = self._is_server | self._is_operation
        is_open = self.is_entry & responds & ~failed & ~is_rejected
        is_open &= ~self._is_session
        self._fail_requests(self.is_abandoned & is_open[self.entries])
        declined = is_open & is_rejected[self.naming]
        self.outcome[declined] = Outcome.REJECTED
        self.deciding[declined] = self.naming[declined]
        is_resolver = (
            self._role[self._nearest(self._role != Role.RESOLVER_BODY)] == Role.RESOLVER
        )
        is_decisive = failed & (responds | is_resolver) & ~self._is_nested()
        self._fail_requests(is_decisive & is_open[self.entries])
        self.outcome[failed & ~self._is_closed] = Outcome.FAILED
        self.outcome[is_rejected | self.is_withdrawn] = Outcome.REJECTED
        self._fail_requests(self.is_abandoned & is_rejected[self.entries])
        self._decide_jobs(responds)
        self._fail_dead_letters()

    def _fail_dead_letters(self) -> None:
        """Fail a job whose last attempt caught its error, and gave up the message.

        The trace must show a failure, because searches read only such traces.
        """
        rows = self._spans.rows
        if not (rows["failed"].any() and self.messages.is_worker.any()):
            return
        at = self.messages.dead_letters
        at = at[np.isin(rows["trace_low"][at], rows["trace_low"][rows["failed"]])]
        jobs = self.entries[at]
        is_hidden = ~rows["failed"][jobs] & (self.messages.batch_sizes[jobs] == 1)
        self._fail_requests(np.isin(self._index, at[is_hidden]))

    def _decide_jobs(self, responds: Array) -> None:
        """Apply the outcomes of their calls to the jobs that start a trace."""
        spans, rows = self._spans, self._spans.rows
        is_job = (self.work == Work.JOB) & self._is_root
        if not is_job.any():
            return
        is_declined = spans.column("is_rejected", bool)
        self.outcome[is_job & is_declined] = Outcome.REJECTED
        if not (is_job[self.entries] & rows["failed"]).any():
            return
        is_open = is_job & ~responds & (self.outcome == Outcome.SUCCEEDED)
        end_s = rows["start_s"] + rows["time_s"]
        self._fail_requests(
            is_open[self.entries]
            & rows["failed"]
            & (end_s - end_s[self.entries] > MIN_LATE_NS / NS_PER_S)
            & (self._kind == Kind.CLIENT)
            & spans.column("method", bool)
            & ~is_declined
            & (spans.column("ending") != Ending.CALLER_LEFT)
        )

    def _fail_requests(self, is_decisive: Array) -> None:
        """Mark the requests that contain an `is_decisive` span as failed, because of the earliest one."""
        at = np.flatnonzero(is_decisive)
        entries, firsts = np.unique(self.entries[at], return_index=True)
        self.outcome[entries] = Outcome.FAILED
        self.deciding[entries] = at[firsts]

    def _with_inner_routes(self) -> Spans:
        """Name the requests that lack a route after the last one that their spans have."""
        spans = self._spans
        is_open = [
            each.kind == Kind.SERVER
            and bool(each.method)
            and each.rejection != routes.UNMATCHED
            and routes.lacks_route(each.name)
            for each in spans.shapes
        ]
        if not any(is_open):
            return spans
        codes = spans.rows["shape"]
        at = np.flatnonzero(spans.column("route", bool) & ~self.is_entry)
        at = at[np.array(is_open)[codes[self.entries[at]]]]
        ordered = sorted({each.route for each in spans.shapes}, key=routes.specificity)
        rank_of = {route: rank for rank, route in enumerate(ordered)}
        ranks = encode((each.route for each in spans.shapes), rank_of)[codes[at]]
        lasts = at[largest_of(self.entries[at], ranks, spans.rows["start_s"][at])]
        return reshaped(
            spans,
            self.entries[lasts],
            lasts,
            lambda own, inner: _renamed(
                own, routes.routed_name(own.method, inner.route)
            ),
        )

    def _callers(self, at: Array) -> Array:
        return np.asarray(self.entries[self.parents[at]])

    def _proxied(self) -> Array:
        """Return the indexes of the requests whose caller did nothing but forward to them."""
        at = np.flatnonzero(self.is_entry & self.has_parent)
        if not len(at):
            return at
        may_be_proxy = (
            self._is_server
            & ~self._is_session
            & (self._count(self._callers(at)) == 1)
            & (self._count(self.entries[self._is_operation]) == 0)
            & (self._count(self.entries[self._kind == Kind.CLIENT]) <= 1)
        )
        at = at[may_be_proxy[self._callers(at)]]
        return np.asarray(at[self._compare_names(at, routes.may_forward)])

    def _compare_names(self, at: Array, compare: Callable[[str, str], bool]) -> Array:
        """Apply `compare` to the names of the caller of each request and of the request itself."""
        spans = self._routed
        outer, inner = (spans.rows["shape"][each] for each in (self._callers(at), at))
        examples, groups = combine(outer, inner)
        results = [
            compare(spans.shapes[outer[e]].name, spans.shapes[inner[e]].name)
            for e in examples.tolist()
        ]
        return np.asarray(np.array(results, bool)[groups])

    def _pass_on_failures(self, proxied: Array) -> None:
        proxied = proxied[self._kind[proxied] != Kind.CONSUMER]
        while True:
            is_hidden = (self.outcome[proxied] == Outcome.FAILED) & (
                self.deciding[proxied] != proxied
            )
            at = proxied[is_hidden]
            at = at[self.outcome[self._callers(at)] == Outcome.SUCCEEDED]
            if not len(at):
                return
            self.outcome[self._callers(at)] = Outcome.FAILED
            self.deciding[self._callers(at)] = self.deciding[at]

    def _forwarded(self, proxied: Array) -> Array:
        is_forwarded = np.zeros(len(self._index), bool)
        if len(proxied):
            methods = encode((each.method for each in self._spans.shapes), {"": 0})
            callers = self._callers(proxied)
            outer, inner = methods[
                self._spans.rows["shape"][np.stack([callers, proxied])]
            ]
            is_forwarded[proxied] = (
                self._is_server[proxied]
                & (self.work[proxied] == Work.SERVED)
                & (self.work[callers] == Work.SERVED)
                & (outer == inner)
                & (outer != 0)
                & self._compare_names(proxied, routes.covers)
            )
        return is_forwarded

    def _with_forwarded_routes(self, spans: Spans) -> Spans:
        """Name the requests of proxies that lack a route after the requests that they forwarded."""
        at = np.flatnonzero(self.is_forwarded)
        while len(at):
            lacks_route = np.array([routes.lacks_route(e.name) for e in spans.shapes])
            codes = spans.rows["shape"]
            at = at[~lacks_route[codes[self.naming[at]]]]
            at = at[lacks_route[codes[self._callers(at)]]]
            proxies = self._callers(at)
            spans = reshaped(
                spans,
                proxies,
                self.naming[at],
                lambda own, served: _renamed(own, served.name),
            )
            at = proxies[self.is_forwarded[proxies]]
        return spans


def _renamed(shape: Shape, name: str) -> Shape:
    recorded_name = shape.recorded_name or shape.name
    return shape._replace(
        name=name, text=name, recorded_name=recorded_name, has_borrowed_name=True
    )
