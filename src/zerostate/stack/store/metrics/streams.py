"""The points of a series, and the separation of the processes that wrote them.

The data model allows one writer per series, but forked workers often share a resource.
A *run* is a sequence of cumulative points with one start time: the life of one writer.
"""

import heapq
from collections.abc import Iterator
from functools import cached_property
from itertools import pairwise
from typing import Final, final

import numpy as np
import pyarrow as pa

from zerostate.stack.store.metrics.buckets import Floats, Integers, Mask
from zerostate.stack.store.metrics.contract import TimeSeries
from zerostate.units import NS_PER_S

STALE_AFTER_NS: Final = 300 * NS_PER_S
"""A gap that is bridged whatever the export interval is; Prometheus's default lookback."""

MAX_INTERVAL_NS: Final = 3600 * NS_PER_S
"""The longest export interval for which a sample stays valid."""

DEFAULT_INTERVAL_NS: Final = 60 * NS_PER_S
"""The export interval that is assumed if no series has two points: the SDKs' default."""

SAME_EXPORT_NS: Final = NS_PER_S
"""Points of one resource whose timestamps are closer belong to one export."""

_MAX_STAGGERED_WRITERS: Final = 16
_JITTER_NS: Final = NS_PER_S // 4
_MIN_DECREASES: Final = 3
"""Decreases in quick succession that show several writers, rather than resets."""

_SHARED: Final = (
    "several processes appear to report the same series, so {}; give each process its "
    "own service.instance.id"
)
_SEPARATED: Final = _SHARED.format("their values are separated by estimation")
_MIXED: Final = _SHARED.format("the sum and the average show one of them at a time")
_OMITTED: Final = _SHARED.format("that series is omitted")
_WHOLE_SECONDS: Final = (
    "the ClickHouse table has timestamps in whole seconds, so some data points cannot be "
    "told from retries and totals may be too low; tables that the stack creates have "
    "nanoseconds"
)


@final
class Stream:
    """A series with its points, sorted by time.

    Attributes:
        starts: The start time of each point, or 0 if it is unknown. Writers that share a
            start time get distinct ones.
        markers: The start times and times of the staleness markers.
        interval_ns: The export interval, or 0 if it is unknown.
        warnings: The reasons why the values may be inexact.
    """

    def __init__(self, series: TimeSeries, points: pa.Table) -> None:
        self.series = series
        self.points = points
        self.times: Integers = points["time_ns"].to_numpy()
        self.starts: Integers = points["start_time_ns"].to_numpy()
        self.warnings: set[str] = set()
        is_recorded = np.isfinite(self._amounts())
        self.markers = self.starts[~is_recorded], self.times[~is_recorded]
        self._keep(is_recorded)
        if series.has_whole_seconds and self._has_collisions():
            self.warnings.add(_WHOLE_SECONDS)
        if series.is_delta:
            self.interval_ns = _typical(self.times - self.starts, self.starts > 0)
        else:
            if series.kind == "gauge" or (self.starts >= self.times).all():
                self.starts = np.zeros_like(self.starts)
            self._separate_writers()
            order = np.argsort(self.starts, kind="stable")
            is_same_run = np.diff(self.starts[order]) == 0
            self.interval_ns = _typical(np.diff(self.times[order]), is_same_run)
        if not self.interval_ns and (
            series.is_delta or series.kind == "up_down_counter"
        ):
            # The start time is missing, or advances with every point.
            is_next = (self.starts[1:] == 0) | (self.starts[1:] >= self.times[:-1])
            self.interval_ns = _typical(np.diff(self.times), is_next)

    @cached_property
    def resource(self) -> frozenset[tuple[str, str]]:
        return frozenset(self.series.resource.items())

    @property
    def max_gap_ns(self) -> int:
        """The longest time between consecutive points, which allows for a lost export."""
        return max(STALE_AFTER_NS, self.interval_ns * 5 // 2)

    def column(self, name: str) -> Floats:
        values: Floats = self.points[name].to_numpy()
        return values

    def label(self, key: str) -> str | None:
        return self.series.attributes.get(key, self.series.resource.get(key))

    def run_extents(self) -> tuple[Integers, Integers]:
        """Return the first and the last row of each run, in order of start time."""
        _, firsts = np.unique(self.starts, return_index=True)
        _, from_end = np.unique(self.starts[::-1], return_index=True)
        return firsts, len(self.starts) - 1 - from_end

    def ended_ns(self, rows: Integers) -> Integers:
        """Return the time of the first staleness marker after each of `rows`.

        A marker ends only its own run, unless its start time is that of no run.
        """
        starts, times = self.markers
        if len(times) and self.starts.any():
            times = times[
                np.isin(starts, self.starts[rows]) | ~np.isin(starts, self.starts)
            ]
        following = times.searchsorted(self.times[rows], "right")
        ends: Integers = np.append(times, np.iinfo(np.int64).max)[following]
        return ends

    def writers(self) -> Iterator[Integers]:
        """Yield the rows of each concurrent writer, including the runs that replaced it."""
        firsts, lasts = self.run_extents()
        starts, first_times = self.starts[firsts], self.times[firsts]
        # A run begins just after its start time, or at its first point if that is earlier
        # or it has no start time.
        began = np.where(starts > 0, starts + SAME_EXPORT_NS, first_times)
        began = np.minimum(began, first_times)
        order = np.argsort(began, kind="stable")
        # Each run continues the writer that ended first, if that had ended by then.
        lanes = np.zeros(len(firsts), np.int64)
        ends: list[tuple[int, int]] = []
        for run, began_ns, last_ns in zip(
            order.tolist(),
            began[order].tolist(),
            self.times[lasts][order].tolist(),
            strict=True,
        ):
            is_replacement = ends and ends[0][0] < began_ns
            lanes[run] = lane = heapq.heappop(ends)[1] if is_replacement else len(ends)
            heapq.heappush(ends, (last_ns, lane))
        run_of_row = starts.searchsorted(self.starts)
        return _rows_by(lanes[run_of_row])

    def _amounts(self) -> Floats:
        return self.column("count" if self.series.kind == "histogram" else "value")

    def _keep(self, is_kept: Mask) -> None:
        if not is_kept.all():
            self.points = self.points.filter(is_kept)
            self.times, self.starts = self.times[is_kept], self.starts[is_kept]

    def _has_collisions(self) -> bool:
        """Return whether truncated timestamps may have made increments indistinguishable."""
        if self.series.kind == "gauge":
            return False
        is_tie = (np.diff(self.times) == 0) & (np.diff(self.starts) == 0)
        if self.series.is_delta:
            return bool((is_tie & (np.diff(self._amounts()) == 0)).any())
        # A process that lives for less than a second seems to have an unknown start time.
        is_instant = (self.starts == self.times) & (self._amounts() > 0)
        is_monotonic = self.series.kind != "up_down_counter"
        return bool(is_tie.any() or (is_monotonic and is_instant.any()))

    def _separate_writers(self) -> None:
        """Drop retried points, and tell apart the writers that share a start time."""
        amounts, starts = self._amounts(), self.starts.copy()
        is_kept = np.ones(len(amounts), bool)
        is_kept[1:] = (
            (np.diff(self.times) != 0)
            | (np.diff(starts) != 0)
            | (np.diff(amounts) != 0)
        )
        is_level = self.series.kind in {"gauge", "up_down_counter"}
        for run in _rows_by(self.starts, min_rows=4):
            rows = run[is_kept[run]]
            times, values = self.times[rows], amounts[rows]
            decreases_ns = times[1:][np.diff(values) < 0]
            if not (is_level or len(decreases_ns) or (np.diff(times) == 0).any()):
                continue
            if (ranks := _ranks_in_waves(times, values)) is not None:
                self.warnings.add(_SEPARATED)
                # Up to a few nanoseconds later, or below the 0 of an unknown start time.
                starts[rows] += ranks if starts[rows[0]] else -ranks
                is_kept[rows[ranks < 0]] = False
            elif is_level:
                if _is_staggered(times):
                    self.warnings.add(_MIXED)
            elif (np.diff(decreases_ns) <= STALE_AFTER_NS).sum() >= _MIN_DECREASES:
                self.warnings.add(_OMITTED)
                is_kept[rows] = False
        self.starts = starts
        self._keep(is_kept)


def is_expected(last_ns: int, interval_ns: int, now_ns: int) -> bool:
    """Return whether the next point of a writer is still expected, allowing for delays."""
    return bool(now_ns - last_ns < interval_ns * 3 // 2)


def _rows_by(keys: Integers, min_rows: int = 1) -> Iterator[Integers]:
    """Yield the ascending rows of each key that has at least `min_rows`."""
    order = np.argsort(keys, kind="stable")
    bounds = np.flatnonzero(np.diff(keys[order])) + 1
    extents = pairwise([0, *bounds.tolist(), len(keys)])
    return (order[first:last] for first, last in extents if last - first >= min_rows)


def _typical(durations_ns: Integers, is_valid: Mask) -> int:
    """Return the lower median of the valid, positive durations, or 0 if there is none."""
    ordered = np.sort(durations_ns[is_valid & (durations_ns > 0)])
    if not len(ordered):
        return 0
    return min(int(ordered[(len(ordered) - 1) // 2]), MAX_INTERVAL_NS)


def _ranks_in_waves(times: Integers, values: Floats) -> Integers | None:
    """Number the writers of points that mostly arrive in simultaneous waves of one size.

    Writers are ranked by value in each wave. That may confuse them with each other, but
    it preserves their total, and each rank of counters is itself monotonic.

    Returns:
        The rank of each point, which is -1 in a wave of another size; or None if the
        points have a single writer or no such waves.
    """
    is_first = np.diff(times, prepend=-SAME_EXPORT_NS) >= SAME_EXPORT_NS
    if is_first.all():
        return None
    firsts, waves = np.flatnonzero(is_first), is_first.cumsum() - 1
    sizes = np.bincount(waves)
    size = np.bincount(sizes).argmax()
    is_brief = times[firsts + sizes - 1] - times[firsts] < 2 * SAME_EXPORT_NS
    is_complete = (sizes == size) & is_brief
    if size == 1 or is_complete.sum() <= max(1, len(sizes) / 2):
        return None
    ranks = np.empty(len(times), np.int64)
    ranks[np.lexsort((values, waves))] = np.arange(len(times)) - firsts[waves]
    return np.where(is_complete[waves], ranks, -1)


def _is_staggered(times: Integers) -> bool:
    """Return whether irregular times are several interleaved regular sequences."""
    # The first points are representative, and limit the cost.
    times = times[: 4 * _MAX_STAGGERED_WRITERS]
    for lag in range(1, min(_MAX_STAGGERED_WRITERS, len(times) // 4) + 1):
        periods = times[lag:] - times[:-lag]
        is_regular = np.abs(periods - np.sort(periods)[len(periods) // 2]) < _JITTER_NS
        if is_regular.mean() > 0.9:  # noqa: PLR2004  # tolerates a few lost exports
            return lag > 1
    return False
