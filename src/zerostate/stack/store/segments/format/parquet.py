"""Parquet serialisation of segment tables."""

from collections.abc import Sequence
from itertools import pairwise
from pathlib import Path
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from zerostate.stack.otlp.fields import Numbers
from zerostate.stack.store.segments.format.columns import OVERFLOW

_TIMES: Final = ("start_ns", "duration_ns", "time_ns", "observed_ns")
_HIGH_CARDINALITY: Final = frozenset({"span_id", "parent_id", *_TIMES})
"""High-cardinality columns, which are never dictionary-encoded."""

_BLOOM_MIN_CARDINALITY: Final = 500
"""Minimum cardinality for a Parquet Bloom filter. Below it, scanning the dictionary is as fast."""

_BLOOM_FALSE_RATIO: Final = 0.01

_SAMPLE_VALUES: Final = 4096
"""Sample size for estimating the cardinality of a numeric column."""

_ROW_GROUP_BYTES: Final = 12 * 2**20
"""Size of the long values in a row group. A scan holds those of one group per thread."""

_LARGE_COLUMN_BYTES: Final = 2 * 2**20
"""Size from which the values of a column count towards `_ROW_GROUP_BYTES`."""

_BATCH_ROWS: Final = 20_000
"""Rows encoded at a time, unless values are long. The writer computes statistics per batch."""

_PAGE_ROWS: Final = 20_000
"""Row limit of a page. Larger pages compress better, but a trace lookup can skip less."""

_PRUNED_STRINGS: Final = ("service", "operation", "status_message", "trace_state")
"""The string columns of spans with statistics. Those of ids and JSON would rule out nothing,
and Bloom filters cover the attribute columns."""

_SHARED: Final = ("resource", "scope")
"""Columns that stay dictionary-encoded, because a request has each value once for many rows."""


def to_parquet(table: pa.Table) -> pa.Buffer:
    # Parquet falls back to plain encoding if the chunks have different dictionaries.
    table = table.unify_dictionaries()
    blooms = {}
    for name in table.column_names:
        if name.endswith(":s"):
            distinct = max(len(chunk.dictionary) for chunk in table[name].chunks)
            if distinct >= _BLOOM_MIN_CARDINALITY:
                blooms[name] = {"ndv": distinct, "fpp": _BLOOM_FALSE_RATIO}
    bounds, large = _row_groups(table)
    dictionary_columns = [
        name
        for name in table.column_names
        if name not in _HIGH_CARDINALITY
        and name not in (OVERFLOW, *large)
        and not pa.types.is_list(table[name].type)
        and _is_low_cardinality(table[name])
    ]
    file = pa.BufferOutputStream()
    with pq.ParquetWriter(
        file,
        table.schema,
        compression="zstd",
        compression_level=1,
        write_page_checksum=True,
        write_batch_size=None if large else _BATCH_ROWS,
        max_rows_per_page=_PAGE_ROWS,
        write_statistics=[
            field.name
            for field in table.schema
            if pa.types.is_primitive(field.type) or field.name in _PRUNED_STRINGS
        ],
        use_dictionary=dictionary_columns,
        bloom_filter_options=blooms,
        column_encoding={
            name: "DELTA_BINARY_PACKED" for name in _TIMES if name in table.column_names
        },
    ) as writer:
        for start, end in pairwise(bounds):
            writer.write_table(table[start:end], row_group_size=end - start)
    return file.getvalue()


def _row_groups(table: pa.Table) -> tuple[list[int], list[str]]:
    """Return the row group boundaries, and the columns that need more than one group.

    Those are not dictionary-encoded, because every group would repeat the dictionary.
    """
    sizes = {
        name: np.concatenate([_row_bytes(chunk) for chunk in table[name].chunks])
        for name in table.column_names
        # Unlike `nbytes`, this counts a dictionary once for all chunks.
        if name not in _SHARED
        and table[name].get_total_buffer_size() > _LARGE_COLUMN_BYTES
    }
    if not sizes:
        return [0, len(table)], []
    groups = np.cumsum(np.sum(list(sizes.values()), axis=0)) // _ROW_GROUP_BYTES
    starts = (np.diff(groups).nonzero()[0] + 1).tolist()
    return [0, *starts, len(table)], list(sizes) if starts else []


def _row_bytes(values: pa.Array) -> Numbers:
    """Return the length of the strings in each row."""
    sizes = np.zeros(len(values), np.int64)
    if pa.types.is_dictionary(values.type):
        lengths = pc.binary_length(values.dictionary).take(values.indices)
        sizes += lengths.fill_null(0).to_numpy()
    elif pa.types.is_string(values.type):
        sizes += pc.binary_length(values).fill_null(0).to_numpy()
    elif pa.types.is_list(values.type) and pa.types.is_struct(values.type.value_type):
        rows = pc.list_parent_indices(values).to_numpy()
        for member in values.flatten().flatten():
            np.add.at(sizes, rows, _row_bytes(member))
    return sizes


def _is_low_cardinality(column: pa.ChunkedArray) -> bool:
    """Return whether dictionary encoding would shrink a column enough to be worthwhile."""
    if pa.types.is_dictionary(column.type):
        distinct = max(len(chunk.dictionary) for chunk in column.chunks)
        return bool(distinct * 2 <= len(column))
    sample = column[:_SAMPLE_VALUES]
    return bool(pc.count_distinct(sample).as_py() * 2 <= len(sample))


def from_parquet(contents: bytes, *, verify: bool = False) -> pa.Table:
    """Read a table from Parquet bytes.

    `verify` checks page checksums, for files whose overall checksum is unknown.
    """
    reader = pa.BufferReader(contents)
    return pq.ParquetFile(reader, page_checksum_verification=verify).read()


def read_columns(path: Path, names: Sequence[str]) -> pa.Table:
    # A traceback would keep the file open, and Windows could then not delete it.
    with pq.ParquetFile(path) as file:
        return file.read(list(names))
