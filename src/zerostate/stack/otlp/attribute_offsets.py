"""Vectorised lookup of attribute keys and values in serialized requests."""

from functools import cached_property
from typing import Final

import numpy as np
import pyarrow as pa
from opentelemetry.proto.common.v1 import common_pb2

from zerostate.stack.otlp.columns import (
    Ranges,
    distinct_strings,
    valid_texts,
    values_at,
    with_gaps,
)
from zerostate.stack.otlp.fields import PADDING, Numbers, read_varints
from zerostate.stack.otlp.model import KeyValue
from zerostate.stack.otlp.protobuf_decode import attribute_of

_KEY: Final = 0x0A
_VALUE: Final = 0x12
_CONTINUATION_BIT: Final = 0x80

TEXT: Final = 0x0A
BOOL: Final = 0x10
INT: Final = 0x18
DOUBLE: Final = 0x21
"""Protobuf tags of the scalar ``AnyValue`` fields."""


class AttributeOffsets:
    """Key and value offsets for an array of serialized ``KeyValue`` messages.

    Attributes:
        kinds: `TEXT`, `BOOL`, `INT` or `DOUBLE`, or 0 for attributes that need the slow
            path: arrays, maps, bytes, empty values and non-canonical encodings.
        key_starts: Start offset of each key.
        key_ends: End offset of each key.
        value_begins: Start offset of each value; for a string, of its content.
        numbers: The values of integer attributes.
    """

    def __init__(self, data: Numbers, starts: Numbers, ends: Numbers) -> None:
        """Parse the messages at ``data[starts:ends]``. `data` must end with `PADDING`.

        Raises:
            FastPathError: A message is malformed.
        """
        self.data = data
        self.starts = starts
        self.ends = ends
        zeros = len(data) - len(PADDING)
        key_sizes = data.take(starts + 1)
        self.key_starts = starts + 2
        self.key_ends = self.key_starts + key_sizes
        canonical = (
            (data.take(starts) == _KEY)
            & (key_sizes < _CONTINUATION_BIT)
            & (self.key_ends < ends)
            & (data.take(self.key_ends) == _VALUE)
        )
        sizes, offsets = read_varints(
            data, np.where(canonical, self.key_ends + 1, zeros)
        )
        canonical &= (sizes > 0) & (offsets + sizes == ends)
        offsets = np.where(canonical, offsets, zeros)
        kinds = data.take(offsets)
        is_text = kinds == TEXT
        self.numbers, after = read_varints(
            data, np.where(is_text | (kinds == INT), offsets + 1, zeros)
        )
        self.value_begins = np.where(is_text, after, offsets + 1)
        after += np.where(is_text, self.numbers, 0)
        for kind, size in ((DOUBLE, 8), (BOOL, 1)):
            after = np.where(kinds == kind, offsets + 1 + size, after)
        canonical &= after == ends
        canonical &= (kinds != BOOL) | (data.take(offsets + 1) < _CONTINUATION_BIT)
        self.kinds = np.where(canonical, kinds, 0)

    @classmethod
    def distinct(cls, *ranges: Ranges) -> tuple[Numbers, "AttributeOffsets"]:
        """Dictionary-encode the messages and return their indices and the distinct attributes."""
        indices, messages = distinct_strings(ranges)
        _, offsets, strings = messages.buffers()
        count = len(messages)
        boundaries = np.zeros(1, np.int64)
        if count:
            boundaries = np.frombuffer(offsets, np.int32, count + 1).astype(np.int64)
        distinct_data = np.frombuffer(b"".join((strings or b"", PADDING)), np.uint8)
        return indices, cls(distinct_data, boundaries[:-1], boundaries[1:])

    def __len__(self) -> int:
        return len(self.starts)

    def keys(self) -> tuple[Numbers, list[str]]:
        """Return each attribute's key index and the distinct keys."""
        key_index: dict[str, int] = {}
        indices = np.empty(len(self), np.int64)
        fast_rows = self.kinds.nonzero()[0]
        codes, raw_keys = distinct_strings(
            [(self.data, self.key_starts[fast_rows], self.key_ends[fast_rows])]
        )
        fast_indices = [
            key_index.setdefault(key, len(key_index))
            for key in valid_texts(raw_keys).to_pylist()
        ]
        indices[fast_rows] = np.array(fast_indices, np.int64)[codes]
        for row in self.unusual():
            indices[row] = key_index.setdefault(self.pair(row)[0], len(key_index))
        return indices, list(key_index)

    def unusual(self) -> list[int]:
        rows: list[int] = (self.kinds == 0).nonzero()[0].tolist()
        return rows

    def pair(self, row: int) -> KeyValue:
        """Decode the attribute in `row`.

        Raises:
            DecodeError: The attribute is malformed.
            OtlpDecodeError: Its value is nested too deeply.
        """
        kind = self.kinds[row]
        if not kind:
            raw = self._bytes(self.starts[row], self.ends[row])
            return attribute_of(common_pb2.KeyValue.FromString(raw))
        key = self._text(self.key_starts[row], self.key_ends[row])
        start = self.value_begins[row]
        if kind == TEXT:
            return key, self._text(start, self.ends[row])
        if kind == INT:
            return key, int(self.numbers[row])
        if kind == BOOL:
            return key, bool(self.data[start])
        return key, float(self.doubles(np.array([row]))[0])

    def texts(self, rows: Numbers) -> pa.Array:
        """Return the values of `rows`, which must be of kind `TEXT`."""
        return self._texts.take(2 * rows)

    @cached_property
    def _texts(self) -> pa.Array:
        starts = np.where(self.kinds == TEXT, self.value_begins, self.ends)
        return valid_texts(with_gaps(self.data, starts, self.ends))

    def doubles(self, rows: Numbers) -> Numbers:
        """Return the values of `rows`, which must be of kind `DOUBLE`."""
        return values_at(self.data, self.value_begins[rows], "<f8")

    def check(self) -> None:
        """Validate the attributes that the fast path skipped.

        Raises:
            DecodeError: An attribute is malformed.
            OtlpDecodeError: A value is nested too deeply.
        """
        for row in self.unusual():
            self.pair(row)

    def _text(self, start: int, end: int) -> str:
        return self._bytes(start, end).decode(errors="replace")

    def _bytes(self, start: int, end: int) -> bytes:
        return self.data[start:end].tobytes()
