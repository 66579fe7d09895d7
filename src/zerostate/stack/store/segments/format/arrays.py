"""Builders for Arrow arrays of ids and dictionary-encoded strings."""

from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np
import pyarrow as pa

from zerostate.stack.otlp.columns import Requests
from zerostate.stack.otlp.fields import Numbers


def ids_array(
    columns: Requests, offsets: Numbers, width: int, valid: Numbers | None = None
) -> pa.Array:
    """Return the ids at `offsets` as a binary array, null where `valid` is false."""
    bits = None
    if valid is not None:
        bits = pa.py_buffer(np.packbits(valid, bitorder="little"))
    ids = columns.values(offsets, f"V{width}")
    return pa.Array.from_buffers(
        pa.binary(width), len(ids), [bits, pa.py_buffer(ids.view(np.uint8))]
    )


def dictionary_array(
    indices: Sequence[int] | Numbers, values: Sequence[str | None]
) -> pa.Array:
    """Return `values[i]` for each `i` in `indices` as a deduplicated dictionary array."""
    code_of: dict[str | None, int] = {}
    for value in values:
        code_of.setdefault(value, len(code_of))
    codes = np.array([code_of[value] for value in values], np.int32)[
        np.asarray(indices, np.int32)
    ]
    null_code = code_of.get(None)
    mask = None if null_code is None else codes == null_code
    # Parquet does not allow nulls in a dictionary, so they are masked instead.
    strings = [value or "" for value in code_of]
    return pa.DictionaryArray.from_arrays(
        pa.array(codes, mask=mask), pa.array(strings, pa.string())
    )


def empty_to_null(strings: pa.DictionaryArray) -> pa.DictionaryArray:
    """Replace empty strings with null."""
    return dictionary_array(
        strings.indices.to_numpy(),
        [text or None for text in strings.dictionary.to_pylist()],
    )


def table_of(
    schema: pa.Schema, fixed: Mapping[str, Any], attributes: Mapping[str, pa.Array]
) -> pa.Table:
    """Build a table from the columns of `schema`, followed by the attribute columns."""
    arrays = [pa.array(fixed[field.name], field.type) for field in schema]
    for name, values in attributes.items():
        schema = schema.append(pa.field(name, values.type))
        arrays.append(values)
    return pa.Table.from_arrays(arrays, schema=schema)
