"""What is stored at one moment, and the questions that take one look at it."""

import math
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final, Self, TypeAlias

import numpy as np
import pyarrow as pa
from sqlglot import exp, select

from zerostate.stack.server.cpu_limiter import LONG_WORK
from zerostate.stack.store.call_metrics import CallMetrics
from zerostate.stack.store.matching import collapse
from zerostate.stack.store.queries.backend import (
    CALLER_WITHIN_NS,
    NONE,
    SPANS,
    Columns,
    Summarise,
    TooManySpansError,
    ask_clients,
    no_spans,
    used,
)
from zerostate.stack.store.queries.expressions import computed
from zerostate.stack.store.records import Operation, StoredSpan, Trace, TraceQuery
from zerostate.stack.store.segments.engine import Engine, UnreadableError
from zerostate.stack.store.segments.format.columns import REST, attribute_key
from zerostate.stack.store.segments.format.segment import Segment, trace_numbers
from zerostate.stack.store.segments.read.conditions import Conditions
from zerostate.stack.store.segments.read.fields import SegmentFields
from zerostate.stack.store.segments.read.rollup_cache import Rollups
from zerostate.stack.store.segments.read.stored_spans import (
    OUTLINE,
    stored_spans,
)
from zerostate.stack.store.segments.read.summary_cache import LargeTraces
from zerostate.stack.store.segments.rollups.rollup import metrics_of
from zerostate.stack.store.segments.rollups.service_graph import call_metrics_of
from zerostate.stack.store.span_metrics import MINUTE_NS, MetricsQuery, OperationMetrics
from zerostate.stack.traceql.syntax import Attribute, Expression, Scope

_GROWTH: Final = 4
"""How many times as many segments each further selection takes in."""

_IN_MEMORY: Final = 16
"""Segments whose spans fit into memory together: about a million spans."""

_MOST_JOINED: Final = 2_000_000
"""Spans whose parents are looked for one by one: some seconds of work."""

_OUTLINES: Final = select(*OUTLINE).from_(SPANS)

_FEW_ATTRIBUTES: Final = 20
"""Up to so many are looked for one by one."""

_REST_KEYS: Final = (
    select(f"unnest(json_keys({REST}))", dialect="duckdb").distinct().from_(SPANS)
)

_Part: TypeAlias = tuple[Sequence[Segment], Sequence[str], list[tuple[Any, ...]]]
"""Rows of some segments, and the names of their columns."""

_ROWS_A_TURN: Final = 256
"""Rows that are made into spans before other questions have their turn: about 10 ms."""


@dataclass(frozen=True, slots=True)
class SegmentSpans:
    """The spans of some segments that meet a condition, all if there is none."""

    stored: "Snapshot"
    segments: tuple[Segment, ...]
    condition: exp.Expr | None = None

    @property
    def last_start_ns(self) -> int:
        """See `Selection.last_start_ns`."""
        return max(one.last_start_ns for one in self.segments)

    def rows(
        self, question: exp.Query, columns: Columns = NONE
    ) -> list[tuple[Any, ...]]:
        """See `Selection.rows`."""
        if not self.segments:
            return []
        computed = _computed(used(columns, question), self.segments)
        parts = filter(None, [self.condition, *computed.values()])
        others = self.stored.sharing_traces(self.segments) if ask_clients(parts) else ()
        return self.stored.engine.rows(
            self.segments,
            self.condition,
            question,
            self.stored.deadline_s,
            computed,
            others=others,
        )

    def having(self, attributes: Iterable[Attribute]) -> Iterable[Attribute]:
        """See `Selection.having`. One look at all is far less work than one for each."""
        given = list(attributes)
        if len(given) <= _FEW_ATTRIBUTES or not self.segments:
            return given
        names = sorted(
            {name for one in self.segments for name in one.labels.columns.values}
        )
        columns = {
            f"a{at}": exp.column(name, quoted=True) for at, name in enumerate(names)
        }
        counts = (exp.Count(this=exp.column(name)) for name in columns)
        [found] = self._asked(select("count(*)", *counts).from_(SPANS), columns)
        held = {
            attribute_key(name)
            for name, count in zip(names, found[1:], strict=True)
            if count
        }
        held.update(key.removeprefix("$") for (key,) in self._asked(_REST_KEYS, {}))
        return [one for one in given if one.scope is not Scope.SPAN or one.name in held]

    def narrowed(self, attribute: Attribute) -> Self:
        """See `Selection.narrowed`."""
        having = (one for one in self.segments if one.labels.may_have(attribute))
        return replace(self, segments=tuple(having))

    def _asked(
        self, question: exp.Query, columns: Mapping[str, exp.Expr]
    ) -> list[tuple[Any, ...]]:
        return self.stored.engine.rows(
            self.segments, self.condition, question, self.stored.deadline_s, columns
        )

    def table(
        self, question: exp.Query, columns: Columns, schema: pa.Schema
    ) -> pa.Table:
        """See `SelectionOfStored.table`."""
        if not self.segments:
            return schema.empty_table()
        computed = _computed(columns, self.segments)
        return self.stored.engine.table(
            self.segments, self.condition, question, self.stored.deadline_s, computed
        ).cast(schema)

    def whole_traces(self, columns: Columns) -> pa.Table:
        """See `SelectionOfStored.whole_traces`."""
        if not self.segments:
            return no_spans(columns)
        others = self.stored.sharing_traces(self.segments)
        return self.stored.engine.whole_traces(
            self.segments,
            others,
            self.condition or exp.true(),
            self.stored.deadline_s,
            _computed(columns, (*self.segments, *others)),
        )


def _computed(columns: Columns, segments: tuple[Segment, ...]) -> dict[str, exp.Expr]:
    fields = SegmentFields(segments)
    return {name: computed(column, fields) for name, column in columns.items()}


@dataclass(frozen=True, slots=True)
class Snapshot:
    """Segments that do not change, and what reads them: see `Stored`."""

    engine: Engine
    rollups: Rollups
    segments: tuple[Segment, ...]
    deadline_s: float = math.inf
    large: LargeTraces = field(default_factory=LargeTraces)

    def until(self, deadline_s: float) -> Self:
        """See `Stored.until`."""
        return replace(self, deadline_s=deadline_s)

    def operations(self) -> frozenset[tuple[str, Operation]]:
        """See `Stored.operations`."""
        return frozenset().union(
            *(one.labels.operations.values for one in self.segments)
        )

    def operation_metrics(self, query: MetricsQuery) -> tuple[OperationMetrics, ...]:
        """See `Stored.operation_metrics`."""
        return metrics_of(self.rollups.spans(self._within(query), query), query)

    def call_metrics(self, query: MetricsQuery) -> tuple[CallMetrics, ...]:
        """See `Stored.call_metrics`."""
        near = self._within(query, query.apart_minutes)
        return call_metrics_of(self.rollups.calls(near, query), query)

    def attributes(self) -> frozenset[Attribute]:
        """See `Stored.attributes`."""
        return frozenset().union(*(one.labels.attributes for one in self.segments))

    def traces(
        self,
        trace_ids: Sequence[bytes],
        span_id: bytes | None = None,
        *,
        outlined: bool = False,
    ) -> dict[bytes, Trace]:
        """See `Stored.traces`."""
        rows: dict[bytes, list[StoredSpan]] = {}
        holding = self._holding(trace_ids)
        condition = _among(trace_ids)
        if span_id is not None:
            condition = exp.and_(condition, exp.column("span_id").eq(_id(span_id)))
        if outlined:
            # The same columns of all segments at once take half as long.
            found = self._spans(holding, condition).rows(_OUTLINES)
            parts: Iterator[_Part] = iter([(holding, OUTLINE, found)])
        else:
            parts = (
                ((one,), *self.engine.whole(one, condition, self.deadline_s))
                for one in holding
            )
        for segments, columns, found in parts:
            try:
                for at in range(0, len(found), _ROWS_A_TURN):
                    with LONG_WORK:
                        some = stored_spans(columns, found[at : at + _ROWS_A_TURN])
                        for row in some:
                            rows.setdefault(row.span.trace_id, []).append(row)
            except ValueError as error:
                raise UnreadableError(f"odd values: {error}", segments) from error
        return {key: Trace(key, tuple(collapse(found))) for key, found in rows.items()}

    def summaries(
        self, trace_ids: Sequence[bytes], summarise: Summarise
    ) -> dict[bytes, Trace]:
        """See `Stored.summaries`."""
        return self.large.summaries(trace_ids, self._holding, summarise)

    def trace_ids(self, prefix: str, limit: int) -> tuple[bytes, ...]:
        """See `Stored.trace_ids`."""
        first, last = (_id(bytes.fromhex(prefix.ljust(32, digit))) for digit in "0f")
        question = (
            select("trace_id").distinct().from_(SPANS).order_by("trace_id").limit(limit)
        )
        among = exp.column("trace_id").between(first, last)
        found = self._spans(self.segments, among).rows(question)
        return tuple(one for (one,) in found)

    def adapted(self, query: TraceQuery) -> TraceQuery:
        """See `Stored.adapted`."""
        return query

    def matching(
        self,
        query: TraceQuery,
        condition: Expression | None = None,
        *,
        in_memory: bool = False,
    ) -> Iterator[SegmentSpans]:
        """See `Stored.matching`."""
        conditions = Conditions(query, condition)
        fitting = sorted(
            filter(conditions.may_match, self.segments),
            key=lambda one: -one.last_start_ns,
        )
        size = 1
        while fitting:
            group, fitting = tuple(fitting[:size]), fitting[size:]
            yield self._spans(group, conditions.over(group))
            if not in_memory or size * _GROWTH <= _IN_MEMORY:
                size *= _GROWTH

    def started(
        self, first_ns: int, last_ns: int, condition: Expression | None
    ) -> SegmentSpans:
        """See `Stored.started`."""
        query = TraceQuery(start_min_ns=first_ns, start_max_ns=last_ns)
        conditions = Conditions(query, condition)
        fitting = tuple(filter(conditions.may_match, self.segments))
        return self._spans(fitting, conditions.over(fitting))

    def sharing_traces(self, segments: Collection[Segment]) -> tuple[Segment, ...]:
        """Return other segments, of about the same time, with spans of the same traces."""
        traces = np.unique(np.concatenate([one.traces for one in segments]))
        first_ns = min(one.first_start_ns for one in segments) - CALLER_WITHIN_NS
        last_ns = max(one.last_start_ns for one in segments) + CALLER_WITHIN_NS
        return tuple(
            one
            for one in self.segments
            if one not in segments
            and one.first_start_ns <= last_ns
            and one.last_start_ns >= first_ns
            and one.shares(traces)
        )

    def of_traces(self, trace_ids: Iterable[bytes]) -> SegmentSpans:
        """See `Stored.of_traces`."""
        ids = tuple(trace_ids)
        return self._spans(self._holding(ids), _among(ids))

    def linking_to(self, trace_id: bytes) -> SegmentSpans:
        """See `Stored.linking_to`."""
        number = trace_numbers([trace_id])
        linking = tuple(one for one in self.segments if one.links_to(number)[0])
        return self._spans(linking)

    def started_between(self, first_ns: int, last_ns: int) -> SegmentSpans:
        """See `Stored.started_between`."""
        overlapping = tuple(
            one
            for one in self.segments
            if one.first_start_ns <= last_ns + CALLER_WITHIN_NS
            and one.last_start_ns >= first_ns - CALLER_WITHIN_NS
        )
        if sum(one.span_count for one in overlapping) > _MOST_JOINED:
            raise TooManySpansError(f"more than {_MOST_JOINED:,} spans")
        return self._spans(overlapping)

    def _within(self, query: MetricsQuery, more_minutes: int = 0) -> list[Segment]:
        return [
            one
            for one in self.segments
            if one.first_start_ns // MINUTE_NS <= query.last_minute + more_minutes
            and one.last_start_ns // MINUTE_NS >= query.first_minute - more_minutes
        ]

    def _spans(
        self, segments: tuple[Segment, ...], condition: exp.Expr | None = None
    ) -> SegmentSpans:
        return SegmentSpans(self, segments, condition)

    def _holding(self, trace_ids: Iterable[bytes]) -> tuple[Segment, ...]:
        numbers = trace_numbers(trace_ids)
        return tuple(one for one in self.segments if one.holds(numbers).any())


def _among(trace_ids: Iterable[bytes]) -> exp.Expr:
    ids = tuple(trace_ids)
    if len(ids) == 1:
        return exp.column("trace_id").eq(_id(ids[0]))
    # A join reads the other columns only of rows that fit; a list of values all.
    listed = exp.convert(",".join(one.hex() for one in ids))
    texts = exp.func("string_split", listed, exp.convert(","))
    each = exp.func("unhex", exp.func("unnest", texts), dialect="duckdb")
    return exp.column("trace_id").isin(query=select(each))


def _id(value: bytes) -> exp.Expr:
    return exp.func("unhex", exp.convert(value.hex()), dialect="duckdb")
