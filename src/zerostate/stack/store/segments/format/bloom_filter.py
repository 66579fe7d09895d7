"""A per-segment Bloom filter of attribute values."""

from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from typing import Final
from zlib import crc32

import numpy as np
import pyarrow as pa

from zerostate.stack.otlp.fields import Numbers
from zerostate.stack.store.segments.format.arrays import distinct

_BITS_PER_VALUE: Final = 4
"""Minimum bits per value. Rounding the size to a power of two may double this number.
The false positive rate is between 1/7 and 1/30."""

_MIN_BITS: Final = 6
_MAX_BITS: Final = 19
"""Size limits as log2 of bits. At most 64 KiB, since 10,000 filters may be in memory."""

_FACTORS: Final = (0x9E3779B1, 0x85EBCA77, 0xC2B2AE3D)
"""Odd multipliers for multiply-shift hashing."""

_HASH_BITS: Final = 32

_BASE: Final = 0x01000193
_MODULUS: Final = 1 << _HASH_BITS
_INVERSE: Final = pow(_BASE, -1, _MODULUS)
_BLOCK_BYTES: Final = 1 << 16
"""Bytes hashed at a time; the temporary arrays take eight times as much."""

_UINT64: Final = (1 << 64) - 1


@dataclass(frozen=True, slots=True)
class BloomFilter:
    bits: bytes

    @classmethod
    def of(cls, table: pa.Table) -> "BloomFilter":
        """Build a filter from the string and integer attribute columns of `table`."""
        chunks = [
            hashes
            for name in table.column_names
            if name.endswith((":s", ":i"))
            for hashes in _hashes_of(name, table[name])
        ]
        hashes = np.concatenate([np.empty(0, np.uint32), *chunks])
        ideal_power = (len(hashes) * _BITS_PER_VALUE).bit_length()
        power = min(max(ideal_power, _MIN_BITS), _MAX_BITS)
        is_set = np.zeros(1 << power, bool)
        for factor in _FACTORS:
            is_set[hashes * np.uint32(factor) >> np.uint32(_HASH_BITS - power)] = True
        return cls(np.packbits(is_set, bitorder="little").tobytes())

    def may_contain(self, hashed: int) -> bool:
        """Return whether the value with this `value_hash` may be present."""
        bits = self.bits
        shift = _HASH_BITS + 1 - (len(bits) * 8).bit_length()
        for factor in _FACTORS:
            bit = (hashed * factor & 0xFFFFFFFF) >> shift
            if not bits[bit >> 3] >> (bit & 7) & 1:
                return False
        return True


ANY_VALUE: Final = BloomFilter(b"\xff")
"""A filter that matches every value."""


def value_hash(column: str, value: str | int) -> int:
    """Return the filter key of `value` in `column`."""
    if isinstance(value, str):
        data = value.encode(errors="surrogatepass")
    else:
        data = (value & _UINT64).to_bytes(8, "little")
    ends = np.array([len(data)])
    return int(_hashes(column, np.frombuffer(data, np.uint8), ends - ends, ends)[0])


def _hashes_of(column: str, values: pa.ChunkedArray) -> Iterator[Numbers]:
    """Yield the hashes of the distinct values of a column."""
    if pa.types.is_dictionary(values.type):
        strings = values.unify_dictionaries().chunk(0).dictionary
        _, offsets, data = strings.buffers()
        if len(strings):
            bounds = np.frombuffer(offsets, np.int32)[strings.offset :]
            yield _hashes(
                column,
                np.frombuffer(data or b"", np.uint8),
                bounds[: len(strings)],
                bounds[1 : len(strings) + 1],
            )
    else:
        numbers = distinct(values.drop_null().to_numpy())
        ends = np.arange(1, len(numbers) + 1) * 8
        yield _hashes(column, numbers.astype("<i8").view(np.uint8), ends - 8, ends)


def _hashes(column: str, data: Numbers, starts: Numbers, ends: Numbers) -> Numbers:
    """Hash the adjacent slices `data[starts:ends]`, vectorised over blocks of `data`.

    This is a polynomial hash modulo 2**32: the difference of two prefix sums, divided
    by the power of the base at the start offset.
    """
    salt = np.uint32(crc32(column.encode(errors="surrogatepass")))
    bounds = np.append(starts, ends[-1:])
    sums, inverses = np.empty((2, len(bounds)), np.uint32)
    powers, inverse_powers = _power_tables()
    carry = 0
    for offset in range(0, len(data) + 1, _BLOCK_BYTES):
        block = data[offset : offset + _BLOCK_BYTES]
        prefix = np.zeros(len(block) + 1, np.uint32)
        np.cumsum(block * powers[: len(block)], dtype=np.uint32, out=prefix[1:])
        within = slice(*bounds.searchsorted([offset, offset + _BLOCK_BYTES]))
        at, scale = bounds[within] - offset, pow(_BASE, offset, _MODULUS)
        sums[within] = prefix[at] * np.uint32(scale) + np.uint32(carry)
        inverses[within] = inverse_powers[at] * np.uint32(
            pow(_INVERSE, offset, _MODULUS)
        )
        carry = (carry + int(prefix[-1]) * scale) % _MODULUS
    hashes: Numbers = np.diff(sums) * inverses[:-1] + salt
    return hashes


@cache
def _power_tables() -> tuple[Numbers, Numbers]:
    return _powers(_BASE, _BLOCK_BYTES), _powers(_INVERSE, _BLOCK_BYTES)


def _powers(base: int, count: int) -> Numbers:
    factors = np.full(count, base, np.uint32)
    factors[:1] = 1
    return np.cumprod(factors, dtype=np.uint32)
