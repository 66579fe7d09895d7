"""The bits of a trace id by which the ``TraceIdRatioBased`` sampler of each SDK decides.

Each sampler maps an id to a *position* from 0 to 1, and keeps the trace if that is below its ratio.
"""

from collections.abc import Callable, Mapping
from enum import StrEnum, auto
from functools import partial
from typing import Final

import numpy as np

from zerostate.trace_analysis.reading.columns.spans import Array

_WORD_BITS: Final = np.uint64(32)
_TOP_BIT: Final = np.uint64(63)


class Sampler(StrEnum):
    """A family of samplers. The values are stored."""

    LOW = auto()
    """Python, Go, Ruby, Rust and Swift: the last 64 bits."""
    LOW_63 = auto()
    """Erlang and Elixir: the last 63 bits."""
    LOW_60 = auto()
    """PHP before its change of May 2025: the last 60 bits."""
    INVERTED_LOW_56 = auto()
    """PHP: the last 56 bits, of which it keeps the highest values."""
    SIGNED_LOW = auto()
    """Java: the magnitude of the last 64 bits as a signed number."""
    HIGH = auto()
    """C++ from 1.23: the first 64 bits."""
    REVERSED_HIGH = auto()
    """Earlier C++: the first 8 bytes in little-endian order."""
    HIGH_63 = auto()
    """.NET from 1.15.1: the first 64 bits, except the very first."""
    SIGNED_HIGH = auto()
    """Earlier .NET: the magnitude of the first 64 bits as a signed number."""
    FOLDED = auto()
    """JavaScript: the exclusive or of the four words of 32 bits."""
    MODULO_HUNDRED = auto()
    MODULO_TEN_THOUSAND = auto()
    MODULO_MILLION = auto()
    """Envoy: the first 8 bytes in little-endian order, modulo the denominator of its ratio."""


def _last_bits(count: int, half: Array) -> Array:
    return np.asarray((half & np.uint64(2**count - 1)) / 2**count)


def _magnitude(half: Array) -> Array:
    return np.asarray(np.abs(half.astype(np.int64) / 2**63))


def _folded(high: Array, low: Array) -> Array:
    both = high ^ low
    return _last_bits(32, both ^ both >> _WORD_BITS)


def _modulo(denominator: int, high: Array, _low: Array) -> Array:
    quotients, remainders = np.divmod(high.byteswap(), np.uint64(denominator))
    # The quotient fills the space between two remainders, so that positions are uniform.
    return np.asarray((remainders + _last_bits(16, quotients)) / denominator)


_POSITIONS: Final[Mapping[Sampler, Callable[[Array, Array], Array]]] = {
    Sampler.LOW: lambda _, low: _last_bits(64, low),
    Sampler.LOW_63: lambda _, low: _last_bits(63, low),
    Sampler.LOW_60: lambda _, low: _last_bits(60, low),
    Sampler.INVERTED_LOW_56: lambda _, low: _last_bits(56, ~low),
    Sampler.SIGNED_LOW: lambda _, low: _magnitude(low),
    Sampler.HIGH: lambda high, _: _last_bits(64, high),
    Sampler.REVERSED_HIGH: lambda high, _: _last_bits(64, high.byteswap()),
    Sampler.HIGH_63: lambda high, _: _last_bits(63, high),
    Sampler.SIGNED_HIGH: lambda high, _: _magnitude(high),
    Sampler.FOLDED: _folded,
    Sampler.MODULO_HUNDRED: partial(_modulo, 100),
    Sampler.MODULO_TEN_THOUSAND: partial(_modulo, 10_000),
    Sampler.MODULO_MILLION: partial(_modulo, 1_000_000),
}


def positions(sampler: Sampler, high: Array, low: Array) -> Array:
    """Return the position of each trace id, given as its two halves."""
    return _POSITIONS[sampler](high, low)


def free_bits(sampler: Sampler, high: Array, low: Array) -> list[Array]:
    """Return some bits of each id that the sampler leaves random, if its generator is random."""
    halves = {Sampler.LOW: [high], Sampler.HIGH: [low]}.get(sampler, [high, low])
    return [half >> _TOP_BIT for half in halves]
