"""Rates and percentiles of the time before each of many points."""

from collections.abc import Iterable
from typing import Any, Final, TypeAlias, final

import numpy as np
import numpy.typing as npt

from zerostate.stack.store import Durations
from zerostate.stack.store.span_metrics import bucket_begin_ns

Numbers: TypeAlias = npt.NDArray[Any]

_NS_PER_MS: Final = 1e6


@final
class Windows:
    """How many spans there were, and how long they took, in windows that may overlap."""

    def __init__(
        self,
        periods: int,
        begins: Numbers,
        ends: Numbers,
        given: Iterable[tuple[int, Durations]],
    ) -> None:
        """Add up what belongs to each window.

        Args:
            periods: How many periods there are.
            begins: The first period of each window.
            ends: The first one after it.
            given: What there was, by the number of the period.
        """
        some = list(given)
        self._first = min((one.buckets[0] for _, one in some), default=0)
        last = max((one.buckets[-1] for _, one in some), default=0)
        sums = np.zeros((periods + 1, last - self._first + 1), np.int32)
        for period, one in some:
            sums[period + 1, np.array(one.buckets) - self._first] += one.counts
        np.cumsum(sums, axis=0, out=sums)
        self._up_to = np.cumsum(sums[ends] - sums[begins], axis=1)
        """How many spans of each window are in a bucket or in one before it."""

    @property
    def counts(self) -> Numbers:
        """How many spans each window has."""
        return self._up_to[:, -1]

    def quantiles_ms(self, ratio: float) -> Numbers:
        """Return the duration that this part of each window's spans did not exceed."""
        least = np.maximum(self.counts * ratio, 1)
        buckets = (self._up_to >= least[:, np.newaxis]).argmax(axis=1) + self._first
        middles = [bucket_begin_ns(one + 0.5) / _NS_PER_MS for one in buckets.tolist()]
        return np.array(middles)
