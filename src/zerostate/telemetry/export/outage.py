"""The state of a receiver, shared between a process and its forked children.

RQ, for one, forks for every job. Each child would otherwise have to find out, at its exit,
that the receiver is down.
"""

import mmap
from typing import Final, final

from zerostate.units import NS_PER_S

SLOW_FAILURE_S: Final = 0.5
"""Duration from which a failed attempt shows that the receiver does not respond."""

UNRESPONSIVE_FOR_S: Final = 60
"""Time until a child waits in full again, because a distant receiver may have recovered."""

UNRESPONSIVE_WAIT_S: Final = 0.05
"""Time that a child still gives such a receiver, in which a nearby one would respond."""

_IS_FAILING: Final = 0
_UNRESPONSIVE_UNTIL_NS: Final = 1
_SIZE_BYTES: Final = 16


@final
class Outage:
    """The outcome of the latest attempts of all these processes. Times are monotonic."""

    def __init__(self) -> None:
        self._fields = memoryview(mmap.mmap(-1, _SIZE_BYTES)).cast("q")
        self._is_child = self._was_failing = False
        self._started_ns: int | None = None

    def after_fork(self) -> None:
        self._is_child, self._started_ns = True, None
        self._was_failing = bool(self._fields[_IS_FAILING])

    @property
    def is_known(self) -> bool:
        """Whether the receiver has failed since before this process was forked."""
        return self._was_failing and bool(self._fields[_IS_FAILING])

    def limit_deadline_ns(self, until_ns: int, now_ns: int) -> int:
        """Return the time until which an exiting process waits for the receiver."""
        if self._is_child and now_ns < self._fields[_UNRESPONSIVE_UNTIL_NS]:
            return min(until_ns, now_ns + round(UNRESPONSIVE_WAIT_S * NS_PER_S))
        return until_ns

    def start_attempt(self, now_ns: int) -> None:
        self._started_ns = now_ns

    def end_attempt(self, now_ns: int, *, is_failed: bool) -> None:
        """Record the outcome of the attempt in flight, if there is one."""
        started_ns, self._started_ns = self._started_ns, None
        if started_ns is None:
            return
        self._fields[_IS_FAILING] = is_failed
        if not is_failed:
            self._fields[_UNRESPONSIVE_UNTIL_NS] = 0
        elif now_ns - started_ns >= SLOW_FAILURE_S * NS_PER_S:
            until_ns = now_ns + UNRESPONSIVE_FOR_S * NS_PER_S
            self._fields[_UNRESPONSIVE_UNTIL_NS] = until_ns
