"""Evaluation of counters and histograms."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from functools import cache
from typing import Final, final

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from zerostate.stack.store.metrics.buckets import (
    ExponentialScale,
    Floats,
    Integers,
    Layout,
    explicit_counts,
    quantile_limits,
    quantiles,
)
from zerostate.stack.store.metrics.groups import Group, Labels
from zerostate.stack.store.metrics.increments import (
    EXPORT,
    Increments,
    Overlaps,
    cumulative_increments,
    delta_increments,
)
from zerostate.stack.store.metrics.streams import (
    MAX_INTERVAL_NS,
    STALE_AFTER_NS,
    Stream,
    is_expected,
)
from zerostate.units import NS_PER_S

QUANTILES: Final = {"p50": 0.5, "p90": 0.9, "p95": 0.95, "p99": 0.99}

_MIN_AVERAGED_NS: Final = 60 * NS_PER_S

_WIDE_BUCKETS: Final = (
    "the histogram's buckets are too wide for its values, so percentiles are only limits "
    "derived from the average; use bucket bounds that suit the unit, or an exponential "
    "histogram"
)


@final
class Rates:
    """The evaluator of counters and histograms."""

    def __init__(
        self, streams: Sequence[Stream], edges: Integers, interval_ns: int, now_ns: int
    ) -> None:
        """`interval_ns` is the metric's typical export interval, or 0 if it is unknown."""
        self._is_histogram = streams[0].series.kind == "histogram"
        data_from_ns = min(stream.times[0] for stream in streams)
        # The history of a process from before the metric's data would be a flat line.
        lead_ns = max(STALE_AFTER_NS, (interval_ns or MAX_INTERVAL_NS) * 3 // 2)
        self._observed_from_ns = data_from_ns - lead_ns
        self._exports = _exports(streams)
        self._counts = {stream: self._increments(stream) for stream in streams}
        known = [entry for entry in self._counts.values() if len(entry.rows)]
        first_ns = min((entry.starts_ns.min() for entry in known), default=0)
        last_ns = max((entry.ends_ns.max() for entry in known), default=0)
        # A total that lacks some of the instances would dip at either end.
        baselines = list(self._first_reports(data_from_ns))
        first_ns = max([first_ns, *baselines])
        last_ns = max(first_ns, min([last_ns, *_last_reports(streams, now_ns)]))
        self._has_baseline = bool(baselines)
        self._extent_ns = int(first_ns), int(last_ns)
        self._whole_edges, self._now_ns = edges, now_ns
        self._edges = edges.clip(first_ns, last_ns)

    def _first_reports(self, data_from_ns: int) -> Iterator[int]:
        """Yield the baselines of the processes that already ran when the data begins."""
        for stream, increments in self._counts.items():
            if not stream.series.is_delta:
                firsts, _ = stream.run_extents()
                times = stream.times[firsts]
                yield from times[
                    (stream.starts[firsts] < self._observed_from_ns)
                    & (times < data_from_ns + stream.interval_ns)
                    & ~np.isin(firsts, increments.rows)
                ].tolist()

    def size(self, streams: Sequence[Stream]) -> float | None:
        """Return the weight by which a group is ranked, or None if it has no data."""
        totals = np.zeros((len(self._edges) - 1, 1))
        has_data = False
        for stream in streams:
            overlaps = Overlaps.of(self._counts[stream], self._edges)
            overlaps.add_to(totals, self._counts[stream].amounts[:, :1])
            has_data |= bool(len(overlaps.steps))
        return float(np.abs(totals).sum()) if has_data else None

    def group(self, labels: Labels, streams: Sequence[Stream]) -> Group:
        covered_ns = np.diff(self._edges)
        totals = np.zeros((len(covered_ns), 2 if self._is_histogram else 1))
        # A delta series is not exported while it is idle.
        has_data = (covered_ns > 0) & any(stream.series.is_delta for stream in streams)
        for stream in streams:
            overlaps = Overlaps.of(self._counts[stream], self._edges)
            overlaps.add_to(totals, self._counts[stream].amounts)
            has_data[overlaps.steps] = True
        totals[~has_data] = np.nan
        count, rate = totals[:, 0], totals[:, 0] / self._durations_s(streams)
        if not self._is_histogram:
            return Group(labels, len(streams), {"rate": rate, "increase": count})
        statistics = {"avg": totals[:, 1] / count, "rate": rate, "count": count}
        statistics["sum"] = totals[:, 1]
        group = Group(labels, len(streams), statistics)
        self._add_quantiles(group, streams)
        return group

    def _durations_s(self, streams: Sequence[Stream]) -> Floats:
        """Return the time over which the increase of each step is averaged.

        The data may begin or end within a step. A steady process presumably also ran in
        the rest of it, which is therefore left out. A short job did not.
        """
        edges, (first_ns, last_ns) = self._whole_edges, self._extent_ns
        step_ns = int(edges[1] - edges[0])

        def is_steady(start_ns: int, end_ns: int) -> bool:
            return any(self._counts[of].is_steady(start_ns, end_ns) for of in streams)

        # The future does not count, but a rate over less than a minute would be a spike.
        limits_ns = np.maximum(self._now_ns, edges[:-1] + _MIN_AVERAGED_NS)
        starts, ends = edges[:-1], np.minimum(edges[1:], limits_ns)
        if self._has_baseline or is_steady(first_ns, first_ns + step_ns):
            starts = np.maximum(starts, first_ns)
        known_from_ns = first_ns if self._has_baseline else 0
        if is_steady(max(known_from_ns, last_ns - step_ns), last_ns):
            ends = np.minimum(edges[1:], last_ns)
        durations_s: Floats = (ends - starts) / NS_PER_S
        return durations_s

    def _increments(self, stream: Stream, buckets: Floats | None = None) -> Increments:
        """Return increments of the value, or of a histogram's count and its sum or `buckets`."""
        values = stream.column("value")[:, None] if buckets is None else buckets
        if self._is_histogram:
            values = np.column_stack((stream.column("count"), values))
        if stream.series.is_delta:
            return delta_increments(
                stream.starts, stream.times, values, stream.max_gap_ns
            )
        return cumulative_increments(
            stream.starts,
            stream.times,
            values,
            observed_from_ns=self._observed_from_ns,
            exports=self._exports[stream.resource],
        )

    def _add_quantiles(self, group: Group, streams: Sequence[Stream]) -> None:
        step_count = len(self._edges) - 1
        histograms: dict[Layout, Floats] = {}
        low, high = np.full(step_count, np.inf), np.full(step_count, -np.inf)
        weights = np.ones(step_count)
        for stream, layout, buckets in _buckets(streams):
            increments = self._increments(stream, buckets)
            overlaps = Overlaps.of(increments, self._edges)
            overlaps = overlaps.where(increments.amounts[:, 0] > 0)
            if layout not in histograms:
                histograms[layout] = np.zeros((step_count, len(layout.lower)))
            overlaps.add_to(histograms[layout], increments.amounts[:, 1:])
            np.minimum.at(weights, overlaps.steps, overlaps.shares)
            rows = increments.rows[overlaps.intervals]
            # NaN, for a point without extremes, propagates and disables the clamping.
            np.minimum.at(low, overlaps.steps, stream.column("min")[rows])
            np.maximum.at(high, overlaps.steps, stream.column("max")[rows])
        if not histograms:
            return
        # Only after the sum: separated writers may be confused with each other.
        histograms = {layout: of.clip(min=0) for layout, of in histograms.items()}
        count, mean = group.values["count"], group.values["avg"]
        estimates = quantiles(histograms, list(QUANTILES.values()))
        for name, (values, is_bound) in zip(QUANTILES, estimates, strict=True):
            clamped = np.fmin(np.fmax(values, low), high)
            floor, ceiling = quantile_limits(
                histograms, QUANTILES[name], (count, mean), (low, high), weights
            )
            limited = np.where(
                is_bound, clamped, np.fmin(np.fmax(clamped, floor), ceiling)
            )
            group.values[name] = np.where(np.isnan(values), np.nan, limited)
            group.lower_bounds[name] = is_bound
            is_far = np.abs(limited - clamped) > np.minimum(abs(limited), abs(clamped))
            if (is_far & ~np.isnan(values)).any():
                group.warnings.add(_WIDE_BUCKETS)


def _exports(streams: Sequence[Stream]) -> dict[object, npt.NDArray[np.void]]:
    """Return the sorted `EXPORT` of each resource."""
    members = defaultdict(list)
    for stream in streams:
        members[stream.resource].append(np.column_stack((stream.starts, stream.times)))
    joined = {resource: np.concatenate(parts) for resource, parts in members.items()}
    return {
        resource: pairs[np.lexsort(pairs.T[::-1])].view(EXPORT).ravel()
        for resource, pairs in joined.items()
    }


def _last_reports(streams: Sequence[Stream], now_ns: int) -> Iterator[int]:
    """Yield the time of the last export of each process whose next one is expected."""
    # A series that is idle or has ended is absent from the later exports of its process.
    latest: dict[tuple[object, int], tuple[int, bool]] = {}
    for stream in streams:
        is_delta = stream.series.is_delta
        lasts = (
            np.array([len(stream.times) - 1]) if is_delta else stream.run_extents()[1]
        )
        lasts = lasts[now_ns - stream.times[lasts] < 2 * MAX_INTERVAL_NS]
        for row in lasts.tolist():
            [ended_ns] = stream.ended_ns(np.array([row]))
            last_ns = int(stream.times[row])
            is_pending = ended_ns > now_ns and is_expected(
                last_ns, stream.interval_ns, now_ns
            )
            key = stream.resource, 0 if is_delta else int(stream.starts[row])
            latest[key] = max(latest.get(key, (0, False)), (last_ns, bool(is_pending)))
    return (last_ns for last_ns, is_pending in latest.values() if is_pending)


def _buckets(streams: Sequence[Stream]) -> Iterator[tuple[Stream, Layout, Floats]]:
    """Yield the bucket counts of each stream that has buckets."""
    layout_of = cache(Layout.explicit)
    exponential = []
    for stream in streams:
        bounds = stream.series.bounds
        if bounds is None:
            exponential.append(stream)
        elif np.isfinite(bounds).any():
            counts = explicit_counts(stream.points, len(bounds) + 1)
            yield stream, layout_of(bounds), counts
    if exponential:
        scale = ExponentialScale(pa.concat_tables(of.points for of in exponential))
        for stream in exponential:
            yield stream, scale.layout, scale.counts(stream.points)
