"""The limit on the spans that are exported for their outcome."""

import math
from typing import Final, final

from zerostate.clock import Clock
from zerostate.telemetry.sampling.otel_state import MAX_THRESHOLD, RANDOMNESS_BITS
from zerostate.units import NS_PER_S

SPANS_PER_S: Final = 1_000
"""Exporting this many takes about 1 % of a core, and is a fifth of a small stack's load."""

WINDOW_S: Final = 10
"""The time over which demand is averaged, so that a short burst is kept whole."""

_CAPACITY_SPANS: Final = SPANS_PER_S * WINDOW_S


@final
class Budget:
    """Halves the probability of keeping work each time that the demand doubles.

    Demand counts the spans that were offered, not those that were kept. The probability
    is thus independent of any trace's randomness, and weights stay unbiased. Concurrent
    callers may lose an update, which only makes the limit approximate.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._demand_spans = 0.0
        self._updated_ns = clock.monotonic_ns()

    def has_room(self, span_count: int) -> bool:
        """Return whether `offer` would keep these spans for certain."""
        return self._add(0) + span_count <= _CAPACITY_SPANS

    def offer(self, span_count: int) -> int:
        """Count spans as demand, and return the least randomness with which to keep them."""
        excess_ratio = max(1, self._add(span_count) / _CAPACITY_SPANS)
        halvings = min(math.ceil(math.log2(excess_ratio)), RANDOMNESS_BITS)
        return MAX_THRESHOLD - (MAX_THRESHOLD >> halvings)

    def _add(self, span_count: int) -> float:
        now_ns = self._clock.monotonic_ns()
        elapsed_s = max(0, now_ns - self._updated_ns) / NS_PER_S
        self._updated_ns = now_ns
        remaining = self._demand_spans * math.exp(-elapsed_s / WINDOW_S)
        self._demand_spans = remaining + span_count
        return self._demand_spans
