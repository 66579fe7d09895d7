"""The `queries.backend` implementation for the ClickHouse span table."""

import math
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cache, partial
from typing import Any, Final, Self, TypeVar

import pyarrow as pa
from sqlglot import exp, select

from zerostate.stack.store.aggregates.call_metrics import CallMetrics, call_metrics
from zerostate.stack.store.aggregates.span_metrics import (
    MINUTE_NS,
    MetricsQuery,
    OperationMetrics,
)
from zerostate.stack.store.capabilities.analysis import SpanRange, TraceSize
from zerostate.stack.store.clickhouse.client import Client
from zerostate.stack.store.clickhouse.conditions import (
    conditions,
    ended_since,
    started_between,
)
from zerostate.stack.store.clickhouse.intervals import merge_intervals, started_in
from zerostate.stack.store.clickhouse.listings import WINDOW_MINUTES, Listings
from zerostate.stack.store.clickhouse.rollups import Rollups
from zerostate.stack.store.clickhouse.rows import (
    ROW_BYTES,
    row_bytes,
    span_columns,
    stored_span,
)
from zerostate.stack.store.clickhouse.schema import TRACE_TIMES, TRACES, Schema
from zerostate.stack.store.clickhouse.selection import ClickHouseSelection
from zerostate.stack.store.clickhouse.stringify import stringified_conditions
from zerostate.stack.store.clickhouse.views import Views
from zerostate.stack.store.context.omissions import report_omission
from zerostate.stack.store.context.result_memory import max_reservations, reserve
from zerostate.stack.store.evaluation.matching import (
    MAX_OVERLAP_NS,
    deduplicate_and_sort,
)
from zerostate.stack.store.model.records import (
    END_OF_TIME_NS,
    Operation,
    StoredSpan,
    Trace,
    TraceQuery,
)
from zerostate.stack.store.queries.backend import (
    MAX_PARENT_GAP_NS,
    BackendSelection,
    Measure,
    Summarise,
)
from zerostate.stack.traceql.syntax import Attribute, Expression
from zerostate.units import NS_PER_S

_Result = TypeVar("_Result")

_FIRST_WINDOW_NS: Final = 60 * NS_PER_S
_GROWTH: Final = 8
"""Factor by which search windows grow, starting with the newest minute.

About ten windows cover any time range.
"""

_MAX_UNDIVIDED_SPANS: Final = 100_000
"""A range with at most this many spans is aggregated by one statement instead of in windows.

ClickHouse takes up to 0.7 s to analyse a statement, however few spans it reads.
"""

_IN_MEMORY_NS: Final = 3600 * NS_PER_S
"""The largest window for which complete traces are loaded into memory."""

_MAX_INTERVALS: Final = 16
"""Maximum number of time ranges in a trace lookup. Each is checked per row block."""

_EARLIEST: Final = select(
    "count()", "toUnixTimestamp64Nano(min(Timestamp))", dialect="clickhouse"
)

_SLICE_SPANS: Final = 100_000
"""Spans per slice of a sample. Each costs a statement, and reads a granule per operation."""

_MAX_SPAN_IDS: Final = 2_000
"""Span ids per statement: 40 KB of ClickHouse's ``max_query_size`` of 256 KB."""


@dataclass(frozen=True, slots=True)
class ClickHouseBackend:
    """The span table, which serves as both `BackendSnapshot` and `QueryRunner`."""

    client: Client
    schema: Schema
    views: Views
    deadline_s: float = math.inf

    @property
    def rollups(self) -> Rollups:
        return Rollups(self.client, self.schema, self.views, self.deadline_s)

    @property
    def _listings(self) -> Listings:
        return Listings(self.client, self.schema, self.views, self.deadline_s)

    def with_deadline(self, deadline_s: float) -> Self:
        return replace(self, deadline_s=deadline_s)

    def run(self, query: Callable[[Self], _Result]) -> _Result:
        return query(self)

    def operations(self) -> frozenset[tuple[str, Operation]]:
        return self._listings.operations()

    def operation_metrics(self, query: MetricsQuery) -> tuple[OperationMetrics, ...]:
        return self.rollups.operation_metrics(query)

    def call_metrics(self, query: MetricsQuery) -> tuple[CallMetrics, ...]:
        return call_metrics(self.rollups.edge_parts, query)

    def traces(
        self,
        trace_ids: Sequence[bytes],
        span_id: bytes | None = None,
        *,
        outlined: bool = False,
        span_ids: Collection[bytes] | None = None,
        starts_ns: tuple[int, int] | None = None,
    ) -> dict[bytes, Trace]:
        if not trace_ids:
            return {}
        columns = span_columns(self.schema.columns, outlined=outlined)
        statement = select(*columns.values(), dialect="clickhouse")
        statement = statement.where(self._of_traces(trace_ids))
        if starts_ns:
            statement = statement.where(started_between(*starts_ns))
        statements = [statement]
        if (wanted := span_ids if span_id is None else [span_id]) is not None:
            ids = sorted({value.hex() for value in wanted})
            statements = [
                statement.where(
                    exp.column("SpanId").isin(*ids[at : at + _MAX_SPAN_IDS])
                )
                for at in range(0, len(ids), _MAX_SPAN_IDS)
            ]
        rows: dict[bytes, list[StoredSpan]] = {}
        for part in statements:
            # A result that reaches this limit fails to reserve its memory.
            max_rows = max_reservations(ROW_BYTES)
            result = self._rows(part.limit(max_rows + 1) if max_rows else part, TRACES)
            reserve(sum(map(row_bytes, result)))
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

    def prefetch(self, _trace_ids: Sequence[bytes], /) -> None:
        """Do nothing, because other writers may extend a trace at any time."""

    def sizes(
        self, trace_ids: Sequence[bytes], measure: Measure
    ) -> dict[bytes, TraceSize]:
        return measure(trace_ids)

    def partial_results(
        self,
        spans: SpanRange,
        _key: Hashable,
        compute: Callable[[BackendSelection], pa.Table],
        /,
    ) -> Iterator[pa.Table]:
        """Query growing windows, without caching: other writers may change any of them."""
        oldest_ns, newest_ns = self._time_range()
        earliest_ns = max(spans.first_ns, oldest_ns)
        last_ns, window_ns = min(spans.last_ns, newest_ns), _FIRST_WINDOW_NS * _GROWTH
        if last_ns - earliest_ns > window_ns and self._is_small(earliest_ns, last_ns):
            window_ns = last_ns - earliest_ns
        while last_ns >= earliest_ns:
            first_ns = max(spans.first_ns, last_ns - window_ns)
            yield compute(self.select_range(first_ns, last_ns, spans.condition))
            last_ns, window_ns = first_ns - 1, window_ns * _GROWTH

    def _is_small(self, first_ns: int, last_ns: int) -> bool:
        """Return whether a range has at most `_MAX_UNDIVIDED_SPANS`, without counting more."""
        one_too_many = (
            select("1")
            .where(started_between(first_ns, last_ns))
            .limit(1)
            .offset(_MAX_UNDIVIDED_SPANS)
        )
        return not self._rows(one_too_many, TRACES)

    def possibly_failed(self, _spans: BackendSelection, /) -> None:
        return None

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
        return self._listings.truncated()

    def attributes(self) -> frozenset[Attribute]:
        return self._listings.attributes()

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
        minutes = start_ns // MINUTE_NS, last_ns // MINUTE_NS
        return replace(
            self._spans(where, start_ns, last_ns),
            copied_minutes=cache(partial(self.rollups.copied_minutes, *minutes)),
        )

    def from_memory(self) -> Self:
        return self

    def start_range(self) -> tuple[int, int] | None:
        oldest_ns, newest_ns = self._time_range()
        return (oldest_ns, newest_ns) if newest_ns else None

    def slice_starts(self, first_ns: int, last_ns: int) -> list[int]:
        query = _EARLIEST.select(
            "toUnixTimestamp64Nano(max(Timestamp))", dialect="clickhouse"
        )
        [(count, oldest_ns, newest_ns)] = self._rows(
            query.where(started_between(first_ns, last_ns)), TRACES
        )
        width_ns = (newest_ns - oldest_ns) // max(1, count // _SLICE_SPANS) + 1
        return [first_ns, *range(oldest_ns + width_ns, newest_ns, width_ns)]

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
        if self.views.are_complete:
            source = self._listings.links_sql(trace_id)
            return replace(self._spans(exp.true()), source=source)
        linked = exp.column("TraceId", "Links")
        condition = exp.func(
            "has", linked, exp.convert(trace_id.hex()), dialect="clickhouse"
        )
        if is_bounded := self._listings.is_too_large():
            report_omission(
                "link window",
                "without materialised views, incoming links are searched only within "
                f"{WINDOW_MINUTES} minutes of the trace",
            )
        if is_bounded and (times := self._trace_times([trace_id])):
            [(first_s, last_s)] = times
            first, last = first_s // 60 - WINDOW_MINUTES, last_s // 60 + WINDOW_MINUTES
            window = started_in([(first, last)])
        else:
            window = self._listings.newest_window()
        return self._spans(exp.and_(window, condition, dialect="clickhouse"))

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
