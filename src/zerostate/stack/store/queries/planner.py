"""The spans that TraceQL selects, as any engine finds them."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, Self

import pyarrow as pa
from sqlglot import exp

from zerostate.stack.store.matching import all_of, matching_spans, span_condition
from zerostate.stack.store.queries.backend import (
    LINKING,
    MATCHED,
    NONE,
    Columns,
    Selection,
    SelectionOfStored,
    Stored,
    no_spans,
)
from zerostate.stack.store.queries.expressions import Column
from zerostate.stack.store.queries.forest import Forest
from zerostate.stack.store.queries.span_ids import Mask
from zerostate.stack.store.queries.summaries import summarised
from zerostate.stack.store.queries.tables import table_rows
from zerostate.stack.store.queries.vector_eval import Selecting
from zerostate.stack.store.records import Trace, TraceQuery
from zerostate.stack.traceql.syntax import (
    Attribute,
    Binary,
    Both,
    Either,
    Expression,
    Filter,
    Keep,
    Pipeline,
    Related,
    Select,
    Spans,
    Type,
    is_of_one_span,
)


def selections(stored: Stored, query: TraceQuery) -> Iterator[Selection]:
    """Yield the spans that meet a query, the newest first, in growing portions.

    Only tags can cause false positives.
    """
    traceql, condition = query.traceql, span_condition(query)
    if traceql is not None:
        condition = all_of(condition, necessary_condition(traceql))
    if traceql is None or is_of_one_span_each(traceql):
        yield from stored.matching(query, condition)
        return
    for portion in stored.matching(query, condition, in_memory=True):
        yield SpansOfTraces(portion, traceql)


def fitting(
    stored: Stored, query: TraceQuery, trace_ids: Sequence[bytes]
) -> dict[bytes, Trace]:
    """Return those traces that meet a query, of some that `selections` found for it."""
    is_exact = not query.tags
    if query.summarised and is_exact:
        return summarised(stored, trace_ids)
    if query.outlined and is_exact:
        return stored.traces(trace_ids, outlined=True)
    return {
        trace_id: trace
        for trace_id, trace in stored.traces(trace_ids).items()
        if any(matching_spans(query, trace))
    }


def started(
    stored: Stored, spans: Spans, first_ns: int, last_ns: int, *, of_traces: bool
) -> Selection:
    """Return the spans that `spans` selects among those that started in a range.

    Whoever asks for columns that take whole traces says so with `of_traces`.
    """
    found = stored.started(first_ns, last_ns, necessary_condition(spans))
    if is_of_one_span_each(spans) and not of_traces:
        return found
    return SpansOfTraces(found, spans)


def is_of_one_span_each(query: Spans) -> bool:
    """Return whether a span alone decides if it is selected."""
    match query:
        case Filter(condition=condition):
            return is_of_one_span(condition)
        case Either(left=left, right=right):
            return is_of_one_span_each(left) and is_of_one_span_each(right)
        case Pipeline(first=first, then=then):
            return is_of_one_span_each(first) and all(
                isinstance(stage, Select)
                or (isinstance(stage, Spans) and is_of_one_span_each(stage))
                for stage in then
            )
    return False


def necessary_condition(query: Spans) -> Expression | None:
    """Return what each selected span meets; None if nothing is known of them all.

    It is sufficient, too, if a span alone decides.
    """
    match query:
        case Filter(condition=condition):
            return _of_one_span(condition)
        case Pipeline(first=first, then=then):
            found = necessary_condition(first)
            for stage in then:
                if isinstance(stage, Spans):
                    found = all_of(found, necessary_condition(stage))
            return found
        case Related(right=right, keep=Keep.RIGHT | Keep.NEITHER):
            return necessary_condition(right)
        case Related(left=left, right=right) | Both(left, right) | Either(left, right):
            either, other = necessary_condition(left), necessary_condition(right)
            if either is not None and other is not None:
                return Binary("||", either, other, Type.BOOLEAN)
    return None


def _of_one_span(condition: Expression | None) -> Expression | None:
    """Return the part of a condition that a span alone decides."""
    if is_of_one_span(condition):
        return condition
    match condition:
        case Binary(operator="&&", left=left, right=right):
            return all_of(_of_one_span(left), _of_one_span(right))
    return None


@dataclass(frozen=True, slots=True)
class SpansOfTraces:
    """The spans of a selection that a query selects by looking at whole traces."""

    among: SelectionOfStored
    query: Spans
    _found: dict[tuple[tuple[str, Column], ...], pa.Table] = field(default_factory=dict)

    @property
    def last_start_ns(self) -> int:
        """See `Selection.last_start_ns`."""
        return self.among.last_start_ns

    def rows(
        self, question: exp.Query, columns: Columns = NONE
    ) -> list[tuple[Any, ...]]:
        """See `Selection.rows`."""
        key = tuple(columns.items())
        if key not in self._found:
            self._found[key] = self._select(columns)
        return table_rows(self._found[key], question)

    def having(self, attributes: Iterable[Attribute]) -> Iterable[Attribute]:
        """See `Selection.having`."""
        return self.among.having(attributes)

    def narrowed(self, _attribute: Attribute, /) -> Self:
        """See `Selection.narrowed`: all questions share the spans that were selected."""
        return self

    def _select(self, columns: Columns) -> pa.Table:
        needed: dict[Column, str] = {}

        def plan(column: Column) -> pa.Array:
            needed.setdefault(column, f"needed{len(needed)}")
            return no_spans({"value": column})["value"].combine_chunks()

        # Without any spans, this tells which columns it takes.
        self._evaluated(Selecting(Forest(no_spans({})), plan), columns)
        named = {name: column for column, name in needed.items()}
        forest = Forest(self.among.whole_traces(named))
        table = forest.table

        def column_of(column: Column) -> pa.Array:
            return table[needed[column]].combine_chunks()

        found, values = self._evaluated(Selecting(forest, column_of), columns)
        found &= table[MATCHED].to_numpy()
        table = table.select(LINKING)
        for name, value in values.items():
            table = table.append_column(name, value)
        return table.filter(pa.array(found))

    def _evaluated(
        self, selecting: Selecting, columns: Columns
    ) -> tuple[Mask, dict[str, pa.Array]]:
        return selecting.selected(self.query), {
            name: selecting.values(column) for name, column in columns.items()
        }
