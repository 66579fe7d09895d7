"""Query planner that splits TraceQL into SQL filters and in-memory evaluation."""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any, Final, Self

import pyarrow as pa
from sqlglot import exp, select

from zerostate.stack.store.context.result_memory import ResultTooLargeError, attempt
from zerostate.stack.store.evaluation.matching import (
    all_of,
    matching_spans,
    span_condition,
    spans_meeting,
)
from zerostate.stack.store.model.records import Trace, TraceQuery
from zerostate.stack.store.model.summaries import summary_of
from zerostate.stack.store.queries.backend import (
    MATCHED,
    NO_COLUMNS,
    SPANS,
    STRUCTURE_COLUMNS,
    BackendSelection,
    BackendSnapshot,
    Columns,
    Selection,
    check_size,
    empty_spans_table,
)
from zerostate.stack.store.queries.expressions import Column
from zerostate.stack.store.queries.forest import Forest
from zerostate.stack.store.queries.span_ids import Mask
from zerostate.stack.store.queries.summaries import load_summaries
from zerostate.stack.store.queries.tables import table_rows
from zerostate.stack.store.queries.vector_eval import VectorEvaluator
from zerostate.stack.store.queries.work_candidates import work_parts
from zerostate.stack.traceql.syntax import (
    Attribute,
    Binary,
    Expression,
    Filter,
    Pipeline,
    Select,
    SpansetAnd,
    SpansetExpression,
    SpansetOr,
    Structural,
    StructuralMode,
    Type,
    is_span_level,
)
from zerostate.stack.traceql.tree import has_inferred

_RECHECK_SPANS: Final = 100
"""Spans loaded at a time to recheck tags. False positives are rare."""


def plan_selections(
    snapshot: BackendSnapshot, query: TraceQuery
) -> Iterator[Selection]:
    """Yield the spans that match `query` in chunks of increasing size, newest first.

    Only tags can cause false positives.
    """
    traceql, condition = query.traceql, span_condition(query)
    if traceql is not None:
        condition = all_of(condition, necessary_condition(traceql))
    if traceql is None or is_span_level_query(traceql):
        yield from snapshot.matching(query, condition)
        return
    if not has_inferred(traceql):
        for chunk in snapshot.matching(query, condition, in_memory=True):
            yield TraceLevelSelection(snapshot, chunk, traceql)
        return
    chunks = iter(snapshot.matching(query, condition))
    following = next(chunks, None)
    while following is not None:
        chunk = following
        # Dividing a chunk takes queries, which this spares a caller that has enough.
        yield _NoSpans(chunk.last_start_ns)
        following = next(chunks, None)
        following_ns = 0 if following is None else following.last_start_ns
        for part in work_parts(snapshot, chunk, traceql):
            yield TraceLevelSelection(
                snapshot, part, traceql, is_divided=True, following_ns=following_ns
            )


def load_matching_traces(
    snapshot: BackendSnapshot, query: TraceQuery, trace_ids: Sequence[bytes]
) -> dict[bytes, Trace]:
    """Load the candidate traces from `plan_selections` and drop false positives."""
    is_exact = not query.tags
    if query.summarised:
        if is_exact:
            return load_summaries(snapshot, trace_ids)
        return _matching_summaries(snapshot, query, trace_ids)
    if query.outlined and is_exact:
        return snapshot.traces(trace_ids, outlined=True)
    return _load_and_filter(snapshot, query, trace_ids)


def _load_and_filter(
    snapshot: BackendSnapshot, query: TraceQuery, trace_ids: Sequence[bytes]
) -> dict[bytes, Trace]:
    condition = span_condition(query)
    return {
        trace_id: trace
        for trace_id, trace in snapshot.traces(trace_ids).items()
        if any(spans_meeting(condition, query, trace))
    }


def _matching_summaries(
    snapshot: BackendSnapshot, query: TraceQuery, trace_ids: Sequence[bytes]
) -> dict[bytes, Trace]:
    """Summarise the traces that match `query`, without retaining their spans."""
    with suppress(ResultTooLargeError), attempt(keep=False):
        return {
            trace_id: Trace(trace_id, (), summary_of(trace))
            for trace_id, trace in _load_and_filter(snapshot, query, trace_ids).items()
        }
    summaries = load_summaries(snapshot, trace_ids)
    return {
        key: summaries[key] for key in summaries if _has_match(snapshot, query, key)
    }


def _has_match(snapshot: BackendSnapshot, query: TraceQuery, trace_id: bytes) -> bool:
    """Recheck the tags on the candidate spans of a trace, without loading the others."""
    own_id = exp.func("unhex", exp.convert(trace_id.hex()), dialect="duckdb")
    statement = select("span_id").from_(SPANS).where(exp.column("trace_id").eq(own_id))
    of_span = replace(query, traceql=None)
    for selection in plan_selections(snapshot, query):
        span_ids = [span_id for (span_id,) in selection.rows(statement)]
        for offset in range(0, len(span_ids), _RECHECK_SPANS):
            batch = span_ids[offset : offset + _RECHECK_SPANS]
            with attempt(keep=False):
                for trace in snapshot.traces([trace_id], span_ids=batch).values():
                    if any(matching_spans(of_span, trace)):
                        return True
    return False


def select_in_range(
    snapshot: BackendSnapshot,
    spans: SpansetExpression,
    first_ns: int,
    last_ns: int,
    *,
    of_traces: bool,
    overlap: bool = False,
) -> Selection:
    """Select the spans that match `spans` and started in the range.

    Set `of_traces` if trace-level columns will be requested from the result, and
    `overlap` to include the spans that were still running at `first_ns`.
    """
    candidates = snapshot.select_range(
        first_ns, last_ns, necessary_condition(spans), overlap=overlap
    )
    if is_span_level_query(spans) and not of_traces:
        return candidates
    return TraceLevelSelection(snapshot, candidates, spans)


def is_span_level_query(query: SpansetExpression) -> bool:
    """Return whether `query` can be evaluated on each span independently."""
    match query:
        case Filter(condition=condition):
            return is_span_level(condition)
        case SpansetOr(left=left, right=right):
            return is_span_level_query(left) and is_span_level_query(right)
        case Pipeline(first=first, then=then):
            return is_span_level_query(first) and all(
                isinstance(stage, Select)
                or (isinstance(stage, SpansetExpression) and is_span_level_query(stage))
                for stage in then
            )
    return False


def necessary_condition(query: SpansetExpression) -> Expression | None:
    """Return a span-level condition that every match satisfies, or None if there is none.

    For span-level queries, the condition is also sufficient.
    """
    match query:
        case Filter(condition=condition):
            return _span_level_part(condition)
        case Pipeline(first=first, then=then):
            required = necessary_condition(first)
            for stage in then:
                if isinstance(stage, SpansetExpression):
                    required = all_of(required, necessary_condition(stage))
            return required
        case Structural(
            right=right, keep=StructuralMode.RIGHT | StructuralMode.NEITHER
        ):
            return necessary_condition(right)
        case (
            Structural(left=left, right=right)
            | SpansetAnd(left, right)
            | SpansetOr(left, right)
        ):
            left_condition, right_condition = (
                necessary_condition(left),
                necessary_condition(right),
            )
            if left_condition is not None and right_condition is not None:
                return Binary("||", left_condition, right_condition, Type.BOOLEAN)
    return None


def _span_level_part(condition: Expression | None) -> Expression | None:
    """Return what `condition` requires of the span itself."""
    if is_span_level(condition):
        return condition
    match condition:
        case Binary(operator="&&", left=left, right=right):
            return all_of(_span_level_part(left), _span_level_part(right))
        case Binary(operator="||", left=left, right=right):
            first, second = _span_level_part(left), _span_level_part(right)
            if first is not None and second is not None:
                return Binary("||", first, second, Type.BOOLEAN)
    return None


@dataclass(frozen=True, slots=True)
class _NoSpans:
    """An empty selection, which only bounds the start times of those that follow it."""

    last_start_ns: int

    def rows(
        self, statement: exp.Query, columns: Columns = NO_COLUMNS
    ) -> list[tuple[Any, ...]]:
        return table_rows(empty_spans_table(columns), statement)

    def present_attributes(
        self, _attributes: Iterable[Attribute], /
    ) -> Iterable[Attribute]:
        return ()

    def with_attribute(self, _attribute: Attribute, /) -> Self:
        return self


@dataclass(frozen=True, slots=True)
class TraceLevelSelection:
    """A selection that applies a trace-level query, in memory, to candidate spans.

    Attributes:
        is_divided: Whether the candidates are one of the `work_parts`.
        following_ns: The latest start in the selections that follow. Chunks overlap in
            time, so it can be later than the spans of a part.
    """

    snapshot: BackendSnapshot
    candidates: BackendSelection
    query: SpansetExpression
    is_divided: bool = False
    following_ns: int = 0
    _cache: dict[tuple[tuple[str, Column], ...], pa.Table] = field(default_factory=dict)

    @property
    def last_start_ns(self) -> int:
        return max(self.candidates.last_start_ns, self.following_ns)

    def rows(
        self, statement: exp.Query, columns: Columns = NO_COLUMNS
    ) -> list[tuple[Any, ...]]:
        return table_rows(self.selected(columns), statement)

    def selected(self, columns: Columns) -> pa.Table:
        """Return the `STRUCTURE_COLUMNS` and `columns` of the matching spans."""
        key = tuple(columns.items())
        if key not in self._cache:
            self._cache[key] = self._select_in_parts(columns)
        return self._cache[key]

    def present_attributes(
        self, attributes: Iterable[Attribute]
    ) -> Iterable[Attribute]:
        return self.candidates.present_attributes(attributes)

    def with_attribute(self, _attribute: Attribute, /) -> Self:
        """Return `self`, so that all statements share the cached result."""
        return self

    def _select_in_parts(self, columns: Columns) -> pa.Table:
        if self.is_divided or not any(
            map(has_inferred, (self.query, *columns.values()))
        ):
            return self._select(self.candidates, columns)
        tables: list[pa.Table] = []
        for part in work_parts(self.snapshot, self.candidates, self.query):
            tables.append(self._select(part, columns))
            check_size(pa.concat_tables(tables, promote_options="permissive"))
        if not tables:
            return empty_spans_table(columns)
        return pa.concat_tables(tables, promote_options="permissive")

    def _select(self, candidates: BackendSelection, columns: Columns) -> pa.Table:
        needed: dict[Column, str] = {}
        analysed = candidates.analysed_traces

        def plan(column: Column) -> pa.Array:
            needed.setdefault(column, f"needed{len(needed)}")
            return empty_spans_table({"value": column})["value"].combine_chunks()

        # A dry run on an empty table collects the required columns.
        dry_run = VectorEvaluator(Forest(empty_spans_table({})), plan, analysed)
        self._evaluate(dry_run, columns)
        named = {name: column for column, name in needed.items()}
        forest = Forest(candidates.complete_traces(named))
        table = forest.table

        def column_of(column: Column) -> pa.Array:
            return table[needed[column]].combine_chunks()

        evaluator = VectorEvaluator(forest, column_of, analysed)
        mask, values = self._evaluate(evaluator, columns)
        mask &= table[MATCHED].to_numpy()
        table = table.select(STRUCTURE_COLUMNS)
        for name, value in values.items():
            table = table.append_column(name, value)
        return table.filter(pa.array(mask))

    def _evaluate(
        self, evaluator: VectorEvaluator, columns: Columns
    ) -> tuple[Mask, dict[str, pa.Array]]:
        return evaluator.selected(self.query), {
            name: evaluator.values(column) for name, column in columns.items()
        }
