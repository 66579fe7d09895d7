"""Fair scheduling of short jobs on the event loop, with a fake CPU clock."""

import asyncio
import math

import pytest

from kit.stack.virtual_time import run_jumping
from zerostate.stack.collector.loop_scheduler import (
    MAX_SLICE_S,
    MIN_SLICE_S,
    LoopScheduler,
)
from zerostate.stack.collector.reservation import BusyError

_JOB_S = 1 / 64
"""A power of two, so that sums are exact."""


class _Loop:
    """Driver that runs jobs of `_JOB_S` each alongside simulated other callbacks."""

    def __init__(self):
        self.cpu_s = 0.0
        self.done = []
        self.scheduler = LoopScheduler(cpu_s=lambda: self.cpu_s)

    def _job(self, number):
        self.cpu_s += _JOB_S
        self.done.append(number)

    async def jobs_per_iteration(self, jobs, others_s):
        """Return the number of jobs completed in each loop iteration."""
        tasks = [
            asyncio.create_task(
                self.scheduler.run(lambda number=number: self._job(number))
            )
            for number in range(jobs)
        ]
        # Let the tasks enqueue their jobs.
        await asyncio.sleep(0)
        rounds = []
        while len(self.done) < jobs:
            before = len(self.done)
            self.cpu_s += others_s
            await asyncio.sleep(0)
            rounds.append(len(self.done) - before)
        await asyncio.gather(*tasks)
        assert self.done == list(range(jobs))
        return rounds


@pytest.mark.parametrize(
    ("others_s", "rounds"),
    [
        (0, [1] * 6),
        (MIN_SLICE_S / 2, [1] * 6),
        (2 * _JOB_S, [2, 2, 2]),
        (1, [6]),
    ],
    ids=["no other work", "below minimum", "moderate", "heavy"],
)
def test_jobs_get_as_much_cpu_time_as_other_callbacks(others_s, rounds):
    async def run():
        return await _Loop().jobs_per_iteration(6, others_s)

    assert asyncio.run(run()) == rounds


def test_time_slice_is_capped():
    async def run():
        return await _Loop().jobs_per_iteration(30, 1)

    assert max(asyncio.run(run())) == math.ceil(MAX_SLICE_S / _JOB_S)


def test_results_and_exceptions_propagate():
    async def run():
        scheduler = LoopScheduler()
        failing = scheduler.run([].pop)
        fine = scheduler.run(lambda: 7)
        return await asyncio.gather(failing, fine, return_exceptions=True)

    error, result = asyncio.run(run())
    assert isinstance(error, IndexError)
    assert result == 7


def test_cancelled_job_never_runs():
    async def run():
        scheduler, started = LoopScheduler(), []
        cancelled = asyncio.create_task(scheduler.run(lambda: started.append(1)))
        following = asyncio.create_task(scheduler.run(lambda: 7))
        await asyncio.sleep(0)
        cancelled.cancel()
        assert await following == 7
        assert started == []

    asyncio.run(run())


def test_queue_timeout_and_overflow_raise_busy_error():
    async def run():
        scheduler = LoopScheduler(max_wait_s=5, max_waiting=2)
        loop = asyncio.get_running_loop()

        def stall():
            # Simulate a stall in virtual time.
            loop.jump(6)

        first = asyncio.create_task(scheduler.run(stall))
        late = asyncio.create_task(scheduler.run(lambda: 7))
        await asyncio.sleep(0)
        with pytest.raises(BusyError, match="retry later"):
            await scheduler.run(lambda: 8)
        await first
        with pytest.raises(BusyError, match="retry later"):
            await late
        assert await scheduler.run(lambda: 9) == 9

    run_jumping(run())
