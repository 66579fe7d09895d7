"""The sampling rates of one service over time."""

from bisect import bisect_right
from collections.abc import Iterator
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
        refuted: The rates that the service's metrics contradict, which therefore do not apply.
        has_final_weights: Whether some of its spans were kept for their outcome. No rate applies to those.
        keeps_failures_from: The minute since which all of its failed requests were, if any.
    """

    starts: tuple[int, ...] = (0,)
    rates: tuple[Rate | None, ...] = (None,)
    last_minute: int = -1
    refuted: tuple[Rate, ...] = ()
    has_final_weights: bool = False
    keeps_failures_from: int | None = None

    @property
    def valid_rates(self) -> tuple[Rate | None, ...]:
        """The `rates`, with None for those that are refuted."""
        return tuple(None if each in self.refuted else each for each in self.rates)

    def inferred_at(self, minute: int) -> Rate | None:
        """Return the rate that the ids of a minute suggest, even if it is refuted."""
        return self.rates[max(bisect_right(self.starts, minute) - 1, 0)]

    def rate_at(self, minute: int) -> Rate | None:
        rate = self.inferred_at(minute)
        return None if rate in self.refuted else rate

    def keeps_failures(self, minutes: Array) -> Array:
        """Return a mask of the minutes whose failed requests record their own probability."""
        first = self.keeps_failures_from
        return np.asarray(minutes >= (np.inf if first is None else first))

    def weights_at(self, minutes: Array) -> Array:
        return np.asarray(
            np.array(list(map(weight_of, self.valid_rates)))[self._periods(minutes)]
        )

    def trace_weights(self, traces: Array) -> Array:
        """Return the weight of each `TRACE` row. An id above the ratio has passed another sampler."""
        periods = self._periods(traces["at_s"] // 60)
        weights = np.ones(len(traces))
        for period in np.unique(periods).tolist():
            if rate := self.valid_rates[period]:
                is_kept = (
                    positions(rate.sampler, traces["high"], traces["low"]) < rate.ratio
                )
                weights[is_kept & (periods == period)] = weight_of(rate)
        return weights

    def weight_changes(self) -> Iterator[int]:
        """Yield the minutes whose weight differs from that of the minute before."""
        pairs = zip(self.starts[1:], pairwise(self.valid_rates), strict=True)
        return (n for n, (old, new) in pairs if weight_of(old) != weight_of(new))

    def with_traces(self, traces: Array, *, is_weighted: bool = False) -> Self:
        """Infer the rates of the minutes from the first to the last of some `TRACE` rows again."""
        first, last = int(traces["at_s"].min()) // 60, int(traces["at_s"].max()) // 60
        is_new = self.last_minute < 0
        old = [] if is_new else list(zip(self.starts, self.rates, strict=True))
        earlier = [each for each in old if each[0] < first]
        later = []
        if last < self.last_minute:
            later = [(last + 1, self.inferred_at(last + 1))]
            later += (each for each in old if each[0] > last + 1)
        before = earlier[-1][1] if earlier else None
        after = tuple(rate for _, rate in later[:1])
        own = infer_rates(traces, before, after, is_weighted=is_weighted)
        merged = groupby([*earlier, *own, *later], itemgetter(1))
        starts, rates = zip(*(next(run) for _, run in merged), strict=True)
        return self._replace(
            starts=starts, rates=rates, last_minute=max(last, self.last_minute)
        )

    def with_entries(self, rows: Array) -> Self:
        """Note which of the `SPAN` rows that entered the service have a final weight."""
        failed = rows[rows["failed"]]
        minutes = (failed["start_s"] // 60).astype(int)
        first = self.keeps_failures_from
        if len(kept := minutes[failed["has_final_weight"]]):
            first = int(kept.min() if first is None else kept.min(initial=first))
        elif self.keeps_failures(minutes).any():
            first = None
        has_final_weights = self.has_final_weights or bool(
            rows["has_final_weight"].any()
        )
        return self._replace(
            has_final_weights=has_final_weights, keeps_failures_from=first
        )

    def with_verdict(self, rate: Rate, *, is_confirmed: bool) -> Self:
        """Record whether the service's metrics confirm or refute a rate."""
        others = tuple(e for e in self.refuted if e != rate and e in self.rates)
        return self._replace(refuted=others if is_confirmed else (*others, rate))

    def since(self, minute: int) -> Self:
        """Drop the periods that ended before a minute."""
        first = max(bisect_right(self.starts, minute) - 1, 0)
        return self._replace(starts=self.starts[first:], rates=self.rates[first:])

    def _periods(self, minutes: Array) -> Array:
        return np.asarray(np.searchsorted(self.starts[1:], minutes, side="right"))
