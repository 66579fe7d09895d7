"""Concurrency limiter for gRPC reads that evicts idle clients when others are waiting."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final, final

from zerostate.stack.collector.memory_budget import BusyError
from zerostate.stack.collector.serial_executor import MAX_WAIT_S

SLOT_TIMEOUT_S: Final = 30.0
"""Timeout for reading a message while no other call is waiting."""

CONTENDED_TIMEOUT_S: Final = 1.0
"""Timeout for reading a message while other calls are waiting.

Most messages arrive together with the call headers.
"""


@final
class ReadLimiter:
    """Fixed number of read slots, for use on one event loop.

    A call that finds no free slot waits and shortens the timeout of the oldest holder.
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
    ) -> None:
        """Create the limiter. `contended_timeout_s` applies while other calls are waiting."""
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
            is_short = self._waiting and not is_protected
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
        self._shorten_oldest_timeout()
        waiter = asyncio.get_running_loop().create_future()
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

    def _release(self) -> None:
        for waiter in reversed(self._waiting):
            if not waiter.cancelled():
                self._waiting.remove(waiter)
                waiter.set_result(None)
                return
        self._free += 1

    def _shorten_oldest_timeout(self) -> None:
        if not self._held_since_s:
            return
        deadline = next(iter(self._held_since_s))
        due_s = self._held_since_s.pop(deadline) + self._contended_timeout_s
        if not deadline.expired():
            deadline.reschedule(max(due_s, asyncio.get_running_loop().time()))
