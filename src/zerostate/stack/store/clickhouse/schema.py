"""The Collector exporter's ClickHouse schema. Tables are created but never altered.

The definitions follow exporter version 0.165. Other versions differ only in optional
columns, indexes and sort order, none of which this backend relies on. Tables that are
created here have one more column, so that their TTL counts from the insert.
"""

import math
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from time import monotonic
from typing import Final, NamedTuple, final

from sqlglot import exp, select

from zerostate.errors import StoreUnavailableError
from zerostate.stack.store.clickhouse.client import AccessDeniedError, Client
from zerostate.stack.store.clickhouse.layout import Layout, Table, quoted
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

_TTL_CACHE_S: Final = 60
_BY_TRACE: Final = "cityHash64(TraceId)"

_DISTRIBUTED: Final = re.compile(r"Distributed\('(.+?)', '(.+?)', '(.+?)'")
_EVENT_TIME_TTL: Final = re.compile(
    r" TTL (?:to\w+\()?Time(?:stamp|stampTime|Unix)\)? \+ toInterval(\w+)\((\d+)\)(?: SETTINGS |$)"
)
"""Matches the exporter's TTL, but not one that moves rows or has a condition."""

_UNITS_S: Final = {"Second": 1, "Minute": 60, "Hour": 3600} | {
    unit: days * 24 * 3600
    for unit, days in {"Day": 1, "Week": 7, "Month": 31, "Year": 366}.items()
}


class Engine(NamedTuple):
    """The storage of a table.

    Attributes:
        is_replicated: Whether its engine is one of ``Replicated*``. The ``Shared*`` engines
            of ClickHouse Cloud are not: it converts plain DDL to them.
        cluster: The cluster of a Distributed table.
        max_age_s: The age of a row's timestamp at which the TTL deletes it.
        local: The database and name of the table behind a Distributed table.
    """

    is_replicated: bool = False
    cluster: str = ""
    max_age_s: float = math.inf
    local: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Schema:
    """The tables found in a database.

    `columns` are those of `TRACES`. Custom schemas may omit `TRACE_TIMES` (`has_times`).
    """

    database: str
    columns: frozenset[str]
    has_times: bool
    cluster: str = ""
    """The cluster of the span table, if it is Distributed."""

    @property
    def is_distributed(self) -> bool:
        return bool(self.cluster)

    def table(self, name: str) -> str:
        """Return the qualified name of a table, for use in SQL."""
        return f"{quoted(self.database)}.{name}"


def prepare(client: Client, database: str, keep_s: float) -> Schema:
    """Create the span tables if they are missing, and validate their schema.

    `keep_s` is the TTL of newly created tables, measured from the insert.

    Raises:
        StoreUnavailableError: A statement failed, or the existing table is incompatible.
    """
    columns = _columns(client, database)
    if not columns[TRACES]:
        try:
            for statement in span_statements(_new_layout(client, database), keep_s):
                client.run(statement)
        except AccessDeniedError as error:
            raise AccessDeniedError(
                f"{error}; table {TRACES} does not exist and this user cannot create it: "
                "check the database name, or first start a stack with write access"
            ) from error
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


def engine_of(client: Client, database: str, table: str) -> Engine:
    """Inspect a table, and the local table behind it if it is Distributed."""
    query = (
        select("engine_full")
        .from_("system.tables")
        .where(exp.column("database").eq(database), exp.column("name").eq(table))
    )
    text = "".join(engine for (engine,) in client.rows(query.sql("clickhouse")))
    if distributed := _DISTRIBUTED.match(text):
        cluster, *local = distributed.groups()
        if local == [database, table]:
            return Engine(cluster=cluster, local=tuple(local))
        return Engine(False, cluster, engine_of(client, *local).max_age_s, tuple(local))
    ttl = _EVENT_TIME_TTL.search(text)
    max_age_s = _UNITS_S.get(ttl[1], math.inf) * int(ttl[2]) if ttl else math.inf
    return Engine(text.startswith("Replicated"), "", max_age_s)


def layout_of(client: Client, database: str) -> Layout | None:
    """Return the layout that matches the span table, or None if only the operator knows it."""
    engine = engine_of(client, database, TRACES)
    if not engine.is_replicated:
        return Layout(database, engine.cluster)
    layout = _new_layout(client, database)
    return layout if layout.is_unsharded else None


def _new_layout(client: Client, database: str) -> Layout:
    """Return the layout of new tables, which are replicated if `database` replicates DDL."""
    query = (
        select("engine")
        .from_("system.databases")
        .where(exp.column("name").eq(database))
    )
    is_replicated = client.rows(query.sql("clickhouse")) == [("Replicated",)]
    return Layout(database, is_unsharded=is_replicated)


@final
class MaxAge:
    """The `Engine.max_age_s` of a table, cached briefly because operators alter it."""

    def __init__(self, client: Client, database: str, table: str) -> None:
        self._inspect = partial(engine_of, client, database, table)
        self._max_age_s = math.inf
        self._valid_until_s = -math.inf

    def seconds(self) -> float:
        if monotonic() > self._valid_until_s:
            self._max_age_s = self._inspect().max_age_s
            self._valid_until_s = monotonic() + _TTL_CACHE_S
        return self._max_age_s


def create_tables(
    client: Client,
    schema: Schema,
    statements: Callable[[Layout, float], Iterator[str]],
    keep_s: float,
) -> None:
    """Create missing tables with a TTL of `keep_s`, on the servers of the span table.

    Raises:
        StoreUnavailableError: A statement failed, or those servers are unknown.
    """
    if (layout := layout_of(client, schema.database)) is None:
        raise StoreUnavailableError(
            f"table {TRACES} is replicated, but new tables would exist on only one "
            "replica; apply the DDL that `python -m "
            "zerostate.stack.store.clickhouse.cluster --no-shards` prints"
        )
    try:
        for statement in statements(layout, keep_s):
            client.run(statement)
    except StoreUnavailableError as error:
        if not schema.cluster:
            raise
        raise StoreUnavailableError(
            f"cannot create tables on the cluster {schema.cluster} ({error}); apply the "
            "DDL that `python -m zerostate.stack.store.clickhouse.cluster` prints"
        ) from error


def log_statements(layout: Layout, keep_s: float) -> Iterator[str]:
    attributes = {"res": "Resource", "scope": "Scope", "log": "Log"}
    body = "idx_lower_body lower(Body) TYPE tokenbf_v1(32768, 3, 0)"
    logs = Table(
        LOGS,
        _definitions(_LOG_COLUMNS, attributes, body),
        "PARTITION BY toDate(Timestamp) "
        "ORDER BY (toStartOfFiveMinutes(Timestamp), ServiceName, Timestamp)",
        "rand()",
    )
    return layout.create_table(expiring(logs, keep_s))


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
) -> tuple[str, ...]:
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
    return *defined, *(f"INDEX {definition} GRANULARITY 1" for definition in indexes)


def expiring(table: Table, keep_s: float) -> Table:
    if keep_s > _MAX_TTL_S:
        return table._replace(clauses=f"{table.clauses}\n{_SETTINGS}")
    inserted = "Inserted DateTime MATERIALIZED now() CODEC(Delta, ZSTD(3))"
    ttl = f"TTL Inserted + toIntervalSecond({int(keep_s)})"
    return table._replace(
        columns=(inserted, *table.columns),
        clauses=f"{table.clauses}\n{ttl} {_SETTINGS}",
    )


def span_statements(layout: Layout, keep_s: float) -> Iterator[str]:
    yield layout.create_database()
    attributes = {"res": "Resource", "span": "Span"}
    spans = Table(
        TRACES,
        _definitions(_COLUMNS, attributes, "idx_duration Duration TYPE minmax"),
        "PARTITION BY toDate(Timestamp) "
        "ORDER BY (ServiceName, SpanName, toDateTime(Timestamp))",
        _BY_TRACE,
    )
    times = Table(
        TRACE_TIMES,
        (
            "TraceId String CODEC(ZSTD(3))",
            "Start DateTime CODEC(Delta, ZSTD(3))",
            "End DateTime CODEC(Delta, ZSTD(3))",
            "INDEX idx_trace_id TraceId TYPE bloom_filter(0.01) GRANULARITY 1",
        ),
        "PARTITION BY toDate(Start) ORDER BY (TraceId, Start)",
        _BY_TRACE,
    )
    for table in (spans, times):
        yield from layout.create_table(expiring(table, keep_s))
    yield layout.create_view(
        TRACE_TIMES,
        "SELECT TraceId, min(Timestamp) AS Start, max(Timestamp) AS End\n"
        f"FROM {layout.local(TRACES)} WHERE TraceId != '' GROUP BY TraceId",
    )
