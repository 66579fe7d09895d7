"""Requests that wait to be sent, on disk."""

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
"""The version of the file's format."""

_SCHEMA: Final = """
create table request(
    id integer primary key autoincrement, span_count int not null, body blob not null
);
"""

_INSERT: Final = "insert into request(span_count, body) values(?, ?)"


@dataclass(frozen=True, slots=True)
class Waiting:
    """A request in the file."""

    id: int
    span_count: int
    size_bytes: int


@final
class QueueFile:
    """The file. Safe for threads.

    What was added is on disk. What was removed may be there again after the machine has
    died.
    """

    def __init__(self, path: Path, free: FreeBytes = free_bytes) -> None:
        """Open the file at `path`, or create it.

        Raises:
            StoreCorruptError: It is none of ours, or one of a newer version.
            StoreUnavailableError: It cannot be read or written.
        """
        # It shrinks when an outage is over.
        self._file = RequestFile(path, _SCHEMA, FORMAT, free=free, is_shrinking=True)
        self._unneeded: set[int] = set()
        """Requests to forget, as soon as the disk lets us."""

    def totals(self) -> tuple[int, Waiting]:
        """Return how many requests there are, the last one's number, and their sums."""
        count, *sums = self._file.read(
            lambda db: db.execute(
                "select count(*), ifnull(max(id), 0), ifnull(sum(span_count), 0), "
                "ifnull(sum(length(body)), 0) from request"
            ).fetchone()
        )
        return count, Waiting(*sums)

    def waiting(self, after: int, limit: int) -> list[Waiting]:
        """Return the first requests whose numbers are above `after`."""
        rows = self._file.read(
            lambda db: db.execute(
                "select id, span_count, length(body) from request where id > ? "
                "order by id limit ?",
                (after, limit),
            ).fetchall()
        )
        return [Waiting(*row) for row in rows]

    def add(self, requests: Sequence[tuple[int, bytes]]) -> list[Waiting]:
        """Keep requests, each with its number of spans: all of them or none."""
        return self._file.write(
            lambda db: [
                Waiting(
                    int(db.execute(_INSERT, one).lastrowid or 0), one[0], len(one[1])
                )
                for one in requests
            ],
            added_bytes=sum(len(body) for _, body in requests),
        )

    def bodies(self, requests: Sequence[Waiting]) -> list[bytes]:
        """Return the bytes of requests."""
        query = "select body from request where id=?"
        return self._file.read(
            lambda db: [db.execute(query, (one.id,)).fetchone()[0] for one in requests]
        )

    def remove(self, requests: Sequence[Waiting]) -> None:
        """Forget requests, and those that could not be forgotten before."""
        self._unneeded.update([one.id for one in requests])
        # One by one: on a full disk, there may be no room for the log of all of them.
        for number in tuple(self._unneeded):
            self._file.write(
                partial(_delete, number=number),
                is_flushed=False,
            )
            self._unneeded.discard(number)

    def close(self) -> None:
        """Close the file."""
        if self._unneeded:
            with suppress(StoreError):
                self.remove(())
        self._file.close()


def _delete(db: sqlite3.Connection, *, number: int) -> None:
    db.execute("delete from request where id=?", (number,))
