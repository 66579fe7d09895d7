"""``memory_limiter``: refuse spans while the process has too much memory."""

import asyncio
import logging
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Final, final

from zerostate.errors import ConfigError, StoreUnavailableError
from zerostate.stack.pipelines.consumer import Books, Consumer
from zerostate.stack.pipelines.log_batch import Batch
from zerostate.stack.pipelines.settings import Duration
from zerostate.stack.server.memory_use import release_unused, total_bytes, used_bytes
from zerostate.units import NS_PER_S

_MIB: Final = 1 << 20
_ALL_PERCENT: Final = 100

_SPIKE_SHARE: Final = 5
"""Unless told otherwise, spans are refused above the limit less this part of it: a fifth."""

_RELEASE_EVERY_S: Final = 10.0
"""Making room takes time that is missing elsewhere, so it is not tried at each look."""

_NEVER: Final = Duration(0)

_log: Final = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class MemoryLimiterSettings:
    """How much is too much.

    Attributes:
        check_interval: How often to look.
        limit_mib: The most that the process may have.
        spike_limit_mib: How much may be added between two looks.
        limit_percentage: The same, of all memory there is.
        spike_limit_percentage: Likewise.
    """

    check_interval: Duration = _NEVER
    limit_mib: int = 0
    spike_limit_mib: int = 0
    limit_percentage: int = 0
    spike_limit_percentage: int = 0

    def __post_init__(self) -> None:
        """Refuse what cannot work, as the Collector does."""
        if self.check_interval <= 0:
            raise ValueError("check_interval: expected more than 0, such as 1s")
        for unit in ("mib", "percentage"):
            limit = getattr(self, f"limit_{unit}")
            if limit and getattr(self, f"spike_limit_{unit}") >= limit:
                raise ValueError(f"spike_limit_{unit}: expected less than limit_{unit}")
        if not (self.limit_mib or 0 < self.limit_percentage <= _ALL_PERCENT):
            raise ValueError("limit_mib or limit_percentage is missing")

    def ineffective(self) -> Iterator[tuple[str, str]]:
        """Yield each setting that the others override, with the reason."""
        unit, other = ("mib", "percentage") if self.limit_mib else ("percentage", "mib")
        for name in (f"limit_{other}", f"spike_limit_{other}"):
            if getattr(self, name):
                yield name, f"limit_{unit} is set"

    def refusing_from(self, total: int) -> int:
        """Return with how many bytes spans are refused, if there are `total`."""
        limit, spike, unit = self.limit_mib, self.spike_limit_mib, _MIB
        if not limit:
            limit, spike = self.limit_percentage, self.spike_limit_percentage
            unit = total // _ALL_PERCENT
        return limit * unit - (spike * unit or limit * unit // _SPIKE_SHARE)


@final
class MemoryLimiter:
    """Hands on spans while there is room; their senders keep those that it refuses."""

    def __init__(
        self,
        name: str,
        settings: MemoryLimiterSettings,
        following: Consumer[Batch],
        _books: Books,
        used: Callable[[], int] = used_bytes,
    ) -> None:
        """Stand between the receivers and `following`; `used` tells the process's bytes.

        Raises:
            ConfigError: The stack has more already, so that it would take no span.
        """
        self._name = name
        self._following = following
        self._used = used
        self._interval_s = settings.check_interval / NS_PER_S
        self._most = settings.refusing_from(total_bytes())
        self._is_refusing = False
        self._next_release_s = 0.0
        if used() >= self._most:
            raise ConfigError(
                f"processors.{name}: spans are refused from {self._most // _MIB} MiB, and "
                f"the stack has {used() // _MIB} MiB before the first; raise the limit"
            )

    async def consume(self, spans: Batch) -> None:
        """See `Consumer.consume`."""
        if self._is_refusing:
            raise StoreUnavailableError(
                f"{self._name}: the stack has more memory than its limit; try again later"
            )
        await self._following.consume(spans)

    async def run(self) -> None:
        """See `Running.run`."""
        while True:
            await asyncio.sleep(self._interval_s)
            await self.look()

    async def look(self) -> None:
        """Find out whether there is room, and make some if not."""
        now_s = asyncio.get_running_loop().time()
        if self._used() >= self._most and now_s >= self._next_release_s:
            self._next_release_s = now_s + _RELEASE_EVERY_S
            await asyncio.to_thread(release_unused)
        is_refusing = self._used() >= self._most
        if is_refusing != self._is_refusing:
            _log.warning(
                "%s: %d MiB in use, spans are %s",
                self._name,
                self._used() // _MIB,
                "refused" if is_refusing else "taken again",
            )
        self._is_refusing = is_refusing
