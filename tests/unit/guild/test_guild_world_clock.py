"""The guild test harness's `TrioClock`, which stores also read from worker threads."""

import trio

from kit.guild.world import TrioClock
from zerostate.units import NS_PER_S


async def test_clock_is_readable_from_worker_thread():
    clock = TrioClock()
    clock.advance(3600)
    before_ns = clock.monotonic_ns()
    read_ns = await trio.to_thread.run_sync(clock.monotonic_ns)
    wall_ns = await trio.to_thread.run_sync(clock.wall_ns)

    assert before_ns <= read_ns <= clock.monotonic_ns()
    assert read_ns - round(trio.current_time() * NS_PER_S) <= 3600 * NS_PER_S
    assert wall_ns - 1_800_000_000 * NS_PER_S >= read_ns


async def test_clock_follows_trio_clock(autojump_clock):
    clock = TrioClock()
    before_ns = clock.wall_ns()
    await trio.sleep(40)

    assert clock.wall_ns() - before_ns == 40 * NS_PER_S
