"""A lazily evaluated selection of the spans in some segments."""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any, Final, Protocol, Self

import numpy as np
import pyarrow as pa
from sqlglot import exp, select

from zerostate.stack.store.context.cancellation import check_deadline
from zerostate.stack.store.model.records import END_OF_TIME_NS, TraceQuery
from zerostate.stack.store.queries.attribute_rows import KeyCounts
from zerostate.stack.store.queries.backend import (
    NO_COLUMNS,
    SPANS,
    Columns,
    TooManySpansError,
    empty_spans_table,
    referenced_columns,
    references_clients,
)
from zerostate.stack.store.queries.expressions import compile_column, is_absent
from zerostate.stack.store.segments.engine import Engine
from zerostate.stack.store.segments.format.segment import Segment, trace_fingerprints
from zerostate.stack.store.segments.read.conditions import Conditions
from zerostate.stack.store.segments.read.distinct_values import grouped_first
from zerostate.stack.store.segments.read.fields import SegmentFields
from zerostate.stack.store.segments.read.id_conditions import trace_id_in
from zerostate.stack.store.segments.read.rollup_cache import RollupCache
from zerostate.stack.store.segments.read.segment_cache import (
    SegmentCache,
    matching_indices,
    segment_columns,
)
from zerostate.stack.store.segments.read.span_attributes import (
    ATTRIBUTE_TABLE,
    count_keys,
    member_columns,
    unpivoted,
)
from zerostate.stack.store.segments.read.span_conversion import read_columns, spans_in
from zerostate.stack.traceql.syntax import Attribute, Scope
from zerostate.trace_analysis.reading.columns.spans import Spans

_FEW_ATTRIBUTES: Final = 20
"""Maximum number of attributes to query individually, without a prefilter."""

_TRACE_IDS: Final = select("trace_id").distinct().from_(SPANS)


class Stored(Protocol):
    """The part of `snapshot.Snapshot` that its selections use."""

    @property
    def engine(self) -> Engine: ...

    @property
    def rollups(self) -> RollupCache: ...

    @property
    def segments(self) -> tuple[Segment, ...]: ...

    @property
    def segment_cache(self) -> SegmentCache: ...

    @property
    def deadline_s(self) -> float: ...

    def sharing_traces(
        self, segments: Collection[Segment], reach_ns: Sequence[int] = ()
    ) -> tuple[Segment, ...]: ...

    def excerpts(self, trace_ids: Sequence[bytes]) -> dict[Segment, Segment]: ...


@dataclass(frozen=True)
class SegmentSpans:
    stored: Stored
    segments: tuple[Segment, ...]
    make_condition: Callable[[], exp.Expr | None]
    max_start_ns: int = END_OF_TIME_NS
    trace_ids: tuple[bytes, ...] = ()
    """The traces to which the condition is restricted, if it is."""
    reach_ns: tuple[int, ...] = ()
    """Start times that the range of the complete traces must include."""

    @cached_property
    def condition(self) -> exp.Expr | None:
        return self.make_condition()

    @property
    def last_start_ns(self) -> int:
        ends_ns = (segment.last_start_ns for segment in self.segments)
        return min(max(ends_ns, default=0), self.max_start_ns)

    def rows(
        self, query: exp.Query, columns: Columns = NO_COLUMNS
    ) -> list[tuple[Any, ...]]:
        if not self.segments:
            return []
        computed = self._computed(referenced_columns(columns, query), self.segments)
        return self._execute(query, computed)

    def attribute_rows(
        self, keys: Collection[str], query: exp.Query, columns: Columns
    ) -> list[tuple[Any, ...]]:
        computed = self._computed(referenced_columns(columns, query), self.segments)
        computed |= member_columns(self.segments, keys)
        return self._execute(unpivoted(query, keys), computed)

    def attribute_table(self, keys: Collection[str]) -> pa.Table:
        return self.stored.engine.table(
            self.segments,
            self.condition,
            unpivoted(ATTRIBUTE_TABLE, keys),
            self.stored.deadline_s,
            member_columns(self.segments, keys),
            others=self._client_segments(),
        )

    def key_counts(self) -> KeyCounts:
        # Not a property, which `isinstance` with a protocol evaluates in Python 3.11.
        return self._key_counts

    @cached_property
    def _key_counts(self) -> KeyCounts:
        if not self.segments:
            return KeyCounts(0, {})
        return count_keys(self.segments, self._execute)

    def _execute(
        self, query: exp.Query, computed: Mapping[str, exp.Expr]
    ) -> list[tuple[Any, ...]]:
        return self.stored.engine.rows(
            self.segments,
            self.condition,
            query,
            self.stored.deadline_s,
            computed,
            others=self._client_segments(*computed.values()),
        )

    def _client_segments(self, *columns: exp.Expr) -> tuple[Segment, ...]:
        """Return the other segments that the table `CLIENTS` needs, if it is referenced."""
        parts = filter(None, [self.condition, *columns])
        if references_clients(parts):
            return self.stored.sharing_traces(self.segments)
        return ()

    def present_attributes(
        self, attributes: Iterable[Attribute]
    ) -> Iterable[Attribute]:
        candidates = list(attributes)
        if len(candidates) <= _FEW_ATTRIBUTES:
            return candidates
        return [
            attribute
            for attribute in candidates
            if attribute.scope is not Scope.SPAN
            or self._key_counts.by_key.get(attribute.name)
        ]

    def with_attribute(self, attribute: Attribute) -> Self:
        having = (
            segment for segment in self.segments if segment.labels.may_have(attribute)
        )
        return replace(
            self, segments=tuple(having), make_condition=lambda: self.condition
        )

    def table(self, query: exp.Query, columns: Columns, schema: pa.Schema) -> pa.Table:
        if not self.segments:
            return schema.empty_table()
        compile_column = self._computed(columns, self.segments)
        return self.stored.engine.table(
            self.segments, self.condition, query, self.stored.deadline_s, compile_column
        ).cast(schema)

    def distinct(self, columns: Columns, limit: int) -> pa.Table:
        if not self.segments:
            return pa.table({})
        computed = self._computed(columns, self.segments)
        computed = {name: e for name, e in computed.items() if not is_absent(e)}

        def run(query: exp.Select, per_span: Mapping[str, exp.Expr]) -> pa.Table:
            query = query.limit(limit, copy=False)
            return self.stored.engine.table(
                self.segments, self.condition, query, self.stored.deadline_s, per_span
            )

        # The groups may exceed the memory limit if most texts are unique.
        with suppress(TooManySpansError):
            return run(*grouped_first(computed))
        return run(select(*computed).distinct().from_(SPANS), computed)

    def narrowed(
        self, first_ns: int, last_ns: int, trace_ids: Collection[bytes] = ()
    ) -> Self:
        in_range = Conditions(
            TraceQuery(start_min_ns=first_ns, start_max_ns=last_ns), None
        )
        segments = tuple(filter(in_range.may_match, self.segments))
        terms = [in_range.over(segments, self.stored.engine.files)]
        if trace_ids:
            segments = _with_traces(segments, trace_ids)
            terms.append(trace_id_in(list(trace_ids)))
        return replace(
            self,
            segments=segments,
            make_condition=lambda: exp.and_(*terms, self.condition or exp.true()),
            max_start_ns=last_ns,
            trace_ids=tuple(trace_ids) or self.trace_ids,
        )

    def reaching(self, first_ns: int, last_ns: int) -> Self:
        return replace(self, reach_ns=(first_ns, last_ns))

    def analysed_traces(self) -> Spans:
        own, others = self._segments_of_traces
        selected = replace(self, segments=own, make_condition=lambda: self.condition)
        ids = [trace_id for (trace_id,) in selected.rows(_TRACE_IDS)]
        return self.read_traces(ids, _with_traces((*own, *others), ids))

    def read_traces(
        self, trace_ids: Sequence[bytes], segments: Sequence[Segment]
    ) -> Spans:
        tables = (self._columns_of(each, trace_ids) for each in segments)
        rows = (each.take(matching_indices(each, trace_ids, None)) for each in tables)
        return spans_in(rows, segments)

    def _columns_of(self, segment: Segment, trace_ids: Sequence[bytes]) -> pa.Table:
        """Return the columns that analyses read. Other traces may be missing."""
        check_deadline(self.stored.deadline_s)
        if segment.table is None:
            prefetched = self.stored.segment_cache.trace_rows
            table = prefetched.get(segment, trace_fingerprints(trace_ids))
            segment = segment if table is None else replace(segment, table=table)
        return segment_columns(segment, self.stored.engine.files, read_columns(segment))

    def complete_traces(self, columns: Columns) -> pa.Table:
        own, others = self._segments_of_traces
        if not own:
            return empty_spans_table(columns)
        return self.stored.engine.complete_traces(
            own,
            others,
            self.condition or exp.true(),
            self.stored.deadline_s,
            self._computed(columns, (*own, *others)),
        )

    @cached_property
    def _segments_of_traces(self) -> tuple[tuple[Segment, ...], tuple[Segment, ...]]:
        """The segments with the selected spans, and the others with the rest of their traces."""
        if not self.segments:
            return (), ()
        if not self.trace_ids:
            return self.segments, self.stored.sharing_traces(
                self.segments, self.reach_ns
            )
        excerpts = self.stored.excerpts(self.trace_ids)
        own = tuple(excerpts.pop(each) for each in self.segments if each in excerpts)
        return own, tuple(excerpts.values())

    def _computed(
        self, columns: Columns, segments: tuple[Segment, ...]
    ) -> dict[str, exp.Expr]:
        fields = SegmentFields(segments, self.stored.engine.files)
        return {
            name: compile_column(column, fields) for name, column in columns.items()
        }


def _with_traces(
    segments: Iterable[Segment], trace_ids: Iterable[bytes]
) -> tuple[Segment, ...]:
    traces = np.unique(trace_fingerprints(trace_ids))
    return tuple(each for each in segments if each.may_share_traces(traces))
