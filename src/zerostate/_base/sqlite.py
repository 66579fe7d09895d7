"""SQLite files that belong to one process: locked, durable and migrated when opened.

``PRAGMA user_version`` is the version of a file's schema.
"""

import os
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from zerostate._base.files import keep_private, publish, write_new
from zerostate.errors import (
    ConfigError,
    InternalError,
    StoreCorruptError,
    StoreLockedError,
    StoreUnavailableError,
    ZeroStateError,
)

MAX_BACKUPS: Final = 8
"""Backups kept of one version of a file. There is more than one only if a migration was
interrupted or the file was restored; repeated failures must not fill the disk."""

LOG_PAGES: Final = 8192
"""Size of the write-ahead log, in pages of 4 KiB, at which it is checkpointed. This syncs
twice and rewrites each page, so small logs cost more than they save. After a crash,
32 MiB are replayed in well under a second."""


@dataclass(frozen=True, slots=True)
class Schema:
    """The schema of one kind of file, with its migrations."""

    name: str
    """What the file is called in errors."""

    migrations: tuple[tuple[str, ...], ...]
    """Statements that turn an empty file into version 1, version 1 into 2, and so on."""

    @property
    def version(self) -> int:
        """The newest version; files with a higher one are refused."""
        return len(self.migrations)


def open_database(
    path: Path, schema: Schema, *, lock_wait_s: float = 0.0
) -> sqlite3.Connection:
    """Open the file at `path`, migrate it to the newest version and lock it.

    The file is created if it does not exist, and stays locked until the connection is
    closed. Only its owner has access to it and its log (mode 0600). A commit is on disk
    when it returns (``synchronous=FULL``). A migration is one transaction. Before it,
    the file is copied to ``<file>.v<version>.bak`` (with a number if that exists), which
    can take its place again for an older program.

    Args:
        path: The file; its directory must exist.
        schema: Its schema.
        lock_wait_s: How long to wait for another process to release it, in seconds.

    Raises:
        ConfigError: A newer version of this program wrote it, or it has `MAX_BACKUPS`
            backups already. It is unchanged.
        StoreLockedError: Another process has it open.
        StoreCorruptError: It is not a database, or damaged.
        StoreUnavailableError: The disk failed.
    """
    keep_private(path, "-wal", "-shm")
    with mapped_errors(schema.name, path):
        connection = sqlite3.connect(
            path, timeout=lock_wait_s, isolation_level=None, check_same_thread=False
        )
        try:
            # The mode before the first read: with it, WAL needs no shared memory.
            connection.execute("PRAGMA locking_mode = EXCLUSIVE")
            connection.execute("PRAGMA journal_mode = WAL")
            connection.execute("PRAGMA synchronous = FULL")
            connection.execute("PRAGMA foreign_keys = ON")
            connection.execute(f"PRAGMA wal_autocheckpoint = {LOG_PAGES}")
            _migrate(connection, path, schema)
        except BaseException:
            connection.close()
            raise
    return connection


def ensure_temporary_directory(fallback: Path) -> None:
    """Make SQLite use `fallback` for temporary files if the system has no directory for them.

    On a read-only root, VACUUM and large sorts otherwise fail with "disk I/O error". The
    system's directory is preferred because it still has space when the data disk is full.
    The setting is process-wide: call this before any database is opened.
    """
    # SQLite's own search order, without its last resort, the working directory.
    variables = (os.environ.get(name, "") for name in ("SQLITE_TMPDIR", "TMPDIR"))
    candidates = (*variables, "/var/tmp", "/usr/tmp", "/tmp")  # noqa: S108  # only probed
    if any(os.access(path, os.W_OK | os.X_OK) for path in candidates):
        return
    literal = str(fallback).replace("'", "''")
    # An unusable directory is reported, with a remedy, when a database in it is opened.
    with suppress(OSError, sqlite3.Error), closing(sqlite3.connect(":memory:")) as db:
        fallback.mkdir(mode=0o700, parents=True, exist_ok=True)
        db.execute(f"PRAGMA temp_store_directory = '{literal}'")


@contextmanager
def transaction(connection: sqlite3.Connection) -> Iterator[None]:
    """Commit what the block writes, or nothing if it raises."""
    connection.execute("BEGIN IMMEDIATE")
    try:
        yield
        connection.execute("COMMIT")
    except BaseException:
        if connection.in_transaction:
            connection.execute("ROLLBACK")
        raise


@contextmanager
def mapped_errors(name: str, path: Path | None = None) -> Iterator[None]:
    """Convert SQLite's errors into ours, which call the file `name`."""
    try:
        yield
    except sqlite3.Error as exc:
        raise mapped(exc, f"{path}: {name}" if path else name) from exc


def mapped(exc: sqlite3.Error, where: str) -> ZeroStateError:
    """Convert an error of SQLite into ours."""
    code = getattr(exc, "sqlite_errorcode", 0) & 0xFF
    if code in {sqlite3.SQLITE_BUSY, sqlite3.SQLITE_LOCKED}:
        return StoreLockedError(
            f"{where}: another process has it open; stop it, or use another data "
            "directory"
        )
    if code == sqlite3.SQLITE_CONSTRAINT:
        return InternalError(f"{where}: {exc}")
    if code in {sqlite3.SQLITE_NOTADB, sqlite3.SQLITE_CORRUPT}:
        return StoreCorruptError(
            f"{where}: not what was written: {exc}; put a backup in its place, or move "
            "it away to begin anew"
        )
    return StoreUnavailableError(f"{where}: {exc}")


def _migrate(connection: sqlite3.Connection, path: Path, schema: Schema) -> None:
    # Reading takes the lock, so nobody writes between the backup and the migration.
    version = _version(connection)
    if version > schema.version:
        raise ConfigError(
            f"{path}: written by a newer ZeroState (schema {version}; this one knows "
            f"{schema.version}); use that version, or another data directory"
        )
    if version == schema.version:
        return
    if version:
        _back_up(connection, path, version)
    with transaction(connection):
        for statements in schema.migrations[version:]:
            for statement in statements:
                connection.execute(statement)
        connection.execute(f"PRAGMA user_version = {schema.version}")


def _version(connection: sqlite3.Connection) -> int:
    ((version,),) = connection.execute("PRAGMA user_version")
    ((tables,),) = connection.execute("SELECT count(*) FROM sqlite_schema")
    # The first files had no version there.
    return int(version) or min(int(tables), 1)


def _back_up(connection: sqlite3.Connection, path: Path, version: int) -> None:
    copy = _free_name(path, version)
    draft = copy.with_name(f".{copy.name}.part")
    try:
        draft.unlink(missing_ok=True)
        write_new(draft, b"")
        with closing(sqlite3.connect(draft, isolation_level=None)) as target:
            connection.backup(target)
        publish(draft, copy)
        draft.unlink()
    except OSError as exc:
        raise StoreUnavailableError(
            f"{path}: no backup could be made before the migration, so nothing was "
            f"changed: {exc.strerror}"
        ) from exc


def _free_name(path: Path, version: int) -> Path:
    first = f"{path.name}.v{version}.bak"
    names = [first, *(f"{first}.{number}" for number in range(2, MAX_BACKUPS + 1))]
    for name in names:
        if not os.path.lexists(path.with_name(name)):
            return path.with_name(name)
    raise ConfigError(
        f"{path}: {MAX_BACKUPS} backups of schema {version} lie beside it "
        f"({first} …); keep the one you need elsewhere and remove the others"
    )
