"""Log storage in the Collector exporter's ClickHouse table.

Fields without a column are dropped, and attribute values become strings; see `rows`.
"""

import asyncio
from collections.abc import Iterator, Sequence
from dataclasses import replace
from time import monotonic
from typing import Any, Final, final

import pyarrow as pa
from sqlglot import exp

from zerostate.errors import QueryDeadlineError
from zerostate.stack.otlp import LogRecord, Resource, Scope
from zerostate.stack.otlp.log_columns import LogColumns
from zerostate.stack.otlp.log_decoder import decode_logs
from zerostate.stack.otlp.model import UNKNOWN_SERVICE
from zerostate.stack.store.aggregates.exception_shapes import (
    EXCEPTION_KEYS,
    RESOURCE_KEYS,
    SCHEMA,
)
from zerostate.stack.store.clickhouse import log_fields
from zerostate.stack.store.clickhouse.client import Client
from zerostate.stack.store.clickhouse.conditions import map_matches, started_between
from zerostate.stack.store.clickhouse.fields import contains
from zerostate.stack.store.clickhouse.insert import log_rows, min_start_ns, outcomes_of
from zerostate.stack.store.clickhouse.log_fields import (
    FIELD_SEVERITY,
    LACKS_SEVERITY,
    SENT_SEVERITY,
    SEVERITY,
)
from zerostate.stack.store.clickhouse.rows import row_bytes
from zerostate.stack.store.clickhouse.schema import (
    LOGS,
    TRACE_TIMES,
    MaxAge,
    Schema,
    create_tables,
    log_statements,
)
from zerostate.stack.store.clickhouse.stringify import stringified_conditions
from zerostate.stack.store.context.result_memory import reserve
from zerostate.stack.store.model.log_patterns import (
    documents_of,
    encoded_word_pattern,
    field_pattern,
    path_of,
    url_marks,
)
from zerostate.stack.store.model.log_templates import (
    MAX_TEMPLATE_CHARS,
    PLACEHOLDER,
    TOKENS,
)
from zerostate.stack.store.model.logs import (
    LogPage,
    LogQuery,
    LogVolume,
    StoredLog,
    environment_tags,
    resource_members,
)
from zerostate.stack.store.model.records import Accepted, SpanOrigin
from zerostate.stack.store.queries.error_text import exception_columns
from zerostate.stack.store.queries.expressions import call
from zerostate.stack.store.writing.group_commit import GroupCommitQueue, Outcome
from zerostate.stack.traceql.tags import TagCondition
from zerostate.trace_analysis.reading.log_exceptions import HAS_EXCEPTION, MIN_SEVERITY
from zerostate.trace_analysis.reading.log_fields import OBJECT_START
from zerostate.trace_analysis.reading.service_names import NAMESPACE_KEY
from zerostate.units import NS_PER_S

_COLUMNS: Final = (
    *("TraceId", "SpanId", "TraceFlags", "SeverityNumber", "SeverityText"),
    *("ServiceName", "Body", "ResourceAttributes", "ScopeName", "ScopeVersion"),
    *("ScopeAttributes", "LogAttributes"),
)
_OPTIONAL_COLUMNS: Final = ("EventName",)
"""Columns that older tables lack."""

_TIME: Final = "toUnixTimestamp64Nano(Timestamp)"
"""Selected as an integer, because `datetime` would lose the nanoseconds."""

_ARRIVAL: Final = (
    "ServiceName",
    "toUInt64OrZero(splitByChar('_', _part)[2])",
    "_part_offset",
)
"""Sorts a service's records with the same timestamp in order of arrival.

A part is named after its partition and its first insert. Inserts and merges sort stably.
"""

_CONTENT_HASH: Final = ("cityHash64(TraceId, SpanId, Body)",)
"""Replaces `_ARRIVAL` for tables without parts, such as views, to keep pages stable."""

_OBJECT_START: Final = exp.convert(OBJECT_START.pattern).sql("clickhouse")
_NAME: Final = f"extract(token, '^{PLACEHOLDER}')"
_FILLED: Final = f"""
    if(NOT match(Body, {_OBJECT_START}) AND match(Body, '{PLACEHOLDER}')
        AND lengthUTF8(Body) <= {MAX_TEMPLATE_CHARS},
        arrayStringConcat(arrayMap(token -> leftUTF8(multiIf(
            {_NAME} = '', token,
            mapContains(LogAttributes, {_NAME}), LogAttributes[{_NAME}],
            mapContains(LogAttributes, replaceOne({_NAME}, '@', '')),
            LogAttributes[replaceOne({_NAME}, '@', '')],
            token
        ), {MAX_TEMPLATE_CHARS}), extractAll(Body, '{TOKENS}'))), '')"""
"""The message of a template; see `log_templates.fill_template`."""

_HAS_EXCEPTION_ATTRIBUTE: Final = " OR ".join(
    f"LogAttributes['{key}'] != ''" for key in EXCEPTION_KEYS
)
# The flag turns off ClickHouse's prefilter, which misreads some patterns.
_EXCEPTION_IN_BODY: Final = exp.convert(f"(?-i){HAS_EXCEPTION}").sql("clickhouse")
_HAS_EXCEPTION: Final = (
    f"({_HAS_EXCEPTION_ATTRIBUTE} OR if(match(Body, {_OBJECT_START}) AND "
    f"match(Body, {_EXCEPTION_IN_BODY}), {SEVERITY} >= {MIN_SEVERITY}, false))"
)

_MAX_SCANNED_NS: Final = 3600 * NS_PER_S
_TRACE_MARGIN_S: Final = 600
"""A search for a trace in a longer range covers this time around its spans and indexed records."""

_GROUP_BYTES: Final = 8 * 1024 * 1024
_MAX_CONCURRENT_INSERTS: Final = 2
"""Maximum number of concurrent inserts, fewer than for spans."""


@final
class LogsTable:
    """A `LogReader` and `LogWriter` that creates its table on the first write."""

    def __init__(self, client: Client, schema: Schema, keep_s: float) -> None:
        """Wrap the logs table. `keep_s` is its TTL if it has to be created."""
        self._client = client
        self._table = schema.table(LOGS)
        self._schema = schema
        self._keep_s = keep_s
        self._max_age = MaxAge(client, schema.database, LOGS)
        self._present: frozenset[str] = frozenset()
        self._tie_breakers: tuple[str, ...] = _CONTENT_HASH
        self._writes = GroupCommitQueue(
            self._insert, group_bytes=_GROUP_BYTES, concurrency=_MAX_CONCURRENT_INSERTS
        )

    async def write_protobuf(self, body: bytes) -> Accepted:
        return await self._writes.write(body)

    async def aclose(self) -> None:
        """Wait for writes in flight. Idempotent."""
        await self._writes.aclose()

    async def find(self, query: LogQuery) -> LogPage:
        return await asyncio.to_thread(self._find, query)

    async def volume(self, query: LogQuery, step_ns: int) -> LogVolume:
        return await asyncio.to_thread(self._volume, query, step_ns)

    async def exception_shapes(self, query: LogQuery) -> pa.Table:
        return await asyncio.to_thread(self._exception_shapes, query)

    async def traces_with_exceptions(self, trace_ids: Sequence[bytes]) -> set[bytes]:
        return await asyncio.to_thread(self._traces_with_exceptions, trace_ids)

    async def services(self) -> tuple[str, ...]:
        rows = await asyncio.to_thread(
            self._rows, f"DISTINCT ServiceName FROM {self._table}"
        )
        return tuple(sorted(name or UNKNOWN_SERVICE for (name,) in rows))

    def condition(self, query: LogQuery) -> str:
        """Return the SQL condition for the records that match `query`. Blocks."""
        return _condition(self._near_trace(query), self._columns())

    def _near_trace(self, query: LogQuery) -> LogQuery:
        """Narrow a long search for a trace to the times at which an index has its id.

        The ids in fields have no index, so their condition reads every body in the range.
        """
        is_long = query.end_ns - query.start_ns > _MAX_SCANNED_NS
        if not (query.trace_id and is_long and self._columns()):
            return query
        lookups = [
            f"SELECT toInt64(min(Timestamp)) AS first, toInt64(max(Timestamp)) AS last "  # noqa: S608  # our own names
            f"FROM {self._table} WHERE {condition} HAVING count() > 0"
            for condition in log_fields.indexed_mentions(query.trace_id)
        ]
        if self._schema.has_times:
            lookups.append(
                "SELECT toInt64(min(Start)), toInt64(max(End)) "  # noqa: S608  # our own names
                f"FROM {self._schema.table(TRACE_TIMES)} "
                f"WHERE TraceId = '{query.trace_id.hex()}' HAVING count() > 0"
            )
        union = " UNION ALL ".join(lookups)
        [(first_s, last_s)] = self._rows(f"min(first), max(last) FROM ({union})", query)
        return replace(
            query,
            start_ns=max(query.start_ns, (first_s - _TRACE_MARGIN_S) * NS_PER_S),
            end_ns=min(query.end_ns, (last_s + _TRACE_MARGIN_S) * NS_PER_S),
        )

    def _traces_with_exceptions(self, trace_ids: Sequence[bytes]) -> set[bytes]:
        if not (trace_ids and self._columns()):
            return set()
        ids = exp.column("id").isin(*(each.hex() for each in trace_ids))
        rows = self._rows(
            f"DISTINCT {log_fields.TRACE_ID} AS id FROM {self._table} "
            f"WHERE {self.condition(LogQuery(has_exception=True))} AND {ids.sql('clickhouse')}"
        )
        return {bytes.fromhex(hex_id) for (hex_id,) in rows}

    def _find(self, query: LogQuery) -> LogPage:
        if not self._columns():
            return LogPage(())
        time_ns, skip = query.after or (None, 0)
        if time_ns is not None:
            if query.oldest_first:
                query = replace(query, start_ns=time_ns)
            else:
                query = replace(query, end_ns=time_ns)
        direction = "ASC" if query.oldest_first else "DESC"
        columns = (
            *_COLUMNS,
            *(name for name in _OPTIONAL_COLUMNS if name in self._columns()),
        )
        order = ", ".join(
            f"{key} {direction}" for key in ("Timestamp", *self._tie_breakers)
        )
        try:
            rows = self._rows(
                f"{_TIME}, {', '.join(columns)} FROM {self._table} "
                f"WHERE {self.condition(query)} ORDER BY {order} "
                f"LIMIT {query.limit + 1} OFFSET {skip}",
                query,
            )
        except QueryDeadlineError:
            return LogPage((), is_partial=True)
        page, after = rows[: query.limit], None
        body = 1 + columns.index("Body")
        reserve(sum(row_bytes(row) + len(row[body]) for row in page))
        if len(rows) > query.limit:
            last_ns = page[-1][0]
            same = sum(row[0] == last_ns for row in page)
            after = last_ns, same + (skip if last_ns == time_ns else 0)
        logs = (
            _stored_log(dict(zip(("Time", *columns), row, strict=True))) for row in page
        )
        return LogPage(tuple(logs), after)

    def _exception_shapes(self, query: LogQuery) -> pa.Table:
        if not self._columns():
            return SCHEMA.empty_table()
        origin = ", ".join(f"ResourceAttributes['{key}']" for key in RESOURCE_KEYS)
        hashes = exception_columns(
            "clickhouse",
            f"ServiceName, ScopeName, {origin}",
            "LogAttributes['{}']".format,
            "Body",
        )
        table = self._client.table(
            f"SELECT {_TIME}, unhex({log_fields.TRACE_ID}), "  # noqa: S608  # our own names
            f"unhex({log_fields.SPAN_ID}), toString(ServiceName), "
            f"{SEVERITY}, {hashes} FROM {self._table} WHERE {self.condition(query)} "
            f"ORDER BY Timestamp DESC LIMIT {query.limit}",
            monotonic() + query.timeout_s,
        )
        if not len(table):
            return SCHEMA.empty_table()
        return table.rename_columns(SCHEMA.names).cast(SCHEMA)

    def _volume(self, query: LogQuery, step_ns: int) -> LogVolume:
        counts: LogVolume = {}
        records = f"FROM {self._table} WHERE {self.condition(query)}"
        severities = (
            f"SELECT Timestamp, {SENT_SEVERITY} AS severity {records} "
            f"AND NOT {LACKS_SEVERITY} UNION ALL "
            f"SELECT Timestamp, {FIELD_SEVERITY} AS severity {records} AND {LACKS_SEVERITY}"
        )
        rows = self._rows(
            f"intDiv({_TIME} - {query.start_ns}, {step_ns}) AS step, "
            f"intDiv(severity + 3, 4) AS level, count() FROM ({severities}) "
            "GROUP BY step, level",
            query,
        )
        for step, level, count in rows:
            counts.setdefault(level, {})[step] = count
        return counts

    def _rows(
        self, selection: str, query: LogQuery | None = None
    ) -> list[tuple[Any, ...]]:
        if not self._columns():
            return []
        deadline_s = monotonic() + (query or LogQuery()).timeout_s
        return self._client.rows(f"SELECT {selection}", deadline_s)

    def _columns(self) -> frozenset[str]:
        """Return the table's column names, or an empty set if it does not exist."""
        if not self._present:
            in_database = exp.column("database").eq(self._schema.database)
            names = (
                exp.select("name")
                .from_("system.columns")
                .where(in_database, exp.column("table").eq(LOGS))
            )
            rows = self._client.rows(names.sql("clickhouse"))
            engines = (
                exp.select("engine")
                .from_("system.tables")
                .where(in_database, exp.column("name").eq(LOGS))
            )
            if rows and any(
                engine.endswith("MergeTree")
                for (engine,) in self._client.rows(engines.sql("clickhouse"))
            ):
                self._tie_breakers = _ARRIVAL
            self._present = frozenset(name for (name,) in rows)
        return self._present

    def _insert(self, bodies: list[bytes]) -> Sequence[Outcome]:
        decoded, outcomes = decode_logs(bodies)
        if not decoded:
            return outcomes_of(outcomes)
        if not self._columns():
            create_tables(self._client, self._schema, log_statements, self._keep_s)
        columns = LogColumns.join(decoded)
        min_ns = min_start_ns(self._max_age.seconds())
        self._client.insert(self._table, log_rows(columns, self._columns(), min_ns))
        return outcomes_of(outcomes, columns.starts(), min_ns)


def _condition(query: LogQuery, columns: frozenset[str]) -> str:
    terms = [started_between(query.start_ns, query.end_ns)]
    if query.service is not None:
        names = {
            query.service,
            "" if query.service == UNKNOWN_SERVICE else query.service,
        }
        terms.append(exp.column("ServiceName").isin(*sorted(names)))
    if query.lacks_namespace:
        terms.append(exp.Var(this=f"ResourceAttributes['{NAMESPACE_KEY}']").eq(""))
    if lowest := query.severity_min:
        terms += [
            exp.Var(this=f"({SENT_SEVERITY} >= {lowest:d} OR {LACKS_SEVERITY})"),
            exp.Var(this=f"({SEVERITY} >= {lowest:d})"),
        ]
    if query.trace_id:
        terms.append(exp.Var(this=log_fields.in_trace(query.trace_id)))
    if query.span_id:
        terms.append(exp.Var(this=log_fields.SPAN_ID).eq(query.span_id.hex()))
    if query.logger:
        terms.append(exp.Var(this=log_fields.LOGGER).eq(query.logger))
    if query.resource:
        terms += _resource_terms(query.resource)
    terms += _exception_terms(query)
    message = "if(empty(Body), EventName, Body)" if "EventName" in columns else "Body"
    terms += (_has_word(query, message, word) for word in query.words)
    terms += (
        exp.not_(_has_word(query, message, word)) for word in query.excluded_words
    )
    terms += (exp.or_(_has_attribute([tag]), _has_field(tag)) for tag in query.tags)
    if environments := environment_tags(query):
        terms.append(_has_attribute(environments))
    return exp.and_(*terms).sql("clickhouse")


def _exception_terms(query: LogQuery) -> Iterator[exp.Expr]:
    if query.has_exception:
        yield exp.Var(this=_HAS_EXCEPTION)
    if kind := query.exception_type:
        yield _exception_matches(_attribute(EXCEPTION_KEYS[0]).eq(kind), kind)
    if text := query.exception_text:
        matches = (contains(_attribute(key), text) for key in EXCEPTION_KEYS)
        yield _exception_matches(exp.or_(*matches), text)


def _exception_matches(in_attributes: exp.Expr, word: str) -> exp.Expr:
    """Return a condition on an exception's attributes, or else that for `word` in the body."""
    has_attributes = exp.Var(this=_HAS_EXCEPTION_ATTRIBUTE)
    return call("if", has_attributes, in_attributes, _mentions("Body", word))


def _resource_terms(resource: Resource) -> list[exp.Expr]:
    """Compare each attribute, because Collectors write the keys of a map in any order."""
    column, members = exp.column("ResourceAttributes"), resource_members(resource)
    tags = (TagCondition.from_value(*each) for each in sorted(members))
    size = call("length", call("arrayDistinct", call("mapKeys", column.copy())))
    return [size.eq(len(members)), *(map_matches(column.copy(), tag) for tag in tags)]


def _has_attribute(alternatives: Sequence[TagCondition]) -> exp.Expr:
    matches = (
        map_matches(exp.column(name), tag)
        for tag in stringified_conditions(alternatives)
        for name in ("LogAttributes", "ResourceAttributes", "ScopeAttributes")
    )
    return exp.or_(*matches)


def _has_field(tag: TagCondition) -> exp.Expr:
    """Return the condition for a field in the body, or within an attribute. Maps are JSON."""
    nested = ((_attribute(key), path) for key, path in documents_of(tag.key).items())
    documents = [(exp.column("Body"), path_of(tag.key)), *nested]
    return exp.or_(
        *(_matches(text, field_pattern(path, tag)) for text, path in documents)
    )


def _matches(text: exp.Expr, pattern: str) -> exp.Expr:
    return call("match", text, exp.convert(pattern))


def _attribute(key: str) -> exp.Expr:
    return exp.Bracket(this=exp.column("LogAttributes"), expressions=[exp.convert(key)])


def _has_word(query: LogQuery, message: str, word: str) -> exp.Expr:
    in_message = _mentions(message, word)
    if not query.searches_attributes:
        return in_message
    return exp.or_(in_message, attributes_condition("LogAttributes", word))


def attributes_condition(attributes: str, word: str) -> exp.Expr:
    """Return the condition for `word` in the map `attributes`, or in its origin's values."""
    texts = (
        f"arrayConcat(mapKeys({attributes}), mapValues({attributes}), "
        "mapValues(ResourceAttributes), mapValues(ScopeAttributes))"
    )
    # Nested values are JSON, which may escape any character, and strings may be URLs.
    match = _matches(exp.column("text"), encoded_word_pattern(word)).sql("clickhouse")
    return exp.Var(this=f"arrayExists(text -> {match}, {texts})")


def _mentions(message: str, word: str) -> exp.Expr:
    body = exp.column("Body")

    def has(char: str) -> exp.Expr:
        return call("position", body, exp.convert(char)) > 0

    has_marks = exp.or_(exp.and_(*map(has, '\\"')), *map(has, url_marks(word)))
    is_encoded = exp.and_(has_marks, _matches(body, encoded_word_pattern(word)))
    texts = exp.Var(this=message), exp.Var(this=_FILLED)
    return exp.or_(*(contains(text, word) for text in texts), is_encoded)


def _stored_log(fields: dict[str, Any]) -> StoredLog:
    return StoredLog(
        LogRecord(
            time_ns=fields["Time"],
            severity=fields["SeverityNumber"],
            severity_text=fields["SeverityText"],
            body=fields["Body"],
            attributes=tuple(fields["LogAttributes"].items()),
            flags=fields["TraceFlags"],
            trace_id=bytes.fromhex(fields["TraceId"]),
            span_id=bytes.fromhex(fields["SpanId"]),
            event_name=fields.get("EventName", ""),
        ),
        SpanOrigin(
            Resource(tuple(fields["ResourceAttributes"].items())),
            Scope(
                fields["ScopeName"],
                fields["ScopeVersion"],
                tuple(fields["ScopeAttributes"].items()),
            ),
            "",
            "",
            fields["ServiceName"] or UNKNOWN_SERVICE,
        ),
    )
