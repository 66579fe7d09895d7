"""The ``memory_limiter`` processor, which applies backpressure when memory usage is high."""

import asyncio
import logging
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Final, final

from zerostate._base.platform.memory import total_bytes, used_bytes
from zerostate.errors import ConfigError, StoreUnavailableError
from zerostate.stack.pipelines.consumer import Consumer, SpanAccounting
from zerostate.stack.pipelines.log_batch import Batch
from zerostate.stack.pipelines.settings import Duration
from zerostate.stack.server.memory_budget import MEMORY
from zerostate.stack.server.periodic import PERIODIC
from zerostate.units import NS_PER_S

_MIB: Final = 1 << 20
_ALL_PERCENT: Final = 100

_DEFAULT_SPIKE_DIVISOR: Final = 5
"""The default spike limit is one fifth of the limit."""

_RELEASE_INTERVAL_S: Final = 10.0
"""Minimum interval between attempts to release memory, which are expensive."""

_TARGET_RATIO: Final = 0.9
"""Share of the soft limit down to which caches give way before data is refused."""

_UNSET: Final = Duration(0)

_log: Final = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class MemoryLimiterSettings:
    """Settings of the ``memory_limiter`` processor.

    Attributes:
        check_interval: Time between memory checks.
        limit_mib: Hard limit for the process's memory.
        spike_limit_mib: Maximum expected growth between two checks.
        limit_percentage: Hard limit as a percentage of total memory.
        spike_limit_percentage: Spike limit as a percentage of total memory.
    """

    check_interval: Duration = _UNSET
    limit_mib: int = 0
    spike_limit_mib: int = 0
    limit_percentage: int = 0
    spike_limit_percentage: int = 0

    def __post_init__(self) -> None:
        if self.check_interval <= 0:
            raise ValueError("check_interval: must be a positive duration, such as 1s")
        for unit in ("mib", "percentage"):
            limit = getattr(self, f"limit_{unit}")
            if limit and getattr(self, f"spike_limit_{unit}") >= limit:
                raise ValueError(f"spike_limit_{unit}: must be less than limit_{unit}")
        if not (self.limit_mib or 0 < self.limit_percentage <= _ALL_PERCENT):
            raise ValueError("limit_mib or limit_percentage (1 to 100) is required")

    def ineffective(self) -> Iterator[tuple[str, str]]:
        unit, other = ("mib", "percentage") if self.limit_mib else ("percentage", "mib")
        for name in (f"limit_{other}", f"spike_limit_{other}"):
            if getattr(self, name):
                yield name, f"limit_{unit} is set"

    def soft_limit_bytes(self, total: int) -> int:
        """Return the soft limit (hard limit minus spike limit) for `total` bytes of memory."""
        limit, spike, unit = self.limit_mib, self.spike_limit_mib, _MIB
        if not limit:
            limit, spike = self.limit_percentage, self.spike_limit_percentage
            unit = total // _ALL_PERCENT
        return limit * unit - (spike * unit or limit * unit // _DEFAULT_SPIKE_DIVISOR)


@final
class MemoryLimiter:
    """Processor that rejects batches with a retryable error while above the soft limit."""

    def __init__(
        self,
        name: str,
        settings: MemoryLimiterSettings,
        next_consumer: Consumer[Batch],
        _accounting: SpanAccounting,
        used: Callable[[], int] = used_bytes,
    ) -> None:
        """Create the limiter. `used` returns the process's memory usage in bytes.

        Raises:
            ConfigError: Usage already exceeds the soft limit, so no data would be accepted.
        """
        self._name = name
        self._next_consumer = next_consumer
        self._used = used
        self._interval_s = settings.check_interval / NS_PER_S
        self._soft_limit_bytes = settings.soft_limit_bytes(total_bytes())
        self._target_bytes = int(self._soft_limit_bytes * _TARGET_RATIO)
        self._is_refusing = False
        self._next_release_s = 0.0
        if used() >= self._soft_limit_bytes:
            raise ConfigError(
                f"processors.{name}: the stack uses {used() // _MIB} MiB at startup, but "
                f"the soft limit is {self._soft_limit_bytes // _MIB} MiB; raise the limit"
            )

    async def consume(self, spans: Batch) -> None:
        if self._is_refusing:
            raise StoreUnavailableError(
                f"{self._name}: memory usage is above the limit; retry later"
            )
        await self._next_consumer.consume(spans)

    async def run(self) -> None:
        interval_s = self._interval_s
        await PERIODIC.repeat(self._name, self.check, interval_s, delay_s=interval_s)

    async def check(self) -> None:
        """Check memory usage, first trying to release memory if it is above the soft limit."""
        now_s = asyncio.get_running_loop().time()
        if self._used() >= self._soft_limit_bytes and now_s >= self._next_release_s:
            self._next_release_s = now_s + _RELEASE_INTERVAL_S
            await asyncio.to_thread(MEMORY.reduce_to, self._target_bytes)
        is_refusing = self._used() >= self._soft_limit_bytes
        if is_refusing != self._is_refusing:
            _log.warning(
                "%s: %d MiB in use, %s",
                self._name,
                self._used() // _MIB,
                "refusing data" if is_refusing else "accepting data again",
            )
        self._is_refusing = is_refusing
