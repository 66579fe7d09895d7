"""Detection of a starved compiler."""

import pytest
import trio

from zerostate.execution.starvation import WINDOW_S, wait_until_starved


async def test_starvation_is_detected_in_the_first_slow_window(autojump_clock):
    busy_from_s = trio.current_time() + 2 * WINDOW_S

    def cpu_s():
        now_s = trio.current_time()
        return min(now_s, busy_from_s) + 0.1 * max(0, now_s - busy_from_s)

    assert await wait_until_starved(cpu_s) == pytest.approx(0.1)
    assert trio.current_time() == pytest.approx(busy_from_s + WINDOW_S)


async def test_process_with_half_a_core_is_not_starved(autojump_clock):
    with trio.move_on_after(10 * WINDOW_S) as scope:
        await wait_until_starved(lambda: trio.current_time() / 2)

    assert scope.cancelled_caught
