"""Conversion of delta and cumulative points to increments, and their allocation to steps."""

from typing import Final, NamedTuple

import numpy as np
import numpy.typing as npt

from zerostate.stack.store.metrics.buckets import Floats, Integers, Mask
from zerostate.stack.store.metrics.streams import DEFAULT_INTERVAL_NS, SAME_EXPORT_NS
from zerostate.units import NS_PER_S

EXPORT: Final = np.dtype([("start_ns", np.int64), ("time_ns", np.int64)])
"""An export of a process, which its start time identifies."""

_MIN_REGULAR_RATIO: Final = 0.4
"""An interval that is shorter, relative to the usual one, ends with the flush at an exit."""

_MIN_COVERED_RATIO: Final = 0.9
"""The part of a period that regular exports cover, allowing for their jitter."""


class Increments(NamedTuple):
    """The amounts by which a series grew in the non-empty intervals ``(start, end]``.

    Attributes:
        rows: The point at the end of each interval.
        amounts: One row per interval.
    """

    rows: Integers
    starts_ns: Integers
    ends_ns: Integers
    amounts: Floats

    def is_steady(self, start_ns: int, end_ns: int) -> bool:
        """Return whether regular exports cover a period, which does not end with an exit."""
        lengths = self.ends_ns - self.starts_ns
        if not len(lengths):
            return False
        # The median by time, which several flushes in quick succession do not affect.
        ordered = np.sort(lengths)
        usual_ns = ordered[ordered.cumsum().searchsorted(ordered.sum() / 2)]
        is_regular = lengths >= _MIN_REGULAR_RATIO * min(usual_ns, DEFAULT_INTERVAL_NS)
        if not is_regular[self.ends_ns.argmax()] and self.ends_ns.max() <= end_ns:
            return False
        starts, ends = self.starts_ns[is_regular], self.ends_ns[is_regular]
        covered = ends.clip(start_ns, end_ns) - starts.clip(start_ns, end_ns)
        return bool(covered.sum() >= _MIN_COVERED_RATIO * (end_ns - start_ns))


def delta_increments(
    starts: Integers, times: Integers, values: Floats, max_gap_ns: int
) -> Increments:
    """Return the increments of delta points that are sorted by time and start time.

    A point without a start time begins at its predecessor, if that is within `max_gap_ns`.
    """
    is_new = np.ones(len(times), bool)
    is_new[1:] = (
        (np.diff(times) != 0)
        | (np.diff(starts) != 0)
        | (np.diff(np.nan_to_num(values), axis=0) != 0).any(axis=1)
    )
    rows = np.flatnonzero(is_new)
    starts, times = starts[rows], times[rows]
    previous = np.concatenate(([0], times[:-1]))
    is_adjacent = (previous < times) & (times - previous <= max_gap_ns)
    assumed = np.where(is_adjacent, previous, times - NS_PER_S)
    starts = np.where((starts > 0) & (starts < times), starts, assumed)
    return Increments(rows, starts, times, values[rows])


def cumulative_increments(
    starts: Integers,
    times: Integers,
    values: Floats,
    *,
    observed_from_ns: int,
    exports: npt.NDArray[np.void],
) -> Increments:
    """Return the increments of cumulative points that are sorted by time, then by value.

    Points with different start times are independent runs: the lives of a restarted
    process, or forked workers with the same resource. A decrease within a run is a reset.

    Args:
        values: One row per point. The first column is monotonic.
        observed_from_ns: The earliest start time from which a first point counts.
        exports: The sorted `EXPORT` of all loaded points of this metric and resource.
    """
    rows = np.argsort(starts, kind="stable")
    is_last = (np.diff(starts[rows]) != 0) | (np.diff(times[rows]) != 0)
    rows = rows[np.append(is_last, True)]
    starts, times, values = starts[rows], times[rows], values[rows]
    is_first = np.concatenate(([True], np.diff(starts) != 0))
    amounts = np.diff(values, axis=0, prepend=0)
    is_from_zero = is_first | (amounts[:, 0] < 0)
    amounts[is_from_zero] = values[is_from_zero]
    # The first point of a run that started earlier is only a baseline...
    from_ns = np.where(starts >= max(1, observed_from_ns), starts, times)
    # ...unless an earlier export of the same process lacked the series, which is then new.
    firsts = np.flatnonzero(is_first & (starts > 0) & (starts < times))
    keys = np.empty(len(firsts), EXPORT)
    keys["start_ns"], keys["time_ns"] = starts[firsts], times[firsts] - SAME_EXPORT_NS
    before = exports.searchsorted(keys, "right") - 1
    is_new = (before >= 0) & (exports["start_ns"][before] == starts[firsts])
    from_ns[firsts[is_new]] = exports["time_ns"][before[is_new]]
    from_ns = np.where(is_first, from_ns, np.roll(times, 1))
    kept = from_ns < times
    return Increments(rows[kept], from_ns[kept], times[kept], amounts[kept])


class Overlaps(NamedTuple):
    """The non-empty intersections of intervals and steps, sorted by step.

    Attributes:
        shares: The fraction of each interval that lies in the step.
    """

    intervals: Integers
    steps: Integers
    shares: Floats

    @classmethod
    def of(cls, increments: Increments, edges_ns: Integers) -> "Overlaps":
        """Intersect `increments` with the steps between the non-decreasing `edges_ns`."""
        starts, ends = increments.starts_ns, increments.ends_ns
        firsts = (edges_ns.searchsorted(starts, "right") - 1).clip(min=0)
        lengths = (edges_ns[:-1].searchsorted(ends, "left") - firsts).clip(min=0)
        intervals = np.repeat(np.arange(len(starts)), lengths)
        offsets = firsts - (lengths.cumsum() - lengths)
        steps = offsets[intervals] + np.arange(len(intervals))
        starts, ends = starts[intervals], ends[intervals]
        common = np.minimum(ends, edges_ns[steps + 1]) - np.maximum(
            starts, edges_ns[steps]
        )
        order = np.flatnonzero(common > 0)
        order = order[np.argsort(steps[order], kind="stable")]
        return cls(intervals[order], steps[order], (common / (ends - starts))[order])

    def add_to(self, totals: Floats, amounts: Floats) -> None:
        """Add to each step its share of `amounts`, which has one row per interval."""
        if len(self.steps):
            steps, firsts = np.unique(self.steps, return_index=True)
            shares = amounts[self.intervals] * self.shares[:, None]
            totals[steps] += np.add.reduceat(shares, firsts)

    def where(self, is_kept: Mask) -> "Overlaps":
        """Return the intersections of the intervals in the mask `is_kept`."""
        kept = is_kept[self.intervals]
        return Overlaps(self.intervals[kept], self.steps[kept], self.shares[kept])
