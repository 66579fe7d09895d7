"""The ids of spans in many traces at once: which spans share one, and whom it means."""

import secrets
from dataclasses import dataclass
from typing import Final, Self, TypeAlias

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from zerostate.stack.otlp import SpanKind
from zerostate.stack.otlp.model import SPAN_ID_BYTES, TRACE_ID_BYTES
from zerostate.units import NS_PER_US

Mask: TypeAlias = npt.NDArray[np.bool_]
Numbers: TypeAlias = npt.NDArray[np.int64]
Ids: TypeAlias = npt.NDArray[np.uint64]

NONE: Final = -1
"""Stands for no row, no parent and no set."""

_SPREAD: Final = np.uint64(0x1E3779B97F4A7C15)
"""Any large odd number: its products with small ones differ in all bits."""

_PLACES: Final = 3
"""In a table, for each span. With fewer, more of them find theirs taken."""

_HALF: Final = np.uint64(32)


def span_ids(column: pa.ChunkedArray) -> Ids:
    """Return the ids as numbers, 0 where there is none."""
    found = [np.empty(0, np.uint64)]
    for chunk in column.chunks:
        ids = _words(chunk, SPAN_ID_BYTES)
        if chunk.null_count:
            ids = ids * chunk.is_valid().to_numpy(zero_copy_only=False)
        found.append(ids)
    return np.concatenate(found)


def trace_runs(column: pa.ChunkedArray) -> tuple[pa.Array, Numbers]:
    """Return the id and the length of each run of spans of one trace."""
    ids = [np.empty((0, 2), np.uint64)]
    lengths = [np.empty(0, np.int64)]
    for chunk in filter(len, column.chunks):
        halves = _words(chunk, TRACE_ID_BYTES).reshape(-1, 2)
        is_first = np.ones(len(chunk), np.bool_)
        # Two neighbouring booleans are one number.
        is_first[1:] = (halves[1:] != halves[:-1]).view(np.uint16).ravel()
        firsts = np.flatnonzero(is_first)
        ids.append(halves.take(firsts, axis=0))
        lengths.append(np.diff(firsts, append=len(chunk)))
    every = np.concatenate(ids)
    buffers = [None, pa.py_buffer(every)]
    found = pa.Array.from_buffers(pa.binary(TRACE_ID_BYTES), len(every), buffers)
    return found, np.concatenate(lengths)


def _words(ids: pa.Array, size_bytes: int) -> Ids:
    """Return the bytes of ids as numbers; those of a null are anything."""
    try:
        ids = ids.cast(pa.binary(size_bytes))
    except pa.ArrowInvalid:
        # Other programs write to ClickHouse too, and may leave an id empty.
        padded = pc.binary_join_element_wise(
            ids.cast(pa.binary()), bytes(size_bytes), b""
        )
        ids = pc.binary_slice(padded, 0, size_bytes).cast(pa.binary(size_bytes))
    held = np.frombuffer(ids.buffers()[1] or b"", np.uint8)
    return held[ids.offset * size_bytes :][: len(ids) * size_bytes].view(np.uint64)


def repeated(trace: Numbers, ids: Ids) -> Numbers:
    """Return the rows whose id others of their trace have; rarely, there are more."""
    mixed = trace.view(np.uint64) * _SPREAD
    mixed ^= ids
    # Mostly there are none, which a fourth of the work tells.
    if not _is_repeated(np.sort(mixed)).any():
        return np.empty(0, np.int64)
    order = np.argsort(mixed)
    return np.sort(order[_is_repeated(mixed[order])])


def copies(rows: Numbers, trace: Numbers, ids: Ids, table: pa.Table) -> Numbers:
    """Return those of some rows that are copies of others, see `copies.each_once`."""
    starts, kinds = _starts_and_kinds(table, rows)
    key = np.stack((trace[rows], ids[rows].view(np.int64), kinds, starts // NS_PER_US))
    # The most precise start comes first.
    order = np.lexsort((-starts, *key))
    is_copy: Mask = (key[:, order[1:]] == key[:, order[:-1]]).all(axis=0)
    copied: Numbers = rows[order[1:][is_copy]]
    return copied


@dataclass(frozen=True, slots=True)
class SharedIds:
    """Spans of a trace with the same id: see `shared_ids.separate_shared_ids`.

    Attributes:
        unnamed: Rows of those that are nobody's parent: another is meant by their id.
        servers: Rows of servers that have the id of their client.
        clients: For each of these, the row of its client.
    """

    unnamed: Numbers
    servers: Numbers
    clients: Numbers

    @classmethod
    def of(cls, rows: Numbers, trace: Numbers, ids: Ids, table: pa.Table) -> Self:
        """Look at those rows of a table that may share their id."""
        starts, kinds = _starts_and_kinds(table, rows)
        # In each trace, they come as in `matching.collapse`.
        order = np.lexsort((-kinds, starts, ids[rows], trace[rows]))
        rows, kinds = rows[order], kinds[order]
        is_first = np.ones(len(rows), np.bool_)
        is_first[1:] = (np.diff(trace[rows]) != 0) | (np.diff(ids[rows]) != 0)
        number = np.cumsum(is_first) - 1
        has_client = np.zeros(len(rows), np.bool_)
        has_client[number[kinds == SpanKind.CLIENT]] = True
        is_server = (kinds == SpanKind.SERVER) & has_client[number]
        servers, of_servers = rows[is_server], number[is_server]
        others, of_others = rows[~is_server], number[~is_server]
        # Of several servers, the last has the children.
        is_last = np.ones(len(servers), np.bool_)
        is_last[:-1] = np.diff(of_servers) != 0
        named = rows[is_first]
        named[of_servers[is_last]] = servers[is_last]
        return cls(
            unnamed=np.setdiff1d(rows, named),
            servers=servers,
            clients=others[np.searchsorted(of_others, of_servers)],
        )


def rows_by_id(
    trace: Numbers, ids: Ids, rows: Numbers, sought: Ids, of: Numbers
) -> Numbers:
    """Return for each span the row of that with a sought id in its trace, or `NONE`.

    Args:
        trace: The trace of each span.
        ids: The id of each.
        rows: Those that can be found. No two of them share trace and id.
        sought: What each looks for.
        of: The rows that look for something.
    """
    table, begin, size = _table(trace)
    found = np.full(len(trace), NONE)
    while len(rows) and len(of):
        factor = _factor()
        own = _places(ids[rows] * factor, begin[rows], size[rows])
        table[own] = rows
        at = table[_places(sought[of] * factor, begin[of], size[of])]
        is_found = ids[at] == sought[of]
        found[of[is_found]] = at[is_found]
        of = of[~is_found]
        # Of several at one place, the others are looked for again.
        rows = rows[table[own] != rows]
    return np.where(trace[found] == trace, found, NONE)


def groups_by_id(trace: Numbers, ids: Ids, rows: Numbers) -> Numbers:
    """Return for some spans a row, the same for those of a trace with the same id."""
    table, begin, size = _table(trace)
    found = np.full(len(trace), NONE)
    while len(rows):
        own = ids[rows]
        places = _places(own * _factor(), begin[rows], size[rows])
        table[places] = rows
        # The rows of other ids are overwritten in a later round.
        found[rows] = at = table[places]
        rows = rows[ids[at] != own]
    return found


def _table(trace: Numbers) -> tuple[Numbers, Numbers, Ids]:
    """Return a hash table, and for each span where its trace's part begins, and its size.

    What looks for each other is close together there: that is several times as fast as a
    table for all traces.
    """
    sizes = np.bincount(trace) * _PLACES
    begins = np.cumsum(sizes) - sizes
    return np.zeros(sizes.sum(), np.int64), begins[trace], sizes[trace].view(np.uint64)


def _factor() -> np.uint64:
    """Return a factor that nobody can choose ids for which all have one place."""
    return np.uint64(secrets.randbits(64) | 1)


def _places(mixed: Ids, begin: Numbers, size: Ids) -> Numbers:
    """Turn each number of `mixed` into a place in a part of a table."""
    # In place: to get new memory takes longer than to compute.
    mixed >>= _HALF
    mixed *= size
    mixed >>= _HALF
    places = mixed.view(np.int64)
    places += begin
    return places


def _starts_and_kinds(table: pa.Table, rows: Numbers) -> tuple[Numbers, Numbers]:
    starts, kinds = (table[name].to_numpy()[rows] for name in ("start_ns", "kind"))
    return starts.astype(np.int64), kinds.astype(np.int64)


def _is_repeated(ordered: Ids) -> Mask:
    """Return which of some sorted numbers occur more than once."""
    is_next = np.zeros(len(ordered) + 1, np.bool_)
    is_next[1:-1] = ordered[1:] == ordered[:-1]
    return is_next[1:] | is_next[:-1]
