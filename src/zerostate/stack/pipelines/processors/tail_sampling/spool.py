"""Where held spans are on disk: their requests as they came, and what was decided."""

import sqlite3
from collections.abc import Iterator, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from itertools import accumulate, pairwise
from pathlib import Path
from typing import Any, Final, final

import numpy as np

from zerostate.stack.otlp import count_spans
from zerostate.stack.otlp.decode_cache import unpack_columns
from zerostate.stack.otlp.fields import Numbers
from zerostate.stack.pipelines.disk_space import FreeBytes, free_bytes
from zerostate.stack.pipelines.processors.tail_sampling.split_request import (
    are_among,
    cut,
)
from zerostate.stack.pipelines.request_file import RequestFile
from zerostate.stack.pipelines.span_batch import SpanBatch

FORMAT: Final = 2
"""The version of the file's format."""

_SCHEMA: Final = """
create table request(
    id integer primary key autoincrement, body blob not null, sizes blob, columns blob
);
create table decision(
    id integer primary key, last_request int not null, traces blob not null,
    is_kept blob not null
);
create table progress(decision int not null, handed_on int not null);
insert into progress values(0, 0);
"""

_UPGRADE: Final = """
alter table request add column sizes blob;
alter table request add column columns blob;
"""

_INSERT: Final = "insert into request(body, sizes, columns) values(?, ?, ?)"

_ID_BYTES: Final = 16
_SIZE: Final = np.dtype("<u4")


@dataclass(frozen=True, slots=True)
class Held:
    """A request on disk: as one sender sent it, or several as one.

    Attributes:
        body: Its bytes.
        sizes: The lengths of the requests that it is made of.
        columns: What `pack_columns` made of its spans; empty if that is not known.
    """

    body: bytes
    sizes: tuple[int, ...] = ()
    columns: bytes = b""

    def requests(self) -> Iterator[bytes]:
        """Yield the requests that it is made of."""
        for begin, end in pairwise((0, *accumulate(self.sizes or (len(self.body),)))):
            yield self.body[begin:end]

    def spans_of(self, traces: AbstractSet[bytes] | None) -> SpanBatch:
        """Return the spans of some traces that it has, or of all if these are None."""
        columns = unpack_columns(self.columns, self.body) if self.columns else None
        if columns is not None:
            spans = SpanBatch(columns, np.arange(len(columns)), self.body)
            if traces is None:
                return spans
            return spans.where(are_among(traces, spans.trace_ids()))
        if traces is None:
            return SpanBatch(self.body, np.arange(count_spans(self.body)))
        body, count = cut(self.body, traces)
        return SpanBatch(body, np.arange(count))


@dataclass(frozen=True, slots=True, eq=False)
class Decision:
    """What was decided about some traces at one time.

    Attributes:
        id: Its number.
        last_request: The last request that had come. Spans of these traces in later ones
            were not part of it.
        traces: The traces' ids, a byte a column.
        is_kept: For each, whether it is kept.
        handed_on: The last request whose kept spans have been handed on.
        is_done: Whether all have.
    """

    id: int
    last_request: int
    traces: Numbers
    is_kept: Numbers
    handed_on: int = 0
    is_done: bool = False


@final
class Spool:
    """The file. Safe for threads."""

    def __init__(self, path: Path, free: FreeBytes = free_bytes) -> None:
        """Open the spool at `path`, or create it.

        Raises:
            StoreCorruptError: It is none, or one of a newer version.
            StoreUnavailableError: It cannot be read or written.
        """
        self._file = RequestFile(path, _SCHEMA, FORMAT, free=free, upgrade=_UPGRADE)

    def append(self, requests: Sequence[Held]) -> range:
        """Keep requests, all or none, and return their numbers once they are on disk."""
        rows = [
            (one.body, np.array(one.sizes, _SIZE).tobytes(), one.columns)
            for one in requests
        ]

        def insert(db: sqlite3.Connection) -> range:
            db.executemany(_INSERT, rows)
            end: int = db.execute("select max(id) from request").fetchone()[0] + 1
            return range(end - len(rows), end)

        size = sum(len(one.body) + len(one.columns) for one in requests)
        return self._file.write(insert, added_bytes=size)

    def requests(self, after: int, last: int, limit: int) -> list[tuple[int, Held]]:
        """Return the first requests with numbers above `after`, up to `last`."""
        query = (
            "select id, body, sizes, columns from request where id > ? and id <= ? "
            "order by id limit ?"
        )
        rows = self._read(query, (after, last, limit))
        return [(number, _held(*row)) for number, *row in rows]

    def request(self, number: int) -> Held:
        """Return a request."""
        query = "select body, sizes, columns from request where id=?"
        [row] = self._read(query, (number,))
        return _held(*row)

    def last_request(self) -> int:
        """Return the number of the last request that ever came."""
        rows = self._read("select seq from sqlite_sequence where name='request'", ())
        return int(rows[0][0]) if rows else 0

    def decide(self, decision: Decision) -> None:
        """Keep what was decided; it is on disk afterwards."""
        row = (
            decision.id,
            decision.last_request,
            decision.traces.tobytes(),
            decision.is_kept.tobytes(),
        )

        def insert(db: sqlite3.Connection) -> None:
            db.execute("insert into decision values(?,?,?,?)", row)
            db.execute("update progress set decision=?, handed_on=0", (decision.id,))

        self._file.write(insert)

    def decisions(self) -> list[Decision]:
        """Return what was decided, in order."""
        [(current, handed_on)] = self._read("select * from progress", ())
        return [
            Decision(
                id_,
                last_request,
                np.frombuffer(traces, np.uint8).reshape(-1, _ID_BYTES),
                np.frombuffer(is_kept, bool),
                handed_on if id_ == current else 0,
                is_done=id_ != current,
            )
            for id_, last_request, traces, is_kept in self._read(
                "select * from decision order by id", ()
            )
        ]

    def hand_on(self, request: int) -> None:
        """Note that the kept spans of the last decision up to a request are handed on."""
        # If the machine dies, it may not be on disk, and they are handed on again.
        self._file.write(
            lambda db: db.execute("update progress set handed_on=?", (request,)),
            is_flushed=False,
        )

    def finish(self, first_request: int, first_decision: int) -> None:
        """Note that the last decision was carried out, and forget what is needed no more.

        Args:
            first_request: The first request that is still needed.
            first_decision: The first decision that shall be remembered.
        """

        def change(db: sqlite3.Connection) -> None:
            db.execute("update progress set decision=0")
            db.execute("delete from request where id < ?", (first_request,))
            db.execute(
                "delete from decision where id < ? and last_request < ?",
                (first_decision, first_request),
            )

        self._file.write(change, is_flushed=False)

    def close(self) -> None:
        """Close the file."""
        self._file.close()

    def _read(self, query: str, values: tuple[int, ...]) -> list[Any]:
        return self._file.read(lambda db: db.execute(query, values).fetchall())


def _held(body: bytes, sizes: bytes | None, columns: bytes | None) -> Held:
    # Earlier versions had neither.
    lengths = tuple(np.frombuffer(sizes or b"", _SIZE).tolist())
    return Held(body, lengths, columns or b"")
