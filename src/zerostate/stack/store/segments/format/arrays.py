"""Builders for Arrow arrays of ids, origins and dictionary-encoded strings."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

import numpy as np
import pyarrow as pa

from zerostate._base.caches import memoise
from zerostate.stack.otlp import service_name
from zerostate.stack.otlp.columns import (
    ExportRequests,
    Ranges,
    decode_resource,
    decode_scope,
    optional_strings,
)
from zerostate.stack.otlp.fields import Numbers
from zerostate.stack.store.model.json_text import resource_text, scope_text

_CACHE_BYTES: Final = 8 * 10**6
"""Size of the resource and scope caches. Every request of a process repeats them."""


def ids_array(ids: Numbers, valid: Numbers | None = None) -> pa.Array:
    """Return fixed-width `ids` as a binary array, null where `valid` is false."""
    bits = None
    if valid is not None:
        bits = pa.py_buffer(np.packbits(valid, bitorder="little"))
    return pa.Array.from_buffers(
        pa.binary(ids.itemsize), len(ids), [bits, pa.py_buffer(ids.view(np.uint8))]
    )


def ids_of(ids: pa.ChunkedArray, kind: str) -> Numbers:
    """Return fixed-width binary `ids` as values of the NumPy dtype `kind`; null is zero."""
    width = ids.type.byte_width
    filled = (ids.fill_null(bytes(width)) if ids.null_count else ids).combine_chunks()
    data = (filled.buffers()[1] or b"")[filled.offset * width :]
    return np.frombuffer(data[: len(filled) * width], kind)


def origin_arrays(
    blocks: Sequence[ExportRequests], items: Sequence[Numbers]
) -> dict[str, pa.Array]:
    """Return the service, resource and scope columns of the `items` of each block.

    The last two fields of an item are its resource index and its scope index.
    """
    resource, resources = _encode((b.resources for b in blocks), (i[-2] for i in items))
    scope, scopes = _encode((b.scopes for b in blocks), (i[-1] for i in items))
    services, texts = zip(*map(_resource, resources), strict=True)
    return {
        "service": dictionary_array(resource, services),
        "resource": dictionary_array(resource, texts),
        "scope": dictionary_array(scope, [*map(_scope, scopes)]),
    }


def _encode(
    messages: Iterable[Sequence[bytes]], indices: Iterable[Numbers]
) -> tuple[Numbers, list[bytes]]:
    """Translate the indices into each block's messages to indices into the distinct ones."""
    code_of: dict[bytes, int] = {}
    codes = [
        np.array([code_of.setdefault(raw, len(code_of)) for raw in each]).take(index)
        for each, index in zip(messages, indices, strict=True)
    ]
    return np.concatenate(codes), list(code_of)


@memoise(_CACHE_BYTES)
def _resource(raw: bytes) -> tuple[str, str]:
    group = decode_resource(raw)
    return service_name(group.resource), resource_text(group)


@memoise(_CACHE_BYTES)
def _scope(raw: bytes) -> str:
    return scope_text(decode_scope(raw))


def dictionary_array(indices: Numbers, values: Sequence[str | None]) -> pa.Array:
    """Return `values[i]` for each `i` in `indices` as a deduplicated dictionary array."""
    code_of: dict[str | None, int] = {}
    numbers = [code_of.setdefault(value, len(code_of)) for value in values]
    codes = np.array(numbers, np.int32).take(indices)
    # Parquet does not allow nulls in a dictionary, so they are masked instead.
    array = masked(codes, codes != code_of[None]) if None in code_of else codes
    strings = pa.array([value or "" for value in code_of], pa.string())
    return pa.DictionaryArray.from_arrays(array, strings, safe=False)


def masked(numbers: Numbers, is_valid: Numbers) -> pa.Array:
    """Return contiguous numbers as an array, ten times as fast as `pa.array` with a mask."""
    buffers = (np.packbits(is_valid, bitorder="little"), numbers)
    kind = pa.from_numpy_dtype(numbers.dtype)
    return pa.Array.from_buffers(kind, len(numbers), [*map(pa.py_buffer, buffers)])


def distinct(numbers: Numbers) -> Numbers:
    """Return `np.unique(numbers)`, which uses a hash table that is slower than sorting."""
    ordered = np.sort(numbers)
    return np.concatenate((ordered[:1], ordered[1:][ordered[1:] != ordered[:-1]]))


def optional_texts(ranges: Sequence[Ranges]) -> pa.Array:
    """Return the strings in `ranges` as a dictionary array. An empty string is null."""
    indices, strings = optional_strings(ranges)
    return dictionary_array(
        indices, [raw.decode(errors="replace") or None for raw in strings]
    )


def table_of(
    schema: pa.Schema, fixed: Mapping[str, Any], attributes: Mapping[str, pa.Array]
) -> pa.Table:
    """Build a table from the columns of `schema`, followed by the attribute columns."""
    arrays = [pa.array(fixed[field.name], field.type) for field in schema]
    schema = pa.schema([*schema, *((name, a.type) for name, a in attributes.items())])
    return pa.Table.from_arrays([*arrays, *attributes.values()], schema=schema)
