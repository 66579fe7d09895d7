"""Attributes as they stand in a request: where their keys and values are."""

from typing import Final

import numpy as np
import pyarrow as pa
from opentelemetry.proto.common.v1 import common_pb2

from zerostate.stack.otlp.columns import byte_strings, valid_texts, values_at
from zerostate.stack.otlp.fields import MARGIN, Numbers, read_numbers
from zerostate.stack.otlp.model import KeyValue
from zerostate.stack.otlp.protobuf_decode import attribute_of

_KEY: Final = 0x0A
_VALUE: Final = 0x12
_MORE: Final = 0x80

TEXT: Final = 0x0A
BOOL: Final = 0x10
INT: Final = 0x18
DOUBLE: Final = 0x21
"""The field of ``AnyValue`` that is set."""


class Pairs:
    """Some ``KeyValue``, looked into all at once.

    Attributes:
        kinds: `TEXT`, `BOOL`, `INT` or `DOUBLE`; 0 for what must be decoded one by one:
            lists, maps, bytes, nothing, and whatever is written in another way.
        key_begins: Where each key begins.
        key_ends: Where it ends.
        value_begins: Where a text begins, and each other value.
        numbers: The integers.
    """

    def __init__(self, data: Numbers, begins: Numbers, ends: Numbers) -> None:
        """Look at those from `begins` to `ends` in `data`, which ends with `MARGIN`.

        Raises:
            UnusualError: One is malformed.
        """
        self.data = data
        self.begins = begins
        self.ends = ends
        zeros = len(data) - len(MARGIN)
        key_sizes = data.take(begins + 1)
        self.key_begins = begins + 2
        self.key_ends = self.key_begins + key_sizes
        usual = (
            (data.take(begins) == _KEY)
            & (key_sizes < _MORE)
            & (self.key_ends < ends)
            & (data.take(self.key_ends) == _VALUE)
        )
        sizes, at = read_numbers(data, np.where(usual, self.key_ends + 1, zeros))
        usual &= (sizes > 0) & (at + sizes == ends)
        at = np.where(usual, at, zeros)
        kinds = data.take(at)
        is_text = kinds == TEXT
        self.numbers, after = read_numbers(
            data, np.where(is_text | (kinds == INT), at + 1, zeros)
        )
        self.value_begins = np.where(is_text, after, at + 1)
        after += np.where(is_text, self.numbers, 0)
        for kind, size in ((DOUBLE, 8), (BOOL, 1)):
            after = np.where(kinds == kind, at + 1 + size, after)
        usual &= after == ends
        usual &= (kinds != BOOL) | (data.take(at + 1) < _MORE)
        self.kinds = np.where(usual, kinds, 0)

    @classmethod
    def distinct(
        cls, data: Numbers, begins: Numbers, ends: Numbers
    ) -> tuple[Numbers, "Pairs"]:
        """Return the number of each ``KeyValue``, and those that are different."""
        encoded = byte_strings(data, begins, ends).dictionary_encode()
        _, offsets, strings = encoded.dictionary.buffers()
        count = len(encoded.dictionary)
        places = np.zeros(1, np.int64)
        if count:
            places = np.frombuffer(offsets, np.int32, count + 1).astype(np.int64)
        own = np.frombuffer(
            (strings or pa.py_buffer(b"")).to_pybytes() + MARGIN, np.uint8
        )
        return encoded.indices.to_numpy(), cls(own, places[:-1], places[1:])

    def __len__(self) -> int:
        return len(self.begins)

    def keys(self) -> tuple[Numbers, list[str]]:
        """Return the number of each one's key, and the keys."""
        numbers: dict[str, int] = {}
        found = np.empty(len(self), np.int64)
        usual = self.kinds.nonzero()[0]
        encoded = byte_strings(
            self.data, self.key_begins[usual], self.key_ends[usual]
        ).dictionary_encode()
        known = [
            numbers.setdefault(key, len(numbers))
            for key in valid_texts(encoded.dictionary).to_pylist()
        ]
        found[usual] = np.array(known, np.int64)[encoded.indices.to_numpy()]
        for row in self.unusual():
            found[row] = numbers.setdefault(self.pair(row)[0], len(numbers))
        return found, list(numbers)

    def unusual(self) -> list[int]:
        """Return which must be decoded one by one."""
        rows: list[int] = (self.kinds == 0).nonzero()[0].tolist()
        return rows

    def pair(self, row: int) -> KeyValue:
        """Return one attribute.

        Raises:
            DecodeError: It is malformed.
            OtlpDecodeError: It cannot be taken.
        """
        kind = self.kinds[row]
        if not kind:
            raw = self._bytes(self.begins[row], self.ends[row])
            return attribute_of(common_pb2.KeyValue.FromString(raw))
        key = self._text(self.key_begins[row], self.key_ends[row])
        begin = self.value_begins[row]
        if kind == TEXT:
            return key, self._text(begin, self.ends[row])
        if kind == INT:
            return key, int(self.numbers[row])
        if kind == BOOL:
            return key, bool(self.data[begin])
        return key, float(self.doubles(np.array([row]))[0])

    def doubles(self, rows: Numbers) -> Numbers:
        """Return the values of some that are `DOUBLE`."""
        return values_at(self.data, self.value_begins[rows], "<f8")

    def check(self) -> None:
        """Decode what was not looked into.

        Raises:
            DecodeError: It is malformed.
            OtlpDecodeError: It cannot be taken.
        """
        for row in self.unusual():
            self.pair(row)

    def _text(self, begin: int, end: int) -> str:
        return self._bytes(begin, end).decode(errors="replace")

    def _bytes(self, begin: int, end: int) -> bytes:
        return self.data[begin:end].tobytes()
