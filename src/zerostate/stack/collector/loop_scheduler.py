"""Fair scheduling of short CPU-bound jobs on the event loop."""

import asyncio
import time
from collections import deque
from collections.abc import Callable
from typing import Any, Final, TypeVar, final

from zerostate.stack.collector.reservation import BusyError
from zerostate.stack.collector.serial_executor import BUSY, MAX_WAIT_S, MAX_WAITING

MIN_SLICE_S: Final = 0.001
"""CPU time threshold below which a loop iteration is considered idle and runs only one job."""

MAX_SLICE_S: Final = 0.1
"""Maximum CPU time for consecutive jobs. The last job may overrun it."""

_Result = TypeVar("_Result")


@final
class LoopScheduler:
    """FIFO queue of short jobs that run on the event loop.

    In each loop iteration, jobs get as much CPU time as other callbacks have used since
    the previous iteration. The loop stays responsive, and new requests cannot starve
    queued jobs.
    """

    def __init__(
        self,
        max_wait_s: float = MAX_WAIT_S,
        max_waiting: int = MAX_WAITING,
        cpu_s: Callable[[], float] = time.thread_time,
    ) -> None:
        """Queue up to `max_waiting` jobs for `max_wait_s` each; `cpu_s` is the thread's CPU clock."""
        self._waiting: deque[tuple[Callable[[], Any], asyncio.Future[Any], float]] = (
            deque()
        )
        self._paused_s = 0.0
        self._max_wait_s = max_wait_s
        self._max_waiting = max_waiting
        self._cpu_s = cpu_s

    async def run(self, work: Callable[[], _Result]) -> _Result:
        """Run `work` and return its result or propagate its exception.

        A job that is cancelled while queued never runs.

        Raises:
            BusyError: The queue is full or the job timed out in it. The job did not run.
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
        """Yield to the other ready callbacks."""
        self._paused_s = self._cpu_s()
        loop.call_soon(self._resume, loop)

    def _resume(self, loop: asyncio.AbstractEventLoop) -> None:
        started_s = self._cpu_s()
        others_s = started_s - self._paused_s
        slice_s = 0 if others_s < MIN_SLICE_S else min(others_s, MAX_SLICE_S)
        while self._waiting:
            work, done, deadline_s = self._waiting.popleft()
            if done.cancelled():
                continue
            if loop.time() > deadline_s:
                done.set_exception(BusyError(BUSY))
                continue
            try:
                done.set_result(work())
            except Exception as error:  # noqa: BLE001 - propagated to the caller
                done.set_exception(error)
            if self._cpu_s() - started_s >= slice_s:
                break
        if self._waiting:
            self._pause(loop)
