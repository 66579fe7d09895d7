"""The limit on the rate of exports, which applies only while the stack is overloaded.

Ingestion competes with the evaluation of incidents for the processor and for memory. Without a
limit, a flood of spans would be stored while nobody is notified of the fault that causes it.
"""

import logging
import math
from collections.abc import Callable
from typing import Final, final

from zerostate.clock import Clock
from zerostate.stack.server.memory_budget import MEMORY
from zerostate.stack.server.periodic import PERIODIC
from zerostate.units import NS_PER_S

MIN_BYTES_PER_S: Final = 4 * 10**6
"""About 4,000 wide spans. This rate is always admitted, so that a fault of the evaluation or
a large query cannot stop ordinary traffic. It is a quarter as high with the minimum of memory."""

INTERVAL_S: Final = 5
_DECREASE_RATIO: Final = 0.7
_INCREASE_RATIO: Final = 1.08
"""The change of the limit in each interval with and without overload."""

_BURST_S: Final = 2
_ORDINARY_BURST_S: Final = 10
"""Senders that were held up for this long may catch up on the minimum rate at once."""

_SMALL_REQUEST_BYTES: Final = 64_000
_SMALL_RATIO: Final = 0.1
"""Small requests may exceed the limit by this share, so that quiet services get through."""

RECOVERY_S: Final = 60
"""The limit and its warning end this long after the last rejection."""

MAX_REJECTION_PERIODS: Final = 100
"""The newest overloads, whose time ranges are marked as incomplete."""

_WARNING: Final = (
    "the stack is overloaded and asks senders to retry some exports; they drop spans after "
    "a few attempts, so counts may be too low. Sample at the source, or see "
    "'Capacity' in the manual"
)

_log: Final = logging.getLogger(__name__)


@final
class _Credit:
    """A token bucket that can be overdrawn once, so that it does not starve large requests."""

    def __init__(self) -> None:
        self._bytes = math.inf
        self._updated_s = -math.inf

    def take(
        self,
        size_bytes: int,
        bytes_per_s: float,
        now_s: float,
        min_burst_bytes: int = 0,
    ) -> bool:
        if bytes_per_s == math.inf:
            return True
        earned_bytes = (now_s - self._updated_s) * bytes_per_s
        burst_bytes = max(bytes_per_s * _BURST_S, min_burst_bytes)
        self._bytes = min(self._bytes + earned_bytes, burst_bytes)
        self._updated_s = now_s
        if self._bytes <= 0:
            return False
        self._bytes -= size_bytes
        return True


@final
class Overload:
    """A limit that adapts to the capacity. Use it from one event loop."""

    def __init__(
        self,
        clock: Clock,
        is_lagging: Callable[[], bool],
        periods_s: list[tuple[float, float]],
    ) -> None:
        """The Unix times of the first and last rejection of each overload go to `periods_s`."""
        self._periods_s = periods_s
        self._clock = clock
        self._is_lagging = is_lagging
        self._min_bytes_per_s = MEMORY.scaled(MIN_BYTES_PER_S, MIN_BYTES_PER_S // 4)
        self._bytes_per_s = math.inf
        self._credit, self._small_credit = _Credit(), _Credit()
        self._admitted_bytes = 0
        self._adjusted_s = self._now_s()
        self._rejected_s = -math.inf

    async def run(self) -> None:
        await PERIODIC.repeat("overload", self.adjust, INTERVAL_S, delay_s=INTERVAL_S)

    def admit(self, size_bytes: int) -> bool:
        """Return whether to accept an export request."""
        now_s, rate = self._now_s(), self._bytes_per_s
        burst_bytes = self._min_bytes_per_s * _ORDINARY_BURST_S
        if MEMORY.is_exhausted:
            rate, burst_bytes = self._min_bytes_per_s, 0
        is_admitted = self._credit.take(size_bytes, rate, now_s, burst_bytes) or (
            size_bytes <= _SMALL_REQUEST_BYTES
            and self._small_credit.take(size_bytes, rate * _SMALL_RATIO, now_s)
        )
        if not is_admitted:
            self.note_rejection()
            return False
        self._admitted_bytes += size_bytes
        return True

    async def adjust(self) -> None:
        now_s = self._now_s()
        admitted_per_s = self._admitted_bytes / max(now_s - self._adjusted_s, 1)
        self._admitted_bytes, self._adjusted_s = 0, now_s
        if self._is_lagging():
            lower = min(self._bytes_per_s, admitted_per_s) * _DECREASE_RATIO
            self._bytes_per_s = max(lower, self._min_bytes_per_s)
        elif self._is_rejecting():
            self._bytes_per_s *= _INCREASE_RATIO
        else:
            self._bytes_per_s = math.inf

    def warnings(self) -> dict[str, str]:
        return {"overload": _WARNING} if self._is_rejecting() else {}

    def note_rejection(self) -> None:
        at_s = self._clock.wall_ns() / NS_PER_S
        if self._is_rejecting():
            self._periods_s[-1] = self._periods_s[-1][0], at_s
        else:
            _log.warning(_WARNING)
            self._periods_s.append((at_s, at_s))
            del self._periods_s[:-MAX_REJECTION_PERIODS]
        self._rejected_s = self._now_s()

    def _is_rejecting(self) -> bool:
        return self._now_s() - self._rejected_s < RECOVERY_S

    def _now_s(self) -> float:
        return self._clock.monotonic_ns() / NS_PER_S
