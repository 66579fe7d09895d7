"""In-process DuckDB databases, and SQL queries over in-memory Arrow tables of spans."""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from threading import Condition, Lock
from typing import TYPE_CHECKING, Any, Final, TypeAlias, final

import pyarrow as pa
from sqlglot import exp

from zerostate.errors import StoreUnavailableError
from zerostate.stack.store.queries.backend import SPANS

if TYPE_CHECKING:
    import duckdb

Cursor: TypeAlias = "duckdb.DuckDBPyConnection"

MAX_CURSORS: Final = 1_000
"""The queries after which a database is opened anew. Until it is closed, DuckDB 2.0 retains
about a kilobyte for each Arrow table that a query has read."""

DRAIN_TIMEOUT_S: Final = 0.5
"""How long new queries wait for an overdue reopening, which running queries prevent. Most
take less, and a longer one must not hold up the others."""


@final
class Database:
    """A database that its first query opens, because DuckDB takes 40 MB. Thread-safe."""

    def __init__(self, config: dict[str, Any], *settings: str) -> None:
        """`settings` are the ``name=value`` pairs that cannot be part of `config`."""
        # Each of eight threads for I/O would retain memory, and the system reads ahead anyway.
        self._config = config | {"async_threads": 0, "read_ahead_depth": 0}
        self._settings = (
            *settings,
            # By default, each thread retains up to 512 MiB of freed memory.
            "allocator_flush_threshold='4MB'",
            "allocator_bulk_deallocation_flush_threshold='4MB'",
            "enable_external_access=false",
        )
        self._connection: Cursor | None = None
        self._used_cursors = self._open_cursors = 0
        self._is_closed = False
        self._changed = Condition(Lock())

    @contextmanager
    def cursor(self) -> Iterator[Cursor]:
        """Open a cursor. This may block, so do not call it on an event loop.

        Raises:
            StoreUnavailableError: The database is closed, or cannot be opened now.
        """
        with self._changed:
            self._changed.wait_for(self._admits_queries, DRAIN_TIMEOUT_S)
            if self._is_closed:
                raise StoreUnavailableError("the store is closed")
            self._connection = self._connection or self._connect()
            cursor = self._connection.cursor()
            self._used_cursors += 1
            self._open_cursors += 1
        try:
            with closing(cursor):
                yield cursor
        finally:
            with self._changed:
                self._open_cursors -= 1
                self._disconnect_if_due()

    def close(self) -> None:
        """Reject new queries, and close the database once the running ones have ended."""
        with self._changed:
            self._is_closed = True
            self._disconnect_if_due()

    def _admits_queries(self) -> bool:
        """Return False once for each further `MAX_CURSORS` queries without an idle moment."""
        periods, remainder = divmod(self._used_cursors, MAX_CURSORS)
        return self._is_closed or periods <= 1 or remainder > 0

    def _disconnect_if_due(self) -> None:
        is_due = self._is_closed or self._used_cursors >= MAX_CURSORS
        # DuckDB raises an error if it is closed while a cursor is busy.
        if is_due and self._connection and not self._open_cursors:
            self._connection.close()
            self._connection, self._used_cursors = None, 0
        self._changed.notify_all()

    def _connect(self) -> Cursor:
        try:
            import duckdb  # noqa: PLC0415  # see the class docstring
        except (ImportError, OSError) as error:
            raise StoreUnavailableError(f"cannot load DuckDB: {error}") from error
        try:
            connection = duckdb.connect(config=self._config)
            for setting in self._settings:
                connection.execute(f"SET {setting}")
        # A thread that cannot be started is reported as a RuntimeError.
        except (duckdb.Error, RuntimeError, MemoryError) as error:
            raise StoreUnavailableError(f"cannot start DuckDB: {error}") from error
        return connection


_database: Final = Database({"threads": 1})
_lock: Final = Lock()
"""Runs one statement at a time, which limits their memory."""


def table_rows(spans: pa.Table, statement: exp.Query) -> list[tuple[Any, ...]]:
    """Run `statement` with `SPANS` bound to the table `spans`."""
    if not len(spans) and statement.args.get("group"):
        return []
    with _lock, _database.cursor() as cursor:
        return cursor.register(SPANS, spans).execute(statement.sql("duckdb")).fetchall()
