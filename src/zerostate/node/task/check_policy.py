"""The choice of the results that a requester checks without being asked to.

The choice is made when a result arrives, so an executor cannot know it beforehand.
"""

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, nullcontext
from dataclasses import dataclass, field
from typing import Final, NamedTuple, final

import trio

from zerostate.evidence.receipt import OUTCOME_OK, Receipt
from zerostate.execution.manifest import PriceTerms
from zerostate.ids import PeerId

SAMPLE_RATIO: Final = 0.07
"""Share of checked results. It finds 19 of 20 executors that falsify a fifth of 200."""

WORK_RATIO: Final = 0.1
"""Share of a job's run time that its checks may take."""

ALLOWANCE_S: Final = 20.0
"""Further run time for checks, so that those of a short job need not be earned first."""

TRUST_S: Final = 3600.0
"""Time after its last confirmed result at which an executor counts as new again."""

TYPICAL_FUEL_PER_S: Final = 1e9

MAX_FUEL_PER_S: Final = 2e10
"""Fuel is about one unit per instruction, and few cores execute more than this."""

OUTLIER_FACTOR: Final = 4
MIN_REFERENCE_PRICES: Final = 5
"""A price is an outlier if it is that many times the highest of at least this many."""


class Result(NamedTuple):
    """A signed receipt, with the time that the requester has waited for it."""

    receipt: Receipt
    terms: PriceTerms
    observed_s: float

    @property
    def work_s(self) -> float:
        """The estimated run time. An executor can raise it only by really being late."""
        return min(self.observed_s, self.receipt.fuel_used / TYPICAL_FUEL_PER_S)


@final
@dataclass(slots=True)
class _Prices:
    count: int = 0
    highest: int = 0

    def add(self, price: int) -> None:
        self.count += 1
        self.highest = max(self.highest, price)


@final
@dataclass(slots=True)
class _Executor:
    turn: trio.Lock = field(default_factory=trio.Lock)
    unchecked: _Prices = field(default_factory=_Prices)
    confirmed_s: float | None = None
    is_refuted: bool = False


@final
class CheckPolicy:
    """The state of the checks of one job, or of the single tasks with one module.

    Args:
        random: Returns a number from 0 to 1 that executors cannot predict.
    """

    def __init__(self, random: Callable[[], float]) -> None:
        self._random: Final = random
        self._executors: Final[dict[PeerId, _Executor]] = {}
        self._credit_s = ALLOWANCE_S
        self._confirmed: Final = _Prices()
        self._fuel_per_s = MAX_FUEL_PER_S

    def _executor(self, peer_id: PeerId) -> _Executor:
        return self._executors.setdefault(peer_id, _Executor())

    def turn(self, executor: PeerId) -> AbstractAsyncContextManager[object]:
        """Return the context in which results wait for the check of a doubtful executor."""
        is_doubtful = self.is_doubtful(executor)
        return self._executor(executor).turn if is_doubtful else nullcontext()

    def is_doubtful(self, executor: PeerId) -> bool:
        return self._executor(executor).is_refuted or self.is_new(executor)

    def is_new(self, executor: PeerId) -> bool:
        """Return whether no recent check has confirmed an output of `executor`."""
        confirmed_s = self._executor(executor).confirmed_s
        return confirmed_s is None or trio.current_time() - confirmed_s > TRUST_S

    def select(self, result: Result, *, samples: bool) -> bool:
        """Return whether to check a result, and account for its work.

        Args:
            samples: False if the user has chosen the share of results.
        """
        executor = result.receipt.executor
        self._credit_s += WORK_RATIO * result.work_s
        is_required = self._executor(executor).is_refuted or self._is_overpriced(result)
        is_due = self.is_new(executor) or (samples and self._random() < SAMPLE_RATIO)
        if is_required or (is_due and result.work_s <= self._credit_s):
            self._credit_s = max(0.0, self._credit_s - result.work_s)
            return True
        self._executor(executor).unchecked.add(result.receipt.price)
        return False

    def confirm(self, result: Result) -> None:
        receipt, executor = result.receipt, self._executor(result.receipt.executor)
        self._confirmed.add(receipt.price)
        # An executor may be honest about failures, which cost it nothing to reproduce.
        if receipt.outcome == OUTCOME_OK:
            executor.confirmed_s, executor.is_refuted = trio.current_time(), False
            # Some code runs faster, and would otherwise be checked every time.
            speed = 2 * receipt.fuel_used / max(result.observed_s, 1e-3)
            self._fuel_per_s = max(self._fuel_per_s, speed)

    def refute(self, executor: PeerId) -> None:
        self._executor(executor).is_refuted = True

    def _is_overpriced(self, result: Result) -> bool:
        receipt = result.receipt
        possible_fuel = round(self._fuel_per_s * result.observed_s)
        if receipt.price > result.terms.price(possible_fuel, receipt.outcome):
            return True
        others = self._executors.keys() - {receipt.executor}
        references = [self._confirmed, *(self._executors[o].unchecked for o in others)]
        highest = max(each.highest for each in references)
        has_enough = sum(each.count for each in references) >= MIN_REFERENCE_PRICES
        return has_enough and receipt.price > OUTLIER_FACTOR * highest
