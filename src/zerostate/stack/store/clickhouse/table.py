"""The `queries.backend` implementation for the ClickHouse span table."""

import itertools
import math
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final, Self, TypeVar

import pyarrow as pa
from sqlglot import exp, select

from zerostate.stack.otlp import SpanKind
from zerostate.stack.otlp.model import UNKNOWN_SERVICE
from zerostate.stack.store.call_metrics import CallMetrics, EdgePart, call_metrics
from zerostate.stack.store.clickhouse.client import Client
from zerostate.stack.store.clickhouse.conditions import (
    conditions,
    ended_since,
    started_between,
    timestamp_sql,
)
from zerostate.stack.store.clickhouse.fields import (
    KIND,
    LISTS,
    MAPS,
    STATUS,
    ClickHouseFields,
    to_clickhouse_sql,
)
from zerostate.stack.store.clickhouse.metrics import metrics_sql, parse_metrics
from zerostate.stack.store.clickhouse.rows import span_columns, stored_span
from zerostate.stack.store.clickhouse.schema import TRACE_TIMES, TRACES, Schema
from zerostate.stack.store.clickhouse.service_graph import calls_sql, parse_calls
from zerostate.stack.store.clickhouse.stringify import KINDS, stringified_conditions
from zerostate.stack.store.matching import MAX_OVERLAP_NS, deduplicate_and_sort
from zerostate.stack.store.queries.backend import (
    CLIENTS,
    MATCHED,
    MAX_LOADED_SPANS,
    MAX_PARENT_GAP_NS,
    NO_COLUMNS,
    SPANS,
    STRUCTURE_COLUMNS,
    Columns,
    Summarise,
    check_size,
    referenced_columns,
    references_clients,
    with_ctes,
)
from zerostate.stack.store.queries.expressions import compile_column
from zerostate.stack.store.records import (
    END_OF_TIME_NS,
    Operation,
    StoredSpan,
    Trace,
    TraceQuery,
)
from zerostate.stack.store.span_metrics import MetricsQuery, OperationMetrics
from zerostate.stack.traceql.syntax import Attribute, Expression, Scope, Type
from zerostate.units import NS_PER_S

_Result = TypeVar("_Result")

_FIRST_WINDOW_NS: Final = 60 * NS_PER_S
_GROWTH: Final = 8
"""Factor by which search windows grow, starting with the newest minute.

About ten windows cover any time range.
"""

_IN_MEMORY_NS: Final = 3600 * NS_PER_S
"""The largest window for which complete traces are loaded into memory."""

_ATTRIBUTE_WINDOW_NS: Final = 3600 * NS_PER_S

_MAX_INTERVALS: Final = 16
"""Maximum number of time ranges in a trace lookup. Each is checked per row block."""

_LINK_LOOKBACK_NS: Final = 24 * 3600 * NS_PER_S
"""How long before a trace's start to search for spans that link to it."""

_EARLIEST: Final = select(
    "count()", "toUnixTimestamp64Nano(min(Timestamp))", dialect="clickhouse"
)

_SPANS: Final = f"""
SELECT unhex(TraceId) AS trace_id, unhex(SpanId) AS span_id,
    nullIf(unhex(ParentSpanId), '') AS parent_id,
    toUnixTimestamp64Nano(Timestamp) AS start_ns, toInt64(Duration) AS duration_ns,
    {KIND} AS kind, {STATUS} AS status, SpanName AS operation,
    if(ServiceName = '', '{UNKNOWN_SERVICE}', ServiceName) AS service,
    toString(ResourceAttributes) AS resource,
    arrayMap((trace, span) -> CAST((unhex(trace), unhex(span)),
        'Tuple(trace_id String, span_id String)'), Links.TraceId, Links.SpanId) AS links
"""
"""Projects the table onto the columns of `queries.backend.SPANS`."""


@dataclass(frozen=True, slots=True)
class ClickHouseSelection:
    client: Client
    deadline_s: float
    schema: Schema
    condition: exp.Expr
    first_start_ns: int = 0
    last_start_ns: int = END_OF_TIME_NS

    def rows(
        self, statement: exp.Query, columns: Columns = NO_COLUMNS
    ) -> list[tuple[Any, ...]]:
        columns = referenced_columns(columns, statement)
        tables = self._clients(columns)
        tables[SPANS] = self._spans(columns, self.condition)
        return self.client.rows(
            with_ctes(tables, to_clickhouse_sql(statement)), self.deadline_s
        )

    def present_attributes(
        self, attributes: Iterable[Attribute]
    ) -> Iterable[Attribute]:
        """Return `attributes` unfiltered, because every map lookup costs the same."""
        return attributes

    def with_attribute(self, _attribute: Attribute, /) -> Self:
        return self

    def table(
        self, statement: exp.Query, columns: Columns, schema: pa.Schema
    ) -> pa.Table:
        tables = {SPANS: self._spans(columns, self.condition)}
        return self.client.table(
            with_ctes(tables, to_clickhouse_sql(statement)), self.deadline_s
        ).cast(schema)

    def complete_traces(self, columns: Columns) -> pa.Table:
        condition = to_clickhouse_sql(self.condition)
        table = self.schema.table(TRACES)
        trace_ids = f"SELECT TraceId FROM {table} WHERE {condition}"  # noqa: S608  # our names
        spans = self._spans(columns, self._trace_window, f", {condition} AS {MATCHED}")
        statement = f"{spans} AND TraceId IN ({trace_ids}) LIMIT {MAX_LOADED_SPANS + 1}"
        result = check_size(
            self.client.table(
                with_ctes(self._clients(columns), statement), self.deadline_s
            )
        )
        types = {
            name: _ARROW_TYPES.get(column.type) for name, column in columns.items()
        }
        types[MATCHED] = pa.bool_()
        return result.select([*STRUCTURE_COLUMNS, *types]).cast(
            pa.schema(
                [
                    *((name, result.field(name).type) for name in STRUCTURE_COLUMNS),
                    *((name, type_ or pa.float64()) for name, type_ in types.items()),
                ]
            )
        )

    @property
    def _trace_window(self) -> exp.Expr:
        """Return a condition for the time range that can contain the other spans of the traces."""
        return started_between(
            max(0, self.first_start_ns - MAX_PARENT_GAP_NS),
            self.last_start_ns + MAX_PARENT_GAP_NS,
        )

    def _clients(self, columns: Columns) -> dict[str, str]:
        """Return the `CLIENTS` table definition if the condition or a column needs it."""
        if not references_clients([self.condition, *self._computed(columns).values()]):
            return {}
        where = f"{KIND} = {int(SpanKind.CLIENT)} AND {to_clickhouse_sql(self._trace_window)}"
        table = self.schema.table(TRACES)
        return {CLIENTS: f"SELECT TraceId, SpanId FROM {table} WHERE {where}"}  # noqa: S608  # our names

    def _computed(self, columns: Columns) -> dict[str, exp.Expr]:
        fields = ClickHouseFields(self.schema.columns)
        return {
            name: compile_column(column, fields) for name, column in columns.items()
        }

    def _spans(self, columns: Columns, condition: exp.Expr, extra: str = "") -> str:
        for name, value in self._computed(columns).items():
            extra += f", {to_clickhouse_sql(value)} AS {name}"
        where = to_clickhouse_sql(condition)
        return f"{_SPANS}{extra} FROM {self.schema.table(TRACES)} WHERE {where}"


_ARROW_TYPES: Final = {Type.BOOLEAN: pa.bool_(), Type.STRING: pa.string()}


@dataclass(frozen=True, slots=True)
class ClickHouseBackend:
    """The span table, which serves as both `BackendSnapshot` and `QueryRunner`."""

    client: Client
    schema: Schema
    deadline_s: float = math.inf

    def with_deadline(self, deadline_s: float) -> Self:
        return replace(self, deadline_s=deadline_s)

    def run(self, query: Callable[[Self], _Result]) -> _Result:
        return query(self)

    def operations(self) -> frozenset[tuple[str, Operation]]:
        names = ("ServiceName", "SpanName", "SpanKind")
        rows = self._rows(select(*names).distinct(), TRACES)
        return frozenset(
            (service or UNKNOWN_SERVICE, Operation(name, KINDS.get(kind, 0)))
            for service, name, kind in rows
        )

    def operation_metrics(self, query: MetricsQuery) -> tuple[OperationMetrics, ...]:
        statement = metrics_sql(query, self.schema.table(TRACES))
        return parse_metrics(self.client.rows(statement, self.deadline_s), query)

    def call_metrics(self, query: MetricsQuery) -> tuple[CallMetrics, ...]:
        return call_metrics(self._edge_parts, query)

    def _edge_parts(self, query: MetricsQuery) -> Iterable[EdgePart]:
        statement = calls_sql(query, self.schema.table(TRACES))
        return parse_calls(self.client.rows(statement, self.deadline_s))

    def traces(
        self,
        trace_ids: Sequence[bytes],
        span_id: bytes | None = None,
        *,
        outlined: bool = False,
    ) -> dict[bytes, Trace]:
        if not trace_ids:
            return {}
        condition = self._of_traces(trace_ids)
        if span_id is not None:
            condition = exp.and_(condition, exp.column("SpanId").eq(span_id.hex()))
        columns = span_columns(self.schema.columns, outlined=outlined)
        result = self._rows(
            select(*columns.values(), dialect="clickhouse").where(condition),
            TRACES,
        )
        rows: dict[bytes, list[StoredSpan]] = {}
        for values in result:
            row = stored_span(dict(zip(columns, values, strict=True)))
            rows.setdefault(row.span.trace_id, []).append(row)
        return {
            key: Trace(key, tuple(deduplicate_and_sort(spans)))
            for key, spans in rows.items()
        }

    def summaries(
        self, trace_ids: Sequence[bytes], summarise: Summarise
    ) -> dict[bytes, Trace]:
        """Summarise without caching, because other writers may extend a trace at any time."""
        return summarise(trace_ids)

    def trace_ids(self, prefix: str, limit: int) -> tuple[bytes, ...]:
        first, last = (prefix.ljust(32, digit) for digit in "0f")
        trace_id = exp.column("TraceId")
        rows = self._rows(
            select(trace_id)
            .distinct()
            .where(trace_id.between(first, last))
            .order_by(trace_id)
            .limit(limit),
            TRACE_TIMES if self.schema.has_times else TRACES,
        )
        return tuple(bytes.fromhex(hex_id) for (hex_id,) in rows)

    def adapt_query(self, query: TraceQuery) -> TraceQuery:
        return replace(query, tags=stringified_conditions(query.tags))

    def truncated_listings(self) -> frozenset[str]:
        return frozenset()

    def attributes(self) -> frozenset[Attribute]:
        """Return the attribute names used in the most recent hour of data."""
        _, newest_ns = self._time_range()
        keys = {
            scope: f"mapKeys({column})"
            for scope, column in MAPS.items()
            if column in self.schema.columns
        }
        for scope, column in LISTS.items():
            key_arrays = f"arrayMap(one -> mapKeys(one), {column}.Attributes)"
            keys[scope] = f"arrayFlatten({key_arrays})"
        names = [f"groupUniqArrayArray({expression})" for expression in keys.values()]
        since = exp.column("Timestamp") >= timestamp_sql(
            max(0, newest_ns - _ATTRIBUTE_WINDOW_NS)
        )
        [row] = self._rows(select(*names, dialect="clickhouse").where(since), TRACES)
        return frozenset(
            (
                Attribute(Scope.RESOURCE, "service.name"),
                *(
                    Attribute(scope, name)
                    for scope, scope_names in zip(keys, row, strict=True)
                    for name in scope_names
                ),
            )
        )

    def matching(
        self,
        query: TraceQuery,
        condition: Expression | None = None,
        *,
        in_memory: bool = False,
    ) -> Iterator[ClickHouseSelection]:
        oldest_ns, newest_ns = self._time_range()
        first_ns = max(query.start_min_ns, oldest_ns)
        last_ns = min(query.start_max_ns, newest_ns)
        running = ended_since(query.end_min_ns)
        if first_ns < query.end_min_ns:
            # One scan of two columns saves evaluating the query on empty windows.
            earlier = started_between(first_ns, query.end_min_ns)
            [(count, start_ns)] = self._rows(_EARLIEST.where(earlier, running), TRACES)
            first_ns = start_ns if count else query.end_min_ns
        window_ns = _FIRST_WINDOW_NS
        while last_ns >= first_ns:
            start_ns = max(first_ns, last_ns - window_ns)
            for where in conditions(start_ns, last_ns, condition, self.schema.columns):
                exact = where.and_(running) if start_ns < query.end_min_ns else where
                yield self._spans(exact, start_ns, last_ns)
            last_ns = start_ns - 1
            if not in_memory or window_ns * _GROWTH <= _IN_MEMORY_NS:
                window_ns *= _GROWTH

    def select_range(
        self,
        first_ns: int,
        last_ns: int,
        condition: Expression | None,
        *,
        overlap: bool = False,
    ) -> ClickHouseSelection:
        start_ns = max(0, first_ns - MAX_OVERLAP_NS) if overlap else first_ns
        [where] = conditions(start_ns, last_ns, condition, self.schema.columns)
        if overlap:
            where = where.and_(ended_since(first_ns))
        return self._spans(where, start_ns, last_ns)

    def start_range(self) -> tuple[int, int] | None:
        oldest_ns, newest_ns = self._time_range()
        return (oldest_ns, newest_ns) if newest_ns else None

    def _time_range(self) -> tuple[int, int]:
        # ClickHouse resolves these from part metadata without scanning rows.
        [(oldest_ns, newest_ns)] = self._rows(
            select(
                "toUnixTimestamp64Nano(min(Timestamp))",
                "toUnixTimestamp64Nano(max(Timestamp))",
                dialect="clickhouse",
            ),
            TRACES,
        )
        return oldest_ns, newest_ns

    def of_traces(self, trace_ids: Iterable[bytes]) -> ClickHouseSelection:
        return self._spans(self._of_traces(trace_ids))

    def linking_to(self, trace_id: bytes) -> ClickHouseSelection:
        linked = exp.column("TraceId", "Links")
        condition: exp.Expr = exp.func(
            "has", linked, exp.convert(trace_id.hex()), dialect="clickhouse"
        )
        if times := self._trace_times([trace_id]):
            start_ns = times[0][0] * NS_PER_S - _LINK_LOOKBACK_NS
            condition = exp.and_(
                exp.column("Timestamp") >= timestamp_sql(start_ns), condition
            )
        return self._spans(condition)

    def select_with_parents(self, first_ns: int, last_ns: int) -> ClickHouseSelection:
        return self._spans(
            started_between(
                max(0, first_ns - MAX_PARENT_GAP_NS), last_ns + MAX_PARENT_GAP_NS
            )
        )

    def _spans(
        self,
        condition: exp.Expr,
        first_start_ns: int = 0,
        last_start_ns: int = END_OF_TIME_NS,
    ) -> ClickHouseSelection:
        return ClickHouseSelection(
            self.client,
            self.deadline_s,
            self.schema,
            condition,
            first_start_ns,
            last_start_ns,
        )

    def _of_traces(self, trace_ids: Iterable[bytes]) -> exp.Expr:
        ids = list(trace_ids)
        id_filter = exp.column("TraceId").isin(*(trace_id.hex() for trace_id in ids))
        if not self.schema.has_times:
            return id_filter
        within = [
            started_between(first_s * NS_PER_S, (last_s + 1) * NS_PER_S - 1)
            for first_s, last_s in merge_intervals(
                self._trace_times(ids), _MAX_INTERVALS
            )
        ]
        return exp.and_(id_filter, exp.or_(*within)) if within else exp.false()

    def _trace_times(self, trace_ids: Iterable[bytes]) -> list[tuple[int, int]]:
        """Return the first and last span start time of each trace, in seconds."""
        if not self.schema.has_times:
            return []
        return self._rows(
            select(
                "toUnixTimestamp(min(Start))",
                "toUnixTimestamp(max(End))",
                dialect="clickhouse",
            )
            .where(
                exp.column("TraceId").isin(*(trace_id.hex() for trace_id in trace_ids))
            )
            .group_by("TraceId"),
            TRACE_TIMES,
        )

    def _rows(self, query: exp.Select, table: str) -> list[tuple[Any, ...]]:
        named = query.from_(self.schema.table(table), dialect="clickhouse")
        return self.client.rows(named.sql("clickhouse"), self.deadline_s)


def merge_intervals(
    intervals: Iterable[tuple[int, int]], limit: int
) -> list[tuple[int, int]]:
    """Merge `intervals` into at most `limit` intervals, closing the smallest gaps first."""
    ordered: list[tuple[int, int]] = []
    for first, last in sorted(intervals):
        if ordered and first <= ordered[-1][1] + 1:
            ordered[-1] = (ordered[-1][0], max(last, ordered[-1][1]))
        else:
            ordered.append((first, last))
    while len(ordered) > limit:
        gaps = [after[0] - before[1] for before, after in itertools.pairwise(ordered)]
        index = gaps.index(min(gaps))
        ordered[index : index + 2] = [(ordered[index][0], ordered[index + 1][1])]
    return ordered
