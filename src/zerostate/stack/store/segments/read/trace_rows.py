"""A cache of the decoded rows of sampled traces, from segments that are not cached entirely.

An analysis reads its sample several times: for sizes, attributes, timing and errors. Each
lookup in a file would decode all its columns again.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, final
from weakref import ref

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
from sqlglot import exp, select

from zerostate.errors import StoreCorruptError
from zerostate.stack.store.capabilities.window_sample import without_unused_values
from zerostate.stack.store.queries.backend import SPANS
from zerostate.stack.store.segments.engine import Engine, UnreadableError
from zerostate.stack.store.segments.format.arrays import ids_of
from zerostate.stack.store.segments.format.segment import (
    Segment,
    TraceFingerprints,
    trace_fingerprints,
)
from zerostate.stack.store.segments.format.segment_files import SegmentFiles
from zerostate.stack.store.segments.read.id_conditions import trace_id_in
from zerostate.stack.store.segments.read.partial_cache import PartialCache

MAX_CACHED_BYTES: Final = 16 * 10**6
"""About 40,000 spans, which is twice the sample of a comparison."""

MAX_PREFETCHED_BYTES: Final = MAX_CACHED_BYTES * 2 // 3
"""Beyond this size, the rest of a sample could displace its start before that is read."""

_MIN_ROWS: Final = 200
"""DuckDB reads fewer rows faster, because it skips the values of the others."""

MIN_LARGE_SAMPLE_TRACES: Final = 500
"""Only a comparison has so many. It reads them four times, so it caches even a few rows."""

_MAX_ROWS: Final = 30_000
"""More rows of one segment would not fit into the cache."""

_MAX_FILE_BYTES: Final = 24 * 10**6
"""The uncompressed size above which a file is left to DuckDB, which limits its memory."""


@final
class TraceRows:
    """The latest sample of each segment. Thread-safe.

    Deletion and redaction replace a segment, so its rows are never outdated.
    """

    def __init__(self) -> None:
        self._cache = PartialCache(MAX_CACHED_BYTES)

    def get(self, segment: Segment, traces: TraceFingerprints) -> pa.Table | None:
        """Return a table with at least the segment's spans of `traces`, if one is cached."""
        if (entry := self._cache.get(ref(segment))) is None:
            return None
        cached, table = entry[1]
        wanted = traces[segment.may_contain_traces(traces)]
        return table if np.isin(wanted, cached).all() else None

    def load(
        self, segment: Segment, traces: TraceFingerprints, files: SegmentFiles
    ) -> int:
        """Cache a file's spans of `traces` if that is worthwhile, and return their bytes.

        Raises:
            UnreadableError: The file is corrupt.
        """
        if (table := self.get(segment, traces)) is not None:
            return int(table.nbytes)
        wanted = traces[segment.may_contain_traces(traces)]
        expected_rows = segment.span_count * len(wanted) / len(segment.traces)
        if expected_rows < _MIN_ROWS and len(traces) < MIN_LARGE_SAMPLE_TRACES:
            return 0
        table = self._fill(segment, wanted, files, partial(_decode, wanted))
        return 0 if table is None else int(table.nbytes + wanted.nbytes)

    def read(
        self,
        segment: Segment,
        trace_ids: Sequence[bytes],
        engine: Engine,
        deadline_s: float,
    ) -> pa.Table | None:
        """Like `get`, but read and cache missing rows unless they are too large.

        Raises:
            UnreadableError: The file is corrupt.
        """
        traces = trace_fingerprints(trace_ids)
        if (table := self.get(segment, traces)) is not None:
            return table
        wanted = traces[segment.may_contain_traces(traces)]

        def read_rows(file: pq.ParquetFile) -> pa.Table | None:
            stored_ids, rows = _locate(wanted, file)
            if len(rows) >= _MIN_ROWS:
                return _decode(wanted, file)
            # The cache must also have the traces that only share a fingerprint.
            condition = trace_id_in({*stored_ids.take(rows).to_pylist()})
            schema = file.schema_arrow
            names = (exp.column(name, quoted=True) for name in schema.names)
            query = select(*names).from_(SPANS, copy=False)
            table = engine.table([segment], condition, query, deadline_s, {})
            return table.cast(schema)

        return self._fill(segment, wanted, engine.files, read_rows)

    def _fill(
        self,
        segment: Segment,
        traces: TraceFingerprints,
        files: SegmentFiles,
        read_rows: Callable[[pq.ParquetFile], pa.Table | None],
    ) -> pa.Table | None:
        try:
            file = pq.ParquetFile(pa.BufferReader(files.read(segment)))
            groups = map(file.metadata.row_group, range(file.num_row_groups))
            if sum(group.total_byte_size for group in groups) > _MAX_FILE_BYTES:
                return None
            table = read_rows(file)
        except (StoreCorruptError, OSError, pa.ArrowException) as error:
            raise UnreadableError(str(error), [segment]) from error
        if table is not None:
            size_bytes = table.nbytes + traces.nbytes
            self._cache.put(ref(segment), [segment], (traces, table), size_bytes)
        return table


def _locate(
    traces: TraceFingerprints, file: pq.ParquetFile
) -> tuple[pa.ChunkedArray, pa.Array]:
    """Return the column of trace ids, and the indices of the rows of `traces`."""
    trace_ids = file.read(["trace_id"], use_threads=False)[0]
    fingerprints = ids_of(trace_ids, ">u4")[3::4].astype(np.uint32)
    return trace_ids, pa.array(np.flatnonzero(np.isin(fingerprints, traces)))


def _decode(traces: TraceFingerprints, file: pq.ParquetFile) -> pa.Table | None:
    """Return the rows of `traces`, or None if they are too many."""
    trace_ids, rows = _locate(traces, file)
    if len(rows) > _MAX_ROWS:
        return None
    columns = {}
    # One column at a time, so that only the wanted rows accumulate.
    for name in file.schema_arrow.names:
        is_read = name == "trace_id"
        column = trace_ids if is_read else file.read([name], use_threads=False)[0]
        values = column.take(rows).combine_chunks()
        if pa.types.is_dictionary(values.type):
            values = without_unused_values(values)
        columns[name] = values
    return pa.table(columns)
