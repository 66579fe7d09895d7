"""SQLite spool for pending requests and sampling decisions."""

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
    extract_traces,
    membership_mask,
)
from zerostate.stack.pipelines.request_file import RequestFile
from zerostate.stack.pipelines.span_batch import SpanBatch

FORMAT: Final = 2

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
_FLOAT: Final = np.dtype("<f8")


@dataclass(frozen=True, slots=True)
class SpoolEntry:
    """A serialized request, or several concatenated requests with their `sizes`.

    `columns` is the output of `pack_columns`, or empty if unavailable.
    """

    body: bytes
    sizes: tuple[int, ...] = ()
    columns: bytes = b""

    def requests(self) -> Iterator[bytes]:
        for start, end in pairwise((0, *accumulate(self.sizes or (len(self.body),)))):
            yield self.body[start:end]

    def spans_of(self, traces: AbstractSet[bytes] | None) -> SpanBatch:
        """Return the spans of `traces`, or all spans if it is None."""
        columns = unpack_columns(self.columns, self.body) if self.columns else None
        if columns is not None:
            spans = SpanBatch(columns, np.arange(len(columns)), self.body)
            if traces is None:
                return spans
            return spans.where(membership_mask(traces, spans.trace_ids()))
        if traces is None:
            return SpanBatch(self.body, np.arange(count_spans(self.body)))
        body, count = extract_traces(self.body, traces)
        return SpanBatch(body, np.arange(count))


@dataclass(frozen=True, slots=True, eq=False)
class Decision:
    """The sampling decisions of one round.

    Attributes:
        id: Sequence number.
        last_request: Id of the newest request at the time. Later spans are not covered.
        traces: Trace ids, one byte per column.
        is_kept: Whether each trace is sampled.
        probabilities: The probability with which each sampled trace was kept.
        forwarded_up_to: Id of the last request whose sampled spans were forwarded.
        is_done: Whether all sampled spans were forwarded.
    """

    id: int
    last_request: int
    traces: Numbers
    is_kept: Numbers
    probabilities: Numbers
    forwarded_up_to: int = 0
    is_done: bool = False


@final
class Spool:
    """Thread-safe access to the spool file."""

    def __init__(self, path: Path, free: FreeBytes = free_bytes) -> None:
        """Open or create the spool at `path`.

        Raises:
            StoreCorruptError: The file is not a spool, or has a newer format version.
            StoreUnavailableError: The file cannot be read or written.
        """
        self._file = RequestFile(path, _SCHEMA, FORMAT, free=free, upgrade=_UPGRADE)

    def append(self, requests: Sequence[SpoolEntry]) -> range:
        """Append requests atomically and durably, and return their ids."""
        rows = [
            (request.body, np.array(request.sizes, _SIZE).tobytes(), request.columns)
            for request in requests
        ]

        def insert(db: sqlite3.Connection) -> range:
            db.executemany(_INSERT, rows)
            end: int = db.execute("select max(id) from request").fetchone()[0] + 1
            return range(end - len(rows), end)

        size = sum(len(request.body) + len(request.columns) for request in requests)
        return self._file.write(insert, added_bytes=size)

    def requests(
        self, after: int, last: int, limit: int
    ) -> list[tuple[int, SpoolEntry]]:
        """Return up to `limit` requests with ids in (`after`, `last`]."""
        query = (
            "select id, body, sizes, columns from request where id > ? and id <= ? "
            "order by id limit ?"
        )
        rows = self._read(query, (after, last, limit))
        return [(request_id, _entry_from_row(*row)) for request_id, *row in rows]

    def request(self, request_id: int) -> SpoolEntry:
        query = "select body, sizes, columns from request where id=?"
        [row] = self._read(query, (request_id,))
        return _entry_from_row(*row)

    def last_request(self) -> int:
        """Return the highest request id ever assigned."""
        rows = self._read("select seq from sqlite_sequence where name='request'", ())
        return int(rows[0][0]) if rows else 0

    def decide(self, decision: Decision) -> None:
        """Persist a decision durably."""
        row = (
            decision.id,
            decision.last_request,
            decision.traces.tobytes(),
            decision.is_kept.tobytes()
            + decision.probabilities.astype(_FLOAT).tobytes(),
        )

        def insert(db: sqlite3.Connection) -> None:
            db.execute("insert into decision values(?,?,?,?)", row)
            db.execute("update progress set decision=?, handed_on=0", (decision.id,))

        self._file.write(insert)

    def decisions(self) -> list[Decision]:
        [(current, forwarded_up_to)] = self._read("select * from progress", ())
        return [
            Decision(
                id_,
                last_request,
                np.frombuffer(traces, np.uint8).reshape(-1, _ID_BYTES),
                *_outcomes(is_kept, len(traces) // _ID_BYTES),
                forwarded_up_to if id_ == current else 0,
                is_done=id_ != current,
            )
            for id_, last_request, traces, is_kept in self._read(
                "select * from decision order by id", ()
            )
        ]

    def mark_forwarded(self, request: int) -> None:
        """Record that the last decision's sampled spans were forwarded up to `request`."""
        # Not synced: after a power failure, the spans may be forwarded again.
        self._file.write(
            lambda db: db.execute("update progress set handed_on=?", (request,)),
            sync=False,
        )

    def finish(self, first_request: int, first_decision: int) -> None:
        """Mark the last decision as done, and delete obsolete requests and decisions."""

        def change(db: sqlite3.Connection) -> None:
            db.execute("update progress set decision=0")
            db.execute("delete from request where id < ?", (first_request,))
            db.execute(
                "delete from decision where id < ? and last_request < ?",
                (first_decision, first_request),
            )

        self._file.write(change, sync=False)

    def close(self) -> None:
        self._file.close()

    def _read(self, query: str, values: tuple[int, ...]) -> list[Any]:
        return self._file.read(lambda db: db.execute(query, values).fetchall())


def _outcomes(data: bytes, count: int) -> tuple[Numbers, Numbers]:
    """Decode the per-trace sampled flags and probabilities (1 in entries of older versions)."""
    probabilities = (
        np.frombuffer(data[count:], _FLOAT) if data[count:] else np.ones(count)
    )
    return np.frombuffer(data, bool, count), probabilities


def _entry_from_row(
    body: bytes, sizes: bytes | None, columns: bytes | None
) -> SpoolEntry:
    # Rows from format 1 have neither sizes nor columns.
    lengths = tuple(np.frombuffer(sizes or b"", _SIZE).tolist())
    return SpoolEntry(body, lengths, columns or b"")
