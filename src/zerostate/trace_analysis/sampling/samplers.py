"""The bits of a trace id by which each SDK's ``TraceIdRatioBased`` sampler decides.

Each sampler maps an id to a *position* from 0 to 1, and keeps the trace if that is below its ratio.
"""

from enum import StrEnum, auto
from typing import Final

import numpy as np

from zerostate.trace_analysis.reading.columns.spans import Array

_WORD_BITS: Final = np.uint64(32)
_TOP_BIT: Final = np.uint64(63)


class Sampler(StrEnum):
    """A family of samplers. The values are stored."""

    LOW = auto()
    """Python and Go: the last 64 bits."""
    SIGNED_LOW = auto()
    """Java: the magnitude of the last 64 bits as a signed number."""
    SIGNED_HIGH = auto()
    """.NET: the magnitude of the first 64 bits as a signed number."""
    FOLDED = auto()
    """JavaScript: the exclusive or of the four words of 32 bits."""


def positions(sampler: Sampler, high: Array, low: Array) -> Array:
    """Return the position of each trace id, given as its two halves."""
    if sampler is Sampler.LOW:
        return np.asarray(low / 2**64)
    if sampler is Sampler.FOLDED:
        both = high ^ low
        return np.asarray((both ^ both >> _WORD_BITS).astype(np.uint32) / 2**32)
    half = low if sampler is Sampler.SIGNED_LOW else high
    return np.asarray(np.abs(half.astype(np.int64) / 2**63))


def free_bits(sampler: Sampler, high: Array, low: Array) -> Array:
    """Return a bit of each id that the sampler leaves random, if its generator is random."""
    half = low if sampler is Sampler.SIGNED_HIGH else high
    return np.asarray(half >> _TOP_BIT)
