"""Vectorised protobuf field reader.

Messages are read in lockstep: the first field of every message, then the second, and so
on. Each step is a NumPy operation over all messages, so the per-message overhead is
small.
"""

from typing import Any, Final, TypeAlias

import numpy as np
import numpy.typing as npt

from zerostate.stack.otlp.span_extents import FastPathError

Numbers: TypeAlias = npt.NDArray[Any]

PADDING: Final = bytes(512)
"""Zero padding after the messages, which makes reads past the end safe.

It is longer than an attribute key plus all fixed-width fields of a span.
"""

_CONTINUATION_BIT: Final = 0x80
_MAX_VARINT_BYTES: Final = 10
"""A 64-bit value needs ten 7-bit groups."""


class FieldReader:
    """Cursor over the fields of many messages, one message per row.

    Fields must be read in the order in which exporters write them. An absent field
    yields zero, or the offset of the zero padding.
    """

    def __init__(self, data: Numbers, starts: Numbers, ends: Numbers) -> None:
        self._data = data
        self._ends = ends
        self._zeros = len(data) - len(PADDING)
        self._seek(starts)

    def fixed(self, tag: int, size: int, second: int | None = None) -> Numbers:
        """Read a fixed-width field and return its offsets.

        Args:
            tag: The field number and wire type.
            size: The width of the value in bytes.
            second: The expected byte between `tag` and the value, if any.
        """
        present = self._tags == tag
        count = np.count_nonzero(present)
        if not count:
            return np.full(len(present), self._zeros)
        offsets = self._offsets + 1
        if second is not None:
            if (
                np.count_nonzero(present & (self._data.take(offsets) == second))
                != count
            ):
                raise FastPathError
            offsets += 1
        if count == len(present):
            self._seek(offsets + size)
            return offsets
        self._seek(np.where(present, offsets + size, self._offsets))
        return np.where(present, offsets, self._zeros)

    def number(self, tag: int) -> Numbers:
        """Read a varint field and return its values."""
        present = self._tags == tag
        if not np.count_nonzero(present):
            return np.zeros(len(present), np.int64)
        values, after = read_varints(
            self._data, np.where(present, self._offsets + 1, self._zeros)
        )
        self._seek(np.where(present, after, self._offsets))
        return values

    def extent(self, tag: int) -> tuple[Numbers, Numbers]:
        """Read a length-delimited field and return its start and end offsets."""
        present = self._tags == tag
        if not np.count_nonzero(present):
            return self._offsets, self._offsets
        sizes, starts = read_varints(
            self._data, np.where(present, self._offsets + 1, self._zeros)
        )
        starts = np.where(present, starts, self._offsets)
        ends = starts + sizes
        if np.count_nonzero((ends < starts) | (ends > self._ends)):
            raise FastPathError
        self._seek(ends)
        return starts, ends

    def repeated(self, tag: int) -> tuple[Numbers, Numbers, Numbers]:
        """Read a repeated field and return the count per message and all start and end offsets."""
        counts = np.zeros(len(self._offsets), np.int64)
        rows = (self._tags == tag).nonzero()[0]
        if not len(rows):
            return counts, counts[:0], counts[:0]
        passes = []
        offsets = self._offsets.copy()
        while len(rows):
            sizes, starts = read_varints(self._data, offsets[rows] + 1)
            ends = starts + sizes
            stops = self._ends[rows]
            if np.count_nonzero((ends < starts) | (ends > stops)):
                raise FastPathError
            passes.append((rows, starts, ends))
            counts[rows] += 1
            offsets[rows] = ends
            rows = rows[(self._data.take(ends) == tag) & (ends < stops)]
        self._seek(offsets)
        firsts = counts.cumsum() - counts
        all_starts, all_ends = np.empty((2, counts.sum()), np.int64)
        for index, (rows, starts, ends) in enumerate(passes):
            positions = firsts[rows] + index
            all_starts[positions] = starts
            all_ends[positions] = ends
        return counts, all_starts, all_ends

    def finish(self) -> None:
        """Raise `FastPathError` unless every message was fully consumed."""
        if np.count_nonzero(self._offsets != self._ends):
            raise FastPathError

    def _seek(self, offsets: Numbers) -> None:
        self._offsets = offsets
        # Zero is not a valid tag, so it marks the end of a message.
        self._tags = self._data.take(offsets) * (offsets < self._ends)


def read_varints(data: Numbers, offsets: Numbers) -> tuple[Numbers, Numbers]:
    """Decode the varints at `offsets` and return their values and end offsets.

    Raises:
        FastPathError: A varint exceeds 64 bits.
    """
    byte = data.take(offsets)
    offsets = offsets + 1
    values = byte.astype(np.int64)
    more = (byte >= _CONTINUATION_BIT).nonzero()[0]
    if not len(more):
        return values, offsets
    values[more] -= _CONTINUATION_BIT
    for index in range(1, _MAX_VARINT_BYTES):
        byte = data.take(offsets[more])
        offsets[more] += 1
        values[more] |= (byte & 0x7F).astype(np.int64) << (7 * index)
        last = byte < _CONTINUATION_BIT
        if last.all():
            break
        more = more[~last]
    if index == _MAX_VARINT_BYTES - 1 and (byte > 1).any():
        raise FastPathError
    return values, offsets
