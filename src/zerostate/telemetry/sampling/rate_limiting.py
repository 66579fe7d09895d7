"""Rate-limiting sampler that adapts its threshold to the load."""

import math
from collections.abc import Callable
from typing import Final, final

from typing_extensions import override

from zerostate.clock import Clock, SystemClock
from zerostate.telemetry.runtime.locks import ForkSafeLock
from zerostate.telemetry.sampling.contract import ComposableSampler, Intent, Query
from zerostate.telemetry.sampling.otel_state import probability_of, threshold_of
from zerostate.telemetry.sampling.token_bucket import TokenBucket
from zerostate.units import NS_PER_S

TIME_CONSTANT_S: Final = 5.0
"""Time constant of the rate estimate: roughly how long the threshold takes to adapt."""

TARGET_RATIO: Final = 0.95
"""Fraction of the limit that the threshold targets.

The headroom absorbs random variation, so that the token bucket rarely drops spans.
"""


@final
class Ceiling(ComposableSampler):
    """Thread-safe sampler that limits another sampler to `per_second` spans per second.

    The threshold adapts to the load, so sampling stays consistent and counts can be
    extrapolated. A token bucket with a one-second burst enforces the limit while the
    threshold adapts; its drops ignore the trace's randomness. As the root of a
    `ParentBased`, it limits traces rather than spans.

    Raises:
        ValueError: `per_second` is not a positive, finite number.
    """

    def __init__(
        self, sampler: ComposableSampler, per_second: float, clock: Clock | None = None
    ) -> None:
        if not (per_second > 0 and math.isfinite(per_second)):
            raise ValueError(f"per_second must be > 0, got {per_second}")
        self._sampler = sampler
        self._per_second = per_second
        self._clock = clock if clock is not None else SystemClock()
        self._bucket = TokenBucket(
            per_second, max(1.0, per_second), self._clock.monotonic_ns()
        )
        self._lock = ForkSafeLock()
        self._seen_ns = self._clock.monotonic_ns()
        self._window_s = TIME_CONSTANT_S
        self._wanted = 0.0

    @override
    def intent(self, query: Query) -> Intent:
        """Return the wrapped sampler's intent, with the threshold raised to meet the limit."""
        inner = self._sampler.intent(query)
        if inner.threshold is None:
            return inner
        probability = self._observe(probability_of(inner.threshold))
        threshold = threshold_of(probability) or 0
        return inner._replace(
            threshold=max(inner.threshold, threshold), gate=self._gate(inner.gate)
        )

    def _observe(self, wanted: float) -> float:
        with self._lock:
            now_ns = self._clock.monotonic_ns()
            elapsed_s = max(0, now_ns - self._seen_ns) / NS_PER_S
            self._seen_ns = now_ns
            decay = math.exp(-elapsed_s / TIME_CONSTANT_S)
            self._window_s = self._window_s * decay + elapsed_s
            self._wanted = self._wanted * decay + wanted
            target = self._per_second * TARGET_RATIO * self._window_s
            return wanted * min(1.0, target / self._wanted)

    def _gate(self, inner: Callable[[], bool] | None) -> Callable[[], bool]:
        def admit() -> bool:
            if inner is not None and not inner():
                return False
            with self._lock:
                return self._bucket.take(self._clock.monotonic_ns())

        return admit

    @override
    def __repr__(self) -> str:
        return f"Ceiling({self._sampler!r}, {self._per_second:g} a second)"
