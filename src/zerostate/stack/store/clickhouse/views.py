"""Tables derived from the span table, and the materialised views that feed them.

The views run on every insert, including those of Collectors. Their tables tolerate
repeated rows, so the backfill of older spans may overlap with them, and may be repeated.
"""

import zlib
from collections.abc import Callable, Iterator
from time import monotonic
from typing import Final, final

from sqlglot import exp

from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.stack.store.clickhouse import metrics, service_graph
from zerostate.stack.store.clickhouse.client import STATEMENT_TIMEOUT_S, Client
from zerostate.stack.store.clickhouse.fields import LISTS, MAPS
from zerostate.stack.store.clickhouse.intervals import Intervals, started_in
from zerostate.stack.store.clickhouse.layout import Layout, Table
from zerostate.stack.store.clickhouse.metrics import MINUTE
from zerostate.stack.store.clickhouse.periods import periods_of
from zerostate.stack.store.clickhouse.schema import TRACES, Schema, engine_of, layout_of

MINUTES: Final = "zerostate_minutes"
"""The rows inserted per start minute. A change in the sum invalidates its rollups."""

OPERATIONS: Final = "zerostate_operations"
ATTRIBUTE_KEYS: Final = "zerostate_attribute_keys"
LINKS: Final = "zerostate_links"
SPAN_METRICS: Final = "zerostate_span_metrics"
SERVICE_GRAPH: Final = "zerostate_service_graph"
LEASES: Final = "zerostate_leases"
_BACKFILL: Final = "zerostate_backfill"

_DAY_MINUTES: Final = 24 * 60
_CHUNK_MINUTES: Final = 60
"""The time range of one backfill statement."""

_COMPLETE: Final = -(2**63)
"""The entry in `_BACKFILL` that follows all chunks."""

_EXPIRY_GRACE_S: Final = 3600
"""Time since its last insert before a day expires; a view may commit before its source."""

_DAY: Final = f"intDiv({MINUTE}, {_DAY_MINUTES}) AS Day"
_BY_MINUTE: Final = f"PARTITION BY intDiv(Minute, {_DAY_MINUTES}) ORDER BY Minute"
_REPLACING: Final = "ReplacingMergeTree"


def _distinct_per_day(name: str, *keys: str) -> Table:
    return Table(
        name,
        ("Day Int64", *(f"{key} String CODEC(ZSTD(3))" for key in keys)),
        f"PARTITION BY Day ORDER BY ({', '.join(keys)}) "
        "SETTINGS index_granularity = 1024",
        f"cityHash64({keys[0]})",
        _REPLACING,
    )


def _rollup(name: str, series: str) -> Table:
    """Define a table with one row per minute or `Period`, which a refresh replaces atomically."""
    return Table(
        name,
        (
            *("Minute Int64", "Version UInt64", "Rows UInt64", "NearRows UInt64"),
            *("FarRows UInt64", "HasCopies UInt8"),
            f"Series Array({series}) CODEC(ZSTD(3))",
        ),
        f"{_BY_MINUTE} SETTINGS index_granularity = 16",
        "Minute",
        _REPLACING,
        "Version",
    )


_DAILY: Final = (
    _distinct_per_day(OPERATIONS, "ServiceName", "SpanName", "SpanKind"),
    _distinct_per_day(ATTRIBUTE_KEYS, "Scope", "Key"),
    _distinct_per_day(LINKS, "LinkedTraceId", "LinkedSpanId", "TraceId", "SpanId"),
    _rollup(SPAN_METRICS, metrics.SERIES_TYPE),
    _rollup(SERVICE_GRAPH, service_graph.SERIES_TYPE),
    # Last, because it lists the days that remain to be dropped.
    Table(
        MINUTES,
        (
            "Minute Int64",
            "Rows SimpleAggregateFunction(sum, UInt64)",
            "Changed SimpleAggregateFunction(max, DateTime)",
        ),
        f"{_BY_MINUTE} SETTINGS index_granularity = 128",
        "Minute",
        "AggregatingMergeTree",
    ),
)
_TABLES: Final = (
    *_DAILY,
    Table(
        _BACKFILL,
        ("Generation UInt32", "Chunk Int64"),
        "ORDER BY (Generation, Chunk)",
        "Generation",
        _REPLACING,
    ),
    Table(
        LEASES,
        (
            *("Role String", "Holder String", "Since UInt64"),
            *("Renewed DateTime64(6)", "Seconds UInt16"),
        ),
        "ORDER BY (Role, Holder) TTL toDateTime(Renewed) + toIntervalDay(1)",
        "cityHash64(Role)",
        _REPLACING,
        "Renewed",
    ),
)


def attribute_keys_sql(source: str, columns: frozenset[str]) -> str:
    """Return SQL for the rows of `ATTRIBUTE_KEYS` that the spans in `source` yield."""
    keys = {
        scope.name: f"mapKeys({name})"
        for scope, name in MAPS.items()
        if name in columns
    } | {
        scope.name: f"arrayFlatten(arrayMap(item -> mapKeys(item), {name}.Attributes))"
        for scope, name in LISTS.items()
    }
    pairs = ",\n        ".join(
        f"arrayMap(name -> ('{scope}', name), groupUniqArrayArray({names}))"
        for scope, names in keys.items()
    )
    return f"""SELECT Day, pair.1 AS Scope, pair.2 AS Key FROM (
    SELECT {_DAY}, arrayConcat(
        {pairs}) AS pairs
    FROM {source} GROUP BY Day
) ARRAY JOIN pairs AS pair"""  # noqa: S608  # our own names


def derived_queries(
    table: str, columns: frozenset[str], where: str = "true", changed: str = "now()"
) -> dict[str, str]:
    source = f"{table} WHERE {where}"
    return {
        MINUTES: f"SELECT {MINUTE} AS Minute, count() AS Rows, {changed} AS Changed\n"
        f"FROM {source} GROUP BY Minute",
        OPERATIONS: f"SELECT DISTINCT {_DAY}, ServiceName, SpanName, SpanKind\n"
        f"FROM {source}",
        ATTRIBUTE_KEYS: attribute_keys_sql(source, columns),
        LINKS: f"SELECT {_DAY}, LinkedTraceId, LinkedSpanId, TraceId, SpanId\n"
        f"FROM {table}\n"
        "ARRAY JOIN Links.TraceId AS LinkedTraceId, Links.SpanId AS LinkedSpanId\n"
        f"WHERE {where} AND LinkedTraceId != TraceId",
    }


def view_statements(layout: Layout, columns: frozenset[str]) -> Iterator[str]:
    """Yield the DDL of all derived tables and views, given the span table's `columns`."""
    for table in _TABLES:
        yield from layout.create_table(table)
    for target, query in derived_queries(layout.local(TRACES), columns).items():
        yield layout.create_view(target, query)


@final
class Views:
    """The state of a database's derived tables. Methods block."""

    def __init__(self, client: Client, schema: Schema) -> None:
        self.exist = False
        self.are_complete = False
        """Whether they cover all stored spans, so that queries can use them."""

        self._client = client
        self._schema = schema
        self._spans = schema.table(TRACES)
        self._generation = 0

    def inspect(self) -> None:
        """Update `exist` and `are_complete`."""
        names = [table.name for table in _TABLES]
        names += (f"{name}_mv" for name in derived_queries("", frozenset()))
        query = (
            exp.select("toString(uuid)", dialect="clickhouse")
            .from_("system.tables")
            .where(exp.column("database").eq(self._schema.database))
            .where(exp.column("name").isin(*names))
        )
        uuids = sorted(uuid for (uuid,) in self._client.rows(query.sql("clickhouse")))
        # A recreated table or view has missed inserts, and needs another backfill.
        self._generation = zlib.crc32("".join(uuids).encode())
        self.exist = len(uuids) == len(names)
        self.are_complete = self.exist and _COMPLETE in self._backfilled()

    def create(self) -> None:
        """Create what is missing, unless that needs ``ON CLUSTER``, which operators run."""
        layout = layout_of(self._client, self._schema.database)
        if layout is None or layout.cluster:
            return
        for statement in view_statements(layout, self._schema.columns):
            self._client.run(statement)
        self.inspect()
        if self.exist and not self._stored_minutes():
            self.backfill()

    def backfill(self, is_cancelled: Callable[[], bool] = bool) -> None:
        """Add the spans that were stored before the views existed. Resumable."""
        chunks = {
            chunk
            for minutes in self._stored_minutes()
            for (chunk,) in self._client.rows(
                f"SELECT DISTINCT intDiv({MINUTE}, {_CHUNK_MINUTES}) "  # noqa: S608  # our names
                f"FROM {self._spans} WHERE {started_in([minutes])}",
                monotonic() + STATEMENT_TIMEOUT_S,
            )
        }
        for chunk in sorted(chunks - self._backfilled()):
            if is_cancelled():
                return
            first = chunk * _CHUNK_MINUTES
            where = started_in([(first, first + _CHUNK_MINUTES - 1)])
            queries = derived_queries(
                self._spans, self._schema.columns, where, "toDateTime(0)"
            )
            for target, query in queries.items():
                self._client.run(f"INSERT INTO {self._schema.table(target)} {query}")
            self._record(chunk)
        self._record(_COMPLETE)
        self.are_complete = True

    def expire(self, grace_s: int = _EXPIRY_GRACE_S) -> None:
        """Drop the days of which no span is left, whatever the span table's TTL is."""
        stored = {
            day
            for first, last in self._stored_minutes()
            for day in range(first // _DAY_MINUTES, last // _DAY_MINUTES + 1)
        }
        days = self._client.rows(
            f"SELECT intDiv(Minute, {_DAY_MINUTES}) AS day "  # noqa: S608  # our names
            f"FROM {self._schema.table(MINUTES)} GROUP BY day "
            f"HAVING max(Changed) <= now() - {grace_s}"
        )
        database = self._schema.database
        layout = Layout(database, engine_of(self._client, database, MINUTES).cluster)
        for day in {day for (day,) in days} - stored:
            partitions = [
                (name, period.key // _DAY_MINUTES)
                for name in (SPAN_METRICS, SERVICE_GRAPH)
                for period in periods_of(day * _DAY_MINUTES)
            ]
            partitions += ((table.name, day) for table in _DAILY)
            for name, partition in partitions:
                self._client.run(
                    f"ALTER TABLE {layout.local(name)}{layout.on_cluster} "
                    f"DROP PARTITION {partition}"
                )

    def _stored_minutes(self) -> Intervals:
        # With the exporter's partition key, ClickHouse reads only part metadata.
        rows = self._client.rows(
            "SELECT toUnixTimestamp64Nano(min(Timestamp)), "  # noqa: S608  # our names
            "toUnixTimestamp64Nano(max(Timestamp)) "
            f"FROM {self._spans} GROUP BY toDate(Timestamp)"
        )
        return [(first // MINUTE_NS, last // MINUTE_NS) for first, last in rows]

    def _backfilled(self) -> set[int]:
        rows = self._client.rows(
            f"SELECT Chunk FROM {self._schema.table(_BACKFILL)} "  # noqa: S608  # our names
            f"WHERE Generation = {self._generation}"
        )
        return {chunk for (chunk,) in rows}

    def _record(self, chunk: int) -> None:
        table = self._schema.table(_BACKFILL)
        self._client.run(f"INSERT INTO {table} SELECT {self._generation}, {chunk}")
