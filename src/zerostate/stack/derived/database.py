"""The SQLite file that holds incidents, their summaries, and the results of other analyses."""

import logging
import shutil
import sqlite3
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from threading import RLock
from typing import Any, Final, TypeVar, final

from zerostate._base.files import ensure_private
from zerostate._base.platform.files import make_private_directory, remove, replace
from zerostate._base.sqlite import (
    DISK_ERRORS,
    open_store,
    transaction,
    translate_errors,
)
from zerostate.errors import StoreCorruptError, StoreUnavailableError
from zerostate.stack.derived.records import (
    FORMAT_VERSION,
    DamagedError,
    decode_record,
    encode_record,
)
from zerostate.stack.derived.salvage import salvage

INCIDENTS_FILE: Final = "incidents.db"
_DRAFT_FILE: Final = f"{INCIDENTS_FILE}.new"

_DAMAGED_FILES: Final = tuple(f"{INCIDENTS_FILE}.damaged-{n}" for n in range(1, 9))
"""The names under which damaged files are kept. Recurring damage must not fill the disk."""

_MAX_COPY_BYTES: Final = 250 * 10**6
"""The memory for a brief copy. The file of 10 million spans takes about 100 MB."""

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

_FEED_TABLES: Final = """
drop table results;
create table digests(
    name text, length int, number int, revision text, sequence int, content blob not null,
    primary key(name, length, number)
);
create table feed(
    minute integer primary key, spans int, errors int, exceptions int,
    arrived int, logged int, expired int, deleted int, changed_s real
);
insert into feed select minute, max(spans, 0) * (not is_pruned), logs, 0, 1, 0, 0, 0, stored_s
    from minutes;
alter table minutes add column is_coarse int default 0;
create table presence_hours(
    hour int, environment text, name text, namespace text, version text,
    revision text, repository text, first_s real, last_s real, requests int,
    minutes blob not null,
    primary key(hour, environment, name, namespace, version, revision, repository)
)
"""

_ERROR_ID_TABLE: Final = """
create table error_ids(
    former text, id text, inherits_state int, primary key(former, id)
) without rowid;
insert into error_ids select distinct id, id, 0 from errors
"""
"""The successors of error groups. A group that predates the table is also listed as its own."""

_MIGRATIONS: Final = (
    *(_INCIDENT_TABLES, _ERROR_TABLES, _RESULT_TABLE),
    *("", "", _FEED_TABLES, _ERROR_ID_TABLE),
)
"""Version 4 has facts in place of sentences, and 5 has changes that holds keep from being
incidents. `records` reads all three. `Presence.upgrade` completes the migration to 6."""

_PRAGMAS: Final = (
    "PRAGMA journal_mode = WAL",
    # A power failure may lose the last rounds, which are then evaluated again.
    "PRAGMA synchronous = NORMAL",
    "PRAGMA secure_delete = ON",
    "PRAGMA journal_size_limit = 4000000",
)

_Value = TypeVar("_Value")

_log: Final = logging.getLogger(__name__)


def damaged_files(directory: Path) -> list[Path]:
    """Return the files that `Database.recover` has set aside."""
    return [directory / name for name in _DAMAGED_FILES if (directory / name).exists()]


@final
class Database:
    """A connection that is opened on first use. Thread-safe, and all methods block.

    Methods raise `DamagedError`, `StoreUnavailableError`, or `StoreCorruptError` for a file
    of a newer version.
    """

    def __init__(self, directory: Path | None, *, is_read_only: bool = False) -> None:
        """Without a directory, nothing is persisted. A read-only one is used as a copy."""
        self._path = directory and directory / INCIDENTS_FILE
        self._directory, self._needs_copy = directory, is_read_only
        self._connection: sqlite3.Connection | None = None
        self._resources = ExitStack()
        self._lock = RLock()
        self._is_closed = self._is_exclusive = False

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

    def records(self, name: str, kind: type[_Value]) -> dict[str, _Value]:
        rows = self.rows("select key, content from facts where kind = ?", name)
        return {key: decode_record(name, content, kind) for key, content in rows}

    def update_records(
        self, name: str, old: dict[str, _Value], new: dict[str, _Value]
    ) -> None:
        """Store the difference between two versions of the records of one kind."""
        removed = [(name, key) for key in old.keys() - new.keys()]
        changed = [
            (name, key, encode_record(name, value))
            for key, value in new.items()
            if value is not old.get(key) and value != old.get(key)
        ]
        if removed or changed:
            with self.transaction():
                self.write("delete from facts where kind = ? and key = ?", removed)
                self.write("replace into facts values (?, ?, ?)", changed)

    def scrub(self) -> None:
        """Remove deleted contents from the write-ahead log, and release their space."""
        with self._connected() as connection:
            # As a single statement, it would release only one page.
            connection.executescript("PRAGMA incremental_vacuum")
            if self._is_exclusive:
                # The disk may have room again, and the lock would exclude backups.
                self._disconnect()
        [(is_busy, _, _)] = self.rows("PRAGMA wal_checkpoint(TRUNCATE)")
        if is_busy:
            raise StoreUnavailableError(f"{self._path} is being read by a backup")

    def rebuild(self) -> None:
        """Rewrite the file, so that nothing remains of deleted rows.

        Despite ``secure_delete``, SQLite leaves stale copies of rows in the unused parts
        of pages when it rebalances a table.
        """
        # Fail early during a backup: each VACUUM would add a copy of the file to the log.
        self.scrub()
        try:
            self.rows("VACUUM")
        finally:
            # A failed attempt would otherwise keep the last space of a full disk.
            self.scrub()

    def size_bytes(self) -> int:
        """Return the size of the file and its write-ahead log, without waiting for a writer."""
        total_bytes = 0
        for suffix in _SUFFIXES[:2] if self._path else ():
            with suppress(OSError):
                total_bytes += Path(f"{self._path}{suffix}").stat().st_size
        return total_bytes

    def in_memory(self) -> "Database":
        """Return a private copy, which can be written even on a full disk."""
        if self.size_bytes() > _MAX_COPY_BYTES:
            raise StoreUnavailableError(
                f"{self._path} is too large to copy into memory"
            )
        copy = Database(None)
        with self._connected() as source, copy._connected() as target:
            source.backup(target)
        return copy

    def recover(self) -> None:
        """Set the damaged file aside, and continue with its readable history in a new one."""
        with self._guarded():
            self._disconnect()
            if (path := self._path) is None:
                return
            names = map(path.with_name, _DAMAGED_FILES)
            kept = next((each for each in names if not each.exists()), None)
            if kept is None:
                raise StoreUnavailableError(
                    f"{path} is damaged again; check the disk, and move "
                    f"{INCIDENTS_FILE}.damaged-* out of the data directory"
                )
            draft = path.with_name(_DRAFT_FILE)
            _remove(draft)
            with closing(_connect(draft)) as target:
                salvage(path, target)
            # The log moves first, so that SQLite never applies it to the new file.
            for suffix in reversed(_SUFFIXES):
                with suppress(FileNotFoundError):
                    replace(Path(f"{path}{suffix}"), Path(f"{kept}{suffix}"))
            replace(draft, path)

    def damaged_files(self) -> list[Path]:
        return damaged_files(self._directory) if self._directory else []

    def remove_damaged_files(self) -> None:
        with self._guarded():
            if self._path:
                for name in _DAMAGED_FILES:
                    _remove(self._path.with_name(name))

    def close(self) -> None:
        with self._lock:
            self._is_closed = True
            self._disconnect()
            self._resources.close()

    def __del__(self) -> None:
        self.close()

    def _disconnect(self) -> None:
        connection, self._connection = self._connection, None
        if connection:
            with suppress(sqlite3.Error):
                connection.close()

    @contextmanager
    def _connected(self) -> Iterator[sqlite3.Connection]:
        with self._guarded():
            self._connection = self._connection or self._open()
            yield self._connection

    @contextmanager
    def _guarded(self) -> Iterator[None]:
        with self._lock:
            if self._is_closed:
                raise StoreUnavailableError("the stack is stopping")
            try:
                with translate_errors("incidents", self._path):
                    yield
            except StoreCorruptError as error:
                if isinstance(error.__cause__, sqlite3.Error):
                    raise DamagedError(f"{self._path}: {error.__cause__}") from error
                raise
            except OSError as error:
                raise StoreUnavailableError(
                    f"cannot access {self._path}: {error.strerror}"
                ) from error

    def _open(self) -> sqlite3.Connection:
        if self._path and self._needs_copy:
            self._path, self._needs_copy = self._copy(self._path), False
        if self._path and (draft := self._path.with_name(_DRAFT_FILE)).exists():
            # A recovery was interrupted. Its draft is complete once the original has moved.
            if not self._path.exists():
                replace(draft, self._path)
            _remove(draft)
        self._is_exclusive = False
        try:
            return _connect(self._path)
        except sqlite3.OperationalError as error:
            if error.sqlite_errorcode & 0xFF not in DISK_ERRORS:
                raise
        # A full disk has no room for the shared memory file, which this mode does not need.
        self._is_exclusive = True
        return _connect(self._path, "PRAGMA locking_mode = EXCLUSIVE")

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


def _connect(path: Path | None, *first: str) -> sqlite3.Connection:
    if path:
        make_private_directory(path.parent)
        ensure_private(path, *_SUFFIXES[1:])
    if not (path and path.exists() and path.stat().st_size):
        # In an existing file, this would be a write.
        first = *first, "PRAGMA auto_vacuum = INCREMENTAL"
    return open_store(
        path or Path(":memory:"),
        FORMAT_VERSION,
        lambda _, stored: ";".join(_MIGRATIONS[stored:]),
        first=first,
        pragmas=_PRAGMAS,
    )


def _remove(path: Path) -> None:
    for suffix in reversed(_SUFFIXES):
        remove(Path(f"{path}{suffix}"))
