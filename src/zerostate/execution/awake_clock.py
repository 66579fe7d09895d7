"""A clock for time limits, which leaves out the time that the process was suspended."""

from collections.abc import Callable
from typing import Final, final

TICK_S: Final = 0.25
"""Maximum interval between readings of the clock while a limit is enforced."""

MIN_SUSPENSION_S: Final = 1.0
"""Gap between readings above which the process was suspended, rather than busy."""

MIN_CPU_RATIO: Final = 0.1
"""Minimum rate of a clock that follows CPU time, so that a blocked worker still times out.

At nice 10, a worker gets this share of a core that another program keeps busy.
"""


@final
class AwakeClock:
    """A monotonic clock in which a suspension counts as one tick. Not thread-safe.

    The system's monotonic clock advances during SIGSTOP, and on some machines during
    sleep. A process can only infer either from a gap between its readings.
    """

    def __init__(self, monotonic_s: Callable[[], float]) -> None:
        self._monotonic_s: Final = monotonic_s
        self._read_s = monotonic_s()
        self._suspended_s = 0.0
        self._now_s: Callable[[], float] = self._awake_s

    def now_s(self) -> float:
        return self._now_s()

    def follow_cpu(self, cpu_s: Callable[[], float]) -> None:
        """Count only a worker's CPU time from now on, and so not its waits for a core.

        The clock advances by at least `MIN_CPU_RATIO` of the time awake, and at most by all.
        """
        start_s, start_cpu_s = self.now_s(), cpu_s()
        start_awake_s = self._read_s - self._suspended_s

        def now_s() -> float:
            awake_s = self._awake_s() - start_awake_s
            used_s = max(cpu_s() - start_cpu_s, MIN_CPU_RATIO * awake_s)
            return start_s + min(awake_s, used_s)

        self._now_s = now_s

    def _awake_s(self) -> float:
        previous_s, self._read_s = self._read_s, self._monotonic_s()
        gap_s = self._read_s - previous_s
        if gap_s > MIN_SUSPENSION_S:
            self._suspended_s += gap_s - TICK_S
        return self._read_s - self._suspended_s
