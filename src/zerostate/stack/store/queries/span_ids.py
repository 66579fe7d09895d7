"""Vectorised span id operations: duplicate detection, parent lookup and grouping."""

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
"""Sentinel for a missing row, parent or spanset."""

MIXER: Final = np.uint64(0x1E3779B97F4A7C15)
"""An arbitrary large odd multiplier that spreads small integers over all 64 bits."""

_SLOTS_PER_SPAN: Final = 3
"""Hash table slots per span. Fewer slots cause more collisions."""

_HALF_BITS: Final = np.uint64(32)


def span_ids(column: pa.ChunkedArray) -> Ids:
    """Convert span ids to 64-bit integers, with 0 for null."""
    chunks = [np.empty(0, np.uint64)]
    for chunk in column.chunks:
        ids = _words(chunk, SPAN_ID_BYTES)
        if chunk.null_count:
            ids = ids * chunk.is_valid().to_numpy(zero_copy_only=False)
        chunks.append(ids)
    return np.concatenate(chunks)


def trace_runs(column: pa.ChunkedArray) -> tuple[pa.Array, Numbers]:
    """Run-length encode a trace id column and return the ids and run lengths."""
    ids = [np.empty((0, 2), np.uint64)]
    lengths = [np.empty(0, np.int64)]
    for chunk in filter(len, column.chunks):
        halves = _words(chunk, TRACE_ID_BYTES).reshape(-1, 2)
        is_first = np.ones(len(chunk), np.bool_)
        # View each pair of booleans as one integer, which is non-zero if either is set.
        is_first[1:] = (halves[1:] != halves[:-1]).view(np.uint16).ravel()
        firsts = np.flatnonzero(is_first)
        ids.append(halves.take(firsts, axis=0))
        lengths.append(np.diff(firsts, append=len(chunk)))
    all_ids = np.concatenate(ids)
    buffers = [None, pa.py_buffer(all_ids)]
    run_ids = pa.Array.from_buffers(pa.binary(TRACE_ID_BYTES), len(all_ids), buffers)
    return run_ids, np.concatenate(lengths)


def _words(ids: pa.Array, size_bytes: int) -> Ids:
    """View binary ids as 64-bit words. The words of null entries are undefined."""
    try:
        ids = ids.cast(pa.binary(size_bytes))
    except pa.ArrowInvalid:
        # Other ClickHouse writers may leave an id empty.
        padded = pc.binary_join_element_wise(
            ids.cast(pa.binary()), bytes(size_bytes), b""
        )
        ids = pc.binary_slice(padded, 0, size_bytes).cast(pa.binary(size_bytes))
    data = np.frombuffer(ids.buffers()[1] or b"", np.uint8)
    return data[ids.offset * size_bytes :][: len(ids) * size_bytes].view(np.uint64)


def colliding_rows(trace: Numbers, ids: Ids) -> Numbers:
    """Return the rows whose id occurs more than once in a trace, with rare false positives."""
    mixed = trace.view(np.uint64) * MIXER
    mixed ^= ids
    # Fast path: duplicates are rare, and a sort costs a quarter of an argsort.
    if not _is_repeated(np.sort(mixed)).any():
        return np.empty(0, np.int64)
    order = np.argsort(mixed)
    return np.sort(order[_is_repeated(mixed[order])])


def duplicate_rows(rows: Numbers, trace: Numbers, ids: Ids, table: pa.Table) -> Numbers:
    """Return the duplicates among `rows` that lose to a more complete copy."""
    starts, kinds = _starts_and_kinds(table, rows)
    key = np.stack((trace[rows], ids[rows].view(np.int64), kinds, starts // NS_PER_US))
    durations = np.maximum(table["duration_ns"].to_numpy()[rows].astype(np.int64), 0)
    # The best copy comes first; see `dedup.completeness`.
    order = np.lexsort((-rows, -durations, -starts, -(durations // NS_PER_US), *key))
    is_copy: Mask = (key[:, order[1:]] == key[:, order[:-1]]).all(axis=0)
    copied: Numbers = rows[order[1:][is_copy]]
    return copied


@dataclass(frozen=True, slots=True)
class SharedIds:
    """Spans that share an id within a trace; see `shared_ids.separate_shared_ids`.

    Attributes:
        unnamed: Rows that cannot be parents, because their id resolves to another row.
        servers: Rows of server spans that share their client's id.
        clients: The client row for each of `servers`.
    """

    unnamed: Numbers
    servers: Numbers
    clients: Numbers

    @classmethod
    def of(cls, rows: Numbers, trace: Numbers, ids: Ids, table: pa.Table) -> Self:
        """Resolve the shared ids among the candidate `rows`."""
        starts, kinds = _starts_and_kinds(table, rows)
        # Within a trace, use the same order as `matching.deduplicate_and_sort`.
        order = np.lexsort((-kinds, starts, ids[rows], trace[rows]))
        rows, kinds = rows[order], kinds[order]
        is_first = np.ones(len(rows), np.bool_)
        is_first[1:] = (np.diff(trace[rows]) != 0) | (np.diff(ids[rows]) != 0)
        group = np.cumsum(is_first) - 1
        has_client = np.zeros(len(rows), np.bool_)
        has_client[group[kinds == SpanKind.CLIENT]] = True
        is_server = (kinds == SpanKind.SERVER) & has_client[group]
        servers, server_groups = rows[is_server], group[is_server]
        others, other_groups = rows[~is_server], group[~is_server]
        # If several server spans share the id, the last one gets the children.
        is_last = np.ones(len(servers), np.bool_)
        is_last[:-1] = np.diff(server_groups) != 0
        resolved = rows[is_first]
        resolved[server_groups[is_last]] = servers[is_last]
        return cls(
            unnamed=np.setdiff1d(rows, resolved),
            servers=servers,
            clients=others[np.searchsorted(other_groups, server_groups)],
        )


def rows_by_id(
    trace: Numbers, ids: Ids, rows: Numbers, probe_ids: Ids, probes: Numbers
) -> Numbers:
    """Hash-join `probe_ids` with `ids` within each trace; return the rows, or `NONE`.

    Args:
        trace: The trace index of each span.
        ids: The id of each span.
        rows: The build side. Each (trace, id) pair must be unique.
        probe_ids: The id to look up for each span.
        probes: The rows for which to perform a lookup.
    """
    table, offset, size = _hash_table(trace)
    matches = np.full(len(trace), NONE)
    while len(rows) and len(probes):
        factor = _factor()
        slots = _slots(ids[rows] * factor, offset[rows], size[rows])
        table[slots] = rows
        hits = table[_slots(probe_ids[probes] * factor, offset[probes], size[probes])]
        is_found = ids[hits] == probe_ids[probes]
        matches[probes[is_found]] = hits[is_found]
        probes = probes[~is_found]
        # Rows that lost a slot collision are retried in the next round.
        rows = rows[table[slots] != rows]
    return np.where(trace[matches] == trace, matches, NONE)


def groups_by_id(trace: Numbers, ids: Ids, rows: Numbers) -> Numbers:
    """Map each of `rows` to a representative row with the same trace and id."""
    table, offset, size = _hash_table(trace)
    groups = np.full(len(trace), NONE)
    while len(rows):
        keys = ids[rows]
        slots = _slots(keys * _factor(), offset[rows], size[rows])
        table[slots] = rows
        # Rows that collided with another id are reassigned in a later round.
        groups[rows] = hits = table[slots]
        rows = rows[ids[hits] != keys]
    return groups


def _hash_table(trace: Numbers) -> tuple[Numbers, Numbers, Ids]:
    """Return a hash table, and the offset and size of each span's partition.

    Partitioning by trace improves cache locality, which makes lookups several times
    faster than in one global table.
    """
    sizes = np.bincount(trace) * _SLOTS_PER_SPAN
    offsets = np.cumsum(sizes) - sizes
    return np.zeros(sizes.sum(), np.int64), offsets[trace], sizes[trace].view(np.uint64)


def _factor() -> np.uint64:
    """Return a random hash multiplier, so that clients cannot craft colliding ids."""
    return np.uint64(secrets.randbits(64) | 1)


def _slots(mixed: Ids, offset: Numbers, size: Ids) -> Numbers:
    """Map the hashes in `mixed` to slots of their partitions, overwriting `mixed`."""
    # In place, because allocation would cost more than the arithmetic.
    mixed >>= _HALF_BITS
    mixed *= size
    mixed >>= _HALF_BITS
    slots = mixed.view(np.int64)
    slots += offset
    return slots


def _starts_and_kinds(table: pa.Table, rows: Numbers) -> tuple[Numbers, Numbers]:
    starts, kinds = (table[name].to_numpy()[rows] for name in ("start_ns", "kind"))
    return starts.astype(np.int64), kinds.astype(np.int64)


def _is_repeated(ordered: Ids) -> Mask:
    """Return a mask of the values that occur more than once in a sorted array."""
    is_next = np.zeros(len(ordered) + 1, np.bool_)
    is_next[1:-1] = ordered[1:] == ordered[:-1]
    return is_next[1:] | is_next[:-1]
