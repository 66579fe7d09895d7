"""Deletion from ClickHouse by mutations, which rewrite the affected parts.

A lightweight ``DELETE`` would only hide the rows. The server keeps the text of mutations,
so they contain only ids and hashes.
"""

# ruff: noqa: S608  # statements contain only our own names, numbers, hex digits and escaped words

import asyncio
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from threading import Event
from time import monotonic
from typing import Any, Final, TypeVar, final

from sqlglot import exp

from zerostate.errors import ZeroStateError
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.stack.store.capabilities.erasure import (
    SAMPLE_SIZE,
    Deletion,
    DeletionDeniedError,
    LogMatches,
)
from zerostate.stack.store.clickhouse import log_fields, metric_schema
from zerostate.stack.store.clickhouse.client import (
    STATEMENT_TIMEOUT_S,
    AccessDeniedError,
    Client,
)
from zerostate.stack.store.clickhouse.intervals import around, started_in
from zerostate.stack.store.clickhouse.layout import quoted
from zerostate.stack.store.clickhouse.logs import LogsTable, attributes_condition
from zerostate.stack.store.clickhouse.metrics import MINUTE
from zerostate.stack.store.clickhouse.mutations import Mutations
from zerostate.stack.store.clickhouse.periods import periods_of
from zerostate.stack.store.clickhouse.rollups import Rollups
from zerostate.stack.store.clickhouse.schema import (
    LOGS,
    TRACE_TIMES,
    TRACES,
    Schema,
)
from zerostate.stack.store.clickhouse.views import (
    ATTRIBUTE_KEYS,
    LINKS,
    MINUTES,
    OPERATIONS,
    SERVICE_GRAPH,
    SPAN_METRICS,
    Views,
    derived_queries,
)
from zerostate.stack.store.model.logs import LogQuery

_BATCH_KEYS: Final = 5_000
"""Keys per statement, which stays below the default ``max_query_size`` of 256 KiB."""

_DAY_MINUTES: Final = 24 * 60

_LOG_KEY: Final = (
    "lower(hex(concat(reinterpretAsFixedString(toUnixTimestamp64Nano(Timestamp)), "
    "reinterpretAsFixedString(sipHash64(TraceId, SpanId, SeverityNumber, SeverityText, "
    "ServiceName, Body, ScopeName, toString(ResourceAttributes), "
    "toString(ScopeAttributes), toString(LogAttributes){})))))"
)

_LISTINGS: Final = {
    OPERATIONS: "sipHash64(Day, ServiceName, SpanName, SpanKind)",
    ATTRIBUTE_KEYS: "sipHash64(Day, Scope, Key)",
}
"""The tables of distinct names per day, and the hash of a row."""

_EXEMPLAR_IDS: Final = "Exemplars.TraceId"

_REQUIREMENTS: Final = (
    "deleting requires a ClickHouse user with readonly = 0, the ALTER DELETE and INSERT "
    "privileges, and SELECT on system.mutations; on a cluster, also CLUSTER and REMOTE"
)

_Value = TypeVar("_Value")


@final
class ClickHouseEraser:
    """The `Eraser` of a `ClickHouseStore`."""

    def __init__(
        self,
        client: Client,
        schema: Schema,
        views: Views,
        logs: LogsTable,
    ) -> None:
        self._client = client
        self._schema = schema
        self._views = views
        self._logs = logs
        self._cancelled = Event()

    async def find_logs(self, query: LogQuery, limit: int) -> LogMatches:
        counts = await asyncio.to_thread(self._count_logs, query, limit)
        page = await self._logs.find(replace(query, limit=SAMPLE_SIZE))
        return LogMatches(counts, page.logs)

    async def find_metrics(
        self, words: Sequence[str], limit: int, timeout_s: float
    ) -> list[str]:
        names = await asyncio.to_thread(self._metric_names, words, timeout_s)
        return sorted(names)[:limit]

    async def locate(self, deletion: Deletion) -> frozenset[int]:
        return await asyncio.to_thread(self._minutes_of, deletion)

    async def authorise(self, deletion: Deletion) -> None:
        try:
            await asyncio.to_thread(self._check_privileges, deletion)
        except AccessDeniedError as error:
            raise DeletionDeniedError(f"{_REQUIREMENTS}: {error}") from error
        except ZeroStateError:
            # The server is unreachable or too old to tell; `erase` will find out.
            return

    async def erase(self, deletion: Deletion) -> int:
        self._cancelled = Event()
        try:
            return await asyncio.to_thread(self._erase, deletion)
        except AccessDeniedError as error:
            raise DeletionDeniedError(f"{_REQUIREMENTS}: {error}") from error
        finally:
            # After a cancellation, the thread would otherwise delay the stack's exit.
            self._cancelled.set()

    def unsearched_files(self) -> list[str]:
        return []

    def _check_privileges(self, deletion: Deletion) -> None:
        rewritten = (
            *map(metric_schema.table_name, metric_schema.COLUMNS),
            *_LISTINGS,
            SPAN_METRICS,
            SERVICE_GRAPH,
        )
        tables = (
            (TRACES, TRACE_TIMES, LINKS, LOGS, *rewritten, MINUTES)
            if deletion.traces
            else (LOGS,)
        )
        mutations = None
        for table in filter(self._columns, tables):
            mutations = self._mutations(table)
            needed = []
            if table != MINUTES:
                needed.append(f"ALTER DELETE ON {mutations.target}")
            if table in {*rewritten, MINUTES}:
                needed.append(f"INSERT ON {self._schema.table(table)}")
            if not self._client.is_granted(privileges := ", ".join(needed)):
                raise AccessDeniedError(f"this user lacks {privileges}")
        if mutations:
            mutations.pending()

    def _mutations(self, table: str) -> Mutations:
        return Mutations(self._client, self._schema.database, table, self._cancelled)

    def _count_logs(self, query: LogQuery, limit: int) -> dict[bytes, int]:
        if not self._columns(LOGS):
            return {}
        rows = self._client.rows(
            f"SELECT {self._log_key()} AS key, count() FROM {self._schema.table(LOGS)} "
            f"WHERE {self._logs.condition(query)} GROUP BY key LIMIT {limit}",
            monotonic() + query.timeout_s,
        )
        return {bytes.fromhex(key): count for key, count in rows}

    def _metric_names(self, words: Sequence[str], timeout_s: float) -> set[str]:
        terms = []
        for word in words:
            in_point = attributes_condition("Attributes", word).sql("clickhouse")
            in_exemplar = attributes_condition("filtered", word).sql("clickhouse")
            terms.append(
                f"({in_point} OR arrayExists(filtered -> {in_exemplar}, "
                "Exemplars.FilteredAttributes))"
            )
        tables = map(metric_schema.table_name, metric_schema.COLUMNS)
        deadline_s = monotonic() + timeout_s
        return {
            name
            for table in filter(self._columns, tables)
            for (name,) in self._client.rows(
                f"SELECT DISTINCT MetricName FROM {self._schema.table(table)} "
                f"WHERE {' AND '.join(terms)}",
                deadline_s,
            )
        }

    def _log_key(self) -> str:
        has_events = "EventName" in self._columns(LOGS)
        return _LOG_KEY.format(", EventName" if has_events else "")

    def _minutes_of(self, deletion: Deletion) -> frozenset[int]:
        return frozenset(
            minute
            for ids in _batches([key.hex() for key in deletion.traces])
            for (minute,) in self._rows(
                f"SELECT DISTINCT {MINUTE} FROM {self._schema.table(TRACES)} "
                f"WHERE TraceId IN {ids}"
            )
        )

    def _erase(self, deletion: Deletion) -> int:
        ids = [key.hex() for key in deletion.traces]
        for table in (TRACES, TRACE_TIMES, LINKS):
            self._delete(table, "TraceId", ids)
        removed_logs = self._delete(LOGS, log_fields.TRACE_ID, ids)
        if deletion.logs:
            minutes = around((deletion.logs.times_ns() // MINUTE_NS).tolist())
            keys = [key.hex() for key in deletion.logs]
            removed_logs += self._delete(
                LOGS, self._log_key(), keys, started_in(minutes)
            )
        for metric_type in metric_schema.COLUMNS:
            self._delete_exemplars(metric_schema.table_name(metric_type), ids)
        self._views.inspect()
        if deletion.minutes and self._views.exist:
            for day in sorted({minute // _DAY_MINUTES for minute in deletion.minutes}):
                self._prune_listings(day)
            self._rebuild_rollups(sorted(deletion.minutes))
        return removed_logs

    def _delete(
        self, table: str, key: str, values: Sequence[object], where: str = "true"
    ) -> int:
        """Delete the rows whose `key` expression is among `values`; return their number."""
        if not (values and self._columns(table)):
            return 0
        source = f"{self._schema.table(table)} WHERE {where}"
        if remaining := self._remaining(table, key, source, values):
            self._mutations(table).delete(
                [f"{where} AND {key} IN {batch}" for batch in _batches(remaining)]
            )
        return sum(remaining.values())

    def _delete_exemplars(self, table: str, ids: Sequence[str]) -> None:
        """Replace data points with copies that lack the exemplars of the traces `ids`.

        Not every build of ClickHouse can update nested columns. A retry may insert a copy
        twice, which queries ignore.
        """
        columns = self._columns(table) if ids else []
        if _EXEMPLAR_IDS not in columns:
            return
        points, id_column = self._schema.table(table), quoted(_EXEMPLAR_IDS)
        source = f"{points} ARRAY JOIN {id_column} AS id WHERE true"
        # The list occurs in the statement once for each column of an exemplar.
        for batch in _batches(
            self._remaining(table, "id", source, ids), _BATCH_KEYS // 8
        ):
            values = [
                f"arrayFilter((value, id) -> id NOT IN {batch}, {quoted(name)}, {id_column})"
                if name.startswith("Exemplars.")
                else quoted(name)
                for name in columns
            ]
            affected = f"arrayExists(id -> id IN {batch}, {id_column})"
            # The copies keep the time of their insert, and so their expiry.
            self._client.run(
                f"INSERT INTO {points} ({', '.join(map(quoted, columns))}) "
                "SETTINGS insert_allow_materialized_columns = 1, "
                "parallel_distributed_insert_select = 0 "
                f"SELECT {', '.join(values)} FROM {points} WHERE {affected}"
            )
            self._mutations(table).delete([affected])

    def _remaining(
        self, table: str, key: str, source: str, values: Sequence[object]
    ) -> dict[object, int]:
        """Like `_stored`, after the mutations that an earlier attempt may have left running."""
        stored = self._stored(key, source, values)
        if stored and self._mutations(table).wait():
            return self._stored(key, source, list(stored))
        return stored

    def _stored(
        self, key: str, source: str, values: Sequence[object]
    ) -> dict[object, int]:
        """Count the rows by those `values` that `key` has in `source`, a table with a condition."""
        return {
            value: count
            for batch in _batches(values)
            for value, count in self._rows(
                f"SELECT {key} AS deleted_key, count() FROM {source} "
                f"AND {key} IN {batch} GROUP BY deleted_key"
            )
        }

    def _prune_listings(self, day: int) -> None:
        """Delete the span names and attribute keys that no span of `day` has any more."""
        minutes = day * _DAY_MINUTES, (day + 1) * _DAY_MINUTES - 1
        queries = derived_queries(
            self._schema.table(TRACES), self._schema.columns, started_in([minutes])
        )
        for table, key in _LISTINGS.items():
            listing, query = self._schema.table(table), queries[table]
            rows = self._rows(
                f"SELECT DISTINCT {key} FROM {listing} WHERE Day = {day} "
                f"AND {key} GLOBAL NOT IN (SELECT {key} FROM ({query}))"
            )
            unused = [value for (value,) in rows]
            self._delete(table, key, unused, f"Day = {day}")
            for batch in _batches(unused):
                # Restore the names of spans that arrived in the meantime.
                self._client.run(
                    f"INSERT INTO {listing} SELECT * FROM ({query}) WHERE {key} IN {batch}"
                )

    def _rebuild_rollups(self, minutes: Sequence[int]) -> None:
        log = self._schema.table(MINUTES)
        for batch in _batches(minutes):
            # A change of the row count invalidates a minute's rollups on every stack.
            self._client.run(
                f"INSERT INTO {log} SELECT toInt64(arrayJoin({batch})), 1, now()"
            )
        counts = dict.fromkeys(minutes, 0)
        counts |= {each.key: 0 for minute in minutes for each in periods_of(minute)}
        for minute, count in self._rows(
            f"SELECT Minute, sum(Rows) FROM {log} GROUP BY Minute"
        ):
            for number in (minute, *(each.key for each in periods_of(minute))):
                if number in counts:
                    counts[number] += count
        if self._views.are_complete:
            rollups = Rollups(self._client, self._schema, self._views)
            for _ in rollups.refresh(is_forced=True):
                pass
        # Replaced rollups would remain on disk until a merge.
        key = "sipHash64(Minute, Rows)"
        for table in (SPAN_METRICS, SERVICE_GRAPH):
            outdated = {
                value
                for batch in _batches(counts)
                for minute, count, value in self._rows(
                    f"SELECT Minute, Rows, {key} FROM {self._schema.table(table)} "
                    f"WHERE Minute IN {batch}"
                )
                if count < counts[minute]
            }
            self._delete(table, key, sorted(outdated))

    def _columns(self, table: str) -> list[str]:
        """Return the stored columns of `table`; none if it does not exist."""
        query = (
            exp.select("name")
            .from_("system.columns")
            .where(exp.column("database").eq(self._schema.database))
            .where(exp.column("table").eq(table))
            .where(exp.column("default_kind").isin("ALIAS", "EPHEMERAL").not_())
        )
        return [name for (name,) in self._rows(query.sql("clickhouse"))]

    def _rows(self, query: str) -> list[tuple[Any, ...]]:
        return self._client.rows(query, monotonic() + STATEMENT_TIMEOUT_S)


def _batches(
    values: Iterable[_Value], size: int = _BATCH_KEYS
) -> Iterator[list[_Value]]:
    """Yield lists, whose ``repr`` is an array literal."""
    items = list(values)
    return (items[start : start + size] for start in range(0, len(items), size))
