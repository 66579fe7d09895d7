"""The duration above which the work of an operation is slow."""

from collections import deque
from statistics import median_low
from typing import Final, final

from zerostate.trace_analysis.reading.roles import operation_name
from zerostate.units import NS_PER_S

UNKNOWN_LIMIT_NS: Final = NS_PER_S
"""The limit of an operation that has not yet run `BATCH_SIZE` times."""

SLOW_RATIO: Final = 2
MIN_DELAY_NS: Final = NS_PER_S // 20
"""Slow work takes this many times as long as usual, and longer by more than a scheduler's jitter."""

BATCH_SIZE: Final = 10
"""The longest of this many durations is typically the 93rd percentile."""

_BATCHES: Final = 21
_PAUSE_NS: Final = 30 * NS_PER_S
"""A slowdown becomes usual once it has half of the batches, which takes at least 5 minutes."""

_EAGER_BATCHES: Final = 3
"""The first batches have no pause between them, so that a cold start is soon outvoted."""

MAX_OPERATIONS: Final = 1_000
"""Further operations share one limit."""


@final
class UsualDuration:
    """The median of the longest durations in an operation's recent batches."""

    def __init__(self) -> None:
        self.limit_ns = UNKNOWN_LIMIT_NS
        self._batch_ns: list[int] = []
        self._longest_ns: deque[int] = deque(maxlen=_BATCHES)
        self._paused_ns = 0

    def observe(self, start_ns: int, end_ns: int) -> None:
        # The magnitude, because the wall clock may be set back.
        if abs(end_ns - self._paused_ns) < _PAUSE_NS:
            return
        batch_ns = self._batch_ns
        batch_ns.append(end_ns - start_ns)
        if len(batch_ns) < BATCH_SIZE:
            return
        self._batch_ns = []
        self._longest_ns.append(max(batch_ns))
        usual_ns = median_low(self._longest_ns.copy())
        self.limit_ns = max(SLOW_RATIO * usual_ns, usual_ns + MIN_DELAY_NS)
        if len(self._longest_ns) >= _EAGER_BATCHES:
            self._paused_ns = end_ns


@final
class UsualDurations:
    def __init__(self) -> None:
        self._by_operation: dict[str, UsualDuration] = {}
        self._others = UsualDuration()

    def of(self, span_name: str) -> UsualDuration:
        known = self._by_operation
        if usual := known.get(span_name) or known.get(operation_name(span_name)):
            return usual
        if len(known) >= MAX_OPERATIONS:
            return self._others
        return known.setdefault(operation_name(span_name), UsualDuration())
