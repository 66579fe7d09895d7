"""Attributes as columns: the most used have one each, the others share one of JSON."""

from typing import Final

import numpy as np
import pyarrow as pa

from zerostate.stack.otlp.attribute_offsets import BOOL, DOUBLE, INT, TEXT, Pairs
from zerostate.stack.otlp.columns import byte_strings, valid_texts
from zerostate.stack.otlp.fields import Numbers
from zerostate.stack.store.segments.format.columns import (
    MAX_ATTRIBUTE_COLUMNS,
    SHAPES,
    column_name,
    shape_of,
)
from zerostate.stack.store.segments.format.json_text import (
    member_text,
    object_text,
    value_text,
)

_SHAPES: Final = "".join(SHAPES)
_SHAPES_OF_KINDS: Final = {TEXT: "s", INT: "i", DOUBLE: "d", BOOL: "b"}


def attribute_columns(
    data: Numbers, counts: Numbers, extents: Numbers
) -> tuple[dict[str, pa.Array], pa.Array, frozenset[str]]:
    """Return columns of the most used attributes, one of the others, and their keys.

    Args:
        data: What `extents` are places in.
        counts: How many attributes each row has.
        extents: `Extents` of the ``KeyValue`` of all rows.
    """
    size = len(counts)
    rows = np.repeat(np.arange(size), counts)
    given, pairs = Pairs.distinct(data, *extents)

    # Each distinct attribute is looked at once: which column, and which value of it.
    key_of, keys = pairs.keys()
    shape_of_kind = np.zeros(256, np.int64)
    for kind, letter in _SHAPES_OF_KINDS.items():
        shape_of_kind[kind] = _SHAPES.index(letter)
    shapes = shape_of_kind[pairs.kinds]
    for one in pairs.unusual():
        shapes[one] = _SHAPES.index(shape_of(pairs.pair(one)[1]))
    key_and_shape = key_of * len(_SHAPES) + shapes
    found = np.bincount(key_and_shape, minlength=1).nonzero()[0]
    number_of = np.zeros(len(keys) * len(_SHAPES) + 1, np.int64)
    number_of[found] = np.arange(len(found))
    column_of = number_of[key_and_shape]
    # NumPy sorts numbers of 16 bits much faster.
    column_of = column_of.astype(np.int16 if len(found) < 1 << 15 else np.int32)

    column_of_given = column_of[given]
    order = np.argsort(column_of_given, kind="stable")
    bounds = np.searchsorted(column_of_given[order], np.arange(len(found) + 1))
    left = np.ones(len(given), bool)
    place_of = np.zeros(len(pairs), np.int32)
    kept: dict[str, pa.Array] = {}
    for column in np.argsort(bounds[:-1] - bounds[1:], kind="stable").tolist():
        if len(kept) == MAX_ATTRIBUTE_COLUMNS:
            break
        at = order[bounds[column] : bounds[column + 1]]
        # A key that a row has twice stands in its column once.
        once = np.diff(rows[at], prepend=-1) != 0
        at = at[once]
        left[at] = False
        key, number = divmod(int(found[column]), len(_SHAPES))
        shape = _SHAPES[number]
        distinct = (column_of == column).nonzero()[0]
        place_of[distinct] = np.arange(len(distinct))
        values = _values(pairs, distinct, shape)
        kept[column_name(keys[key], shape)] = _column(
            size, rows[at], place_of[given[at]], values, shape
        )
    rest_keys = frozenset(keys[one] for one in np.unique(key_of[given[left]]).tolist())
    return kept, _rest(pairs, size, rows[left], given[left]), rest_keys


def _values(pairs: Pairs, rows: Numbers, shape: str) -> pa.Array:
    """Return the values of some attributes that have one shape."""
    if shape == "j" or not pairs.kinds[rows].all():
        values = [pairs.pair(one)[1] for one in rows.tolist()]
        return pa.array(
            list(map(value_text, values)) if shape == "j" else values, SHAPES[shape]
        )
    begins = pairs.value_begins[rows]
    if shape == "s":
        return valid_texts(byte_strings(pairs.data, begins, pairs.ends[rows]))
    if shape == "i":
        return pa.array(pairs.numbers[rows])
    if shape == "b":
        return pa.array(pairs.data[begins] != 0)
    return pa.array(pairs.doubles(rows))


def _column(
    size: int, rows: Numbers, places: Numbers, values: pa.Array, shape: str
) -> pa.Array:
    absent = np.ones(size, bool)
    absent[rows] = False
    codes = np.zeros(size, np.int32)
    codes[rows] = places
    indices = pa.array(codes, mask=absent)
    if shape in "sj":
        return pa.DictionaryArray.from_arrays(indices, values)
    return values.take(indices)


def _rest(pairs: Pairs, size: int, rows: Numbers, given: Numbers) -> pa.Array:
    texts: list[str | None] = [None] * size
    if not len(rows):
        return pa.array(texts, pa.string())
    members = {one: member_text(*pairs.pair(one)) for one in np.unique(given).tolist()}
    parts = [members[one] for one in given.tolist()]
    first = np.flatnonzero(np.diff(rows, prepend=-1))
    bounds = [*first.tolist(), len(parts)]
    for row, begin, end in zip(rows[first].tolist(), bounds, bounds[1:], strict=False):
        texts[row] = object_text(parts[begin:end])
    return pa.array(texts, pa.string())
