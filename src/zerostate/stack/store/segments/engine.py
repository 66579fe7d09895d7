"""The query engine, which runs SQL over segments with DuckDB."""

import math
import time
from collections.abc import Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from itertools import count
from types import MappingProxyType
from typing import Any, Final, final

import pyarrow as pa
from sqlglot import exp

from zerostate.errors import (
    QueryDeadlineError,
    StoreCorruptError,
    StoreUnavailableError,
)
from zerostate.stack.otlp import SpanKind
from zerostate.stack.server.memory_budget import MEMORY
from zerostate.stack.store.queries.backend import (
    CLIENTS,
    MATCHED,
    MAX_LOADED_SPANS,
    SPANS,
    STRUCTURE_COLUMNS,
    TooManySpansError,
    check_size,
    references_clients,
    with_ctes,
)
from zerostate.stack.store.queries.tables import Cursor, Database
from zerostate.stack.store.segments.format.columns import (
    LOG_COLUMNS,
    METRIC_SCHEMA,
    SPAN_SCHEMA,
    SQL_TYPES,
)
from zerostate.stack.store.segments.format.parquet import read_columns
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.format.segment_files import SegmentFiles
from zerostate.stack.store.segments.query_timeout import QueryWatchdog

_TYPES: Final = {
    "s": "VARCHAR",
    "j": "VARCHAR",
    "i": "BIGINT",
    "d": "DOUBLE",
    "b": "BOOLEAN",
}
"""SQL types of attribute columns, by type suffix."""

_NO_COLUMNS: Final[Mapping[str, exp.Expr]] = MappingProxyType({})

_TABLE_NUMBERS: Final = count()

_MEMORY_MB: Final = 200
_MIN_MEMORY_MB: Final = 64
"""DuckDB's memory limit, above which queries spill to disk. It also grows with the budget."""

_MIN_JOINED_VALUES: Final = 5
"""DuckDB evaluates an ``IN`` list of so many constants with a join."""

_FULL_SCAN_SELECTIVITY: Final = 0.2
"""Fraction of matching spans above which nearly every trace is assumed to match."""

FETCH_BATCH_ROWS: Final = 128
"""Rows per fetch. Converting a row holds the GIL for about 20 us."""


class UnreadableError(StoreUnavailableError):
    """A query failed, possibly because one of `segments` is corrupt."""

    def __init__(self, message: str, segments: Sequence[Segment]) -> None:
        super().__init__(message)
        self.segments = segments


@final
class Engine:
    """An in-process DuckDB database that queries segments. Thread-safe."""

    def __init__(
        self,
        files: SegmentFiles,
        *,
        threads: int = 2,
        spill: bool = True,
        has_metrics: bool = False,
    ) -> None:
        """With `spill`, DuckDB may write temporary files next to the segments."""
        self.files = files
        # Metric columns such as "value" and "count" would shadow aliases in span queries.
        self._fixed = frozenset(
            METRIC_SCHEMA.names if has_metrics else (*SPAN_SCHEMA.names, *LOG_COLUMNS)
        )
        # The engines of spans, logs and metrics share any memory beyond the default.
        ratio = min(MEMORY.ratio, 1 + (MEMORY.ratio - 1) / 3)
        self._memory_limit = f"{max(_MIN_MEMORY_MB, round(_MEMORY_MB * ratio))}MB"
        self._database = Database(
            {
                "threads": max(1, round(threads * min(MEMORY.ratio, 1))),
                "memory_limit": self._memory_limit,
                "temp_directory": str(files.temporary) if spill else "",
                "autoinstall_known_extensions": False,
            },
            # It would keep over 100 kB for each file that was ever read, even a deleted one.
            "parquet_metadata_cache=false",
            # The operating system caches the files; a second copy would fill the limit.
            "enable_external_file_cache=false",
            f"allowed_directories=[{_literal(str(files.directory))}]",
        )
        self._watchdog = QueryWatchdog()

    def rows(
        self,
        segments: Sequence[Segment],
        condition: exp.Expr | None,
        query: exp.Query,
        deadline_s: float = math.inf,
        computed: Mapping[str, exp.Expr] = _NO_COLUMNS,
        *,
        others: Sequence[Segment] = (),
    ) -> list[tuple[Any, ...]]:
        """Run `query` over the spans or log records of `segments`.

        Args:
            segments: The segments to scan; at least one.
            condition: The filter that defines the table `SPANS`; None for all rows.
            query: A query of `SPANS`, which has the stored and `computed` columns.
            deadline_s: The deadline, on the monotonic clock.
            computed: Additional columns of `SPANS`, by name.
            others: Additional segments to scan for the table `CLIENTS`.

        Raises:
            QueryDeadlineError: The deadline was exceeded.
            UnreadableError: A segment cannot be read.
            StoreUnavailableError: Out of memory (`TooManySpansError`), or closed.
        """
        with self._prepare(
            segments, condition, query, deadline_s, computed, others
        ) as (cursor, text):
            fetch = partial(cursor.execute(text).fetchmany, FETCH_BATCH_ROWS)
            return [row for batch in iter(fetch, []) for row in batch]

    def table(
        self,
        segments: Sequence[Segment],
        condition: exp.Expr | None,
        query: exp.Query,
        deadline_s: float,
        computed: Mapping[str, exp.Expr],
        *,
        others: Sequence[Segment] = (),
    ) -> pa.Table:
        with self._prepare(
            segments, condition, query, deadline_s, computed, others
        ) as (cursor, text):
            return cursor.sql(text).to_arrow_table()

    @contextmanager
    def _prepare(  # noqa: PLR0917  # mirrors `rows`
        self,
        segments: Sequence[Segment],
        condition: exp.Expr | None,
        query: exp.Query,
        deadline_s: float,
        computed: Mapping[str, exp.Expr],
        others: Sequence[Segment],
    ) -> Iterator[tuple[Cursor, str]]:
        # A stored column of another signal must not shadow a computed one.
        columns = {c for c in _columns_of(query) if c in self._fixed or ":" in c}
        columns -= computed.keys()
        where = ""
        if condition is not None:
            columns |= _columns_of(condition)
            where = f" WHERE {condition.sql('duckdb')}"
        columns = columns.union(*map(_columns_of, computed.values()))
        with self._cursor(segments, deadline_s) as cursor:
            relation = self._relation(cursor, segments, sorted(columns))
            spans = f"SELECT *{_select_list(computed)} FROM ({relation}){where}"
            tables = self._clients(
                cursor, (*segments, *others), [condition, *computed.values()]
            )
            tables[SPANS] = spans
            yield cursor, with_ctes(tables, query.sql("duckdb"))

    def complete_traces(
        self,
        segments: Sequence[Segment],
        others: Sequence[Segment],
        condition: exp.Expr,
        deadline_s: float,
        computed: Mapping[str, exp.Expr],
    ) -> pa.Table:
        """Return the `STRUCTURE_COLUMNS` and `computed` columns of all spans of matching traces.

        The result may also include traces without a matching span. Raises the same
        exceptions as `rows`.

        Args:
            segments: The segments in which `condition` is evaluated.
            others: Segments that may contain further spans of the matching traces.
            condition: Returned as the column `MATCHED`, which is false for `others`.
            deadline_s: The deadline, on the monotonic clock.
        """
        referenced = _columns_of(condition).union(*map(_columns_of, computed.values()))
        columns = sorted(referenced.union(STRUCTURE_COLUMNS))
        all_segments = (*segments, *others)
        is_large = (
            sum(segment.span_count for segment in all_segments) > MAX_LOADED_SPANS
        )
        results = []
        with self._cursor(all_segments, deadline_s) as cursor:
            relation = self._relation(cursor, segments, columns)
            matched = condition.sql("duckdb")
            trace_filter = (
                f"WHERE trace_id IN (SELECT trace_id FROM ({relation}) WHERE {matched})"
            )
            parts = []
            tables = self._clients(
                cursor, all_segments, [condition, *computed.values()]
            )
            # If nearly all traces match, a full scan is faster than a semi-join.
            if not self._is_unselective(cursor, segments[0], columns, matched):
                parts.append(
                    f"SELECT *, {matched} AS {MATCHED} FROM ({relation}) {trace_filter}"
                )
            elif is_large or tables or _may_join([condition, *computed.values()]):
                parts.append(f"SELECT *, {matched} AS {MATCHED} FROM ({relation})")
            else:
                results.append(
                    self._full_scan(
                        cursor, segments, sorted(referenced), matched, computed
                    )
                )
            if others:
                other_relation = self._relation(cursor, others, columns)
                parts.append(
                    f"SELECT *, false AS {MATCHED} FROM ({other_relation}) {trace_filter}"
                )
            if parts:
                spans = (
                    f"SELECT {','.join(STRUCTURE_COLUMNS)}, {MATCHED}{_select_list(computed)} "
                    f"FROM ({' UNION ALL '.join(parts)})"
                )
                if is_large:
                    # Only when necessary: LIMIT makes DuckDB scan on a single thread.
                    spans += f" LIMIT {MAX_LOADED_SPANS + 1}"
                rest = cursor.sql(with_ctes(tables, spans)).to_arrow_table()
                results.append(rest.cast(results[0].schema) if results else rest)
        return check_size(pa.concat_tables(results))

    def _full_scan(
        self,
        cursor: Cursor,
        segments: Sequence[Segment],
        columns: list[str],
        matched: str,
        computed: Mapping[str, exp.Expr],
    ) -> pa.Table:
        """Return all spans of `segments`, with the same columns as `complete_traces`.

        Ids are read with Arrow, which is much faster. The Arrow and DuckDB results
        align because DuckDB preserves row order in a statement without a join.
        """
        relation = self._relation(cursor, segments, columns or ["kind"])
        values = cursor.sql(
            f"SELECT {matched} AS {MATCHED}{_select_list(computed)} FROM ({relation})"
        ).to_arrow_table()
        try:
            linking = pa.concat_tables(
                read_columns(self.files.path(segment.number), STRUCTURE_COLUMNS)
                if segment.table is None
                else segment.table.select(STRUCTURE_COLUMNS)
                for segment in _in_scan_order(segments)
            )
        except (OSError, pa.ArrowException) as error:
            raise UnreadableError(
                f"cannot read stored traces: {error}", segments
            ) from error
        for name in values.column_names:
            linking = linking.append_column(name, values[name])
        return linking

    def _is_unselective(
        self,
        cursor: Cursor,
        segment: Segment,
        columns: list[str],
        condition: str,
    ) -> bool:
        if CLIENTS in condition:
            return False
        spans = self._relation(cursor, [segment], columns)
        share = f"SELECT avg(CAST({condition} AS INTEGER)) FROM ({spans})"
        return bool(cursor.execute(share).fetchall()[0][0] > _FULL_SCAN_SELECTIVITY)

    def full_rows(
        self,
        segment: Segment,
        condition: exp.Expr,
        deadline_s: float = math.inf,
        computed: Mapping[str, exp.Expr] = _NO_COLUMNS,
        *,
        first: str = "",
        only: Iterable[str] = "*",
    ) -> Generator[tuple[list[str], list[tuple[Any, ...]]]]:
        """Yield the column names with each batch of complete rows that match `condition`.

        The `computed` columns come last. `first` is an optional ``ORDER BY … LIMIT …``
        clause, and `only` selects fixed columns. Raises like `rows`.
        """
        with self._cursor([segment], deadline_s) as cursor:
            source = self._source(cursor, segment)
            cursor.execute(
                f"SELECT {','.join(only)}{_select_list(computed)} FROM {source} "
                f"WHERE {condition.sql('duckdb')} {first}"
            )
            names = [column[0] for column in cursor.description or ()]
            while batch := cursor.fetchmany(FETCH_BATCH_ROWS):
                yield names, batch

    def interrupt(self) -> None:
        """Cancel running queries and reject new ones."""
        self._watchdog.end()

    def close(self) -> None:
        self._watchdog.end()
        self._database.close()

    @contextmanager
    def _cursor(
        self, segments: Sequence[Segment], deadline_s: float
    ) -> Iterator[Cursor]:
        self._verify(segments, deadline_s)
        with self._database.cursor() as cursor:
            import duckdb  # noqa: PLC0415  # loaded by the first cursor

            try:
                with self._watchdog.watch(cursor.interrupt, deadline_s):
                    yield cursor
            except duckdb.InterruptException as error:
                if self._watchdog.is_closed:
                    raise StoreUnavailableError("the store is closed") from error
                raise QueryDeadlineError("query timed out") from error
            except duckdb.OutOfMemoryException as error:
                raise TooManySpansError(
                    f"query exceeded the memory limit of {self._memory_limit}; narrow the time range"
                ) from error
            except duckdb.Error as error:
                raise UnreadableError(
                    f"cannot read stored traces: {error}", segments
                ) from error

    def _verify(self, segments: Sequence[Segment], deadline_s: float) -> None:
        """Verify the checksums of files that are read for the first time."""
        for segment in segments:
            if segment.table is None and self.files.unverified_ns(segment) == math.inf:
                if self._watchdog.is_closed:
                    raise StoreUnavailableError("the store is closed")
                if time.monotonic() > deadline_s:
                    raise QueryDeadlineError("query timed out")
                try:
                    self.files.read(segment)
                except StoreCorruptError as error:
                    raise UnreadableError(str(error), [segment]) from error

    def _clients(
        self,
        cursor: Cursor,
        segments: Sequence[Segment],
        parts: Iterable[exp.Expr | None],
    ) -> dict[str, str]:
        if not references_clients(filter(None, parts)):
            return {}
        spans = self._relation(cursor, segments, ["kind", "span_id", "trace_id"])
        is_client = f"kind = {int(SpanKind.CLIENT)}"
        return {CLIENTS: f"SELECT trace_id, span_id FROM ({spans}) WHERE {is_client}"}

    def _relation(
        self,
        cursor: Cursor,
        segments: Sequence[Segment],
        columns: list[str],
    ) -> str:
        types = {name: SQL_TYPES.get(name) or _TYPES[name[-1]] for name in columns}
        parts = []
        if files := [segment for segment in segments if segment.table is None]:
            paths = ",".join(
                _literal(str(self.files.path(segment.number))) for segment in files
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
        if tables := [each.table for each in segments if each.table is not None]:
            table = _joined(tables, columns)
            present = set(table.column_names)
            names = ",".join(
                _quoted(name) if name in present else f"NULL::{kind} AS {_quoted(name)}"
                for name, kind in types.items()
            )
            parts.append(f"SELECT {names} FROM {_register(cursor, table)}")
        return " UNION ALL ".join(parts)

    def _source(self, cursor: Cursor, segment: Segment) -> str:
        if segment.table is None:
            path = _literal(str(self.files.path(segment.number)))
            # Otherwise a directory named "a=b" is a column.
            return f"read_parquet({path},hive_partitioning=false)"
        return _register(cursor, segment.table)


def _joined(tables: Iterable[pa.Table], columns: Sequence[str]) -> pa.Table:
    """Concatenate the wanted columns without copying them.

    DuckDB would plan a query once for each table, and bind every column, read or not.
    """
    parts = []
    for table in tables:
        present = set(table.column_names)
        read = [name for name in columns if name in present] or [min(present)]
        parts.append(table.select(read))
    return pa.concat_tables(parts, promote_options="permissive")


def _register(cursor: Cursor, table: pa.Table) -> str:
    name = f"memory_{next(_TABLE_NUMBERS)}"
    cursor.register(name, table)
    return name


def _in_scan_order(segments: Sequence[Segment]) -> list[Segment]:
    """Sort segments into DuckDB's scan order: on-disk segments first."""
    return sorted(segments, key=lambda segment: segment.table is not None)


def _select_list(columns: Mapping[str, exp.Expr]) -> str:
    return "".join(
        f", {value.sql('duckdb')} AS {_quoted(name)}" for name, value in columns.items()
    )


def _may_join(expressions: Iterable[exp.Expr]) -> bool:
    """Return whether DuckDB may need a join, as it does for a subquery or a long list of values."""
    return any(
        isinstance(node, exp.Select) or len(node.expressions) >= _MIN_JOINED_VALUES
        for each in expressions
        for node in each.find_all(exp.Select, exp.In)
    )


def _columns_of(part: exp.Expr) -> set[str]:
    return {column.name for column in part.find_all(exp.Column)}


def _quoted(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


def _literal(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"
