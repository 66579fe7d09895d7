"""SQLite storage for an exporter's persistent sending queue."""

import sqlite3
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final, final

from zerostate.errors import StoreError
from zerostate.stack.pipelines.disk_space import FreeBytes, free_bytes
from zerostate.stack.pipelines.request_file import RequestFile

FORMAT: Final = 1

_SCHEMA: Final = """
create table request(
    id integer primary key autoincrement, span_count int not null, body blob not null
);
"""

_INSERT: Final = "insert into request(span_count, body) values(?, ?)"


@dataclass(frozen=True, slots=True)
class QueuedRequest:
    id: int
    span_count: int
    size_bytes: int


@final
class QueueFile:
    """Thread-safe persistent queue of serialized requests.

    Additions are durable. Removals are not synced, so removed requests may reappear
    after a power failure.
    """

    def __init__(self, path: Path, free: FreeBytes = free_bytes) -> None:
        """Open or create the queue at `path`.

        Raises:
            StoreCorruptError: The file is not a queue, or has a newer format version.
            StoreUnavailableError: The file cannot be read or written.
        """
        # Shrink the file after a backlog drains.
        self._file = RequestFile(path, _SCHEMA, FORMAT, free=free, auto_vacuum=True)
        self._pending_deletes: set[int] = set()
        """Ids of requests whose deletion is pending or has failed."""

    def totals(self) -> tuple[int, QueuedRequest]:
        """Return the request count and a summary: highest id, total spans and total bytes."""
        count, *sums = self._file.read(
            lambda db: db.execute(
                "select count(*), ifnull(max(id), 0), ifnull(sum(span_count), 0), "
                "ifnull(sum(length(body)), 0) from request"
            ).fetchone()
        )
        return count, QueuedRequest(*sums)

    def waiting(self, after: int, limit: int) -> list[QueuedRequest]:
        """Return up to `limit` requests with ids above `after`, in order."""
        rows = self._file.read(
            lambda db: db.execute(
                "select id, span_count, length(body) from request where id > ? "
                "order by id limit ?",
                (after, limit),
            ).fetchall()
        )
        return [QueuedRequest(*row) for row in rows]

    def add(self, requests: Sequence[tuple[int, bytes]]) -> list[QueuedRequest]:
        """Atomically append ``(span_count, body)`` pairs."""
        return self._file.write(
            lambda db: [
                QueuedRequest(
                    int(db.execute(_INSERT, request).lastrowid or 0),
                    request[0],
                    len(request[1]),
                )
                for request in requests
            ],
            added_bytes=sum(len(body) for _, body in requests),
        )

    def bodies(self, requests: Sequence[QueuedRequest]) -> list[bytes]:
        query = "select body from request where id=?"
        return self._file.read(
            lambda db: [
                db.execute(query, (request.id,)).fetchone()[0] for request in requests
            ]
        )

    def remove(self, requests: Sequence[QueuedRequest]) -> None:
        """Delete `requests` and retry earlier failed deletions."""
        self._pending_deletes.update([request.id for request in requests])
        # One transaction each, because a full disk may have no space for a larger WAL.
        for request_id in tuple(self._pending_deletes):
            self._file.write(
                partial(_delete, request_id=request_id),
                sync=False,
            )
            self._pending_deletes.discard(request_id)

    def close(self) -> None:
        """Retry pending deletions and close the file."""
        if self._pending_deletes:
            with suppress(StoreError):
                self.remove(())
        self._file.close()


def _delete(db: sqlite3.Connection, *, request_id: int) -> None:
    db.execute("delete from request where id=?", (request_id,))
