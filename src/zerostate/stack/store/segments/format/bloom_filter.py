"""Which values the attributes of a segment may have, in a few kilobytes."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final
from zlib import crc32

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from zerostate.stack.otlp.fields import Numbers

_BITS_A_VALUE: Final = 4
"""At least; up to twice as many, for sizes are powers of two. Of values that do not occur,
one in seven to one in thirty seems to."""

_MIN_BITS: Final = 6
_MAX_BITS: Final = 19
"""Powers of two. A filter has 64 KiB at most: a store may have ten thousand, in memory."""

_FACTORS: Final = (0x9E3779B1, 0x85EBCA77, 0xC2B2AE3D)
"""Large odd numbers: the upper bits of a product depend on all bits of the other factor."""

_HASH_BITS: Final = 32

_BASE: Final = 0x01000193
_INVERSE: Final = pow(_BASE, -1, 1 << _HASH_BITS)
_UINT64: Final = (1 << 64) - 1


@dataclass(frozen=True, slots=True)
class ValueFilter:
    """A Bloom filter of texts and integers: it may find too much, never too little."""

    bits: bytes

    @classmethod
    def of(cls, table: pa.Table) -> "ValueFilter":
        """Return the filter of the columns that hold texts or integers of attributes."""
        found = [
            hashes
            for name in table.column_names
            if name.endswith((":s", ":i"))
            for hashes in _hashes_of(name, table[name])
        ]
        hashes = np.concatenate([np.empty(0, np.uint32), *found])
        wanted = (len(hashes) * _BITS_A_VALUE).bit_length()
        power = min(max(wanted, _MIN_BITS), _MAX_BITS)
        is_set = np.zeros(1 << power, bool)
        for factor in _FACTORS:
            is_set[hashes * np.uint32(factor) >> np.uint32(_HASH_BITS - power)] = True
        return cls(np.packbits(is_set, bitorder="little").tobytes())

    def may_hold(self, hashed: int) -> bool:
        """Return whether the value with this `value_hash` may occur."""
        bits = self.bits
        shift = _HASH_BITS + 1 - (len(bits) * 8).bit_length()
        for factor in _FACTORS:
            place = (hashed * factor & 0xFFFFFFFF) >> shift
            if not bits[place >> 3] >> (place & 7) & 1:
                return False
        return True


ANY_VALUE: Final = ValueFilter(b"\xff")
"""The filter that lets everything through."""


def value_hash(column: str, value: str | int) -> int:
    """Return what `ValueFilter.may_hold` knows a value of a column by."""
    if isinstance(value, str):
        data = value.encode(errors="surrogatepass")
    else:
        data = (value & _UINT64).to_bytes(8, "little")
    ends = np.array([len(data)])
    return int(_hashes(column, np.frombuffer(data, np.uint8), ends - ends, ends)[0])


def _hashes_of(column: str, values: pa.ChunkedArray) -> Iterator[Numbers]:
    """Yield the hashes of all values that a column has."""
    if pa.types.is_dictionary(values.type):
        for chunk in values.chunks:
            texts = chunk.dictionary
            _, offsets, data = texts.buffers()
            if len(texts):
                places = np.frombuffer(offsets, np.int32)[texts.offset :]
                yield _hashes(
                    column,
                    np.frombuffer(data or b"", np.uint8),
                    places[: len(texts)],
                    places[1 : len(texts) + 1],
                )
    else:
        distinct = pc.unique(values.drop_null()).to_numpy(zero_copy_only=False)
        ends = np.arange(1, len(distinct) + 1) * 8
        yield _hashes(column, distinct.astype("<i8").view(np.uint8), ends - 8, ends)


def _hashes(column: str, data: Numbers, begins: Numbers, ends: Numbers) -> Numbers:
    """Return a hash of the bytes between some places, all at once.

    It is a polynomial of these bytes, modulo 2**32: the difference of two sums over all
    that comes before a place, divided by the power at which it begins.
    """
    sums = np.zeros(len(data) + 1, np.uint32)
    np.cumsum(data * _powers(_BASE, len(data)), dtype=np.uint32, out=sums[1:])
    shares = sums[ends] - sums[begins]
    return shares * _powers(_INVERSE, len(data) + 1)[begins] + np.uint32(
        crc32(column.encode(errors="surrogatepass"))
    )


def _powers(base: int, count: int) -> Numbers:
    factors = np.full(count, base, np.uint32)
    factors[:1] = 1
    return np.cumprod(factors, dtype=np.uint32)
