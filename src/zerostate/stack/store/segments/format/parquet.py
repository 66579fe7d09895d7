"""Tables of spans and of log records to Parquet and back."""

from collections.abc import Sequence
from pathlib import Path
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from zerostate.stack.store.segments.format.columns import REST

_TIMES: Final = ("start_ns", "duration_ns", "time_ns", "observed_ns")
_UNLIKE: Final = frozenset({"span_id", "parent_id", *_TIMES})
"""Columns whose values seldom repeat, so that a dictionary of them only costs."""

_BLOOM_FROM_VALUES: Final = 500
"""Distinct texts from which a column gets a Bloom filter. Fewer are in its dictionary,
which is as fast to look into."""

_BLOOM_FALSE_RATIO: Final = 0.01

_SAMPLE_VALUES: Final = 4096
"""Of a column of numbers, what tells whether they repeat."""


def to_parquet(table: pa.Table) -> pa.Buffer:
    """Return `table` as a Parquet file."""
    # Tables that were put together have a dictionary each, which Parquet would give up.
    table = table.unify_dictionaries()
    blooms = {}
    for name in table.column_names:
        if name.endswith(":s"):
            distinct = max(len(chunk.dictionary) for chunk in table[name].chunks)
            if distinct >= _BLOOM_FROM_VALUES:
                blooms[name] = {"ndv": distinct, "fpp": _BLOOM_FALSE_RATIO}
    repeating = [
        name
        for name in table.column_names
        if name not in _UNLIKE
        and name not in ("events", "links", REST)
        and _repeats(table[name])
    ]
    file = pa.BufferOutputStream()
    pq.write_table(
        table,
        file,
        compression="zstd",
        compression_level=1,
        write_page_checksum=True,
        row_group_size=len(table),
        use_dictionary=repeating,
        bloom_filter_options=blooms,
        column_encoding={
            name: "DELTA_BINARY_PACKED" for name in _TIMES if name in table.column_names
        },
    )
    return file.getvalue()


def _repeats(column: pa.ChunkedArray) -> bool:
    """Return whether a dictionary makes a column smaller; it also takes time to write."""
    if pa.types.is_dictionary(column.type):
        distinct = max(len(chunk.dictionary) for chunk in column.chunks)
        return bool(distinct * 2 <= len(column))
    first = column[:_SAMPLE_VALUES]
    return bool(pc.count_distinct(first).as_py() * 2 <= len(first))


def from_parquet(contents: bytes, *, verify: bool = False) -> pa.Table:
    """Return the table that `to_parquet` was given.

    `verify` checks page checksums, for a file whose own checksum is unknown.
    """
    reader = pa.BufferReader(contents)
    return pq.ParquetFile(reader, page_checksum_verification=verify).read()


def read_columns(path: Path, names: Sequence[str]) -> pa.Table:
    """Return some columns of a file that holds what `to_parquet` returned."""
    return pq.ParquetFile(path).read(list(names))
