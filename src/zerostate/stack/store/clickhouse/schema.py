"""The Collector exporter's ClickHouse schema. Tables are created but never altered.

The definitions follow exporter version 0.165. Other versions differ only in optional
columns, indexes and sort order, none of which this backend relies on.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from sqlglot import exp, select

from zerostate.errors import StoreUnavailableError
from zerostate.stack.store.clickhouse.client import Client
from zerostate.stack.store.clickhouse.rows import span_columns

TRACES: Final = "otel_traces"
LOGS: Final = "otel_logs"
TRACE_TIMES: Final = "otel_traces_trace_id_ts"
"""The lookup table with each trace's time range, in seconds.

It makes lookups by trace id efficient, because the span table is sorted by service,
operation and time.
"""

ATTRIBUTES: Final = "Map(LowCardinality(String), String)"
_LABEL: Final = "LowCardinality(String)"
_TIME: Final = "DateTime64(9)"

_COLUMNS: Final = {
    "Timestamp": _TIME,
    "TraceId": "String",
    "SpanId": "String",
    "ParentSpanId": "String",
    "TraceState": "String",
    "SpanName": _LABEL,
    "SpanKind": _LABEL,
    "ServiceName": _LABEL,
    "ResourceAttributes": ATTRIBUTES,
    "ScopeName": "String",
    "ScopeVersion": "String",
    "SpanAttributes": ATTRIBUTES,
    "Duration": "UInt64",
    "StatusCode": _LABEL,
    "StatusMessage": "String",
    "Events": f"Nested (Timestamp {_TIME}, Name {_LABEL}, Attributes {ATTRIBUTES})",
    "Links": "Nested (TraceId String, SpanId String, TraceState String, "
    f"Attributes {ATTRIBUTES})",
}
_LOG_COLUMNS: Final = {
    "Timestamp": _TIME,
    "TraceId": "String",
    "SpanId": "String",
    "TraceFlags": "UInt8",
    "SeverityText": _LABEL,
    "SeverityNumber": "UInt8",
    "ServiceName": _LABEL,
    "Body": "String",
    "ResourceSchemaUrl": _LABEL,
    "ResourceAttributes": ATTRIBUTES,
    "ScopeSchemaUrl": _LABEL,
    "ScopeName": "String",
    "ScopeVersion": _LABEL,
    "ScopeAttributes": ATTRIBUTES,
    "LogAttributes": ATTRIBUTES,
    "EventName": "String",
}
_SETTINGS: Final = "SETTINGS index_granularity = 8192, ttl_only_drop_parts = 1"

_MAX_TTL_S: Final = 30 * 365 * 24 * 3600
"""Longer retention periods disable the TTL, because expiry times overflow in 2106."""


@dataclass(frozen=True, slots=True)
class Schema:
    """The tables found in a database.

    `columns` are those of `TRACES`. Custom schemas may omit `TRACE_TIMES` (`has_times`).
    """

    database: str
    columns: frozenset[str]
    has_times: bool

    def table(self, name: str) -> str:
        """Return the qualified name of a table, for use in SQL."""
        return f"{_quoted(self.database)}.{name}"


def prepare(client: Client, database: str, keep_s: float) -> Schema:
    """Create the span tables if they are missing, and validate their schema.

    `keep_s` is the TTL of newly created tables, measured from the span start time.

    Raises:
        StoreUnavailableError: A statement failed, or the existing table is incompatible.
    """
    columns = _columns(client, database)
    if not columns[TRACES]:
        for statement in _statements(_quoted(database), keep_s):
            client.run(statement)
        columns = _columns(client, database)
    if missing := span_columns(frozenset()).keys() - columns[TRACES].keys():
        raise StoreUnavailableError(
            f"table {TRACES} in {database} does not have the Collector exporter's schema: "
            f"missing columns {', '.join(sorted(missing))}"
        )
    if columns[TRACES]["SpanAttributes"] != ATTRIBUTES:
        raise StoreUnavailableError(
            f"table {TRACES} in {database} does not store attributes as {ATTRIBUTES}; "
            "tables created with the exporter's 'json' option are not supported"
        )
    return Schema(database, frozenset(columns[TRACES]), bool(columns[TRACE_TIMES]))


def create_logs_table(client: Client, database: str, keep_s: float) -> None:
    """Create the logs table with a TTL of `keep_s`, unless it exists."""
    attributes = {"res": "Resource", "scope": "Scope", "log": "Log"}
    body = "idx_lower_body lower(Body) TYPE tokenbf_v1(32768, 3, 0)"
    client.run(
        f"CREATE TABLE IF NOT EXISTS {_quoted(database)}.{LOGS} ("
        f"{_definitions(_LOG_COLUMNS, attributes, body)}) "
        "ENGINE = MergeTree PARTITION BY toDate(Timestamp) "
        "ORDER BY (toStartOfFiveMinutes(Timestamp), ServiceName, Timestamp) "
        f"{_ttl('Timestamp', keep_s)}{_SETTINGS}"
    )


def _quoted(name: str) -> str:
    return exp.to_identifier(name, quoted=True).sql("clickhouse")


def _columns(client: Client, database: str) -> dict[str, dict[str, str]]:
    columns: dict[str, dict[str, str]] = {TRACES: {}, TRACE_TIMES: {}}
    query = (
        select("table", "name", "type")
        .from_("system.columns")
        .where(
            exp.column("database").eq(database),
            exp.column("table").isin(TRACES, TRACE_TIMES),
        )
    )
    for table, name, kind in client.rows(query.sql("clickhouse")):
        columns[table][name] = kind
    return columns


def _definitions(
    columns: Mapping[str, str], attributes: Mapping[str, str], index: str
) -> str:
    defined = [
        f"{name} {kind} CODEC({'Delta, ' if name == 'Timestamp' else ''}ZSTD(3))"
        for name, kind in columns.items()
    ]
    indexes = [
        "idx_trace_id TraceId TYPE bloom_filter(0.001)",
        *(
            f"idx_{short}_attr_{part} map{part.capitalize()}s({column}Attributes) "
            "TYPE bloom_filter(0.01)"
            for short, column in attributes.items()
            for part in ("key", "value")
        ),
        index,
    ]
    return ", ".join(
        [*defined, *(f"INDEX {definition} GRANULARITY 1" for definition in indexes)]
    )


def _ttl(start: str, keep_s: float) -> str:
    if keep_s > _MAX_TTL_S:
        return ""
    return f"TTL toDateTime({start}) + toIntervalSecond({int(keep_s)}) "


def _statements(database: str, keep_s: float) -> Iterator[str]:
    yield f"CREATE DATABASE IF NOT EXISTS {database}"
    attributes = {"res": "Resource", "span": "Span"}
    duration = "idx_duration Duration TYPE minmax"
    yield (
        f"CREATE TABLE IF NOT EXISTS {database}.{TRACES} ("
        f"{_definitions(_COLUMNS, attributes, duration)}) "
        "ENGINE = MergeTree PARTITION BY toDate(Timestamp) "
        "ORDER BY (ServiceName, SpanName, toDateTime(Timestamp)) "
        f"{_ttl('Timestamp', keep_s)}{_SETTINGS}"
    )
    yield (
        f"CREATE TABLE IF NOT EXISTS {database}.{TRACE_TIMES} ("
        "TraceId String CODEC(ZSTD(3)), "
        "Start DateTime CODEC(Delta, ZSTD(3)), End DateTime CODEC(Delta, ZSTD(3)), "
        "INDEX idx_trace_id TraceId TYPE bloom_filter(0.01) GRANULARITY 1) "
        "ENGINE = MergeTree PARTITION BY toDate(Start) "
        f"ORDER BY (TraceId, Start) {_ttl('Start', keep_s)}{_SETTINGS}"
    )
    yield (
        f"CREATE MATERIALIZED VIEW IF NOT EXISTS {database}.{TRACE_TIMES}_mv "  # noqa: S608  # names
        f"TO {database}.{TRACE_TIMES} AS SELECT TraceId, min(Timestamp) AS Start, "
        f"max(Timestamp) AS End FROM {database}.{TRACES} WHERE TraceId != '' "
        "GROUP BY TraceId"
    )
