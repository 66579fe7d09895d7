"""The statistical test of whether recent requests are slower, or fail more, than earlier ones.

At each time step, windows of the last 1 to 12 steps are compared with the steps before them,
for every histogram bucket that is far above the usual value. The test is a likelihood ratio of
two proportions, so it assumes no distribution, and needs more evidence if the history is short,
or has varied more than chance explains.
"""

from collections.abc import Iterator
from typing import Final, NamedTuple, final

import numpy as np

from zerostate.trace_analysis.incidents.measure.scales import Scale
from zerostate.trace_analysis.incidents.measure.statistics import (
    Shares,
    weighted_evidence,
)
from zerostate.trace_analysis.incidents.shared import thresholds
from zerostate.trace_analysis.incidents.shared.thresholds import MIN_AFFECTED
from zerostate.trace_analysis.reading.columns.spans import Array

_DRIFT_RATIO: Final = 2
"""A share drifts with the load and the mix of requests, by up to this many times itself."""


class SignificantWindow(NamedTuple):
    """A recent time window with significantly more high values than the time before it.

    `window` and `baseline` select the histogram rows of the two times, and `level` is the
    lowest bucket that counts as high.
    """

    window: slice
    baseline: slice
    level: int
    evidence: float


class Test(NamedTuple):
    """The settings of the significance test: what is abnormal, and how much its share must rise.

    Attributes:
        first_step: Only the steps from this one on can raise an alarm.
        is_timed: Whether the values are times, of which a few long ones may outweigh many.
        is_pooled: Whether to skip times with a single series, which has its own test.
        max_drift: A rise of more than this counts, however large the share was before.
    """

    scale: Scale
    min_rise: float
    first_step: int
    is_timed: bool = False
    is_pooled: bool = False
    max_drift: float = thresholds.MIN_SHARE


def significant_tracks(tracks: Array, steps: Array, cells: Array, test: Test) -> Array:
    """Return those of the sorted `tracks` whose `cells` may have `significant_windows`."""
    table = _Histograms(tracks, steps, cells)
    return np.unique(tracks[table.bounds[table.alarms(test)[0]]])


def significant_windows(
    steps: Array, cells: Array, test: Test
) -> Iterator[SignificantWindow]:
    """Yield each time window whose values differ significantly from those before it.

    `cells` are histogram rows, sorted by `steps`. Among windows that end together, the most
    significant is first. A result never depends on later steps, so new data cannot withdraw it.
    """
    if not len(cells):
        return
    table = _Histograms(np.zeros_like(steps), steps, cells)
    firsts, ends, columns, scores = table.alarms(test)
    seen = set()
    for at in np.lexsort((-scores.round(6), ends)):
        first, end, column = firsts[at], ends[at], columns[at]
        if (first, end) in seen:
            continue
        seen.add((first, end))
        evidence = float(scores[at]) / table.dispersion(first, end, column)
        if evidence >= thresholds.MIN_EVIDENCE:
            window = slice(table.bounds[first], table.bounds[end])
            baseline = slice(table.bounds[table.baselines[first]], window.start)
            # The lowest abnormal level that the window has, whatever other steps have.
            levels = cells["level"][window]
            level = int(levels[levels >= table.levels[column]].min())
            yield SignificantWindow(window, baseline, level, evidence)


@final
class _Histograms:
    """A table of observation counts, with a row per time step and a column per histogram bucket.

    Attributes:
        bounds: The index of the first cell of each row, and the number of cells.
        baselines: The first row of the baseline of a window that starts at each row.
    """

    def __init__(self, tracks: Array, steps: Array, cells: Array) -> None:
        is_first = np.diff(steps, prepend=-1) | np.diff(tracks, prepend=-1) != 0
        self.bounds = np.append(np.flatnonzero(is_first), len(steps))
        self._steps, self._series = steps[is_first], cells["series"]
        # With the tracks laid far apart on one time axis, no search leaves its track.
        distance = np.ptp(self._steps) + 2 * thresholds.LOOKBACK_STEPS
        self._axis = self._steps + tracks[is_first] * distance
        self.baselines = np.searchsorted(
            self._axis, self._axis - thresholds.BASELINE_STEPS
        )
        is_used = np.bincount(cells["level"]) > 0
        self.levels = np.flatnonzero(is_used)
        rows, columns = np.cumsum(is_first) - 1, (is_used.cumsum() - 1)[cells["level"]]
        positions = rows * len(self.levels) + columns
        self._counts = self._weights = self._totals(positions, cells["count"])
        if (cells["weight"] != cells["count"]).any():
            self._weights = self._totals(positions, cells["weight"])

    def _totals(self, positions: Array, values: Array) -> Array:
        """Return cumulative sums: element [r, c] covers the steps before r and the buckets from c up."""
        width = len(self.levels)
        sums = np.bincount(positions, values, len(self._steps) * width).reshape(
            -1, width
        )
        tails = sums[:, ::-1].cumsum(1)[:, ::-1]
        return np.vstack([np.zeros(width), tails.cumsum(0)])

    def _windows(self, test: Test) -> tuple[Array, Array]:
        """Return the first and last table rows of each time window with enough earlier data to test it."""
        rows = np.flatnonzero(self._steps >= test.first_step)
        lasts = np.repeat(rows, len(thresholds.WINDOW_STEPS))
        firsts = lasts + 1 - np.tile(thresholds.WINDOW_STEPS, len(rows))
        firsts, lasts = firsts[firsts >= 0], lasts[firsts >= 0]
        axis, counts, starts = self._axis, self._counts[:, 0], self.baselines[firsts]
        is_tested = (
            (axis[lasts] - axis[firsts] < thresholds.MAX_WINDOW_STEPS)
            & (axis[firsts] - axis[starts] >= thresholds.MIN_BASELINE_STEPS)
            & (counts[firsts] - counts[starts] >= thresholds.MIN_BASELINE)
        )
        if test.is_pooled:
            runs = np.cumsum(np.diff(self._series, prepend=0) != 0)
            is_tested &= runs[self.bounds[starts]] < runs[self.bounds[lasts + 1] - 1]
        return firsts[is_tested], lasts[is_tested]

    def alarms(self, test: Test) -> tuple[Array, Array, Array, Array]:
        """Return the `candidates` that have enough evidence, and that evidence."""
        firsts, ends, columns = self.candidates(test)
        now = self.shares(firsts, ends, columns)
        before = self.shares(self.baselines[firsts], firsts, columns)
        scores = weighted_evidence(now, before)
        scores += self.surprise(firsts, columns, test.scale)
        at = (scores >= thresholds.MIN_EVIDENCE) & (now.hits >= MIN_AFFECTED)
        return firsts[at], ends[at], columns[at], scores[at]

    def candidates(self, test: Test) -> tuple[Array, Array, Array]:
        """Return the time windows in which the share of high values rose enough to be tested.

        The arrays hold each window's first row, its end row, and the bucket from which values are
        high.
        """
        values, weights = test.scale.value(self.levels), self._weights
        firsts, lasts = self._windows(test)
        # In a round, windows start in only a few of the rows.
        starts, start_of = np.unique(firsts, return_inverse=True)
        usual = weights[starts] - weights[self.baselines[starts]]
        medians = values[np.maximum((2 * usual > usual[:, :1]).sum(1) - 1, 0)]
        lowest = np.searchsorted(values, test.scale.limit(medians) * 0.999)[start_of]
        ends, end_of = np.unique(lasts, return_inverse=True)
        highest = ((self._counts[ends + 1] > self._counts[ends]).sum(1) - 1)[end_of]
        # Only a step with an abnormal observation can raise an alarm.
        is_tested = highest >= lowest
        firsts, lasts = firsts[is_tested], lasts[is_tested]
        hits, usual = weights[lasts + 1] - weights[firsts], usual[start_of[is_tested]]
        share, usual_share = hits / hits[:, :1], usual / usual[:, :1]
        rise, columns = share - usual_share, np.arange(len(values))
        is_large = rise >= test.min_rise
        if test.is_timed:
            means_s = (usual_share * np.diff(values, prepend=0)).sum(1, keepdims=True)
            is_costly = rise * values >= thresholds.MIN_ADDED_TIME_RATIO * means_s
            is_large |= is_costly & (
                values
                >= np.maximum(thresholds.STALL_S, thresholds.MINOR_RATIO * means_s)
            )
        is_large &= rise >= np.minimum(_DRIFT_RATIO * usual_share, test.max_drift)
        at, column = np.nonzero(
            (columns >= lowest[is_tested, None])
            & (columns <= highest[is_tested, None])
            & is_large
        )
        return firsts[at], lasts[at] + 1, column

    def shares(self, firsts: Array, ends: Array, columns: Array) -> Shares:
        counts, weights = self._counts, self._weights
        return Shares(
            hits=counts[ends, columns] - counts[firsts, columns],
            size=counts[ends, 0] - counts[firsts, 0],
            hit_weight=weights[ends, columns] - weights[firsts, columns],
            weight=weights[ends, 0] - weights[firsts, 0],
        )

    def surprise(self, firsts: Array, columns: Array, scale: Scale) -> Array:
        """Return extra log-likelihood for values that are far above the baseline's maximum.

        A stall has few observations, because waiting callers send no further requests. To detect it
        anyway, a value of k times the maximum counts as k times as rare, which is cautious even for
        a heavy tail.
        """
        values = scale.value(self.levels)
        starts, start_of = np.unique(firsts, return_inverse=True)
        is_reached = self._counts[starts] > self._counts[self.baselines[starts]]
        largest = np.maximum(values[is_reached.sum(1) - 1], scale.margin)[start_of]
        excess = np.log(values[columns] / largest / scale.ratio)
        return np.asarray(MIN_AFFECTED * np.maximum(excess, 0))

    def dispersion(self, first: int, end: int, column: int) -> float:
        """Return how many times more than by chance the share of high values varied before a window.

        High values that come in bursts, as with garbage collections, are fewer independent events
        than they seem. The baseline is divided into parts as long as the window. One or two
        extreme parts are no habit, and may be faults themselves, so they count like the third.
        """
        bounds = np.arange(first, self.baselines[first] - 1, first - end)[::-1]
        counts = np.diff(self._counts[bounds], axis=0)
        hits, sizes = counts[:, column], counts[:, 0]
        if len(hits) < MIN_AFFECTED or not 0 < hits.sum() < sizes.sum():
            return 1
        shares = hits / sizes
        hits = sizes * np.minimum(shares, np.sort(shares)[-MIN_AFFECTED])
        share = (hits.sum() + 0.5) / (sizes.sum() + 1)
        squares = ((hits - share * sizes) ** 2).sum()
        return max(1, float(squares / (sizes.sum() * share * (1 - share))))
