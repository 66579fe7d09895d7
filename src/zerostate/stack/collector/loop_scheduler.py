"""Short work on the event loop, which shares its time with everything else."""

import asyncio
import time
from collections import deque
from collections.abc import Callable
from typing import Any, Final, TypeVar, final

from zerostate.stack.collector.memory_budget import BusyError
from zerostate.stack.collector.serial_executor import BUSY, MAX_WAIT_S, MAX_WAITING

MIN_SLICE_S: Final = 0.001
"""Rounds of the event loop that take less than this do one piece, in seconds of CPU: what
a round costs by itself does not count yet."""

MAX_SLICE_S: Final = 0.1
"""Longest that pieces are run one after the other, in seconds of CPU. The last may take
longer."""

_Result = TypeVar("_Result")


@final
class ShortWork:
    """Runs pieces of work on the event loop, first come first served.

    In each round of the loop, the pieces get as much time as everything else took since
    the last: the loop answers meanwhile, and a flood of requests that are just coming in
    does not starve those that have come.
    """

    def __init__(
        self,
        max_wait_s: float = MAX_WAIT_S,
        max_waiting: int = MAX_WAITING,
        cpu_s: Callable[[], float] = time.thread_time,
    ) -> None:
        """Let a number of pieces wait for a time.

        Args:
            max_wait_s: How long one may wait, in seconds.
            max_waiting: How many may wait.
            cpu_s: Tells the CPU time of this thread, in seconds.
        """
        self._waiting: deque[tuple[Callable[[], Any], asyncio.Future[Any], float]] = (
            deque()
        )
        self._paused_s = 0.0
        self._max_wait_s = max_wait_s
        self._max_waiting = max_waiting
        self._cpu_s = cpu_s

    async def run(self, work: Callable[[], _Result]) -> _Result:
        """Return what `work` returns; its errors are raised here.

        Cancellation: work not begun never begins.

        Raises:
            BusyError: Too many wait, or this one did for too long; the work was left out.
        """
        if len(self._waiting) >= self._max_waiting:
            raise BusyError(BUSY)
        loop = asyncio.get_running_loop()
        if not self._waiting:
            self._pause(loop)
        done: asyncio.Future[_Result] = loop.create_future()
        self._waiting.append((work, done, loop.time() + self._max_wait_s))
        return await done

    def _pause(self, loop: asyncio.AbstractEventLoop) -> None:
        """Let everything else that is ready go first."""
        self._paused_s = self._cpu_s()
        loop.call_soon(self._go_on, loop)

    def _go_on(self, loop: asyncio.AbstractEventLoop) -> None:
        began_s = self._cpu_s()
        others_s = began_s - self._paused_s
        slice_s = 0 if others_s < MIN_SLICE_S else min(others_s, MAX_SLICE_S)
        while self._waiting:
            work, done, due_s = self._waiting.popleft()
            if done.cancelled():
                continue
            if loop.time() > due_s:
                done.set_exception(BusyError(BUSY))
                continue
            try:
                done.set_result(work())
            except Exception as error:  # noqa: BLE001 - raised where it is awaited
                done.set_exception(error)
            if self._cpu_s() - began_s >= slice_s:
                break
        if self._waiting:
            self._pause(loop)
