"""Free-space checks for on-disk queues and spools.

Queues and spools must not fill the disk, because SQLite needs write-ahead log space
even to delete rows.
"""

import shutil
import sqlite3
from collections.abc import Callable
from pathlib import Path
from typing import Final, final

from zerostate.errors import StoreUnavailableError

RESERVE_BYTES: Final = 64 * 1024 * 1024
"""Free space reserved for SQLite's write-ahead log and for the store to ingest the backlog."""

_CHECKPOINT_BYTES: Final = RESERVE_BYTES // 4
"""WAL size that triggers a checkpoint, which grows the database by the same amount."""

FreeBytes = Callable[[Path], int]


def free_bytes(directory: Path) -> int:
    return shutil.disk_usage(directory).free


@final
class DiskSpaceGuard:
    """Free-space guard for one database. Callers must hold the lock on its connection."""

    def __init__(self, path: Path, db: sqlite3.Connection, free: FreeBytes) -> None:
        self._directory = path.parent
        self._db = db
        self._free = free
        [self._page_bytes] = db.execute("pragma page_size").fetchone()
        db.execute(f"pragma wal_autocheckpoint={_CHECKPOINT_BYTES // self._page_bytes}")

    def require(self, size_bytes: int) -> None:
        """Raise StoreUnavailableError unless `size_bytes` fit without using the reserve."""
        [unused_pages] = self._db.execute("pragma freelist_count").fetchone()
        available_bytes = self._free(self._directory) + unused_pages * self._page_bytes
        if available_bytes < size_bytes + RESERVE_BYTES:
            raise StoreUnavailableError(
                f"less than {RESERVE_BYTES >> 20} MiB free on the disk of "
                f"{self._directory}; free some space"
            )
