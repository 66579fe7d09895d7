"""The record of the times in which the stack could not take telemetry."""

from collections import deque
from collections.abc import Callable
from typing import Final, NamedTuple, final

from zerostate.clock import Clock
from zerostate.stack.server.periodic import PERIODIC
from zerostate.units import NS_PER_S

_INTERVAL_S: Final = 1.0

_MIN_SUSPENSION_NS: Final = 5 * NS_PER_S
"""A shorter stall delays spans no more than the batching of an SDK does."""

_MAX_MISSED_RATIO: Final = 0.1
"""The share of a range that may be missing. A brief stall must not disable a long rule."""

_MAX_GAPS: Final = 1_000


class _Gap(NamedTuple):
    start_ns: int
    end_ns: int


@final
class Availability:
    """The gaps in which the process was suspended or could not store spans.

    Times are those of the wall clock, because the monotonic one stops while a machine sleeps.
    Nothing is recorded before the first call of `observe`.
    """

    def __init__(self, clock: Clock, problem: Callable[[], str] = str) -> None:
        """`problem` returns the reason why spans cannot be stored, or an empty string."""
        self.problem = ""
        self._clock, self._find_problem = clock, problem
        self._gaps = deque[_Gap](maxlen=_MAX_GAPS)
        self._observed_ns: int | None = None

    async def run(self) -> None:
        async def observe() -> None:
            self.observe()

        await PERIODIC.repeat("availability", observe, _INTERVAL_S)

    def observe(self) -> None:
        start_ns, now_ns = self._observed_ns, self._clock.wall_ns()
        self._observed_ns, self.problem = now_ns, self._find_problem()
        if start_ns is None or now_ns <= start_ns:
            return
        if self.problem or now_ns - start_ns >= _MIN_SUSPENSION_NS:
            if self._gaps and self._gaps[-1].end_ns == start_ns:
                start_ns = self._gaps.pop().start_ns
            self._gaps.append(_Gap(start_ns, now_ns))

    def missed_ns(self, start_ns: int, end_ns: int) -> int:
        """Return how much of a range lies in gaps."""
        if self._observed_ns is not None:
            # After a suspension, the caller may wake up before the periodic task.
            self.observe()
        return sum(
            max(0, min(end_ns, gap.end_ns) - max(start_ns, gap.start_ns))
            for gap in self._gaps
        )

    def covers(self, start_ns: int, end_ns: int) -> bool:
        """Return whether a lack of spans in a range says something about their senders."""
        allowed_ns = _MAX_MISSED_RATIO * (end_ns - start_ns)
        return self.missed_ns(start_ns, end_ns) <= allowed_ns
