"""Virtual clock for trio that jumps to the next deadline when all tasks are idle.

Unlike trio's ``autojump_clock``, it does not jump while a worker thread runs, so work in
threads takes no virtual time however busy the machine is.
"""

from math import inf

import trio


class JumpingClock(trio.abc.Clock):
    """Clock for one `trio.run`, whose threads must all use trio's default limiter."""

    def __init__(self) -> None:
        self._now_s = 0.0
        self._threads: trio.CapacityLimiter | None = None

    def start_clock(self) -> None:
        """Do nothing; the clock starts at zero."""

    def current_time(self) -> float:
        return self._now_s

    def deadline_to_sleep_time(self, deadline: float) -> float:
        """Return how long to block; trio calls this when no task is runnable."""
        if self._threads is None:
            self._threads = trio.to_thread.current_default_thread_limiter()
        if self._threads.borrowed_tokens or deadline == inf:
            return inf  # a thread wakes the loop when it finishes or calls back
        self._now_s = max(self._now_s, deadline)
        return 0.0
