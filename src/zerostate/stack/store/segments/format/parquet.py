"""Parquet serialisation of segment tables."""

from collections.abc import Sequence
from pathlib import Path
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from zerostate.stack.store.segments.format.columns import OVERFLOW

_TIMES: Final = ("start_ns", "duration_ns", "time_ns", "observed_ns")
_HIGH_CARDINALITY: Final = frozenset({"span_id", "parent_id", *_TIMES})
"""High-cardinality columns, which are never dictionary-encoded."""

_BLOOM_MIN_CARDINALITY: Final = 500
"""Minimum cardinality for a Parquet Bloom filter. Below it, scanning the dictionary is as fast."""

_BLOOM_FALSE_RATIO: Final = 0.01

_SAMPLE_VALUES: Final = 4096
"""Sample size for estimating the cardinality of a numeric column."""


def to_parquet(table: pa.Table) -> pa.Buffer:
    # Parquet falls back to plain encoding if the chunks have different dictionaries.
    table = table.unify_dictionaries()
    blooms = {}
    for name in table.column_names:
        if name.endswith(":s"):
            distinct = max(len(chunk.dictionary) for chunk in table[name].chunks)
            if distinct >= _BLOOM_MIN_CARDINALITY:
                blooms[name] = {"ndv": distinct, "fpp": _BLOOM_FALSE_RATIO}
    dictionary_columns = [
        name
        for name in table.column_names
        if name not in _HIGH_CARDINALITY
        and name not in ("events", "links", OVERFLOW)
        and _is_low_cardinality(table[name])
    ]
    file = pa.BufferOutputStream()
    pq.write_table(
        table,
        file,
        compression="zstd",
        compression_level=1,
        write_page_checksum=True,
        row_group_size=len(table),
        use_dictionary=dictionary_columns,
        bloom_filter_options=blooms,
        column_encoding={
            name: "DELTA_BINARY_PACKED" for name in _TIMES if name in table.column_names
        },
    )
    return file.getvalue()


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
    return pq.ParquetFile(path).read(list(names))
