"""Attribute shredding: typed columns for the most frequent keys, JSON for the rest."""

from collections.abc import Sequence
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
from zerostate.stack.otlp.columns import Ranges
from zerostate.stack.otlp.fields import Numbers
from zerostate.stack.store.model.json_text import key_text, value_text
from zerostate.stack.store.segments.format.arrays import masked
from zerostate.stack.store.segments.format.columns import (
    ATTRIBUTE_TYPES,
    MAX_ATTRIBUTE_COLUMNS,
    column_name,
    type_suffix,
)

_SUFFIXES: Final = "".join(ATTRIBUTE_TYPES)
_SUFFIX_BY_KIND: Final = {TEXT: "s", INT: "i", DOUBLE: "d", BOOL: "b"}


def attribute_columns(
    messages: Sequence[Ranges], counts: Numbers
) -> tuple[dict[str, pa.Array], pa.Array, frozenset[str]]:
    """Return the attribute columns, the JSON overflow column, and the overflow keys.

    Args:
        messages: Every ``KeyValue`` message, in row order.
        counts: The number of attributes in each row.
    """
    size = len(counts)
    pair_ids, pairs = AttributeOffsets.distinct(*messages)

    # Assign each distinct key-value pair to a column.
    key_of, keys = pairs.keys()
    candidate_of = _candidates(pairs, key_of)
    uses = np.bincount(candidate_of, np.bincount(pair_ids, minlength=len(pairs)))
    for key, name in enumerate(keys):
        if "\0" in name:  # SQL cannot name such a column
            uses[key * len(_SUFFIXES) : (key + 1) * len(_SUFFIXES)] = 0
    ranked = np.argsort(-uses, kind="stable")[:MAX_ATTRIBUTE_COLUMNS]
    chosen = ranked[uses[ranked] > 0]
    column_by_candidate = np.full(len(uses), len(chosen), np.int8)
    column_by_candidate[chosen] = np.arange(len(chosen))
    column_of = column_by_candidate[candidate_of]
    members = [(column_of == column).nonzero()[0] for column in range(len(chosen))]
    code_of = np.zeros(len(pairs), np.int32)
    for distinct in members:
        code_of[distinct] = np.arange(1, len(distinct) + 1)

    positions = (column_of.astype(np.intp) * size).take(pair_ids)
    positions += np.repeat(np.arange(size, dtype=np.int32), counts)
    cells, overflows = _scatter((len(chosen), size), positions, code_of.take(pair_ids))
    columns: dict[str, pa.Array] = {}
    for candidate, distinct, codes in zip(chosen.tolist(), members, cells, strict=True):
        key, number = divmod(candidate, len(_SUFFIXES))
        suffix, is_valid = _SUFFIXES[number], codes != 0
        codes -= is_valid  # noqa: PLW2901  # in place
        values = _values(pairs, distinct, suffix)
        if suffix in "sj":
            indices = masked(codes, is_valid)
            values = pa.DictionaryArray.from_arrays(indices, values, safe=False)
        elif suffix == "b":
            values = values.take(masked(codes, is_valid))
        else:
            values = masked(values.to_numpy().take(codes), is_valid)
        columns[column_name(keys[key], suffix)] = values

    rest_counts = np.bincount(positions.take(overflows) % size, minlength=size)
    del positions
    objects, rest_keys = _json_objects(
        pairs, candidate_of, keys, pair_ids.take(overflows), rest_counts
    )
    return columns, objects, rest_keys


def attribute_objects(
    messages: Sequence[Ranges], counts: Numbers
) -> tuple[pa.Array, frozenset[str]]:
    """Return the `attributes_text` of each row, and the keys; see `attribute_columns`."""
    if not counts.any():
        return pa.repeat("{}", len(counts)), frozenset()
    pair_ids, pairs = AttributeOffsets.distinct(*messages)
    key_of, keys = pairs.keys()
    objects, used_keys = _json_objects(
        pairs, _candidates(pairs, key_of), keys, pair_ids, counts
    )
    return objects.fill_null("{}"), used_keys


def _candidates(pairs: AttributeOffsets, key_of: Numbers) -> Numbers:
    """Combine the key index and the type suffix index of each pair into one number."""
    suffix_by_kind = np.zeros(256, np.int8)
    for kind, letter in _SUFFIX_BY_KIND.items():
        suffix_by_kind[kind] = _SUFFIXES.index(letter)
    suffixes = suffix_by_kind.take(pairs.kinds)
    for index in pairs.unusual():
        suffixes[index] = _SUFFIXES.index(type_suffix(pairs.pair(index)[1]))
    columns: Numbers = key_of * len(_SUFFIXES) + suffixes
    return columns


def _scatter(
    shape: tuple[int, int], positions: Numbers, codes: Numbers
) -> tuple[Numbers, Numbers]:
    """Return the code in each column and row, and the indices of the attributes left over.

    `positions` are flat indices into `shape`, and `codes` are positive. Attributes without
    a column have the code 0 and lie in one additional column. Empty cells are 0.
    """
    count, size = shape
    cells = np.zeros((count + 1, size), np.int32)
    cells.reshape(-1)[positions] = codes
    is_left = codes == 0
    if np.count_nonzero(cells) < len(codes) - np.count_nonzero(is_left):
        # Only the first occurrence of a duplicate key goes into its column.
        firsts = np.unique(positions, return_index=True)[1]
        cells.reshape(-1)[positions[firsts]] = codes[firsts]
        is_repeated = np.ones(len(positions), bool)
        is_repeated[firsts] = False
        is_left |= is_repeated
    return cells[:count], is_left.nonzero()[0]


def _values(pairs: AttributeOffsets, rows: Numbers, suffix: str) -> pa.Array:
    """Return the values of the pairs at `rows`, which all have the same type."""
    if suffix == "j" or not pairs.kinds[rows].all():
        values = [pairs.pair(index)[1] for index in rows.tolist()]
        return pa.array(
            list(map(value_text, values)) if suffix == "j" else values,
            ATTRIBUTE_TYPES[suffix],
        )
    if suffix == "s":
        return pairs.texts(rows)
    if suffix == "i":
        return pa.array(pairs.numbers[rows])
    if suffix == "b":
        return pa.array(pairs.data[pairs.value_begins[rows]] != 0)
    return pa.array(pairs.doubles(rows))


def _json_values(pairs: AttributeOffsets, rows: Numbers, suffixes: Numbers) -> pa.Array:
    """Return the `value_text` of the pairs at `rows`, given their type suffix indices."""
    texts = []
    for number in np.bincount(suffixes).nonzero()[0].tolist():
        suffix = _SUFFIXES[number]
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


def _json_objects(
    pairs: AttributeOffsets,
    candidate_of: Numbers,
    keys: list[str],
    pair_ids: Numbers,
    counts: Numbers,
) -> tuple[pa.Array, frozenset[str]]:
    """Join `counts` consecutive pairs into each object, or null; also return their keys."""
    if not len(pair_ids):
        return pa.nulls(len(counts), pa.string()), frozenset()
    is_used = np.zeros(len(pairs), bool)
    is_used[pair_ids] = True
    used = is_used.nonzero()[0]
    key_of, suffixes = np.divmod(candidate_of[used], len(_SUFFIXES))
    has_key = np.bincount(key_of) > 0
    names = [keys[key] for key in has_key.nonzero()[0].tolist()]
    members = pc.binary_join_element_wise(
        pa.array(map(key_text, names), pa.string()).take(
            (has_key.cumsum() - 1)[key_of]
        ),
        _json_values(pairs, used, suffixes.astype(np.int8)),
        ":",
    ).take((is_used.cumsum(dtype=np.int32) - 1).take(pair_ids))
    offsets = np.cumsum(np.concatenate(([0], counts)), dtype=np.int32)
    lists = pa.ListArray.from_arrays(offsets, members, mask=pa.array(counts == 0))
    objects = pc.binary_join_element_wise("{", pc.binary_join(lists, ","), "}", "")
    return objects, frozenset(names)
