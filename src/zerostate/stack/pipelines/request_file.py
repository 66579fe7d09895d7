"""Requests that a component keeps on disk, in an SQLite file."""

import sqlite3
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from threading import Lock
from typing import Final, TypeVar, final

from zerostate._base.files import touch_private
from zerostate._base.sqlite import transaction
from zerostate.errors import StoreCorruptError, StoreUnavailableError
from zerostate.stack.pipelines.disk_space import DiskRoom, FreeBytes

_PAGE_BYTES: Final = 65_536
"""Large, because requests are."""

_Result = TypeVar("_Result")


@final
class RequestFile:
    """The file. Safe for threads.

    All methods raise StoreUnavailableError if the disk fails, and StoreCorruptError if the
    file is damaged.
    """

    def __init__(
        self,
        path: Path,
        schema: str,
        version: int,
        *,
        free: FreeBytes,
        upgrade: str = "",
        is_shrinking: bool = False,
    ) -> None:
        """Open the file at `path`, or create it.

        Args:
            path: The file; its directory is created too.
            schema: Statements that create its tables.
            version: The version of the schema.
            free: Returns the free space of the disk.
            upgrade: Statements that make that of the tables of any earlier version.
            is_shrinking: Whether the file gets smaller when requests are deleted.

        Raises:
            StoreCorruptError: It is something else, or a newer version wrote it.
            StoreUnavailableError: It cannot be read or written.
        """
        self._path = path
        self._lock = Lock()
        try:
            path.parent.mkdir(parents=True, exist_ok=True)
            touch_private(path)
        except OSError as error:
            raise StoreUnavailableError(
                f"{path} cannot be opened: {error.strerror}"
            ) from error
        with self._mapped():
            self._db = sqlite3.connect(
                path, isolation_level=None, check_same_thread=False
            )
            self._db.execute(f"pragma page_size={_PAGE_BYTES}")
            if is_shrinking:
                self._db.execute("pragma auto_vacuum=full")
            [found] = self._db.execute("pragma user_version").fetchone()
            if found > version:
                self._db.close()
                raise StoreCorruptError(
                    f"{path} was written by a newer version of zerostate (format "
                    f"{found}, this one knows {version}): update zerostate"
                )
            self._db.execute("pragma journal_mode=wal")
            self._db.execute("pragma secure_delete=fast")
            self._room = DiskRoom(path, self._db, free)
            if found < version:
                change = upgrade if found else schema
                self._db.executescript(
                    f"begin;{change}pragma user_version={version};commit;"
                )

    def read(self, work: Callable[[sqlite3.Connection], _Result]) -> _Result:
        """Return the result of `work`, which changes nothing."""
        with self._lock, self._mapped():
            return work(self._db)

    def write(
        self,
        work: Callable[[sqlite3.Connection], _Result],
        *,
        added_bytes: int = 0,
        is_flushed: bool = True,
    ) -> _Result:
        """Return the result of `work`, all of whose changes are kept, or none.

        Args:
            work: Changes the file.
            added_bytes: About how much it adds, for which there must be room.
            is_flushed: Whether the changes are on disk afterwards. If not, they may be
                lost if the machine fails, but not if the process does.
        """
        with self._lock, self._mapped():
            if added_bytes:
                self._room.require(added_bytes)
            self._db.execute(f"pragma synchronous={'full' if is_flushed else 'normal'}")
            with transaction(self._db):
                return work(self._db)

    def close(self) -> None:
        """Close the file."""
        with self._lock, self._mapped():
            self._db.close()

    @contextmanager
    def _mapped(self) -> Iterator[None]:
        try:
            yield
        except sqlite3.OperationalError as error:
            raise StoreUnavailableError(
                f"{self._path} cannot be used: {error}"
            ) from error
        except sqlite3.Error as error:
            raise StoreCorruptError(
                f"{self._path} is damaged: {error}; move it away to go on without the "
                "spans that it holds"
            ) from error
