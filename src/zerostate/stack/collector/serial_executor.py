"""Executor that runs one job at a time in a worker thread, with a bounded queue."""

import asyncio
from collections.abc import Callable
from typing import Final, TypeVar, final

from zerostate.stack.collector.reservation import BusyError

MAX_WAIT_S: Final = 5.0
"""Maximum time in the queue: half the default exporter timeout, so that clients get a
retryable error before they time out.
"""

MAX_WAITING: Final = 4096
"""Maximum queue length. Each queued request uses about 20 KiB that the memory budget does not cover.
"""

BUSY: Final = "too many spans in flight; retry later"

_Result = TypeVar("_Result")


def _noop() -> None:
    return None


@final
class SerialExecutor:
    """FIFO executor with a concurrency of one.

    Because of the GIL, more threads would not decode faster, and they would multiply
    peak memory usage.
    """

    def __init__(
        self, max_wait_s: float = MAX_WAIT_S, max_waiting: int = MAX_WAITING
    ) -> None:
        self._semaphore = asyncio.Semaphore(1)
        self._waiting = 0
        self._max_wait_s = max_wait_s
        self._max_waiting = max_waiting

    async def run(
        self, work: Callable[[], _Result], *, first: Callable[[], None] = _noop
    ) -> _Result:
        """Run `work` in a thread and return its result or propagate its exception.

        A job that is cancelled while queued never runs. A running job completes before
        the next one starts.

        Args:
            work: The job.
            first: Called on the event loop just before the job starts. If it raises,
                the job is skipped.

        Raises:
            BusyError: The queue is full or the job timed out in it. The job did not run.
        """
        await self._acquire()
        try:
            first()
            running = asyncio.get_running_loop().run_in_executor(None, work)
        except BaseException:
            self._semaphore.release()
            raise
        running.add_done_callback(lambda _: self._semaphore.release())
        # Without the shield, cancellation would release the semaphore while the job
        # still runs.
        return await asyncio.shield(running)

    async def _acquire(self) -> None:
        if self._semaphore.locked() and self._waiting >= self._max_waiting:
            raise BusyError(BUSY)
        self._waiting += 1
        try:
            async with asyncio.timeout(self._max_wait_s):
                await self._semaphore.acquire()
        except TimeoutError as error:
            raise BusyError(BUSY) from error
        finally:
            self._waiting -= 1
