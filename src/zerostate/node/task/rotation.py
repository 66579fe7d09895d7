"""Rotation of tasks among executors whose bids are equal."""

from dataclasses import replace
from fractions import Fraction
from itertools import count
from typing import Final, final

from cachetools import FIFOCache

from zerostate.ids import PeerId
from zerostate.node.storage.history import MAX_EXECUTORS, ExecutorHistory
from zerostate.node.task.bids import Bid, BidRanking

FAILURE_TOLERANCE_RATIO: Final = Fraction(1, 20)
"""Difference between the failure rates of executors that still count as equal."""


@final
class Rotation:
    """Least-recently-used order of executors.

    Each completed task raises an executor's estimated reliability, so the ranking alone
    would give every task to the winner of the first.
    """

    def __init__(self, history: ExecutorHistory) -> None:
        self._history: Final = history
        self._turns: Final = count(1)
        self._last_turn: Final = FIFOCache[PeerId, int](MAX_EXECUTORS)

    def record(self, executor: PeerId) -> None:
        """Move an executor that has received a task to the back."""
        self._last_turn[executor] = next(self._turns)

    def reorder(self, ranking: BidRanking) -> BidRanking:
        """Put the bids that equal the best one first, the least recently used ahead."""
        if len(ranking.ranked) <= 1:
            return ranking
        best = ranking.ranked[0]
        tolerated = self._failure_ratio(best) + FAILURE_TOLERANCE_RATIO
        equal = [
            bid
            for bid in ranking.ranked
            if bid.terms == best.terms
            and bid.tasks_ahead <= best.tasks_ahead
            and self._failure_ratio(bid) <= tolerated
        ]
        equal.sort(key=lambda bid: self._last_turn.get(bid.executor, 0))
        others = (bid for bid in ranking.ranked if bid not in equal)
        return replace(ranking, ranked=(*equal, *others))

    def _failure_ratio(self, bid: Bid) -> Fraction:
        record = self._history.of(bid.executor)
        return Fraction(record.tasks - record.completed, max(1, record.tasks))
