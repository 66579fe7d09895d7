"""The search for the newest traces that meet a query."""

import heapq
from dataclasses import dataclass, field
from time import monotonic
from typing import Final, final

from sqlglot import exp, select

from zerostate.errors import QueryDeadlineError
from zerostate.stack.store.queries.backend import SPANS, Selection, Stored
from zerostate.stack.store.queries.links import with_links
from zerostate.stack.store.queries.planner import fitting, selections
from zerostate.stack.store.records import END_OF_TIME_NS, Trace, TracePage, TraceQuery
from zerostate.units import NS_PER_US

_GROWTH: Final = 4
"""How many times as many traces a selection is asked for when it is asked again."""

_NEWEST: Final = (
    select("trace_id", exp.alias_(exp.Min(this=exp.column("start_ns")), "first"))
    .from_(SPANS)
    .group_by("trace_id")
    .order_by("first DESC", "trace_id")
)
_STARTS: Final = select("min(start_ns)", "max(start_ns)").from_(SPANS)


@dataclass(order=True, slots=True)
class _Place:
    """Where more traces may be found, the most promising first.

    Attributes:
        order: Minus the latest start that a trace found there can have, and an id that
            comes before it among those of this start.
        spans: The spans to ask.
        asked: For how many traces they have been asked so far.
    """

    order: tuple[int, bytes]
    spans: Selection = field(compare=False)
    asked: int = field(compare=False, default=0)


@final
class Search:
    """Finds the newest traces without looking at older ones.

    Newest is by a trace's first span, which may be older than all that met the query. A
    span found bounds where its trace can begin; a trace is settled once nothing else can
    begin later.
    """

    def __init__(self, stored: Stored, query: TraceQuery) -> None:
        self._stored = stored.until(monotonic() + query.timeout_s)
        self._query = stored.adapted(query)
        self._places: list[_Place] = []
        self._seen: set[bytes] = set()
        self._found: list[tuple[int, bytes, Trace]] = []
        """Traces that meet the query, in the order of the page: minus their first start,
        their id, and they."""

    def run(self) -> TracePage:
        """Return the page."""
        is_partial = False
        try:
            self._query = with_links(self._stored, self._query)
            self._places = [
                _Place((-one.last_start_ns, b""), one)
                for one in selections(self._stored, self._query)
            ]
            heapq.heapify(self._places)
            while self._places and not self._is_settled():
                self._look(heapq.heappop(self._places))
        except QueryDeadlineError:
            is_partial = True
        found = self._found[: self._query.limit]
        return TracePage(tuple(trace for _, _, trace in found), is_partial)

    def _is_settled(self) -> bool:
        """Return whether no other trace can come before those of the page."""
        limit = self._query.limit
        if len(self._found) < limit:
            return False
        last, order = _by_start(self._found[limit - 1]), self._places[0].order
        if last > order:
            return False
        # The copy of a span that is kept may start later in its microsecond than the copy
        # that was found, see `copies.each_once`.
        first_ns = -order[0] // NS_PER_US * NS_PER_US
        last_ns = min(first_ns + NS_PER_US - 1, END_OF_TIME_NS)
        if -last[0] > last_ns:
            return True
        [(least, most)] = self._stored.started(first_ns, last_ns, None).rows(_STARTS)
        return bool(least == most)

    def _look(self, place: _Place) -> None:
        # One more than the page holds tells that nothing comes between.
        limit = max(self._query.limit + 1, place.asked * _GROWTH)
        rows = place.spans.rows(_NEWEST.limit(limit))
        if len(rows) == limit:
            last_id, last_ns = rows[-1]
            heapq.heappush(
                self._places, _Place((-last_ns, last_id), place.spans, limit)
            )
        new = [trace_id for trace_id, _ in rows if trace_id not in self._seen]
        if not new:
            return
        self._seen.update(new)
        for trace_id, trace in fitting(self._stored, self._query, new).items():
            key = (-trace.start_ns, trace_id)
            if self._comes_after(key):
                self._found.append((*key, trace))
        self._found.sort(key=_by_start)

    def _comes_after(self, key: tuple[int, bytes]) -> bool:
        after = self._query.after
        return after is None or key > (-after[0], after[1])


def _by_start(found: tuple[int, bytes, Trace]) -> tuple[int, bytes]:
    return found[:2]
