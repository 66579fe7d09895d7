"""The SQLite file that holds incidents, their summaries, and the results of other analyses."""

import logging
import shutil
import sqlite3
import zlib
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from threading import RLock
from typing import Any, Final, TypeVar, final

import msgspec
import numpy as np

from zerostate._base.files import ensure_private
from zerostate._base.platform.files import make_private_directory, remove
from zerostate._base.sqlite import open_store, transaction, translate_errors
from zerostate.errors import StoreCorruptError, StoreUnavailableError

INCIDENTS_FILE: Final = "incidents.db"
FORMAT_VERSION: Final = 3

_SUFFIXES: Final = ("", "-wal", "-shm")

_INCIDENT_TABLES: Final = """
create table minutes(
    minute integer primary key, spans int, logs int, running int, cells int,
    reach_s real, stored_s real, is_pruned int
);
create table summaries(
    step_s int, number int, content blob not null, primary key(step_s, number)
);
create table presence(
    minute int, environment text, name text, namespace text, version text,
    first_s real, last_s real, requests int, revision text, repository text,
    primary key(minute, environment, name, namespace, version)
) without rowid;
create index presence_by_environment on presence(environment, minute);
create table facts(kind text, key text, content blob not null, primary key(kind, key))
"""

_ERROR_TABLES: Final = """
create table errors(
    id text, period int, environment text, version text, service text,
    first_ns int, last_ns int, primary key(id, period, environment, version)
) without rowid;
create index errors_by_period on errors(period);
create table error_periods(
    period integer primary key, spans int, logs int, is_expired int, searched_s real
)
"""

_RESULT_TABLE: Final = """
create table results(
    name text primary key, first_minute int, end_minute int, spans int,
    content blob not null
)
"""

_MIGRATIONS: Final = (_INCIDENT_TABLES, _ERROR_TABLES, _RESULT_TABLE)

_PRAGMAS: Final = (
    "PRAGMA auto_vacuum = INCREMENTAL",
    "PRAGMA journal_mode = WAL",
    # A power failure may lose the last rounds, which are then evaluated again.
    "PRAGMA synchronous = NORMAL",
    "PRAGMA secure_delete = ON",
    "PRAGMA journal_size_limit = 4000000",
)

_Value = TypeVar("_Value")

_log: Final = logging.getLogger(__name__)


class DamagedError(StoreCorruptError):
    """The file cannot be read, and has to be rebuilt from the telemetry."""


def pack(value: object) -> bytes:
    """Encode a value. The compression includes a checksum."""
    return zlib.compress(msgspec.msgpack.encode(value, enc_hook=_plain), 1)


def _plain(number: np.generic) -> object:
    return number.item()


def unpack(content: bytes, kind: type[_Value]) -> _Value:
    try:
        return msgspec.msgpack.decode(zlib.decompress(content), type=kind)
    except (zlib.error, msgspec.DecodeError, TypeError) as error:
        raise DamagedError(f"{INCIDENTS_FILE} has a damaged record: {error}") from error


@final
class Database:
    """A connection that is opened on first use. Thread-safe, and all methods block.

    Methods raise `DamagedError`, `StoreUnavailableError`, or `StoreCorruptError` for a file
    of a newer version.
    """

    def __init__(self, directory: Path | None, *, is_read_only: bool = False) -> None:
        """Without a directory, nothing is persisted. A read-only one is used as a copy."""
        self._path = directory and directory / INCIDENTS_FILE
        self._is_copy = is_read_only
        self._connection: sqlite3.Connection | None = None
        self._resources = ExitStack()
        self._lock = RLock()
        self._is_closed = False

    def rows(self, statement: str, *values: object) -> list[Any]:
        with self._connected() as connection:
            return connection.execute(statement, values).fetchall()

    def write(self, statement: str, rows: Iterable[Sequence[object]]) -> None:
        """Execute a statement for each of the rows."""
        with self._connected() as connection:
            connection.executemany(statement, rows)

    @contextmanager
    def transaction(self) -> Iterator[None]:
        with self._connected() as connection:
            if connection.in_transaction:
                yield
            else:
                with transaction(connection):
                    yield

    def facts(self, name: str, kind: type[_Value]) -> dict[str, _Value]:
        rows = self.rows("select key, content from facts where kind = ?", name)
        return {key: unpack(content, kind) for key, content in rows}

    def update_facts(
        self, name: str, old: dict[str, _Value], new: dict[str, _Value]
    ) -> None:
        """Store the difference between two versions of the facts of one kind."""
        removed = [(name, key) for key in old.keys() - new.keys()]
        changed = [
            (name, key, pack(value))
            for key, value in new.items()
            if value is not old.get(key) and value != old.get(key)
        ]
        if removed or changed:
            with self.transaction():
                self.write("delete from facts where kind = ? and key = ?", removed)
                self.write("replace into facts values (?, ?, ?)", changed)

    def scrub(self) -> None:
        """Remove deleted contents from the write-ahead log, and release their space."""
        self.rows("PRAGMA incremental_vacuum")
        [(is_busy, _, _)] = self.rows("PRAGMA wal_checkpoint(TRUNCATE)")
        if is_busy:
            raise StoreUnavailableError(f"{self._path} is being read by a backup")

    def discard(self) -> None:
        """Delete the file, so that the next use starts from scratch."""
        with self._lock:
            self._disconnect()
            if self._is_copy:
                self._path = None
            for suffix in _SUFFIXES if self._path else ():
                remove(Path(f"{self._path}{suffix}"))

    def close(self) -> None:
        with self._lock:
            self._is_closed = True
            self._disconnect()

    def __del__(self) -> None:
        self._disconnect()

    def _disconnect(self) -> None:
        self._connection = None
        with suppress(sqlite3.Error):
            self._resources.close()

    @contextmanager
    def _connected(self) -> Iterator[sqlite3.Connection]:
        with self._lock:
            if self._is_closed:
                raise StoreUnavailableError("the stack is stopping")
            try:
                with translate_errors("incidents", self._path):
                    self._connection = self._connection or self._open()
                    yield self._connection
            except StoreCorruptError as error:
                if isinstance(error.__cause__, sqlite3.Error):
                    raise DamagedError(f"{self._path}: {error.__cause__}") from error
                raise
            except OSError as error:
                raise StoreUnavailableError(
                    f"cannot open {self._path}: {error.strerror}"
                ) from error

    def _open(self) -> sqlite3.Connection:
        self._disconnect()
        path = self._copy(self._path) if self._path and self._is_copy else self._path
        if path:
            make_private_directory(path.parent)
            ensure_private(path, *_SUFFIXES[1:])
        connection = open_store(
            path or Path(":memory:"),
            FORMAT_VERSION,
            lambda _, stored: ";".join(_MIGRATIONS[stored:]),
            pragmas=_PRAGMAS,
        )
        self._resources.callback(connection.close)
        return connection

    def _copy(self, path: Path) -> Path | None:
        """Copy the file to a temporary directory, or return None to work in memory."""
        try:
            directory = self._resources.enter_context(TemporaryDirectory())
            for suffix in _SUFFIXES[:2]:
                with suppress(FileNotFoundError):
                    name = f"{INCIDENTS_FILE}{suffix}"
                    shutil.copyfile(path.with_name(name), Path(directory, name))
        except OSError as error:
            _log.warning("cannot copy %s (%s); evaluating the spans again", path, error)
            return None
        return Path(directory, INCIDENTS_FILE)
