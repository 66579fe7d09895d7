"""Capped exponential backoff with jitter."""

import math
import random
from dataclasses import dataclass, field
from typing import final


@final
@dataclass(slots=True)
class Backoff:
    """Exponential backoff state. The `max_s` cap does not apply to the first delay."""

    initial_s: float
    max_s: float = math.inf
    factor: float = 2.0
    jitter: tuple[float, float] | None = None
    """Range of the random factor that `next_s` applies after the cap."""

    failures: int = field(default=0, init=False)

    def delay_s(self, earlier_failures: int) -> float:
        """Return the delay after `earlier_failures` previous failures, without jitter."""
        if earlier_failures <= 0:
            return self.initial_s
        try:
            return min(
                self.initial_s * math.pow(self.factor, earlier_failures), self.max_s
            )
        except OverflowError:
            return self.max_s

    def next_s(self) -> float:
        """Record a failure and return the delay before the next attempt."""
        delay_s = self.delay_s(self.failures)
        self.failures += 1
        return delay_s * random.uniform(*self.jitter) if self.jitter else delay_s  # noqa: S311  # not cryptographic

    def reset(self) -> None:
        self.failures = 0
