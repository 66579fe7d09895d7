import asyncio
import threading

import pytest

from zerostate.stack.collector.reservation import BusyError
from zerostate.stack.collector.serial_executor import SerialExecutor

_TIMEOUT_S = 30.0


class _Job:
    """A job that signals when it starts and blocks until released."""

    def __init__(self):
        self.started = asyncio.Event()
        self._loop = asyncio.get_running_loop()
        self._released = threading.Event()

    def __call__(self):
        self._loop.call_soon_threadsafe(self.started.set)
        assert self._released.wait(_TIMEOUT_S)
        return threading.current_thread()

    def release(self):
        self._released.set()


def test_jobs_run_serially_in_worker_thread():
    async def run():
        executor = SerialExecutor()
        first, second = _Job(), _Job()
        tasks = [asyncio.create_task(executor.run(work)) for work in (first, second)]
        await first.started.wait()
        second.release()
        assert not second.started.is_set()
        first.release()
        threads = await asyncio.gather(*tasks)
        assert second.started.is_set()
        assert threading.main_thread() not in threads

    asyncio.run(run())


def test_running_job_blocks_next_after_caller_is_cancelled():
    async def run():
        executor = SerialExecutor()
        first, second = _Job(), _Job()
        starts = []
        cancelled = asyncio.create_task(executor.run(first))
        await first.started.wait()
        following = asyncio.create_task(
            executor.run(second, first=lambda: starts.append("second"))
        )
        cancelled.cancel()
        await asyncio.wait([cancelled])
        for _ in range(10):
            await asyncio.sleep(0)
        assert starts == []
        first.release()
        second.release()
        await following
        assert starts == ["second"]

    asyncio.run(run())


def test_cancelled_queued_job_never_runs():
    async def run():
        executor = SerialExecutor()
        first, started = _Job(), []
        running = asyncio.create_task(executor.run(first))
        await first.started.wait()
        waiting = asyncio.create_task(executor.run(lambda: started.append(1)))
        await asyncio.sleep(0)
        waiting.cancel()
        first.release()
        await running
        await executor.run(lambda: None)
        assert started == []

    asyncio.run(run())


def test_exceptions_propagate_and_release_executor():
    def fail():
        raise LookupError("failed")

    async def run():
        executor = SerialExecutor()
        started = []
        with pytest.raises(LookupError):
            await executor.run(lambda: started.append(1), first=fail)
        assert started == []
        with pytest.raises(LookupError):
            await executor.run(fail)
        assert await executor.run(lambda: 7) == 7

    asyncio.run(run())


def test_queue_timeout_raises_busy_error():
    async def run():
        executor = SerialExecutor(max_wait_s=0.01)
        first = _Job()
        running = asyncio.create_task(executor.run(first))
        await first.started.wait()
        with pytest.raises(BusyError, match="retry later"):
            await executor.run(lambda: None)
        first.release()
        await running
        assert await executor.run(lambda: 7) == 7

    asyncio.run(run())


def test_full_queue_raises_busy_error_immediately():
    async def run():
        executor = SerialExecutor(max_waiting=1)
        first = _Job()
        running = asyncio.create_task(executor.run(first))
        await first.started.wait()
        waiting = asyncio.create_task(executor.run(lambda: 7))
        await asyncio.sleep(0)
        with pytest.raises(BusyError, match="retry later"):
            await executor.run(lambda: None)
        first.release()
        await running
        assert await waiting == 7
        assert await executor.run(lambda: 8) == 8

    asyncio.run(run())
