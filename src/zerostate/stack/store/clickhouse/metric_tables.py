"""The `MetricBackend` on the Collector exporter's ClickHouse tables."""

import asyncio
from collections.abc import Mapping, Sequence
from time import monotonic
from typing import Final, final

import pyarrow as pa
from sqlglot import exp

from zerostate.stack.otlp.metric_points import (
    CUMULATIVE,
    DELTA,
    NO_RECORDED_VALUE,
    MetricPoint,
)
from zerostate.stack.otlp.model import UNKNOWN_SERVICE
from zerostate.stack.store.clickhouse.client import Client
from zerostate.stack.store.clickhouse.insert import EXPIRED, min_start_ns
from zerostate.stack.store.clickhouse.metric_schema import (
    COLUMNS,
    metric_rows,
    metric_statements,
    table_name,
)
from zerostate.stack.store.clickhouse.schema import MaxAge, Schema, create_tables
from zerostate.stack.store.metrics.contract import (
    EXEMPLARS,
    MAX_LISTED_METRICS,
    MAX_QUERY_SERIES,
    NEIGHBOURS,
    POINTS,
    MetricInfo,
    Samples,
    Selection,
    TimeSeries,
    check_size,
    kind_of,
)
from zerostate.stack.store.metrics.series import points_of
from zerostate.stack.store.model.records import DEFAULT_TIMEOUT_S, Accepted
from zerostate.stack.store.model.service_identity import Service
from zerostate.stack.store.writing.group_commit import GroupCommitQueue, Outcome
from zerostate.trace_analysis.reading.service_names import (
    ENVIRONMENT_KEYS,
    NAMESPACE_KEY,
)
from zerostate.units import NS_PER_S

_GROUP_BYTES: Final = 4 * 1024 * 1024
_MAX_CONCURRENT_INSERTS: Final = 2

_MAX_TIME_S: Final = 2**32 - 1

_NO_COUNTS: Final = "CAST([], 'Array(UInt64)')"
_DEFAULTS: Final = {
    "AggregationTemporality": "toInt32(0)",
    "IsMonotonic": "false",
    "ExplicitBounds": "CAST([], 'Array(Float64)')",
    **dict.fromkeys(("Count", "ZeroCount"), "toUInt64(0)"),
    **dict.fromkeys(("Value", "Sum", "Min", "Max"), "toFloat64(0)"),
    **dict.fromkeys(("Scale", "PositiveOffset", "NegativeOffset"), "toInt32(0)"),
    **dict.fromkeys(
        ("BucketCounts", "PositiveBucketCounts", "NegativeBucketCounts"), _NO_COUNTS
    ),
}
"""Expressions for the columns that only some tables have, so that all can be queried alike."""

_SERIES_ID: Final = (
    "cityHash64(Type, MetricUnit, AggregationTemporality, IsMonotonic, ExplicitBounds, "
    "ResourceAttributes, ScopeName, ScopeVersion, ScopeAttributes, Attributes)"
)


def _nanoseconds(column: str) -> str:
    return f"toUnixTimestamp64Nano(toDateTime64({column}, 9))"


_ENVIRONMENT: Final = ", ".join(
    f"nullIf(ResourceAttributes['{key}'], '')" for key in ENVIRONMENT_KEYS
)

_POINTS: Final = (
    _SERIES_ID,
    _nanoseconds("Time"),
    _nanoseconds("StartTime"),
    "if(IsRecorded, Value + Sum, nan)",
    "if(IsRecorded, toFloat64(Count), nan)",
    # The exporter stores absent extremes as zeros.
    "if(Min = 0 AND Max = 0, nan, Min)",
    "if(Max = 0 OR Max < Min, nan, Max)",
    "arrayConcat(BucketCounts, PositiveBucketCounts)",
    *("Scale", "ZeroCount", "PositiveOffset", "NegativeOffset", "NegativeBucketCounts"),
)
"""The expressions of the `POINTS` columns."""


@final
class MetricTables:
    """One table per metric type. They are created on the first write."""

    def __init__(self, client: Client, schema: Schema, keep_s: float) -> None:
        """Wrap the tables. `keep_s` is their TTL if they have to be created."""
        self._client = client
        self._schema = schema
        self._keep_s = keep_s
        self._present: list[str] = []
        self._max_ages = {
            metric_type: MaxAge(client, schema.database, table_name(metric_type))
            for metric_type in COLUMNS
        }
        self._writes = GroupCommitQueue(
            self._insert, group_bytes=_GROUP_BYTES, concurrency=_MAX_CONCURRENT_INSERTS
        )

    async def write_protobuf(self, body: bytes) -> Accepted:
        return await self._writes.write(body)

    async def aclose(self) -> None:
        """Wait for writes in flight. Idempotent."""
        await self._writes.aclose()

    async def metrics(
        self, services: Sequence[str], start_ns: int, end_ns: int
    ) -> list[MetricInfo]:
        selection = Selection(tuple(services), "", start_ns, end_ns, 0, 0)
        return await asyncio.to_thread(self._metrics, selection)

    async def samples(self, selection: Selection) -> Samples:
        return await asyncio.to_thread(self._samples, selection)

    def _metrics(self, selection: Selection) -> list[MetricInfo]:
        if not (source := self._source(selection)):
            return []
        rows = self._client.rows(
            f"SELECT ServiceName, ResourceAttributes['{NAMESPACE_KEY}'], "  # noqa: S608  # escaped by `_source`
            f"coalesce({_ENVIRONMENT}, ''), MetricName, Type, AggregationTemporality, "
            "IsMonotonic, MetricUnit, argMax(MetricDescription, Time), count(), "
            f"{_nanoseconds('max(Time)')} FROM {source} WHERE IsRecorded GROUP BY ALL "
            f"ORDER BY ServiceName, MetricName LIMIT {MAX_LISTED_METRICS + 1}"
        )
        return [
            MetricInfo(
                Service(row[0] or UNKNOWN_SERVICE, *row[1:3]),
                row[3],
                kind_of(row[4], row[5], is_monotonic=row[6]),
                *row[7:],
            )
            for row in rows
        ]

    def _samples(self, selection: Selection) -> Samples:
        if not (source := self._source(selection)):
            return Samples()
        deadline_s = monotonic() + DEFAULT_TIMEOUT_S
        rows = self._client.rows(
            f"SELECT {_SERIES_ID} AS series, any(Type), any(AggregationTemporality), "  # noqa: S608  # escaped by `_source`
            "any(IsMonotonic), any(MetricUnit), any(ResourceAttributes), "
            "any(Attributes), any(ExplicitBounds), sum(1 + length(BucketCounts) + "
            "length(PositiveBucketCounts) + length(NegativeBucketCounts)), "
            "any(HasWholeSeconds) "
            f"FROM {source} GROUP BY series LIMIT {MAX_QUERY_SERIES + 1}",
            deadline_s,
        )
        series = [
            TimeSeries(
                row[0],
                kind_of(row[1], row[2], is_monotonic=row[3]),
                row[4],
                row[2] == DELTA,
                row[5],
                row[6],
                tuple(row[7]) if row[1] == "histogram" else None,
                row[8],
                bool(row[9]),
            )
            for row in rows
        ]
        check_size(series)
        if not series:
            return Samples()
        exemplars = (
            f"(SELECT {_SERIES_ID} AS Id, argMax(({_nanoseconds('At')} AS AtNs, Amount, "  # noqa: S608  # escaped by `_source`
            f"TraceId, SpanId), Amount) AS Largest FROM {source} ARRAY JOIN "
            "ExemplarTimes AS At, ExemplarValues AS Amount, ExemplarTraces AS TraceId, "
            "ExemplarSpans AS SpanId WHERE match(TraceId, '[^0]') AND isFinite(Amount) "
            f"AND AtNs BETWEEN {selection.origin_ns} AND {selection.end_ns} "
            f"GROUP BY Id, intDiv(AtNs - {selection.origin_ns}, {selection.step_ns}))"
        )
        largest = ("Largest.1", "Largest.2", "Largest.3")
        span_id = "if(match(Largest.4, '[^0]'), Largest.4, '')"
        return Samples(
            series,
            self._table(POINTS, _POINTS, source, deadline_s),
            self._table(EXEMPLARS, ("Id", *largest, span_id), exemplars, deadline_s),
        )

    def _table(
        self, schema: pa.Schema, columns: Sequence[str], source: str, deadline_s: float
    ) -> pa.Table:
        selected = ", ".join(f"{sql} AS c{index}" for index, sql in enumerate(columns))
        table = self._client.table(f"SELECT {selected} FROM {source}", deadline_s)  # noqa: S608  # escaped by `_source`
        if not len(table):
            return schema.empty_table()
        return table.rename_columns(schema.names).cast(schema)

    def _source(self, selection: Selection) -> str:
        """Return a subquery of the selected rows of all tables, or "" if none exists."""
        condition = _condition(selection)
        parts = [
            f"SELECT '{metric_type}' AS Type, ServiceName, MetricName, MetricUnit, "  # noqa: S608  # escaped by `_condition`
            "MetricDescription, ResourceAttributes, ScopeName, ScopeVersion, "
            "ScopeAttributes, Attributes, toDateTime64(TimeUnix, 9) AS Time, "
            "toDateTime64(StartTimeUnix, 9) AS StartTime, "
            f"bitAnd(Flags, {NO_RECORDED_VALUE}) = 0 AS IsRecorded, "
            "NOT startsWith(toTypeName(TimeUnix), 'DateTime64') AS HasWholeSeconds, "
            "CAST(Exemplars.TimeUnix, 'Array(DateTime64(9))') AS ExemplarTimes, "
            "Exemplars.Value AS ExemplarValues, Exemplars.TraceId AS ExemplarTraces, "
            f"Exemplars.SpanId AS ExemplarSpans, {_with_defaults(COLUMNS[metric_type])} "
            f"FROM {self._schema.table(table_name(metric_type))} WHERE {condition}"
            for metric_type in self._types()
        ]
        if not parts:
            return ""
        source = f"({' UNION ALL '.join(parts)})"
        if not selection.around:
            return source
        offset = f"{_nanoseconds('Time')} - {selection.around[0]}"
        named = (
            f"{_SERIES_ID} IN {list(selection.series)}" if selection.series else "true"
        )
        return (
            f"(SELECT * FROM {source} WHERE {named} ORDER BY abs({offset}) "  # noqa: S608  # integers
            f"LIMIT {NEIGHBOURS} BY {_SERIES_ID}, {offset} < 0, "
            f"if(AggregationTemporality = {CUMULATIVE}, {_nanoseconds('StartTime')}, 0))"
        )

    def _types(self) -> list[str]:
        """Return the metric types whose tables exist."""
        if len(self._present) < len(COLUMNS):
            query = (
                exp.select("name")
                .from_("system.tables")
                .where(exp.column("database").eq(self._schema.database))
            )
            names = {name for (name,) in self._client.rows(query.sql("clickhouse"))}
            self._present = [kind for kind in COLUMNS if table_name(kind) in names]
        return self._present

    def _insert(self, bodies: list[bytes]) -> Sequence[Outcome]:
        """Insert into each table in turn. Queries ignore the duplicates of a retry."""
        requests = [[each.point for each in points_of(body)] for body in bodies]
        needed = {point.header.type for points in requests for point in points}
        if not needed.issubset(self._types()):
            create_tables(self._client, self._schema, metric_statements, self._keep_s)
        oldest_ns = {
            metric_type: min_start_ns(max_age.seconds())
            for metric_type, max_age in self._max_ages.items()
        }
        by_type: dict[str, list[MetricPoint]] = {}
        outcomes: list[Outcome] = []
        for points in requests:
            expired = 0
            for point in points:
                if point.message.time_unix_nano < oldest_ns[point.header.type]:
                    expired += 1
                else:
                    by_type.setdefault(point.header.type, []).append(point)
            reason = f"a data point {EXPIRED}" if expired else ""
            outcomes.append(Accepted(len(points) - expired, expired, reason))
        for metric_type, points in by_type.items():
            table = self._schema.table(table_name(metric_type))
            self._client.insert(table, metric_rows(metric_type, points))
        return outcomes


def _with_defaults(present: Mapping[str, str]) -> str:
    return ", ".join(
        name if name in present else f"{default} AS {name}"
        for name, default in _DEFAULTS.items()
    )


def _condition(selection: Selection) -> str:
    start_s, end_s = (
        min(seconds, _MAX_TIME_S)
        for seconds in (
            selection.start_ns // NS_PER_S,
            selection.end_ns // NS_PER_S + 1,
        )
    )
    terms = [
        # The first term uses the indexes, and the second is exact.
        f"TimeUnix BETWEEN toDateTime({start_s}) AND toDateTime({end_s})",
        f"{_nanoseconds('TimeUnix')} BETWEEN {selection.start_ns} AND {selection.end_ns}",
    ]
    if selection.around:
        first_ns, last_ns = selection.around
        terms.append(f"{_nanoseconds('TimeUnix')} NOT BETWEEN {first_ns} AND {last_ns}")
    if names := set(selection.services):
        names |= {""} if UNKNOWN_SERVICE in names else set()
        terms.append(exp.column("ServiceName").isin(*sorted(names)).sql("clickhouse"))
    if selection.name:
        terms.append(exp.column("MetricName").eq(selection.name).sql("clickhouse"))
    return " AND ".join(terms)
