"""Attribute shredding: typed columns for the most frequent keys, JSON for the rest."""

from json.encoder import encode_basestring
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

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
from zerostate.stack.store.segments.format.json_text import key_text, value_text

_SUFFIXES: Final = "".join(ATTRIBUTE_TYPES)
_SUFFIX_BY_KIND: Final = {TEXT: "s", INT: "i", DOUBLE: "d", BOOL: "b"}
_ABSENT: Final = -1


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
    rows = np.repeat(np.arange(size, dtype=np.int32), counts)
    pair_ids, pairs = AttributeOffsets.distinct(data, *extents)

    # Assign each distinct key-value pair to a column.
    key_of, keys = pairs.keys()
    suffix_by_kind = np.zeros(256, np.int64)
    for kind, letter in _SUFFIX_BY_KIND.items():
        suffix_by_kind[kind] = _SUFFIXES.index(letter)
    suffixes = suffix_by_kind[pairs.kinds]
    for index in pairs.unusual():
        suffixes[index] = _SUFFIXES.index(type_suffix(pairs.pair(index)[1]))
    candidate_of = key_of * len(_SUFFIXES) + suffixes
    uses = np.bincount(candidate_of, np.bincount(pair_ids, minlength=len(pairs)))
    ranked = np.argsort(-uses, kind="stable")[:MAX_ATTRIBUTE_COLUMNS]
    chosen = ranked[uses[ranked] > 0]
    column_by_candidate = np.full(len(uses), len(chosen), np.int8)
    column_by_candidate[chosen] = np.arange(len(chosen))
    column_of = column_by_candidate[candidate_of]
    cells, overflows = _scatter(
        (len(chosen), size), column_of.take(pair_ids), rows, pair_ids
    )

    code_of = np.zeros(len(pairs), np.int32)
    columns: dict[str, pa.Array] = {}
    for column, candidate in enumerate(chosen.tolist()):
        key, number = divmod(candidate, len(_SUFFIXES))
        suffix = _SUFFIXES[number]
        distinct = (column_of == column).nonzero()[0]
        code_of[distinct] = np.arange(len(distinct))
        values = _values(pairs, distinct, suffix)
        codes = _masked(code_of.take(cells[column]), cells[column] != _ABSENT)
        columns[column_name(keys[key], suffix)] = (
            pa.DictionaryArray.from_arrays(codes, values, safe=False)
            if suffix in "sj"
            else values.take(codes)
        )

    rest = np.bincount(pair_ids[overflows]).nonzero()[0]
    code_of[rest] = np.arange(len(rest))
    rest_keys, key_codes = np.unique(key_of[rest], return_inverse=True)
    names = [keys[key] for key in rest_keys.tolist()]
    members = pc.binary_join_element_wise(
        pa.array(map(key_text, names), pa.string()).take(key_codes),
        _json_values(pairs, rest, suffixes[rest]),
        ":",
    )
    objects = _json_objects(
        members.take(code_of[pair_ids[overflows]]),
        np.bincount(rows[overflows], minlength=size),
    )
    return columns, objects, frozenset(names)


def _scatter(
    shape: tuple[int, int], column_ids: Numbers, rows: Numbers, pair_ids: Numbers
) -> tuple[Numbers, Numbers]:
    """Return the pair in each column and row, and the indices of the attributes left over.

    Attributes without a column have the column id ``shape[0]``.
    """
    count, size = shape
    positions = np.multiply(column_ids, size, dtype=np.intp)
    positions += rows
    cells = np.full((count + 1, size), _ABSENT, np.int32)
    cells.reshape(-1)[positions] = pair_ids
    is_left = column_ids == count
    if np.count_nonzero(cells[:count] != _ABSENT) < np.count_nonzero(~is_left):
        # Only the first occurrence of a duplicate key goes into its column.
        firsts = np.unique(positions, return_index=True)[1]
        cells.reshape(-1)[positions[firsts]] = pair_ids[firsts]
        is_repeated = np.ones(len(positions), bool)
        is_repeated[firsts] = False
        is_left |= is_repeated
    return cells, is_left.nonzero()[0]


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


def _masked(codes: Numbers, is_valid: Numbers) -> pa.Array:
    # Ten times as fast as the `mask` argument of `pa.array`.
    buffers = (np.packbits(is_valid, bitorder="little"), codes)
    return pa.Array.from_buffers(pa.int32(), len(codes), [*map(pa.py_buffer, buffers)])


def _json_values(pairs: AttributeOffsets, rows: Numbers, suffixes: Numbers) -> pa.Array:
    """Return the `value_text` of the pairs at `rows`, given their type suffix indices."""
    texts = []
    for number, suffix in enumerate(_SUFFIXES):
        values = _values(pairs, rows[suffixes == number], suffix)
        if suffix == "s" and not _needs_escapes(values):
            values = pc.binary_join_element_wise('"', values, '"', "")
        elif suffix in "sd":
            encode = encode_basestring if suffix == "s" else value_text
            values = pa.array(map(encode, values.to_pylist()), pa.string())
        texts.append(values.cast(pa.string()))
    return pa.concat_arrays(texts).take(np.argsort(np.argsort(suffixes, kind="stable")))


def _needs_escapes(strings: pa.Array) -> bool:
    data = np.frombuffer(strings.buffers()[2] or b"", np.uint8)
    return bool(((data < ord(" ")) | (data == ord('"')) | (data == ord("\\"))).any())


def _json_objects(members: pa.Array, counts: Numbers) -> pa.Array:
    """Join `counts` consecutive members into each object. An empty object is null."""
    offsets = np.cumsum(np.concatenate(([0], counts)), dtype=np.int32)
    lists = pa.ListArray.from_arrays(offsets, members, mask=pa.array(counts == 0))
    return pc.binary_join_element_wise("{", pc.binary_join(lists, ","), "}", "")
