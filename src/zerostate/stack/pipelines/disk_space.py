"""Room on the disk for requests that wait there.

They must not fill it: a database needs room for its log before it can forget anything.
"""

import shutil
import sqlite3
from collections.abc import Callable
from pathlib import Path
from typing import Final, final

from zerostate.errors import StoreUnavailableError

RESERVE_BYTES: Final = 64 * 1024 * 1024
"""Free space that is left: for the log of the database, and for the store that is to take
what waited."""

_LOG_BYTES: Final = RESERVE_BYTES // 4
"""Size from which the log is copied into the database, which grows by that."""

FreeBytes = Callable[[Path], int]
"""Returns the free space of the disk that a directory is on."""


def free_bytes(directory: Path) -> int:
    """See `FreeBytes`."""
    return shutil.disk_usage(directory).free


@final
class DiskRoom:
    """The room that a database has. For whoever may use its connection."""

    def __init__(self, path: Path, db: sqlite3.Connection, free: FreeBytes) -> None:
        """Look after the database `db` at `path`."""
        self._directory = path.parent
        self._db = db
        self._free = free
        [self._page_bytes] = db.execute("pragma page_size").fetchone()
        db.execute(f"pragma wal_autocheckpoint={_LOG_BYTES // self._page_bytes}")

    def require(self, size_bytes: int) -> None:
        """Make sure that there is room for so much more.

        Raises:
            StoreUnavailableError: There is not.
        """
        [unused_pages] = self._db.execute("pragma freelist_count").fetchone()
        room_bytes = self._free(self._directory) + unused_pages * self._page_bytes
        if room_bytes < size_bytes + RESERVE_BYTES:
            raise StoreUnavailableError(
                f"the disk of {self._directory} has less than {RESERVE_BYTES >> 20} MiB "
                "free; make room on it"
            )
