"""SQLite wrapper shared by exporter queues and the tail sampling spool."""

import sqlite3
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from threading import Lock
from typing import Final, TypeVar, final

from zerostate._base.files import touch_private
from zerostate._base.sqlite import open_store, transaction
from zerostate.errors import StoreCorruptError, StoreUnavailableError
from zerostate.stack.pipelines.disk_space import DiskSpaceGuard, FreeBytes

_PAGE_BYTES: Final = 65_536

_Result = TypeVar("_Result")


@final
class RequestFile:
    """Thread-safe SQLite database of serialized requests.

    All methods raise StoreUnavailableError on I/O errors and StoreCorruptError if the
    file is corrupt.
    """

    def __init__(
        self,
        path: Path,
        schema: str,
        version: int,
        *,
        free: FreeBytes,
        upgrade: str = "",
        auto_vacuum: bool = False,
    ) -> None:
        """Open or create the database.

        Args:
            path: The file. Missing parent directories are created.
            schema: SQL that creates the tables.
            version: The schema version.
            free: Returns the free disk space.
            upgrade: SQL that migrates any earlier schema to `version`.
            auto_vacuum: Whether to auto-vacuum after deletions.

        Raises:
            StoreCorruptError: The file is not a database, or has a newer format version.
            StoreUnavailableError: The file cannot be read or written.
        """
        self._path = path
        self._lock = Lock()
        try:
            path.parent.mkdir(parents=True, exist_ok=True)
            touch_private(path)
        except OSError as error:
            raise StoreUnavailableError(
                f"cannot open {path}: {error.strerror}"
            ) from error
        scripts = dict.fromkeys(range(version), upgrade) | {0: schema}
        with self._translate_errors():
            self._db = open_store(
                path,
                version,
                lambda _, stored: scripts.get(stored, ""),
                first=[
                    f"pragma page_size={_PAGE_BYTES}",
                    "pragma auto_vacuum=full" if auto_vacuum else "",
                ],
                pragmas=["pragma journal_mode=wal", "pragma secure_delete=fast"],
            )
            self._disk_space = DiskSpaceGuard(path, self._db, free)

    def read(self, work: Callable[[sqlite3.Connection], _Result]) -> _Result:
        with self._lock, self._translate_errors():
            return work(self._db)

    def write(
        self,
        work: Callable[[sqlite3.Connection], _Result],
        *,
        added_bytes: int = 0,
        sync: bool = True,
    ) -> _Result:
        """Run `work` in a transaction and return its result.

        Args:
            work: Modifies the database.
            added_bytes: Approximate growth, which is checked against the free disk space.
            sync: Whether to sync the commit. An unsynced commit survives a
                process crash but not a power failure.
        """
        with self._lock, self._translate_errors():
            if added_bytes:
                self._disk_space.require(added_bytes)
            self._db.execute(f"pragma synchronous={'full' if sync else 'normal'}")
            with transaction(self._db):
                return work(self._db)

    def close(self) -> None:
        with self._lock, self._translate_errors():
            self._db.close()

    @contextmanager
    def _translate_errors(self) -> Iterator[None]:
        try:
            yield
        except sqlite3.OperationalError as error:
            raise StoreUnavailableError(
                f"cannot access {self._path}: {error}"
            ) from error
        except sqlite3.Error as error:
            raise StoreCorruptError(
                f"{self._path} is corrupt: {error}; move it aside to continue without "
                "its spans"
            ) from error
