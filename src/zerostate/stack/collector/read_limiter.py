"""Concurrency limiter for gRPC reads that evicts idle clients when others are waiting."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Final, final

from zerostate._base.platform.memory import used_bytes
from zerostate.stack.collector.reservation import BusyError
from zerostate.stack.collector.serial_executor import MAX_WAIT_S

SLOT_TIMEOUT_S: Final = 30.0
"""Timeout for reading a message while no other call is waiting."""

CONTENDED_TIMEOUT_S: Final = 1.0
"""Timeout for reading a message while other calls are waiting.

Most messages arrive together with the call headers.
"""

GROWTH_INTERVAL_S: Final = 0.1
"""A read that takes this long is limited by the client's link, and not by the stack."""

MAX_EXTRA_BYTES: Final = 64 << 20
"""Growth of the process at which extra reads are cancelled. At half, no more are added."""


@final
class ReadLimiter:
    """Read slots, for use on one event loop.

    The size of a message is unknown until it has been read, so there are few slots. Slow
    reads fill little memory, though, so while calls wait, a slot is added for each slow
    holder, as long as the memory of the process hardly grows.

    Otherwise, a call that finds no free slot shortens the timeout of the oldest holder.
    A call that acquires a slot while others are waiting also gets the short timeout.
    Waiters are served LIFO, because among many idle clients the newest is the most
    likely to send data. Idle clients thus delay others only briefly, and slow clients
    get the full timeout while slots are free. The holders of the `protected` slots
    always get it, so that slow clients cannot all evict each other.
    """

    def __init__(
        self,
        count: int,
        *,
        protected: int = 0,
        contended_timeout_s: float = CONTENDED_TIMEOUT_S,
        max_wait_s: float = MAX_WAIT_S,
        max_extra: int = 0,
        memory_bytes: Callable[[], int] = used_bytes,
    ) -> None:
        """Create the limiter. `contended_timeout_s` applies while other calls are waiting."""
        self._extra, self._max_extra = 0, max_extra
        self._memory_bytes = memory_bytes
        self._base_bytes = 0
        self._is_tight = False
        self._timer: asyncio.TimerHandle | None = None
        self._free = count
        self._free_protected = protected
        self._waiting: list[asyncio.Future[None]] = []
        self._held_since_s: dict[asyncio.Timeout, float] = {}
        self._contended_timeout_s = contended_timeout_s
        self._max_wait_s = max_wait_s

    @asynccontextmanager
    async def take(self) -> AsyncIterator[None]:
        """Hold a slot for the duration of the context.

        Raises:
            BusyError: No slot became free in time.
            TimeoutError: The slot was held for too long, and the block was cancelled.
        """
        await self._wait()
        is_protected = self._free_protected > 0
        self._free_protected -= is_protected
        try:
            is_short = self._waiting and not is_protected and not self._can_grow()
            timeout_s = self._contended_timeout_s if is_short else SLOT_TIMEOUT_S
            async with asyncio.timeout(timeout_s) as deadline:
                if not is_protected:
                    self._held_since_s[deadline] = asyncio.get_running_loop().time()
                try:
                    yield
                finally:
                    self._held_since_s.pop(deadline, None)
        finally:
            self._free_protected += is_protected
            self._release()

    async def _wait(self) -> None:
        if self._free:
            self._free -= 1
            return
        loop = asyncio.get_running_loop()
        if not self._can_grow():
            self._shorten_oldest_timeout(self._contended_timeout_s)
        elif self._timer is None:
            self._timer = loop.call_later(GROWTH_INTERVAL_S, self._adjust)
        waiter = loop.create_future()
        self._waiting.append(waiter)
        try:
            async with asyncio.timeout(self._max_wait_s):
                await waiter
        except BaseException as error:
            if waiter.cancelled():
                self._waiting.remove(waiter)
            else:
                # Cancelled after the slot was granted but before this task resumed.
                self._release()
            if isinstance(error, TimeoutError):
                raise BusyError("too many concurrent calls; retry later") from error
            raise

    def _can_grow(self) -> bool:
        return self._extra < self._max_extra and not self._is_tight

    def _adjust(self) -> None:
        """Add or cancel extra reads, and repeat that while there are any or calls wait."""
        loop = asyncio.get_running_loop()
        if not self._extra and not self._waiting:
            self._timer, self._is_tight = None, False
            return
        self._timer = loop.call_later(GROWTH_INTERVAL_S, self._adjust)
        could_grow, now_bytes = self._can_grow(), self._memory_bytes()
        if not self._extra:
            self._base_bytes = now_bytes
        grown_bytes = now_bytes - self._base_bytes
        self._is_tight = grown_bytes > MAX_EXTRA_BYTES // 2
        slow_since_s = loop.time() - GROWTH_INTERVAL_S
        for since_s in list(self._held_since_s.values()):
            if since_s <= slow_since_s and self._waiting and self._can_grow():
                self._extra += 1
                self._release()
        if grown_bytes > MAX_EXTRA_BYTES:
            for _ in range(self._extra):
                self._shorten_oldest_timeout(0)
        elif (could_grow or self._is_tight) and self._waiting and not self._can_grow():
            # While memory is tight, no waiter gets a slot until the extra ones are retired.
            for _ in range(len(self._waiting) + (self._extra if self._is_tight else 0)):
                self._shorten_oldest_timeout(self._contended_timeout_s)

    def _release(self) -> None:
        if self._extra and (self._is_tight or not self._waiting):
            self._extra -= 1
            return
        for waiter in reversed(self._waiting):
            if not waiter.cancelled():
                self._waiting.remove(waiter)
                waiter.set_result(None)
                return
        self._free += 1

    def _shorten_oldest_timeout(self, timeout_s: float) -> None:
        if not self._held_since_s:
            return
        deadline = next(iter(self._held_since_s))
        due_s = self._held_since_s.pop(deadline) + timeout_s
        if not deadline.expired():
            deadline.reschedule(max(due_s, asyncio.get_running_loop().time()))
