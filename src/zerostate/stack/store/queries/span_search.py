"""The search for the newest or the longest spans that meet a query."""

from collections.abc import Callable
from dataclasses import dataclass, field
from time import monotonic
from typing import Final, TypeAlias

from sqlglot import exp, select

from zerostate.errors import QueryDeadlineError
from zerostate.stack.store.matching import longest_first, matching_spans, newest_first
from zerostate.stack.store.queries.backend import SPANS, Columns, Stored
from zerostate.stack.store.queries.expressions import Column
from zerostate.stack.store.queries.links import with_links
from zerostate.stack.store.queries.planner import fitting, selections
from zerostate.stack.store.records import (
    SpanPage,
    StoredSpan,
    Trace,
    TracePage,
    TraceQuery,
)
from zerostate.stack.traceql.syntax import Field, Intrinsic, Type

_GROWTH: Final = 4
"""How many times as many spans are asked for when too few of them fitted."""

_Key: TypeAlias = tuple[float, bytes, bytes]
"""Minus what spans are ordered by, a span's id and that of its trace."""


@dataclass(frozen=True, slots=True)
class _Order:
    """What comes first.

    Attributes:
        size: The column of which the largest values come first.
        key: The place of a span.
        columns: What `size` is, if no column of `SPANS`.
    """

    size: exp.Column
    key: Callable[[StoredSpan], tuple[float | bytes, ...]]
    columns: Columns = field(default_factory=dict)

    def question(self, limit: int) -> exp.Select:
        """Return what asks for the first spans."""
        ids = exp.column("span_id"), exp.column("trace_id")
        # Not distinct ones, which takes several times as long: copies are rare.
        question = select(self.size, *ids).from_(SPANS).limit(limit)
        return question.order_by(exp.Ordered(this=self.size, desc=True), *ids)


_NEWEST: Final = _Order(exp.column("start_ns"), newest_first)
_LONGEST: Final = _Order(
    exp.column("lasted"),
    longest_first,
    {"lasted": Column(Field(Intrinsic.DURATION), Type.NUMBER)},
)


def find_spans(stored: Stored, query: TraceQuery) -> SpanPage:
    """Return the page that `query` describes."""
    timed = stored.until(monotonic() + query.timeout_s)
    query = stored.adapted(query)
    try:
        query = with_links(timed, query)
    except QueryDeadlineError:
        return SpanPage((), is_partial=True)
    order = _LONGEST if query.longest_first else _NEWEST
    limit = query.limit
    while True:
        keys, are_all, is_partial = _first(timed, query, limit, order)
        spans = _load(stored, query, keys, order)
        # The SQL may let through what does not fit.
        if is_partial or are_all or len(spans) >= query.limit:
            return SpanPage(tuple(spans[: query.limit]), is_partial)
        limit *= _GROWTH


def find_longest(stored: Stored, query: TraceQuery) -> TracePage:
    """Return the traces with the longest spans that meet `query`."""
    timed = stored.until(monotonic() + query.timeout_s)
    query = stored.adapted(query)
    try:
        query = with_links(timed, query)
    except QueryDeadlineError:
        return TracePage((), is_partial=True)
    # Several of them may be of one trace.
    limit = query.limit * _GROWTH
    while True:
        keys, are_all, is_partial = _first(timed, query, limit, _LONGEST)
        ids = list(dict.fromkeys(trace_id for _, _, trace_id in keys))
        found: list[Trace] = []
        while ids and len(found) < query.limit:
            some, ids = ids[: query.limit], ids[query.limit :]
            traces = fitting(stored, query, some)
            found += (traces[one] for one in some if one in traces)
        if is_partial or are_all or len(found) >= query.limit:
            return TracePage(tuple(found[: query.limit]), is_partial)
        limit *= _GROWTH


def _first(
    stored: Stored, query: TraceQuery, limit: int, order: _Order
) -> tuple[list[_Key], bool, bool]:
    """Return the first spans, whether there are no others, and whether time ran out."""
    are_all = True
    question = order.question(limit)
    if query.after is not None and order is _NEWEST:
        question = question.where(_comes_after(*query.after))
    found: list[_Key] = []
    # Behind the last that a full answer had, there may be others: some rows are copies.
    known_to: _Key | None = None
    try:
        for selection in selections(stored, query):
            better = question
            if len(found) == limit:
                least = -found[-1][0]
                are_all = False
                if order is _NEWEST and least > selection.last_start_ns:
                    break
                better = question.where(order.size >= least)
            rows = selection.rows(better, order.columns)
            are_all = are_all and len(rows) < limit
            new = [(-size, span_id, trace_id) for size, span_id, trace_id in rows]
            if len(rows) == limit:
                known_to = min(known_to or new[-1], new[-1])
            found = sorted({*new, *found})
            are_all = are_all and len(found) <= limit
            found = found[:limit]
    except QueryDeadlineError:
        return found, False, True
    if known_to is not None:
        found = [one for one in found if one <= known_to]
    return found, are_all, False


def _load(
    stored: Stored, query: TraceQuery, keys: list[_Key], order: _Order
) -> list[StoredSpan]:
    wanted = set(keys)
    traces = stored.traces(list({trace_id for _, _, trace_id in keys}))
    found = (
        row
        for trace in traces.values()
        for row in matching_spans(query, trace)
        if order.key(row)[:3] in wanted
    )
    return sorted(found, key=order.key)


def _comes_after(start_ns: int, span_id: bytes) -> exp.Expr:
    start, own_id = exp.column("start_ns"), exp.column("span_id")
    last_id = exp.func("unhex", exp.convert(span_id.hex()), dialect="duckdb")
    return exp.or_(start < start_ns, exp.and_(start.eq(start_ns), own_id > last_id))
