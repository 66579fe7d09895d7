"""A single watchdog thread that enforces the deadlines of all runs."""

import math
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from threading import Condition, Thread
from typing import Final, final

from zerostate.execution.awake_clock import TICK_S, AwakeClock


@final
class Watchdog:
    """Invokes a callback when a guarded block times out. Guards one block at a time.

    The thread starts on first use and lives as long as the process. It is notified only
    if a deadline precedes its next wake-up, so a block that finishes in time costs only
    a lock. The block's exit waits for a callback in progress. Time during which the
    process is suspended does not count.

    Args:
        repeat_s: Interval at which the callback is repeated until the block ends.
    """

    def __init__(self, repeat_s: float = math.inf) -> None:
        self._repeat_s = repeat_s
        self._clock = AwakeClock(time.monotonic)
        self._condition = Condition()
        self._is_started = False
        self._wakes_at = math.inf
        self._deadline = math.inf
        self._on_timeout: Callable[[], None] | None = None

    def now_s(self) -> float:
        """Return the time on the clock by which blocks time out."""
        with self._condition:
            return self._clock.now_s()

    def follow_cpu(self) -> None:
        """Count this process's CPU time from now on; see `AwakeClock.follow_cpu`."""
        with self._condition:
            self._clock.follow_cpu(time.process_time)

    @contextmanager
    def guard(self, seconds: float, on_timeout: Callable[[], None]) -> Iterator[None]:
        """Call `on_timeout` from the watchdog thread if the block still runs after `seconds`."""
        self._arm(self.now_s() + seconds, on_timeout)
        try:
            yield
        finally:
            with self._condition:
                self._deadline = math.inf
                self._on_timeout = None

    def _arm(self, deadline: float, on_timeout: Callable[[], None]) -> None:
        with self._condition:
            if not self._is_started:
                self._is_started = True
                Thread(target=self._watch, name="deadline", daemon=True).start()
            self._deadline = deadline
            self._on_timeout = on_timeout
            if deadline < self._wakes_at:
                self._condition.notify()

    def _watch(self) -> None:
        with self._condition:
            while True:
                self._wakes_at = self._deadline
                remaining_s = self._deadline - self.now_s()
                if remaining_s > 0:
                    self._condition.wait(
                        None if remaining_s == math.inf else min(remaining_s, TICK_S)
                    )
                    continue
                if self._on_timeout is not None:
                    self._on_timeout()
                self._deadline = self.now_s() + self._repeat_s


WATCHDOG: Final = Watchdog()
"""The process-wide watchdog; a worker runs one module at a time."""
