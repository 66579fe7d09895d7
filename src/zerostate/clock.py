"""Injectable wall and monotonic clocks."""

import time
from typing import Protocol, final


class Clock(Protocol):
    """A source of wall and monotonic time in integer nanoseconds."""

    def wall_ns(self) -> int:
        """Return nanoseconds since the Unix epoch."""

    def monotonic_ns(self) -> int:
        """Return the monotonic time in nanoseconds."""


@final
class SystemClock:
    """A `Clock` backed by the operating system's clocks."""

    def wall_ns(self) -> int:
        """Return nanoseconds since the Unix epoch."""
        return time.time_ns()

    def monotonic_ns(self) -> int:
        """Return the monotonic time in nanoseconds."""
        return time.monotonic_ns()
