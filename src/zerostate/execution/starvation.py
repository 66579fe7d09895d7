"""Detection of a compiler that other programs keep from running."""

from collections.abc import Callable
from typing import Final

import trio

from zerostate.execution.awake_clock import AwakeClock
from zerostate.execution.worker_process import sleep_awake

WINDOW_S: Final = 5.0
"""Period over which the share of a core is measured. Most compilations end sooner."""

MAX_STARVED_RATIO: Final = 0.4
"""Share of a core below which a process is starved: less than an equal rival leaves it."""


async def wait_until_starved(cpu_s: Callable[[], float]) -> float:
    """Return a process's share of a core in the first window in which it was starved."""
    clock = AwakeClock(trio.current_time)
    while True:
        before_s = cpu_s()
        await sleep_awake(WINDOW_S, clock)
        if (ratio := (cpu_s() - before_s) / WINDOW_S) < MAX_STARVED_RATIO:
            return max(0.0, ratio)
