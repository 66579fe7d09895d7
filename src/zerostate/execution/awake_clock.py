"""A clock for time limits, which leaves out the time that the process was suspended."""

from collections.abc import Callable
from typing import Final, final

TICK_S: Final = 0.25
"""Maximum interval between readings of the clock while a limit is enforced."""

MIN_SUSPENSION_S: Final = 1.0
"""Gap between readings above which the process was suspended, rather than busy."""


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

    def now_s(self) -> float:
        previous_s, self._read_s = self._read_s, self._monotonic_s()
        gap_s = self._read_s - previous_s
        if gap_s > MIN_SUSPENSION_S:
            self._suspended_s += gap_s - TICK_S
        return self._read_s - self._suspended_s
