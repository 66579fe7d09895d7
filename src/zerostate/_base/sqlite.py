"""Opening and migration of SQLite databases.

``PRAGMA user_version`` holds the schema version.
"""

import os
import sqlite3
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from zerostate._base.files import ensure_private, publish, write_new
from zerostate._base.platform.files import make_private_directory, remove
from zerostate.errors import (
    ConfigError,
    InternalError,
    StoreCorruptError,
    StoreLockedError,
    StoreUnavailableError,
    ZeroStateError,
)

MAX_BACKUPS: Final = 8
"""Maximum number of backups per schema version. Interrupted migrations and restores add
more than one, and repeated failures must not fill the disk."""

DISK_ERRORS: Final = frozenset({sqlite3.SQLITE_FULL, sqlite3.SQLITE_IOERR})
"""A full disk causes SQLITE_IOERR when a file cannot be extended."""

LOG_PAGES: Final = 8192
"""WAL checkpoint threshold, in 4 KiB pages. A checkpoint syncs twice and rewrites each
page, so a small WAL is expensive. Replaying 32 MiB takes well under a second."""


@dataclass(frozen=True, slots=True)
class Schema:
    name: str
    """The name of the database in error messages."""

    migrations: tuple[tuple[str, ...], ...]
    """Statements that turn an empty file into version 1, version 1 into 2, and so on."""

    @property
    def version(self) -> int:
        """The latest version; a database with a higher one is rejected."""
        return len(self.migrations)


@contextmanager
def opening(
    target: Path | str,
    *statements: str,
    lock_wait_s: float = 5.0,
    factory: type[sqlite3.Connection] = sqlite3.Connection,
) -> Iterator[sqlite3.Connection]:
    """Connect to a path, or a URI given as a string, and execute `statements`.

    The connection is in autocommit mode, and stays open unless the block raises.
    """
    connection = sqlite3.connect(
        target,
        timeout=lock_wait_s,
        isolation_level=None,
        check_same_thread=False,
        uri=isinstance(target, str),
        factory=factory,
    )
    try:
        # On macOS, fsync does not flush the cache of the drive. Other systems ignore this.
        connection.executescript(";".join(("PRAGMA fullfsync = ON", *statements)))
        yield connection
    except BaseException:
        connection.close()
        raise


def open_store(
    path: Path,
    version: int,
    upgrade: Callable[[sqlite3.Connection, int], str],
    *,
    first: Sequence[str] = (),
    pragmas: Sequence[str] = (),
    lock_wait_s: float = 5.0,
    remedy: str = "upgrade zerostate",
) -> sqlite3.Connection:
    """Open or create a database of the stack, and upgrade it without a backup.

    `first` runs before the stored version is read; `pragmas` run only if it is supported.
    `upgrade` receives that version (0 for a new file) and returns the SQL that is missing.
    Callers translate `sqlite3.Error`, because the remedy depends on the file.
    """
    with opening(path, *first, lock_wait_s=lock_wait_s) as db:
        ((stored,),) = db.execute("PRAGMA user_version")
        require_supported(path, stored, version, remedy)
        db.executescript(";".join(pragmas))
        if script := upgrade(db, stored):
            db.executescript(f"BEGIN;{script};PRAGMA user_version = {version};COMMIT")
    return db


def require_supported(path: Path, stored: int, supported: int, remedy: str) -> None:
    """Raise `StoreCorruptError` if the format of the database at `path` is too new."""
    if stored > supported:
        raise StoreCorruptError(
            f"{path} was written by a newer version of zerostate (format {stored}, "
            f"supported: up to {supported}); {remedy}"
        )


def open_database(
    path: Path, schema: Schema, *, lock_wait_s: float = 0.0
) -> sqlite3.Connection:
    """Open or create a database, lock it, and migrate it to the latest version.

    The lock is held until the connection is closed. The database and its WAL have mode
    0600, and commits are durable (``synchronous=FULL``). A migration runs in one
    transaction, after the file is copied to ``<file>.v<version>.bak`` (numbered if that
    exists), which can be restored for a downgrade.

    Args:
        path: The database file; its directory must exist.
        schema: The expected schema.
        lock_wait_s: How long to wait for another process to release the lock.

    Raises:
        ConfigError: The database has a newer schema, or already has `MAX_BACKUPS`
            backups. It is left unchanged.
        StoreLockedError: Another process has the database open.
        StoreCorruptError: The file is corrupt or is not a database.
        StoreUnavailableError: An I/O error occurred.
    """
    ensure_private(path, "-wal", "-shm")
    pragmas = (
        # Set before the first read, so that WAL mode needs no shared memory.
        "PRAGMA locking_mode = EXCLUSIVE",
        "PRAGMA journal_mode = WAL",
        "PRAGMA synchronous = FULL",
        "PRAGMA foreign_keys = ON",
        f"PRAGMA wal_autocheckpoint = {LOG_PAGES}",
    )
    with (
        translate_errors(schema.name, path),
        opening(path, *pragmas, lock_wait_s=lock_wait_s) as connection,
    ):
        _migrate(connection, path, schema)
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
    # Windows always has one.
    if os.name == "nt" or any(
        os.access(path, os.W_OK | os.X_OK) for path in candidates
    ):
        return
    literal = str(fallback).replace("'", "''")
    # An unusable directory is reported, with a remedy, when a database in it is opened.
    with suppress(OSError, sqlite3.Error), closing(sqlite3.connect(":memory:")) as db:
        make_private_directory(fallback)
        db.execute(f"PRAGMA temp_store_directory = '{literal}'")


@contextmanager
def transaction(connection: sqlite3.Connection) -> Iterator[None]:
    """Run the block in a transaction, and roll back if it raises."""
    connection.execute("BEGIN IMMEDIATE")
    try:
        yield
        connection.execute("COMMIT")
    except BaseException:
        if connection.in_transaction:
            connection.execute("ROLLBACK")
        raise


@contextmanager
def translate_errors(name: str, path: Path | None = None) -> Iterator[None]:
    """Translate SQLite errors to `ZeroStateError`, prefixed with `path` and `name`."""
    try:
        yield
    except sqlite3.Error as exc:
        raise translate_error(exc, f"{path}: {name}" if path else name) from exc


def translate_error(exc: sqlite3.Error, where: str) -> ZeroStateError:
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
            f"{where}: database is corrupt: {exc}; restore a backup, or move the file "
            "away to start from scratch"
        )
    return StoreUnavailableError(f"{where}: {exc}")


def _migrate(connection: sqlite3.Connection, path: Path, schema: Schema) -> None:
    # Reading takes the lock, so nothing can write between backup and migration.
    version = _version(connection)
    if version > schema.version:
        raise ConfigError(
            f"{path}: written by a newer ZeroState (schema {version}; supported: up to "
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
    # The earliest databases did not set user_version.
    return int(version) or min(int(tables), 1)


def _back_up(connection: sqlite3.Connection, path: Path, version: int) -> None:
    copy = _unused_backup_path(path, version)
    draft = copy.with_name(f".{copy.name}.part")
    try:
        remove(draft)
        write_new(draft, b"")
        with closing(sqlite3.connect(draft, isolation_level=None)) as target:
            connection.backup(target)
        publish(draft, copy)
        remove(draft)
    except OSError as exc:
        raise StoreUnavailableError(
            f"{path}: cannot create a backup before migrating: {exc.strerror}; "
            "the database is unchanged"
        ) from exc


def _unused_backup_path(path: Path, version: int) -> Path:
    first = f"{path.name}.v{version}.bak"
    names = [first, *(f"{first}.{number}" for number in range(2, MAX_BACKUPS + 1))]
    for name in names:
        if not os.path.lexists(path.with_name(name)):
            return path.with_name(name)
    raise ConfigError(
        f"{path}: {MAX_BACKUPS} backups of schema {version} already exist "
        f"({first} …); move the one you need elsewhere and delete the others"
    )
