"""The `queries.backend.BackendSelection` implementation for the ClickHouse span table."""

from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass, replace
from typing import Any, Final, Self

import pyarrow as pa
from sqlglot import exp, select

from zerostate.stack.otlp import SpanKind
from zerostate.stack.otlp.model import UNKNOWN_SERVICE
from zerostate.stack.store.clickhouse.client import Client
from zerostate.stack.store.clickhouse.conditions import (
    started_between,
)
from zerostate.stack.store.clickhouse.copies import distinct_sql
from zerostate.stack.store.clickhouse.fields import (
    KIND,
    STATUS,
    ClickHouseFields,
    to_clickhouse_sql,
)
from zerostate.stack.store.clickhouse.intervals import Intervals
from zerostate.stack.store.clickhouse.long_conditions import compile_condition
from zerostate.stack.store.clickhouse.schema import TRACES, Schema
from zerostate.stack.store.clickhouse.span_reading import read_spans
from zerostate.stack.store.model.records import (
    END_OF_TIME_NS,
)
from zerostate.stack.store.queries.backend import (
    CLIENTS,
    MATCHED,
    MAX_LOADED_SPANS,
    MAX_PARENT_GAP_NS,
    NO_COLUMNS,
    SPANS,
    STRUCTURE_COLUMNS,
    Columns,
    check_size,
    referenced_columns,
    references_clients,
    with_ctes,
)
from zerostate.stack.store.queries.expressions import Column, compile_column
from zerostate.stack.traceql.syntax import Attribute, Type
from zerostate.trace_analysis.reading.columns.spans import Spans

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
    copied_minutes: Callable[[], Intervals] = list
    """Returns the minutes in which grouping statements must skip the copies of a span."""

    source: str = ""
    """A query that replaces the span table. It may lack columns of `SPANS`."""

    extra: str = ""
    """Further columns for `table` and `condition`, as SQL that starts with a comma."""

    reach_ns: tuple[int, ...] = ()
    """Start times that the range of the complete traces must include."""

    def rows(
        self, statement: exp.Query, columns: Columns = NO_COLUMNS
    ) -> list[tuple[Any, ...]]:
        columns = referenced_columns(columns, statement)
        tables = self._clients(columns)
        copied = self.copied_minutes() if statement.find(exp.Group) else []
        tables[SPANS] = self.source or self._spans(columns, self.condition, "", copied)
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
        self, statement: exp.Query, columns: Columns, schema: pa.Schema, extra: str = ""
    ) -> pa.Table:
        tables = {SPANS: self._spans(columns, self.condition, self.extra + extra)}
        return self.client.table(
            with_ctes(tables, to_clickhouse_sql(statement)), self.deadline_s
        ).cast(schema)

    def distinct(self, columns: Columns, limit: int) -> pa.Table:
        types = {
            name: _ARROW_TYPES.get(column.type, pa.float64())
            for name, column in columns.items()
        }
        statement = select(*columns).distinct().from_(SPANS).limit(limit)
        return self.table(statement, columns, pa.schema(types))

    def narrowed(
        self, first_ns: int, last_ns: int, trace_ids: Collection[bytes] = ()
    ) -> Self:
        further = started_between(first_ns, last_ns)
        if trace_ids:
            further = further.and_(
                exp.column("TraceId").isin(*map(bytes.hex, trace_ids))
            )
        return replace(
            self,
            condition=exp.and_(self.condition, further),
            first_start_ns=max(self.first_start_ns, first_ns),
            last_start_ns=min(self.last_start_ns, last_ns),
        )

    def reaching(self, first_ns: int, last_ns: int) -> Self:
        return replace(self, reach_ns=(first_ns, last_ns))

    def analysed_traces(self) -> Spans:
        return read_spans(replace(self, condition=self._of_traces))

    def complete_traces(self, columns: Columns) -> pa.Table:
        condition = to_clickhouse_sql(self.condition)
        spans = self._spans(columns, self._of_traces, f", {condition} AS {MATCHED}")
        statement = f"{spans} LIMIT {MAX_LOADED_SPANS + 1}"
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
    def _of_traces(self) -> exp.Expr:
        """Return a condition for the spans of the traces that have a selected span."""
        # No index applies to the hash, so nothing wrong is cached; see `client._settings`.
        key = "cityHash64(TraceId)" if self.client.caches_conditions else "TraceId"
        table, condition = self.schema.table(TRACES), to_clickhouse_sql(self.condition)
        clients = self._clients({})
        ids = with_ctes(clients, f"SELECT {key} FROM {table} WHERE {condition}")  # noqa: S608  # our names
        return exp.and_(self._trace_window, exp.Var(this=f"{key} GLOBAL IN ({ids})"))

    @property
    def _trace_window(self) -> exp.Expr:
        """Return a condition for the time range that can contain the other spans of the traces."""
        first_ns = max(0, self.first_start_ns - MAX_PARENT_GAP_NS)
        times_ns = first_ns, self.last_start_ns + MAX_PARENT_GAP_NS, *self.reach_ns
        return started_between(min(times_ns), max(times_ns))

    def _clients(self, columns: Columns) -> dict[str, str]:
        """Return the `CLIENTS` table definition if the condition or a column needs it."""
        if not references_clients([self.condition, *self._computed(columns).values()]):
            return {}
        where = f"{KIND} = {int(SpanKind.CLIENT)} AND {to_clickhouse_sql(self._trace_window)}"
        table = self.schema.table(TRACES)
        return {CLIENTS: f"SELECT TraceId, SpanId FROM {table} WHERE {where}"}  # noqa: S608  # our names

    def _computed(self, columns: Columns) -> dict[str, exp.Expr]:
        return {name: self._compile(column) for name, column in columns.items()}

    def _compile(self, column: Column) -> exp.Expr:
        if column.type is Type.BOOLEAN and column.expression is not None:
            return compile_condition(column.expression, self.schema.columns)
        return compile_column(column, ClickHouseFields(self.schema.columns))

    def _spans(
        self,
        columns: Columns,
        condition: exp.Expr,
        extra: str = "",
        copied: Intervals | None = None,
    ) -> str:
        for name, value in self._computed(columns).items():
            extra += f", {to_clickhouse_sql(value)} AS {name}"
        table, where = self.schema.table(TRACES), to_clickhouse_sql(condition)
        return distinct_sql(f"{_SPANS}{extra}", table, where, copied or [])


_ARROW_TYPES: Final = {Type.BOOLEAN: pa.bool_(), Type.STRING: pa.string()}
