"""Lookups by trace id in decoded segments, and a cache of the newest such segments.

A lookup in a Parquet file decodes every column of a row group, whatever the number of
matching rows. In a decoded table it costs a twentieth of that.

Simple lookups in cached segments bypass DuckDB. If the cache evicted the least recently
used segment instead of the oldest, nearly every lookup in a large store would decode an
entire segment.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from threading import Lock
from typing import Final, final
from weakref import WeakKeyDictionary

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
from typing_extensions import override

from zerostate._base.caches import Cache
from zerostate.errors import StoreCorruptError
from zerostate.stack.server.memory_budget import MEMORY
from zerostate.stack.store.capabilities.analysis import TraceSize
from zerostate.stack.store.segments.engine import UnreadableError
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.format.segment_files import SegmentFiles
from zerostate.stack.store.segments.read.table_rows import per_table
from zerostate.stack.store.segments.read.trace_rows import TraceRows

MAX_CACHED_BYTES: Final = 96 * 10**6
"""About 400,000 spans with 25 attributes."""

_LARGE_STORE_RATIO: Final = 0.4
"""Share of the limit that is used for a store that is much larger than it. Most lookups miss
there anyway, and the newest segments serve the live views."""

_MIN_BYTES: Final = 20 * 10**6
"""The newest segment of usual size is cached unless memory is tight."""

_ROW_BYTES: Final = 110
"""Typical size of a decoded row beyond its uncompressed size in Parquet."""

_DISTINCT_RATIO: Final = 5
"""Typical compression of distinct strings. An attribute that compresses better repeats long
values, such as statements, which a decoded table has only once."""

_MAX_ROW_BYTES: Final = 2_048
_SMALL_BYTES: Final = 10**6
"""Larger segments of long rows are not cached: they would displace many more spans."""

_MAX_SEGMENTS: Final = 32
"""Number of newest segments that are considered, which bounds the cost of a miss."""


@final
class SegmentCache(Cache):
    """A cache of decoded segments, filled on demand. Thread-safe.

    It admits only the newest segments that fit together. With LRU eviction, lookups in a
    larger store would keep decoding entire segments, each for one trace.
    """

    def __init__(self, max_bytes: int = MAX_CACHED_BYTES) -> None:
        self._max_bytes = max_bytes
        self._tables: WeakKeyDictionary[Segment, pa.Table] = WeakKeyDictionary()
        self._sizes_bytes: WeakKeyDictionary[Segment, int] = WeakKeyDictionary()
        """Estimated until the segment has been decoded."""
        self.trace_rows: Final = TraceRows()
        """Parts of the segments that are not admitted."""
        self._lock = Lock()
        super().__init__()

    @property
    @override
    def used_bytes(self) -> int:
        # Unlike iteration, this needs no lock.
        segments = filter(None, (each() for each in self._tables.keyrefs()))
        return sum(self._sizes_bytes[segment] for segment in segments)

    @override
    def shrink(self, max_bytes: int) -> None:
        max_bytes = max(max_bytes, _min_bytes())
        with self._lock:
            for segment in sorted(self._tables, key=lambda each: each.stored_ns):
                if self.used_bytes > max_bytes:
                    del self._tables[segment]

    @override
    def evict_idle(self) -> None:
        with self._lock:
            self._tables.clear()

    def table(
        self, segment: Segment, stored: Sequence[Segment], files: SegmentFiles
    ) -> pa.Table | None:
        """Return the rows of `segment`, or None if it is not among the newest of `stored`.

        `stored` is in order of arrival.

        Raises:
            UnreadableError: The file is corrupt.
        """
        if segment.table is not None:
            return segment.table
        if (table := self._tables.get(segment)) is not None:
            return table
        if segment not in stored[-_MAX_SEGMENTS:]:
            return None
        with self._lock:
            if segment not in self._tables and segment in self._admit(stored, files):
                try:
                    table = _decode(files.read(segment))
                except (StoreCorruptError, OSError, pa.ArrowException) as error:
                    raise UnreadableError(str(error), [segment]) from error
                self._tables[segment] = table
                self._sizes_bytes[segment] = table.nbytes
                self._admit(stored, files)
            return self._tables.get(segment)

    def _admit(self, stored: Sequence[Segment], files: SegmentFiles) -> set[Segment]:
        """Return the newest segments that fit, and evict the others."""
        running_bytes, total_bytes = {}, 0
        for segment in reversed(stored[-_MAX_SEGMENTS:]):
            if segment.table is None and total_bytes < 2 * self._max_bytes:
                if segment not in self._sizes_bytes:
                    self._sizes_bytes[segment] = _estimated_bytes(segment, files)
                size_bytes = self._sizes_bytes[segment]
                if size_bytes <= max(_SMALL_BYTES, segment.span_count * _MAX_ROW_BYTES):
                    total_bytes += size_bytes
                    running_bytes[segment] = total_bytes
        # The limit falls by as much as the store exceeds it, so that there is no cliff.
        spare_bytes = min(self._max_bytes, 2 * self._max_bytes - total_bytes)
        limit_bytes = max(spare_bytes, self._max_bytes * _LARGE_STORE_RATIO)
        # Without room in the process, it stays as `shrink` left it, or it would thrash.
        room_bytes = max(0, MEMORY.spare_bytes())
        limit_bytes = min(limit_bytes, max(_min_bytes(), self.used_bytes + room_bytes))
        admitted = {each for each, size in running_bytes.items() if size <= limit_bytes}
        for segment in set(self._tables) - admitted:
            del self._tables[segment]
        return admitted


def _min_bytes() -> int:
    return 0 if MEMORY.is_tight() else MEMORY.scaled(_MIN_BYTES)


def segment_columns(
    segment: Segment, files: SegmentFiles, names: Iterable[str]
) -> pa.Table:
    """Return those of the columns `names` that a segment has, or raise `UnreadableError`."""
    if (table := segment.table) is not None:
        stored = set(table.schema.names)
        return table.select([n for n in names if n in stored])
    try:
        file = pq.ParquetFile(pa.BufferReader(files.read(segment)))
        stored = set(file.schema_arrow.names)
        return file.read([n for n in names if n in stored], use_threads=False)
    except (StoreCorruptError, pa.ArrowException) as error:
        raise UnreadableError(str(error), [segment]) from error


def _estimated_bytes(segment: Segment, files: SegmentFiles) -> int:
    try:
        metadata = pq.read_metadata(files.path(segment.number))
    except (OSError, pa.ArrowException):
        return 0  # The query that reads this segment reports the error.
    groups = map(metadata.row_group, range(metadata.num_row_groups))
    size_bytes = segment.span_count * _ROW_BYTES
    for column in (e.column(n) for e in groups for n in range(e.num_columns)):
        own_bytes: int = column.total_uncompressed_size
        if column.path_in_schema.endswith(":s"):
            own_bytes = min(own_bytes, column.total_compressed_size * _DISTINCT_RATIO)
        size_bytes += own_bytes
    return size_bytes


def _decode(contents: bytes) -> pa.Table:
    file = pq.ParquetFile(pa.BufferReader(contents))
    names = file.schema_arrow.names
    # One column at a time, so that only its compact form accumulates.
    columns = (file.read([name], use_threads=False)[0] for name in names)
    return pa.table([_compact(column.combine_chunks()) for column in columns], names)


def _compact(values: pa.Array) -> pa.Array:
    """Return `values` with the narrowest integers or dictionary indices that hold them."""
    if pa.types.is_dictionary(values.type):
        indices = _compact(values.indices)
        return pa.DictionaryArray.from_arrays(indices, values.dictionary, safe=False)
    if pa.types.is_integer(values.type):
        for narrow in (pa.int8(), pa.int16(), pa.int32()):
            try:
                return values.cast(narrow)
            except pa.ArrowInvalid:
                continue
    return values


def matching_indices(
    table: pa.Table, trace_ids: Collection[bytes], span_ids: Collection[bytes] | None
) -> np.ndarray:
    """Return the rows of `trace_ids`, optionally only those with `span_ids`."""
    stored, hashes = _trace_index(table)
    wanted = np.frombuffer(b"".join(trace_ids), np.uint64).reshape(-1, 2)
    indices = _among(hashes, _hashes(wanted)).nonzero()[0]
    if span_ids is not None:
        own_ids = _words(table["span_id"])[indices]
        indices = indices[
            np.isin(own_ids, np.frombuffer(b"".join(span_ids), np.uint64))
        ]
    ids = stored[indices].view("V16")[:, 0].tolist()
    is_wanted = np.fromiter(map(set(trace_ids).__contains__, ids), bool, len(ids))
    return np.asarray(indices[is_wanted])


def sizes_in(
    tables: Iterable[pa.Table], trace_ids: Collection[bytes]
) -> dict[bytes, TraceSize]:
    """Measure the traces that have spans in some tables, in less time than SQL takes to plan."""
    counts, totals_ns = Counter[bytes](), Counter[bytes]()
    for table in tables:
        rows = matching_indices(table, trace_ids, None)
        ids = _trace_index(table)[0][rows].view("V16")[:, 0].tolist()
        counts.update(ids)
        durations_ns = table["duration_ns"].to_numpy()[rows].tolist()
        for key, duration_ns in zip(ids, durations_ns, strict=True):
            totals_ns[key] += duration_ns
    return {key: TraceSize(count, totals_ns[key]) for key, count in counts.items()}


@per_table
def _trace_index(table: pa.Table) -> tuple[np.ndarray, np.ndarray]:
    """Return the trace id of each row as two words, and as a hash that is faster to scan."""
    words = _words(table["trace_id"]).reshape(-1, 2)
    return words, _hashes(words)


def _hashes(words: np.ndarray) -> np.ndarray:
    return words.view(np.uint16)[:, -1].copy()


def _among(hashes: np.ndarray, wanted: np.ndarray) -> np.ndarray:
    """Return a mask of the `hashes` of a `_trace_index` that are in `wanted`."""
    if len(wanted) == 1:
        return np.asarray(hashes == wanted[0])
    is_wanted = np.zeros(1 << 16, bool)
    is_wanted[wanted] = True
    return is_wanted.take(hashes)


def _words(ids: pa.ChunkedArray) -> np.ndarray:
    array = ids.chunk(0) if ids.num_chunks == 1 else ids.combine_chunks()
    width = array.type.byte_width
    data = array.buffers()[1].slice(array.offset * width, len(array) * width)
    return np.frombuffer(data, np.uint64)
