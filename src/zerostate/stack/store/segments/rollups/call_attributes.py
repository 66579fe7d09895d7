"""Vectorised extraction of peer and topic names from span attributes."""

from collections.abc import Sequence
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from zerostate.stack.store.model.json_text import value_from_text
from zerostate.stack.store.segments.format.columns import OVERFLOW, column_name
from zerostate.stack.store.segments.rollups.rollup import Numbers
from zerostate.stack.store.segments.rollups.span_columns import encoded, unique_inverse
from zerostate.trace_analysis.reading.call_peers import AUTHORITY_PATTERN, Peer
from zerostate.trace_analysis.reading.tables.conventions import PEER_KEYS, QUEUE

_MAX_CODE: Final = 2**62


def distinct_rows(columns: Sequence[Numbers]) -> tuple[Numbers, list[list[int]]]:
    """Dictionary-encode the rows of non-negative `columns`; return indices and distinct rows."""
    codes = np.zeros(len(columns[0]), np.int64)
    for column in columns:
        size = int(column.max(initial=0)) + 1
        if int(codes.max(initial=0)) * size > _MAX_CODE:
            codes = np.unique(codes, return_inverse=True)[1]
        codes = codes * size + column
    distinct, index = unique_inverse(codes)
    examples = np.zeros(len(distinct), np.int64)
    examples[index] = np.arange(len(index))
    return index, np.stack([column[examples] for column in columns], axis=1).tolist()


def peers_of(table: pa.Table, rows: Numbers) -> tuple[Numbers, list[Peer]]:
    """Return the peer index of each of `rows`, and the distinct peers."""
    attributes = _Attributes(table, rows)
    fields = {
        name: attributes.first_of(PEER_KEYS[name])
        for name in ("service", "system", "database", "host")
    }

    def read(name: str, is_needed: Numbers) -> None:
        fields[name] = np.zeros(len(rows), np.int64)
        if is_needed.any():
            subset = _Attributes(table, rows[is_needed], attributes.texts)
            is_url = name == "authority"
            fields[name][is_needed] = subset.first_of(PEER_KEYS[name], is_url=is_url)

    # These may differ in every span, so they are read only where `Peer.name` uses them.
    is_database = (fields["system"] != 0) | (fields["database"] != 0)
    read("database_host", is_database & (fields["host"] == 0))
    read("database_port", fields["database_host"] != 0)
    read("ip", fields["host"] == 0)
    read("port", (fields["host"] != 0) | (fields["ip"] != 0))
    read("authority", (fields["host"] == 0) | (fields["port"] == 0))
    index, peers = distinct_rows([fields[name] for name in Peer._fields])
    texts = list(attributes.texts)
    return index, [Peer(*(texts[number] for number in peer)) for peer in peers]


def topics_of(table: pa.Table, rows: Numbers) -> tuple[Numbers, list[str]]:
    """Return each row's topic index and the distinct topics. Index 0 is the empty topic."""
    attributes = _Attributes(table, rows)
    return attributes.first_of(QUEUE), list(attributes.texts)


class _Attributes:
    """The string and integer attributes of some rows, as indices into `texts`."""

    def __init__(
        self, table: pa.Table, rows: Numbers, texts: dict[str, int] | None = None
    ) -> None:
        self.texts: Final = texts or {"": 0}
        self._table = table
        self._names = set(table.column_names)
        self._rows = pa.array(rows)
        self._overflow = table[OVERFLOW].take(self._rows).combine_chunks()
        data = self._overflow.buffers()[2]
        self._overflow_bytes = data.to_pybytes() if data else b""

    def first_of(self, keys: Sequence[str], *, is_url: bool = False) -> Numbers:
        numbers = np.zeros(len(self._rows), np.int64)
        for key in keys:
            if numbers.all():
                break
            for values in self._values(key):
                named = self._intern(_authorities(values) if is_url else values)
                numbers = np.where(numbers == 0, named, numbers)
        return numbers

    def _values(self, key: str) -> list[pa.ChunkedArray]:
        names = (column_name(key, suffix) for suffix in "si")
        columns = [self._table[n].take(self._rows) for n in names if n in self._names]
        if f'"{key}":'.encode() in self._overflow_bytes:
            name = key.replace(".", r"\.")
            pattern = rf'[{{,]"{name}":(?P<value>"(?:[^"\\]|\\.)*"|-?\d+)[,}}]'
            indices, texts = encoded(_captured(self._overflow, pattern))
            # Most strings have no escapes, and a JSON parser per URL would be slow.
            values = [
                str(value_from_text(text)) if "\\" in text else text.strip('"')
                for text in texts
            ]
            columns.append(
                pa.chunked_array([pa.array(values, pa.string()).take(indices)])
            )
        return columns

    def _intern(self, values: pa.ChunkedArray) -> Numbers:
        indices, distinct = encoded(values)
        texts = self.texts
        numbers = [texts.setdefault(str(value), len(texts)) for value in distinct]
        interned: Numbers = np.array(numbers, np.int64)[indices]
        return interned


def _authorities(urls: pa.ChunkedArray) -> pa.ChunkedArray:
    return _captured(urls.cast(pa.string()).combine_chunks(), AUTHORITY_PATTERN)


def _captured(strings: pa.Array, pattern: str) -> pa.ChunkedArray:
    matches = pc.extract_regex(strings, pattern)
    return pa.chunked_array([pc.struct_field(matches, "value")])
