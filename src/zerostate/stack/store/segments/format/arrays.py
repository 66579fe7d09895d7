"""Columns of ids and of texts that repeat, as Arrow has them."""

from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np
import pyarrow as pa

from zerostate.stack.otlp.columns import Requests
from zerostate.stack.otlp.fields import Numbers


def ids_array(
    columns: Requests, places: Numbers, width: int, valid: Numbers | None = None
) -> pa.Array:
    """Return the ids at some places, null where not `valid`."""
    bits = None
    if valid is not None:
        bits = pa.py_buffer(np.packbits(valid, bitorder="little"))
    ids = columns.values(places, f"V{width}")
    return pa.Array.from_buffers(
        pa.binary(width), len(ids), [bits, pa.py_buffer(ids.view(np.uint8))]
    )


def texts_array(
    numbers: Sequence[int] | Numbers, values: Sequence[str | None]
) -> pa.Array:
    """Return the value that each number stands for; equal ones share an entry."""
    places: dict[str | None, int] = {}
    for value in values:
        places.setdefault(value, len(places))
    codes = np.array([places[value] for value in values], np.int32)[
        np.asarray(numbers, np.int32)
    ]
    absent = places.get(None)
    mask = None if absent is None else codes == absent
    # Parquet takes no null in a dictionary; the mask says where they are.
    texts = [one or "" for one in places]
    return pa.DictionaryArray.from_arrays(
        pa.array(codes, mask=mask), pa.array(texts, pa.string())
    )


def texts_or_none(texts: pa.DictionaryArray) -> pa.DictionaryArray:
    """Return `texts` with null for what is empty."""
    return texts_array(
        texts.indices.to_numpy(), [one or None for one in texts.dictionary.to_pylist()]
    )


def table_of(
    schema: pa.Schema, fixed: Mapping[str, Any], attributes: Mapping[str, pa.Array]
) -> pa.Table:
    """Return the columns of `schema`, and behind them those of attributes."""
    arrays = [pa.array(fixed[one.name], one.type) for one in schema]
    for name, values in attributes.items():
        schema = schema.append(pa.field(name, values.type))
        arrays.append(values)
    return pa.Table.from_arrays(arrays, schema=schema)
