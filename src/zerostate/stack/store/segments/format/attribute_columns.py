"""Attribute shredding: typed columns for the most frequent keys, JSON for the rest."""

from typing import Final

import numpy as np
import pyarrow as pa

from zerostate.stack.otlp.attribute_offsets import (
    BOOL,
    DOUBLE,
    INT,
    TEXT,
    AttributeOffsets,
)
from zerostate.stack.otlp.columns import byte_strings, valid_texts
from zerostate.stack.otlp.fields import Numbers
from zerostate.stack.store.segments.format.columns import (
    ATTRIBUTE_TYPES,
    MAX_ATTRIBUTE_COLUMNS,
    column_name,
    type_suffix,
)
from zerostate.stack.store.segments.format.json_text import (
    member_text,
    object_text,
    value_text,
)

_SUFFIXES: Final = "".join(ATTRIBUTE_TYPES)
_SUFFIX_BY_KIND: Final = {TEXT: "s", INT: "i", DOUBLE: "d", BOOL: "b"}


def attribute_columns(
    data: Numbers, counts: Numbers, extents: Numbers
) -> tuple[dict[str, pa.Array], pa.Array, frozenset[str]]:
    """Return the attribute columns, the JSON overflow column, and the overflow keys.

    Args:
        data: The buffer that `extents` point into.
        counts: The number of attributes in each row.
        extents: The `Extents` of every ``KeyValue`` message, in row order.
    """
    size = len(counts)
    rows = np.repeat(np.arange(size), counts)
    pair_ids, pairs = AttributeOffsets.distinct(data, *extents)

    # Assign each distinct key-value pair to a column.
    key_of, keys = pairs.keys()
    suffix_by_kind = np.zeros(256, np.int64)
    for kind, letter in _SUFFIX_BY_KIND.items():
        suffix_by_kind[kind] = _SUFFIXES.index(letter)
    suffixes = suffix_by_kind[pairs.kinds]
    for index in pairs.unusual():
        suffixes[index] = _SUFFIXES.index(type_suffix(pairs.pair(index)[1]))
    key_and_suffix = key_of * len(_SUFFIXES) + suffixes
    candidates = np.bincount(key_and_suffix, minlength=1).nonzero()[0]
    number_of = np.zeros(len(keys) * len(_SUFFIXES) + 1, np.int64)
    number_of[candidates] = np.arange(len(candidates))
    column_of = number_of[key_and_suffix]
    # NumPy sorts 16-bit integers much faster.
    column_of = column_of.astype(np.int16 if len(candidates) < 1 << 15 else np.int32)

    column_ids = column_of[pair_ids]
    order = np.argsort(column_ids, kind="stable")
    bounds = np.searchsorted(column_ids[order], np.arange(len(candidates) + 1))
    overflows = np.ones(len(pair_ids), bool)
    code_of = np.zeros(len(pairs), np.int32)
    columns: dict[str, pa.Array] = {}
    for column in np.argsort(bounds[:-1] - bounds[1:], kind="stable").tolist():
        if len(columns) == MAX_ATTRIBUTE_COLUMNS:
            break
        positions = order[bounds[column] : bounds[column + 1]]
        # Only the first occurrence of a duplicate key goes into its column.
        is_first = np.diff(rows[positions], prepend=-1) != 0
        positions = positions[is_first]
        overflows[positions] = False
        key, number = divmod(int(candidates[column]), len(_SUFFIXES))
        suffix = _SUFFIXES[number]
        distinct = (column_of == column).nonzero()[0]
        code_of[distinct] = np.arange(len(distinct))
        values = _values(pairs, distinct, suffix)
        columns[column_name(keys[key], suffix)] = _column(
            size, rows[positions], code_of[pair_ids[positions]], values, suffix
        )
    rest_keys = frozenset(
        keys[index] for index in np.unique(key_of[pair_ids[overflows]]).tolist()
    )
    return (
        columns,
        _overflow_column(pairs, size, rows[overflows], pair_ids[overflows]),
        rest_keys,
    )


def _values(pairs: AttributeOffsets, rows: Numbers, suffix: str) -> pa.Array:
    """Return the values of the pairs at `rows`, which all have the same type."""
    if suffix == "j" or not pairs.kinds[rows].all():
        values = [pairs.pair(index)[1] for index in rows.tolist()]
        return pa.array(
            list(map(value_text, values)) if suffix == "j" else values,
            ATTRIBUTE_TYPES[suffix],
        )
    starts = pairs.value_begins[rows]
    if suffix == "s":
        return valid_texts(byte_strings(pairs.data, starts, pairs.ends[rows]))
    if suffix == "i":
        return pa.array(pairs.numbers[rows])
    if suffix == "b":
        return pa.array(pairs.data[starts] != 0)
    return pa.array(pairs.doubles(rows))


def _column(
    size: int, rows: Numbers, value_codes: Numbers, values: pa.Array, suffix: str
) -> pa.Array:
    absent = np.ones(size, bool)
    absent[rows] = False
    codes = np.zeros(size, np.int32)
    codes[rows] = value_codes
    indices = pa.array(codes, mask=absent)
    if suffix in "sj":
        return pa.DictionaryArray.from_arrays(indices, values)
    return values.take(indices)


def _overflow_column(
    pairs: AttributeOffsets, size: int, rows: Numbers, pair_ids: Numbers
) -> pa.Array:
    strings: list[str | None] = [None] * size
    if not len(rows):
        return pa.array(strings, pa.string())
    members = {
        index: member_text(*pairs.pair(index)) for index in np.unique(pair_ids).tolist()
    }
    parts = [members[index] for index in pair_ids.tolist()]
    first = np.flatnonzero(np.diff(rows, prepend=-1))
    bounds = [*first.tolist(), len(parts)]
    for row, start, end in zip(rows[first].tolist(), bounds, bounds[1:], strict=False):
        strings[row] = object_text(parts[start:end])
    return pa.array(strings, pa.string())
