"""The sampling rates of one service over time."""

from bisect import bisect_right
from collections.abc import Iterable, Iterator
from itertools import groupby, pairwise
from operator import itemgetter
from typing import NamedTuple, Self

import numpy as np

from zerostate.trace_analysis.reading.columns.spans import Array
from zerostate.trace_analysis.sampling.inference import Rate, infer_rates, weight_of
from zerostate.trace_analysis.sampling.samplers import positions


class RateHistory(NamedTuple):
    """A step function of the minute. Its first and last rates also apply before and after it.

    Attributes:
        starts: The first minute of each period, ascending.
        rates: The rate of each period, or None without sampling.
        last_minute: The last minute whose traces were examined.
    """

    starts: tuple[int, ...] = (0,)
    rates: tuple[Rate | None, ...] = (None,)
    last_minute: int = -1

    def rate_at(self, minute: int) -> Rate | None:
        return self.rates[max(bisect_right(self.starts, minute) - 1, 0)]

    def weights_at(self, minutes: Array) -> Array:
        return np.asarray(
            np.array(list(map(weight_of, self.rates)))[self._periods(minutes)]
        )

    def trace_weights(self, traces: Array) -> Array:
        """Return the weight of each `TRACE` row. An id above the ratio has passed another sampler."""
        periods = self._periods(traces["at_s"] // 60)
        weights = np.ones(len(traces))
        for period in np.unique(periods).tolist():
            if rate := self.rates[period]:
                is_kept = (
                    positions(rate.sampler, traces["high"], traces["low"]) < rate.ratio
                )
                weights[is_kept & (periods == period)] = weight_of(rate)
        return weights

    def weight_changes(self) -> Iterator[int]:
        """Yield the minutes whose weight differs from that of the minute before."""
        pairs = zip(self.starts[1:], pairwise(self.rates), strict=True)
        return (n for n, (old, new) in pairs if weight_of(old) != weight_of(new))

    def with_traces(self, traces: Array) -> Self:
        """Infer the rates of the minutes from the first to the last of some `TRACE` rows again."""
        first, last = int(traces["at_s"].min()) // 60, int(traces["at_s"].max()) // 60
        is_new = self.last_minute < 0
        old = [] if is_new else list(zip(self.starts, self.rates, strict=True))
        earlier = [each for each in old if each[0] < first]
        later = []
        if last < self.last_minute:
            later = [(last + 1, self.rate_at(last + 1))]
            later += (each for each in old if each[0] > last + 1)
        before = earlier[-1][1] if earlier else None
        own = infer_rates(traces, before, tuple(rate for _, rate in later[:1]))
        return self._of_periods([*earlier, *own, *later], max(last, self.last_minute))

    def since(self, minute: int) -> Self:
        """Drop the periods that ended before a minute."""
        first = max(bisect_right(self.starts, minute) - 1, 0)
        return self._replace(starts=self.starts[first:], rates=self.rates[first:])

    def _periods(self, minutes: Array) -> Array:
        return np.asarray(np.searchsorted(self.starts[1:], minutes, side="right"))

    @classmethod
    def _of_periods(
        cls, periods: Iterable[tuple[int, Rate | None]], last_minute: int
    ) -> Self:
        merged = (next(run) for _, run in groupby(periods, itemgetter(1)))
        starts, rates = zip(*merged, strict=True)
        return cls(starts, rates, last_minute)
