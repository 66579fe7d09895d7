"""DuckDB over segments. The only module that knows it."""

import math
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from types import MappingProxyType
from typing import Any, Final, final

import duckdb
import pyarrow as pa
from sqlglot import exp

from zerostate.errors import (
    QueryDeadlineError,
    StoreCorruptError,
    StoreUnavailableError,
)
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store.queries.backend import (
    CLIENTS,
    LINKING,
    MATCHED,
    MOST_OF_TRACES,
    SPANS,
    ask_clients,
    check_size,
    sql_over,
)
from zerostate.stack.store.segments.format.columns import FIXED, FIXED_OF_LOGS
from zerostate.stack.store.segments.format.parquet import read_columns
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.format.segment_files import SegmentFiles
from zerostate.stack.store.segments.query_timeout import TimeLimits

_TYPES: Final = {
    "s": "VARCHAR",
    "j": "VARCHAR",
    "i": "BIGINT",
    "d": "DOUBLE",
    "b": "BOOLEAN",
}
"""Of attributes' columns, by their last letter."""

_ATTRIBUTES: Final = 'VARCHAR, "dropped_attributes" UINTEGER'
_FIXED_TYPES: Final = dict.fromkeys((*FIXED.names, *FIXED_OF_LOGS.names), "VARCHAR") | {
    "trace_id": "BLOB",
    "span_id": "BLOB",
    "parent_id": "BLOB",
    "start_ns": "UBIGINT",
    "duration_ns": "BIGINT",
    "kind": "INTEGER",
    "status": "INTEGER",
    "flags": "UINTEGER",
    "dropped_attributes": "UINTEGER",
    "dropped_events": "UINTEGER",
    "dropped_links": "UINTEGER",
    "events": f'STRUCT("time_ns" UBIGINT, "name" VARCHAR, "attributes" {_ATTRIBUTES})[]',
    "links": 'STRUCT("trace_id" BLOB, "span_id" BLOB, "trace_state" VARCHAR, '
    f'"attributes" {_ATTRIBUTES}, "flags" UINTEGER)[]',
    "time_ns": "UBIGINT",
    "observed_ns": "UBIGINT",
    "severity": "INTEGER",
    "body_is_json": "BOOLEAN",
}
"""Of the other columns that spans or log records have."""

_NOTHING: Final[Mapping[str, exp.Expr]] = MappingProxyType({})

_MEMORY: Final = "200MB"
"""What queries may take before they use the disk."""


_COMMON: Final = 0.2
"""Part of the spans that meet a condition which hardly any trace lacks."""

_ROWS_A_TURN: Final = 128
"""Rows that are made into objects at once: no other thread runs meanwhile, and each takes
some 20 us."""


class UnreadableError(StoreUnavailableError):
    """A query failed; some of the segments that it read may be damaged."""

    def __init__(self, message: str, segments: Sequence[Segment]) -> None:
        super().__init__(message)
        self.segments = segments


@final
class Engine:
    """Answers queries over segments. Safe for threads."""

    def __init__(
        self, files: SegmentFiles, *, threads: int = 2, spill: bool = True
    ) -> None:
        """Start the engine over the segments in `files`; with `spill` it may write there."""
        self._files = files
        self._database = duckdb.connect(
            config={
                "threads": threads,
                "memory_limit": _MEMORY,
                "temp_directory": str(files.temporary) if spill else "",
                "autoinstall_known_extensions": False,
            }
        )
        # As settings of connect() these fail.
        self._database.execute("SET parquet_metadata_cache=true")
        # Segments are the only files that a query may name.
        self._database.execute(
            f"SET allowed_directories=[{_literal(str(files.directory))}]"
        )
        self._database.execute("SET enable_external_access=false")
        self._limits = TimeLimits()

    def rows(
        self,
        segments: Sequence[Segment],
        condition: exp.Expr | None,
        question: exp.Query,
        deadline_s: float = math.inf,
        computed: Mapping[str, exp.Expr] = _NOTHING,
        *,
        others: Sequence[Segment] = (),
    ) -> list[tuple[Any, ...]]:
        """Return the answer to a question about the spans, or log records, of `segments`.

        Args:
            segments: Where to look, at least one.
            condition: What spans must meet to be in `SPANS`; None for all.
            question: A query of the columns `FIXED`, or `FIXED_OF_LOGS`, and `computed` of
                `SPANS`.
            deadline_s: When it must be done, on the monotonic clock.
            computed: More columns of `SPANS`, by name.
            others: Where `CLIENTS` may be, besides `segments`.

        Raises:
            QueryDeadlineError: It was not done by then.
            UnreadableError: A segment cannot be read.
            StoreUnavailableError: It needs too much memory, or the engine has ended.
        """
        with self._asked(
            segments, condition, question, deadline_s, computed, others
        ) as (cursor, text):
            return _fetched(cursor.execute(text))

    def table(
        self,
        segments: Sequence[Segment],
        condition: exp.Expr | None,
        question: exp.Query,
        deadline_s: float,
        computed: Mapping[str, exp.Expr],
    ) -> pa.Table:
        """Return what `rows` does, by column."""
        with self._asked(segments, condition, question, deadline_s, computed, ()) as (
            cursor,
            text,
        ):
            return cursor.sql(text).to_arrow_table()

    @contextmanager
    def _asked(  # noqa: PLR0917  # those of `rows`
        self,
        segments: Sequence[Segment],
        condition: exp.Expr | None,
        question: exp.Query,
        deadline_s: float,
        computed: Mapping[str, exp.Expr],
        others: Sequence[Segment],
    ) -> Iterator[tuple[duckdb.DuckDBPyConnection, str]]:
        """Yield a cursor and what to ask it."""
        columns = _columns_of(question) & _FIXED_TYPES.keys()
        where = ""
        if condition is not None:
            columns |= _columns_of(condition)
            where = f" WHERE {condition.sql('duckdb')}"
        columns = columns.union(*map(_columns_of, computed.values()))
        with self._cursor(segments, deadline_s) as cursor:
            relation = self._relation(cursor, segments, sorted(columns))
            spans = f"SELECT *{_computed(computed)} FROM ({relation}){where}"
            tables = self._clients(
                cursor, (*segments, *others), [condition, *computed.values()]
            )
            tables[SPANS] = spans
            yield cursor, sql_over(tables, question.sql("duckdb"))

    def whole_traces(
        self,
        segments: Sequence[Segment],
        others: Sequence[Segment],
        condition: exp.Expr,
        deadline_s: float,
        computed: Mapping[str, exp.Expr],
    ) -> pa.Table:
        """Return the columns `LINKING` and `computed` of whole traces.

        Args:
            segments: Where spans meet `condition`. Traces of which none does may be in the
                answer too.
            others: Where more spans of these traces may be.
            condition: It is in the column `MATCHED`, which is false in `others`.
            deadline_s: When it must be done, on the monotonic clock.
            computed: More columns, by name.

        Raises what `rows` does.
        """
        own = _columns_of(condition).union(*map(_columns_of, computed.values()))
        columns = sorted(own.union(LINKING))
        every = (*segments, *others)
        is_large = sum(one.span_count for one in every) > MOST_OF_TRACES
        found = []
        with self._cursor(every, deadline_s) as cursor:
            relation = self._relation(cursor, segments, columns)
            matched = condition.sql("duckdb")
            among = (
                f"WHERE trace_id IN (SELECT trace_id FROM ({relation}) WHERE {matched})"
            )
            parts = []
            tables = self._clients(cursor, every, [condition, *computed.values()])
            # To look for each trace among nearly all takes longer than to read them.
            if not self._is_common(cursor, segments[0], columns, matched):
                parts.append(
                    f"SELECT *, {matched} AS {MATCHED} FROM ({relation}) {among}"
                )
            elif is_large or tables:
                parts.append(f"SELECT *, {matched} AS {MATCHED} FROM ({relation})")
            else:
                found.append(
                    self._all(cursor, segments, sorted(own), matched, computed)
                )
            if others:
                more = self._relation(cursor, others, columns)
                parts.append(f"SELECT *, false AS {MATCHED} FROM ({more}) {among}")
            if parts:
                spans = (
                    f"SELECT {','.join(LINKING)}, {MATCHED}{_computed(computed)} "
                    f"FROM ({' UNION ALL '.join(parts)})"
                )
                if is_large:
                    # Only then: to count rows, DuckDB has one thread read them all.
                    spans += f" LIMIT {MOST_OF_TRACES + 1}"
                rest = cursor.sql(sql_over(tables, spans)).to_arrow_table()
                found.append(rest.cast(found[0].schema) if found else rest)
        return check_size(pa.concat_tables(found))

    def _all(
        self,
        cursor: duckdb.DuckDBPyConnection,
        segments: Sequence[Segment],
        columns: list[str],
        matched: str,
        computed: Mapping[str, exp.Expr],
    ) -> pa.Table:
        """Return all spans of some segments, as `whole_traces` does.

        Arrow reads ids in a fraction of the time. DuckDB keeps the order of rows.
        """
        relation = self._relation(cursor, segments, columns or ["kind"])
        values = cursor.sql(
            f"SELECT {matched} AS {MATCHED}{_computed(computed)} FROM ({relation})"
        ).to_arrow_table()
        try:
            linking = pa.concat_tables(
                read_columns(self._files.path(one.number), LINKING)
                if one.table is None
                else one.table.select(LINKING)
                for one in _in_order(segments)
            )
        except (OSError, pa.ArrowException) as error:
            raise UnreadableError(
                f"stored traces cannot be read: {error}", segments
            ) from error
        for name in values.column_names:
            linking = linking.append_column(name, values[name])
        return linking

    def _is_common(
        self,
        cursor: duckdb.DuckDBPyConnection,
        segment: Segment,
        columns: list[str],
        condition: str,
    ) -> bool:
        """Return whether so many spans meet a condition that most traces have one."""
        if CLIENTS in condition:
            return False
        spans = self._relation(cursor, [segment], columns)
        share = f"SELECT avg(CAST({condition} AS INTEGER)) FROM ({spans})"
        return bool(cursor.execute(share).fetchall()[0][0] > _COMMON)

    def whole(
        self,
        segment: Segment,
        condition: exp.Expr,
        deadline_s: float = math.inf,
        computed: Mapping[str, exp.Expr] = _NOTHING,
        *,
        first: str = "",
    ) -> tuple[list[str], list[tuple[Any, ...]]]:
        """Return all columns of one segment's rows that meet `condition`, and their names.

        Behind them are those that are `computed`. `first` may say which rows are wanted, as
        SQL: ``ORDER BY … LIMIT …``.

        Raises what `rows` does.
        """
        with self._cursor([segment], deadline_s) as cursor:
            source = self._source(cursor, segment)
            cursor.execute(
                f"SELECT *{_computed(computed)} FROM {source} "
                f"WHERE {condition.sql('duckdb')} {first}"
            )
            names = [column[0] for column in cursor.description or ()]
            return names, _fetched(cursor)

    def interrupt(self) -> None:
        """Let queries under way and later ones fail."""
        self._limits.end()

    def close(self) -> None:
        """End the engine."""
        self._limits.end()
        self._database.close()

    @contextmanager
    def _cursor(
        self, segments: Sequence[Segment], deadline_s: float
    ) -> Iterator[duckdb.DuckDBPyConnection]:
        self._verify(segments, deadline_s)
        cursor = self._database.cursor()
        try:
            with self._limits.limited(cursor.interrupt, deadline_s):
                yield cursor
        except duckdb.InterruptException as error:
            if self._limits.has_ended:
                raise StoreUnavailableError("the store is closed") from error
            raise QueryDeadlineError("the query took too long") from error
        except duckdb.OutOfMemoryException as error:
            raise StoreUnavailableError(
                f"this question is about too many spans for {_MEMORY} of memory: ask for "
                "a shorter time"
            ) from error
        except duckdb.Error as error:
            raise UnreadableError(
                f"stored traces cannot be read: {error}", segments
            ) from error
        finally:
            cursor.close()

    def _verify(self, segments: Sequence[Segment], deadline_s: float) -> None:
        """Verify the checksums of files that are read for the first time."""
        for segment in segments:
            if segment.table is None and self._files.unverified_ns(segment) == math.inf:
                if self._limits.has_ended:
                    raise StoreUnavailableError("the store is closed")
                if time.monotonic() > deadline_s:
                    raise QueryDeadlineError("the query took too long")
                try:
                    self._files.read(segment)
                except StoreCorruptError as error:
                    raise UnreadableError(str(error), [segment]) from error

    def _clients(
        self,
        cursor: duckdb.DuckDBPyConnection,
        segments: Sequence[Segment],
        parts: Iterable[exp.Expr | None],
    ) -> dict[str, str]:
        """Return `CLIENTS`, by its name, if parts of a query are about it."""
        if not ask_clients(filter(None, parts)):
            return {}
        spans = self._relation(cursor, segments, ["kind", "span_id", "trace_id"])
        is_client = f"kind = {int(SpanKind.CLIENT)}"
        return {CLIENTS: f"SELECT trace_id, span_id FROM ({spans}) WHERE {is_client}"}

    def _relation(
        self,
        cursor: duckdb.DuckDBPyConnection,
        segments: Sequence[Segment],
        columns: list[str],
    ) -> str:
        types = {name: _FIXED_TYPES.get(name) or _TYPES[name[-1]] for name in columns}
        parts = []
        if files := [one for one in segments if one.table is None]:
            paths = ",".join(
                _literal(str(self._files.path(one.number))) for one in files
            )
            # A column that a segment lacks is NULL there.
            schema = ",".join(
                f"{_literal(name)}:{{name:{_literal(name)},type:{_literal(kind)},"
                "default_value:NULL}"
                for name, kind in types.items()
            )
            names = ",".join(map(_quoted, columns))
            parts.append(
                f"SELECT {names} FROM read_parquet([{paths}],"
                f"hive_partitioning=false,schema=map{{{schema}}})"
            )
        for one in segments:
            if one.table is not None:
                present = set(one.table.column_names)
                names = ",".join(
                    _quoted(name)
                    if name in present
                    else f"NULL::{kind} AS {_quoted(name)}"
                    for name, kind in types.items()
                )
                parts.append(f"SELECT {names} FROM {self._source(cursor, one)}")
        return " UNION ALL ".join(parts)

    def _source(self, cursor: duckdb.DuckDBPyConnection, segment: Segment) -> str:
        if segment.table is None:
            path = _literal(str(self._files.path(segment.number)))
            # Otherwise a directory named "a=b" is a column.
            return f"read_parquet({path},hive_partitioning=false)"
        name = f"memory_{id(segment.table)}"
        cursor.register(name, segment.table)
        return name


def _in_order(segments: Sequence[Segment]) -> list[Segment]:
    """Return segments in the order in which DuckDB has their rows: those on disk first."""
    return sorted(segments, key=lambda one: one.table is not None)


def _computed(columns: Mapping[str, exp.Expr]) -> str:
    return "".join(
        f", {value.sql('duckdb')} AS {_quoted(name)}" for name, value in columns.items()
    )


def _fetched(cursor: duckdb.DuckDBPyConnection) -> list[tuple[Any, ...]]:
    rows: list[tuple[Any, ...]] = []
    while some := cursor.fetchmany(_ROWS_A_TURN):
        rows += some
    return rows


def _columns_of(part: exp.Expr) -> set[str]:
    return {column.name for column in part.find_all(exp.Column)}


def _quoted(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


def _literal(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"
