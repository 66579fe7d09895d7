"""Places for messages on their way, which the silent give up for others."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final, final

from zerostate.stack.collector.memory_budget import BusyError
from zerostate.stack.collector.serial_executor import MAX_WAIT_S

PATIENCE_S: Final = 30.0
"""Longest wait for a message while nobody else waits, in seconds."""

HASTE_S: Final = 1.0
"""Longest wait for a message while others wait for its place, in seconds: most come with
their call."""


@final
class Places:
    """A bounded number of places; for one event loop.

    Whoever finds all taken waits, and hurries the one who has had a place for longest;
    who gets a place while others wait has to hurry as well. The last to come is the first
    to get one: among silent clients, however many, it is the likeliest to say something.
    So they hold others up for moments, and the slow may take their time while there is
    room.
    """

    def __init__(
        self, count: int, *, haste_s: float = HASTE_S, max_wait_s: float = MAX_WAIT_S
    ) -> None:
        """Have `count` places.

        Args:
            count: How many there are.
            haste_s: How long one may be held while others wait, in seconds.
            max_wait_s: How long others wait, in seconds.
        """
        self._free = count
        self._waiting: list[asyncio.Future[None]] = []
        self._held_since_s: dict[asyncio.Timeout, float] = {}
        self._haste_s = haste_s
        self._max_wait_s = max_wait_s

    @asynccontextmanager
    async def take(self) -> AsyncIterator[None]:
        """Hold a place for as long as the context lasts.

        Raises:
            BusyError: None came free in time.
            TimeoutError: The place was held for too long; what was awaited in it is
                cancelled.
        """
        await self._wait()
        try:
            patience_s = self._haste_s if self._waiting else PATIENCE_S
            async with asyncio.timeout(patience_s) as deadline:
                self._held_since_s[deadline] = asyncio.get_running_loop().time()
                try:
                    yield
                finally:
                    self._held_since_s.pop(deadline, None)
        finally:
            self._release()

    async def _wait(self) -> None:
        if self._free:
            self._free -= 1
            return
        self._hurry_first()
        turn = asyncio.get_running_loop().create_future()
        self._waiting.append(turn)
        try:
            async with asyncio.timeout(self._max_wait_s):
                await turn
        except BaseException as error:
            if turn.cancelled():
                self._waiting.remove(turn)
            else:
                # Cancelled between being given the place and taking it.
                self._release()
            if isinstance(error, TimeoutError):
                raise BusyError("too many calls at once; try again later") from error
            raise

    def _release(self) -> None:
        for turn in reversed(self._waiting):
            if not turn.cancelled():
                self._waiting.remove(turn)
                turn.set_result(None)
                return
        self._free += 1

    def _hurry_first(self) -> None:
        if not self._held_since_s:
            return
        deadline = next(iter(self._held_since_s))
        due_s = self._held_since_s.pop(deadline) + self._haste_s
        if not deadline.expired():
            deadline.reschedule(max(due_s, asyncio.get_running_loop().time()))
