"""Best-first search for the newest traces that match a query."""

import heapq
from bisect import bisect_right
from contextlib import suppress
from dataclasses import dataclass, field
from time import monotonic
from typing import Final, final

from sqlglot import exp, select

from zerostate.errors import QueryDeadlineError
from zerostate.stack.store.model.records import (
    END_OF_TIME_NS,
    Trace,
    TracePage,
    TraceQuery,
)
from zerostate.stack.store.queries.backend import (
    SPANS,
    BackendSnapshot,
    Selection,
)
from zerostate.stack.store.queries.links import resolve_query_links
from zerostate.stack.store.queries.planner import load_matching_traces, plan_selections
from zerostate.units import NS_PER_US

_GROWTH: Final = 4
"""Factor by which the limit grows each time a selection is queried again."""

_LOAD_GRACE_S: Final = 2.0
"""Time after the timeout for loading the traces that have been found."""

_NEWEST: Final = (
    select("trace_id", exp.alias_(exp.Min(this=exp.column("start_ns")), "first"))
    .from_(SPANS)
    .group_by("trace_id")
    .order_by("first DESC", "trace_id")
)
_STARTS: Final = select("min(start_ns)", "max(start_ns)").from_(SPANS)


@dataclass(order=True, slots=True)
class _Candidate:
    """A heap entry for a selection that may contain more matches.

    Attributes:
        order: A lower bound on the (negated start time, trace id) of those matches.
        spans: The selection.
        last_limit: The limit of the last query on this selection.
    """

    order: tuple[int, bytes]
    spans: Selection = field(compare=False)
    last_limit: int = field(compare=False, default=0)


@final
class Search:
    """A search for the newest traces that avoids scanning older data.

    Traces are ordered by their earliest span, which may be older than any matching
    span. A matching span therefore gives only an upper bound on its trace's start time.
    A result is final once no remaining trace can start later.
    """

    def __init__(self, snapshot: BackendSnapshot, query: TraceQuery) -> None:
        self._snapshot = snapshot.with_deadline(monotonic() + query.timeout_s)
        self._query = snapshot.adapt_query(query)
        self._selections = iter(list[Selection]())
        """The selections that are older than all in the heap."""
        self._heap: list[_Candidate] = []
        self._seen: set[bytes] = set()
        self._pending: list[tuple[int, bytes]] = []
        """Traces that have not been loaded, as sorted lower bounds on their order."""
        self._matches: list[tuple[int, bytes, Trace]] = []
        """Matches in result order, as (negated start time, trace id, trace)."""

    def run(self) -> TracePage:
        is_partial = False
        try:
            self._query = resolve_query_links(self._snapshot, self._query)
            self._selections = plan_selections(self._snapshot, self._query)
            self._push_next_selection()
            while (self._heap or self._pending) and not self._is_complete():
                if count := self._ready_count():
                    self._load(self._snapshot, count)
                else:
                    self._expand(heapq.heappop(self._heap))
        except QueryDeadlineError:
            is_partial = True
            with suppress(QueryDeadlineError):
                grace = self._snapshot.with_deadline(monotonic() + _LOAD_GRACE_S)
                self._load(grace, self._query.limit)
        matches = self._matches[: self._query.limit]
        return TracePage(tuple(trace for _, _, trace in matches), is_partial)

    def _is_complete(self) -> bool:
        """Return whether no remaining trace can sort before the end of the page."""
        limit = self._query.limit
        if len(self._matches) < limit:
            return False
        last = _by_start(self._matches[limit - 1])
        order = min([*self._pending[:1], *(entry.order for entry in self._heap[:1])])
        if last > order:
            return False
        # Deduplication may select a copy of the span that starts later within the same
        # microsecond than the copy that matched; see `dedup.deduplicate`.
        first_ns = -order[0] // NS_PER_US * NS_PER_US
        last_ns = min(first_ns + NS_PER_US - 1, END_OF_TIME_NS)
        if -last[0] > last_ns:
            return True
        [(earliest, latest)] = self._snapshot.select_range(
            first_ns, last_ns, None
        ).rows(_STARTS)
        return bool(earliest == latest)

    def _expand(self, candidate: _Candidate) -> None:
        # One more trace is loaded than needed, and the next bounds the remaining ones.
        limit = max(self._query.limit + 2, candidate.last_limit * _GROWTH)
        rows = newest_in(candidate.spans, limit)
        if len(rows) == limit:
            last_id, last_ns = rows[-1]
            heapq.heappush(
                self._heap, _Candidate((-last_ns, last_id), candidate.spans, limit)
            )
        self._pending += ((-ns, key) for key, ns in rows if key not in self._seen)
        self._pending.sort()
        if not candidate.last_limit:
            self._push_next_selection()

    def _push_next_selection(self) -> None:
        if (spans := next(self._selections, None)) is not None:
            heapq.heappush(self._heap, _Candidate((-spans.last_start_ns, b""), spans))

    def _ready_count(self) -> int:
        """Return the number of pending traces to load, or 0 to query a selection first."""
        limit = self._query.limit
        # Batches grow if the loaded traces do not complete the page.
        count = max(limit + 1 - len(self._matches), len(self._seen) - limit, 1)
        if not self._heap:
            return count
        ahead = bisect_right(self._pending, self._heap[0].order)
        # Load few traces at once rather than late, unless a selection may displace them.
        return min(count, ahead) if ahead >= min(count, len(self._pending)) else 0

    def _load(self, snapshot: BackendSnapshot, count: int) -> None:
        new = list(dict.fromkeys(trace_id for _, trace_id in self._pending[:count]))
        if not new:
            return
        traces = load_matching_traces(snapshot, self._query, new)
        self._seen.update(new)
        self._pending = [entry for entry in self._pending if entry[1] not in self._seen]
        for trace_id, trace in traces.items():
            key = (-trace.start_ns, trace_id)
            if self._comes_after(key):
                self._matches.append((*key, trace))
        self._matches.sort(key=_by_start)

    def _comes_after(self, key: tuple[int, bytes]) -> bool:
        after = self._query.after
        return after is None or key > (-after[0], after[1])


def newest_in(spans: Selection, limit: int) -> list[tuple[bytes, int]]:
    """Return trace ids with their earliest selected start time.

    They are ordered by that time, descending, and then by id.
    """
    return spans.rows(_NEWEST.limit(limit))


def _by_start(match: tuple[int, bytes, Trace]) -> tuple[int, bytes]:
    return match[:2]
