"""Time limits of an executor whose processes are suspended."""

import os
import signal
import time

import pytest
import trio
import trio.testing

from zerostate.errors import DeadlineError
from zerostate.execution.awake_clock import TICK_S

NIGHT_S = 8 * 3600


class SleepingClock(trio.abc.Clock):
    """Real time, plus the suspensions that a test adds to `slept_s`."""

    slept_s = 0.0

    def start_clock(self):
        """Do nothing; the system's clock is already running."""

    def current_time(self):
        return time.monotonic() + self.slept_s

    def deadline_to_sleep_time(self, deadline):
        return deadline - self.current_time()


@pytest.fixture
def clock():
    return SleepingClock()


@pytest.mark.parametrize("role", ["worker", "compiler"])
async def test_suspension_of_the_node_does_not_time_out_a_command(
    clock, bench, own_runner, compiler_of, role
):
    if role == "worker":
        await own_runner.execute(bench.order("word_count"))
        (process,) = own_runner._pool._workers
    else:
        process = compiler_of(own_runner)
        await process.wait_ready(10)

    async def suspend():
        while process.is_idle:
            await trio.lowlevel.checkpoint()
        await trio.testing.wait_all_tasks_blocked()
        clock.slept_s += NIGHT_S
        await trio.testing.wait_all_tasks_blocked()
        os.kill(process.pid, signal.SIGCONT)

    os.kill(process.pid, signal.SIGSTOP)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(suspend)
        done = await own_runner.execute(bench.order("word_count", stdin=b"a b"))

    assert done.output == b"0 2 3\n"


async def test_program_keeps_its_time_limit_across_a_suspension(
    clock, bench, own_runner
):
    instantiated = bench.when_ended("execution.wasm.instantiate")
    wall_s = 4 * TICK_S

    async def suspend():
        await instantiated.wait()
        await trio.testing.wait_all_tasks_blocked()
        clock.slept_s += NIGHT_S

    started_s = time.monotonic()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(suspend)
        with pytest.raises(DeadlineError):
            await own_runner.execute(bench.order("loop", fuel=10**13, wall_s=wall_s))

    assert time.monotonic() - started_s >= wall_s
