"""Best-first search for the newest traces that match a query."""

import heapq
from dataclasses import dataclass, field
from time import monotonic
from typing import Final, final

from sqlglot import exp, select

from zerostate.errors import QueryDeadlineError
from zerostate.stack.store.queries.backend import SPANS, BackendSnapshot, Selection
from zerostate.stack.store.queries.links import resolve_query_links
from zerostate.stack.store.queries.planner import load_matching_traces, plan_selections
from zerostate.stack.store.records import END_OF_TIME_NS, Trace, TracePage, TraceQuery
from zerostate.units import NS_PER_US

_GROWTH: Final = 4
"""Factor by which the limit grows each time a selection is queried again."""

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
        self._heap: list[_Candidate] = []
        self._seen: set[bytes] = set()
        self._matches: list[tuple[int, bytes, Trace]] = []
        """Matches in result order, as (negated start time, trace id, trace)."""

    def run(self) -> TracePage:
        is_partial = False
        try:
            self._query = resolve_query_links(self._snapshot, self._query)
            self._heap = [
                _Candidate((-selection.last_start_ns, b""), selection)
                for selection in plan_selections(self._snapshot, self._query)
            ]
            heapq.heapify(self._heap)
            while self._heap and not self._is_complete():
                self._expand(heapq.heappop(self._heap))
        except QueryDeadlineError:
            is_partial = True
        matches = self._matches[: self._query.limit]
        return TracePage(tuple(trace for _, _, trace in matches), is_partial)

    def _is_complete(self) -> bool:
        """Return whether no remaining trace can sort before the end of the page."""
        limit = self._query.limit
        if len(self._matches) < limit:
            return False
        last, order = _by_start(self._matches[limit - 1]), self._heap[0].order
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
        # The extra row bounds the start times of the remaining traces.
        limit = max(self._query.limit + 1, candidate.last_limit * _GROWTH)
        rows = candidate.spans.rows(_NEWEST.limit(limit))
        if len(rows) == limit:
            last_id, last_ns = rows[-1]
            heapq.heappush(
                self._heap, _Candidate((-last_ns, last_id), candidate.spans, limit)
            )
        new = [trace_id for trace_id, _ in rows if trace_id not in self._seen]
        if not new:
            return
        self._seen.update(new)
        for trace_id, trace in load_matching_traces(
            self._snapshot, self._query, new
        ).items():
            key = (-trace.start_ns, trace_id)
            if self._comes_after(key):
                self._matches.append((*key, trace))
        self._matches.sort(key=_by_start)

    def _comes_after(self, key: tuple[int, bytes]) -> bool:
        after = self._query.after
        return after is None or key > (-after[0], after[1])


def _by_start(match: tuple[int, bytes, Trace]) -> tuple[int, bytes]:
    return match[:2]
