"""Span counts and latency percentiles over rolling windows."""

from collections.abc import Iterable
from typing import Any, Final, TypeAlias, final

import numpy as np
import numpy.typing as npt

from zerostate.stack.store import Durations
from zerostate.stack.store.aggregates.span_metrics import (
    RANK_TOLERANCE,
    bucket_lower_bound_ns,
)

Numbers: TypeAlias = npt.NDArray[Any]

_NS_PER_MS: Final = 1e6


@final
class RollingHistograms:
    """Latency histograms of possibly overlapping windows of periods."""

    def __init__(
        self,
        periods: int,
        starts: Numbers,
        ends: Numbers,
        histograms: Iterable[tuple[int, Durations]],
    ) -> None:
        """Aggregate (period index, histogram) pairs into the windows [`starts`, `ends`)."""
        entries = list(histograms)
        self._first = min((histogram.buckets[0] for _, histogram in entries), default=0)
        last = max((histogram.buckets[-1] for _, histogram in entries), default=0)
        is_estimate = any(histogram.is_estimate for _, histogram in entries)
        shape = (periods + 1, last - self._first + 1)
        sums = np.zeros(shape, np.float64 if is_estimate else np.int32)
        for period, histogram in entries:
            cells = np.array(histogram.buckets) - self._first
            sums[period + 1, cells] += np.array(histogram.counts, sums.dtype)
        np.cumsum(sums, axis=0, out=sums)
        self._cumulative = np.cumsum(sums[ends] - sums[starts], axis=1)
        """Cumulative bucket counts of each window."""

    @property
    def counts(self) -> Numbers:
        return self._cumulative[:, -1]

    def quantiles_ms(self, ratio: float) -> Numbers:
        # The vectorised form of `nearest_rank`. Leading buckets may be empty.
        rank = np.maximum(self.counts * ratio, 1) - RANK_TOLERANCE
        buckets = (self._cumulative >= rank[:, np.newaxis]).argmax(axis=1) + self._first
        midpoints = [
            bucket_lower_bound_ns(bucket + 0.5) / _NS_PER_MS
            for bucket in buckets.tolist()
        ]
        return np.array(midpoints)
