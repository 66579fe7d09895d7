"""The time by which a store tells how old something is."""

import logging
import time
from dataclasses import dataclass
from typing import Final, final

from zerostate.clock import Clock
from zerostate.units import NS_PER_S

_LONGEST_PAUSE_NS: Final = 24 * 3600 * NS_PER_S
"""The most that counts of the time during which a store was closed."""

_JUMP_NS: Final = 3600 * NS_PER_S
"""A difference between the clocks that people are told about."""

_log: Final = logging.getLogger(__name__)


@final
class MachineClock:
    """The machine's clocks; the monotonic one goes on while the machine sleeps."""

    def wall_ns(self) -> int:
        """See `Clock.wall_ns`."""
        return time.time_ns()

    def monotonic_ns(self) -> int:
        """See `Clock.monotonic_ns`."""
        # On macOS CLOCK_MONOTONIC is the one that does.
        return time.clock_gettime_ns(
            getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)
        )


@dataclass(frozen=True, slots=True)
class Moment:
    """A moment by the store's time, and what the wall clock showed."""

    store_ns: int
    wall_ns: int


@final
class StoreTime:
    """Goes by the monotonic clock, so that no jump of the wall clock ages what is stored.

    Only the wall clock knows how long a store was closed. A day of that counts at most:
    a machine that starts with a wrong date must not lose its traces for it.
    """

    def __init__(self, clock: Clock, last: Moment | None) -> None:
        """Go on from `last`, or begin."""
        wall_ns = clock.wall_ns()
        last = last or Moment(wall_ns, wall_ns)
        pause_ns = min(max(wall_ns - last.wall_ns, 0), _LONGEST_PAUSE_NS)
        self._clock = clock
        self._since_ns = clock.monotonic_ns() - last.store_ns - pause_ns
        self._ahead_ns = wall_ns - clock.monotonic_ns()

    def now(self) -> Moment:
        """Return the present moment."""
        monotonic_ns = self._clock.monotonic_ns()
        return Moment(monotonic_ns - self._since_ns, self._clock.wall_ns())

    def tell_of_jumps(self) -> None:
        """Warn if the wall clock has jumped since the last call."""
        ahead_ns = self._clock.wall_ns() - self._clock.monotonic_ns()
        jump_ns = ahead_ns - self._ahead_ns
        if abs(jump_ns) > _JUMP_NS:
            _log.warning(
                "the machine's clock jumped by %+.1f hours; stored traces are kept for "
                "as long as without that",
                jump_ns / _JUMP_NS,
            )
            self._ahead_ns = ahead_ns
