"""Links from trace to trace, as engines have them."""

from dataclasses import replace
from typing import Final, final

from sqlglot import exp, parse_one, select

from zerostate.stack.store.evaluation.links import (
    HAS_LINKS,
    MOST_LINKED,
    followed,
)
from zerostate.stack.store.queries.backend import SPANS, Stored
from zerostate.stack.store.queries.planner import selections
from zerostate.stack.store.records import TraceQuery
from zerostate.stack.traceql.syntax import Pipeline, Spans

LINKS: Final = parse_one(
    f"""
    SELECT DISTINCT trace_id, span_id,
        link.trace_id AS other_trace_id, link.span_id AS other_span_id
    FROM (SELECT trace_id, span_id, unnest(links) AS link FROM {SPANS})
    WHERE trace_id <> link.trace_id
    """,  # noqa: S608  # our own names
    dialect="duckdb",
    into=exp.Select,
)
"""All links of a selection."""


@final
class StoredLinks:
    """See `evaluation.links.Links`."""

    def __init__(self, stored: Stored) -> None:
        self._stored = stored

    def linked_from(self, spans: Spans) -> frozenset[str]:
        """See `Links.linked_from`."""
        found = self._newest(Pipeline(spans, (HAS_LINKS,)), "trace_id", "span_id")
        traces = {trace_id for trace_id, _ in found}
        if not traces:
            return frozenset()
        rows = self._stored.of_traces(traces).rows(LINKS)
        linked = (other for trace, own, other, _ in rows if (trace, own) in found)
        return frozenset(one.hex() for one in linked)

    def traces_of(self, spans: Spans) -> frozenset[str]:
        """See `Links.traces_of`."""
        return frozenset(one.hex() for (one,) in self._newest(spans, "trace_id"))

    def _newest(self, spans: Spans, *columns: str) -> set[tuple[bytes, ...]]:
        latest = exp.alias_(exp.Max(this=exp.column("start_ns")), "latest")
        question = (
            select(*columns, latest)
            .from_(SPANS)
            .group_by(*columns)
            .order_by("latest DESC")
            .limit(MOST_LINKED)
        )
        found: set[tuple[bytes, ...]] = set()
        for selection in selections(self._stored, TraceQuery(traceql=spans)):
            found.update(row[:-1] for row in selection.rows(question))
            if len(found) >= MOST_LINKED:
                break
        return found


def with_links(stored: Stored, query: TraceQuery) -> TraceQuery:
    """Return `query` with the links in it followed."""
    if query.traceql is None:
        return query
    return replace(query, traceql=followed(query.traceql, StoredLinks(stored)))
