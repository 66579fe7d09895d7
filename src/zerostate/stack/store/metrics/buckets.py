"""Histogram buckets as dense matrices, and the estimation of quantiles from them."""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Final, TypeAlias, final

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from zerostate.errors import InvalidQueryError

Floats: TypeAlias = npt.NDArray[np.float64]
Integers: TypeAlias = npt.NDArray[np.int64]
Mask: TypeAlias = npt.NDArray[np.bool_]

_MAX_EXPONENTIAL_BUCKETS: Final = 320
"""Buckets per sign after merging: twice the SDKs' default. Wider ranges are downscaled."""

_MAX_EDGES: Final = 10_000
"""Distinct bucket edges of the histograms in one group."""

_MAX_EXPONENT: Final = 1023


@dataclass(frozen=True, eq=False)
class Layout:
    """The edges of buckets. One that is unbounded, or the zero bucket, has equal edges.

    Attributes:
        has_overflow: Whether the last bucket has no upper bound.
    """

    lower: Floats
    upper: Floats
    has_overflow: bool = False

    @classmethod
    def explicit(cls, bounds: Sequence[float]) -> "Layout":
        finite = [bound for bound in bounds if np.isfinite(bound)]
        edges = np.clip(bounds, finite[0], finite[-1])
        # As in Prometheus, a first bucket with a positive bound starts at zero.
        lower = np.concatenate(([min(0.0, edges[0])], edges))
        return cls(lower, np.concatenate((edges, edges[-1:])), has_overflow=True)


def explicit_counts(points: pa.Table, width: int) -> Floats:
    """Return one row of `width` bucket counts per point; zeros if it has another number."""
    lists = points["buckets"].combine_chunks()
    is_complete = pc.fill_null(
        pc.equal(pc.list_value_length(lists), width), False
    )  # a value
    counts = np.zeros((len(points), width))
    values = lists.filter(is_complete).flatten().to_numpy()
    counts[is_complete.to_numpy(zero_copy_only=False)] = values.reshape(-1, width)
    return counts


@final
class ExponentialScale:
    """The finest scale and the index ranges that fit all of the given points."""

    def __init__(self, points: pa.Table) -> None:
        scales = points["scale"].fill_null(0).to_numpy().astype(np.int64)
        extents = []
        for buckets, offset in _SIDES:
            lengths = pc.list_value_length(points[buckets]).fill_null(0).to_numpy()
            used = lengths > 0
            first = points[offset].fill_null(0).to_numpy().astype(np.int64)[used]
            extents.append((scales[used], first, first + lengths[used] - 1))
        self._scale = min(int(extent[0].min(initial=20)) for extent in extents)
        while True:
            self._ranges = [
                range(
                    (first >> (scale - self._scale)).min(),
                    (last >> (scale - self._scale)).max() + 1,
                )
                if len(scale)
                else range(0)
                for scale, first, last in extents
            ]
            if max(map(len, self._ranges)) <= _MAX_EXPONENTIAL_BUCKETS:
                break
            self._scale -= 1

    @cached_property
    def layout(self) -> Layout:
        """The positive buckets, the negative buckets and the zero bucket."""
        positive, negative = (
            np.exp2(
                np.minimum(
                    np.arange(indices.start, indices.stop + 1) * 2.0**-self._scale,
                    _MAX_EXPONENT,
                )
            )
            for indices in self._ranges
        )
        return Layout(
            np.concatenate((positive[:-1], -negative[1:], [0.0])),
            np.concatenate((positive[1:], -negative[:-1], [0.0])),
        )

    def counts(self, points: pa.Table) -> Floats:
        """Return one row of bucket counts per point, in the order of `layout`."""
        shifts = points["scale"].fill_null(0).to_numpy().astype(np.int64) - self._scale
        parts = []
        for (buckets, offset), indices in zip(_SIDES, self._ranges, strict=True):
            lists = points[buckets].combine_chunks()
            lengths = pc.list_value_length(lists).fill_null(0).to_numpy()
            rows = np.repeat(np.arange(len(points)), lengths)
            first = points[offset].fill_null(0).to_numpy() - (
                lengths.cumsum() - lengths
            )
            columns = (first[rows] + np.arange(len(rows))) >> shifts[rows]
            cells = np.bincount(
                rows * len(indices) + columns - indices.start,
                lists.flatten().to_numpy(),
                len(points) * len(indices),
            )
            parts.append(cells.reshape(len(points), len(indices)))
        zeros = points["zero_count"].fill_null(0).to_numpy()
        return np.column_stack((*parts, zeros)).astype(np.float64)


_SIDES: Final = (
    ("buckets", "positive_offset"),
    ("negative_buckets", "negative_offset"),
)


def quantiles(
    histograms: dict[Layout, Floats], ratios: Sequence[float]
) -> list[tuple[Floats, Mask]]:
    """Estimate quantiles per step, assuming a uniform distribution within each bucket.

    Args:
        histograms: A matrix of counts by step and bucket for each layout; at least one.
        ratios: The quantiles, between 0 and 1 exclusive.

    Returns:
        For each ratio, the values (NaN for an empty step), and a mask of those that are
        only lower bounds because they reach an overflow bucket.

    Raises:
        InvalidQueryError: The layouts have too many distinct edges.
    """
    edges = np.unique(
        np.concatenate([side for of in histograms for side in (of.lower, of.upper)])
    )
    if len(edges) > _MAX_EDGES:
        raise InvalidQueryError(
            f"the histograms have more than {_MAX_EDGES:,} distinct bucket bounds; "
            "filter them by attribute"
        )
    step_count = len(next(iter(histograms.values())))
    # Counts at each edge alternate with counts between it and the next edge.
    mass = np.zeros((step_count, 2 * len(edges)))
    lowest_overflow = np.full(step_count, 2 * len(edges))
    for layout, counts in histograms.items():
        firsts, lasts = edges.searchsorted((layout.lower, layout.upper))
        for bucket in np.flatnonzero(counts.any(axis=0)):
            first, last = firsts[bucket], lasts[bucket]
            if first == last:
                mass[:, 2 * first] += counts[:, bucket]
            else:
                widths = np.diff(edges[first : last + 1])
                mass[:, 2 * first + 1 : 2 * last : 2] += np.outer(
                    counts[:, bucket], widths / widths.sum()
                )
        if layout.has_overflow:
            overflows = counts[:, -1] > 0
            lowest_overflow[overflows] = lowest_overflow[overflows].clip(
                max=2 * lasts[-1]
            )
    cumulative, steps = mass.cumsum(axis=1), np.arange(step_count)
    widths = np.column_stack((0 * edges, np.diff(edges, append=edges[-1]))).ravel()
    results = []
    for ratio in ratios:
        ranks = cumulative[:, -1] * ratio
        cells = (cumulative >= ranks[:, None]).argmax(axis=1)
        with np.errstate(invalid="ignore"):
            share = 1 - (cumulative[steps, cells] - ranks) / mass[steps, cells]
        values = edges[cells // 2] + widths[cells] * share
        results.append((values, cells >= lowest_overflow))
    return results


def quantile_limits(
    histograms: dict[Layout, Floats],
    ratio: float,
    moments: tuple[Floats, Floats],
    extremes: tuple[Floats, Floats],
    weights: Floats,
) -> tuple[Floats, Floats]:
    """Return the lowest and highest quantile per step that the exact mean allows.

    Args:
        histograms: As for `quantiles`.
        moments: The count and the mean of each step.
        extremes: The minimum and the maximum of each step; NaN where they are unknown.
        weights: The least that one observation adds to the counts of each step.

    Returns:
        The limits, which are NaN where nothing is known.
    """
    (count, mean), (low, high) = moments, extremes
    floors, ceilings = [], []
    for layout in histograms:
        floors.append(np.fmax(layout.lower, low[:, None]))
        ceilings.append(np.fmin(layout.upper, high[:, None]))
        if layout.has_overflow:
            # Without a minimum, only a negative bound suggests negative values.
            assumed = 0 if layout.upper[0] >= 0 else -np.inf
            floors[-1][:, 0] = np.where(np.isnan(low), assumed, low)
            ceilings[-1][:, -1] = np.where(np.isnan(high), np.inf, high)
    counts = np.hstack(list(histograms.values()))
    # The mean also covers the histograms that have no buckets.
    total = np.where(np.isclose(counts.sum(axis=1), count), count * mean, np.nan)
    lowest = -_highest_quantile(
        -np.hstack(ceilings), counts, -total, 1 - ratio, weights
    )
    highest = _highest_quantile(np.hstack(floors), counts, total, ratio, weights)
    return lowest + 0.0, highest  # the addition turns -0.0 into 0.0


def _highest_quantile(
    floors: Floats, counts: Floats, total: Floats, ratio: float, weights: Floats
) -> Floats:
    """Return the quantile if all of the `total` above the buckets' `floors` raised it.

    This is Markov's inequality, applied within the bucket of the quantile.
    """
    excess = total - np.where(counts > 0, floors * counts, 0).sum(axis=1)
    order = floors.argsort(axis=1, kind="stable")
    floors, counts = (np.take_along_axis(of, order, 1) for of in (floors, counts))
    cumulative, steps = counts.cumsum(axis=1), np.arange(len(counts))
    ranks = cumulative[:, -1] * ratio
    # At the edge between two buckets, the higher one gives the safe limit.
    buckets = (cumulative > ranks[:, None] * (1 + 1e-9)).argmax(axis=1)
    raised = np.maximum(cumulative[steps, buckets] - ranks, weights)
    # A negative excess means that the sum and the buckets contradict each other.
    is_consistent = excess >= -1e-9 * np.abs(total)
    limits = floors[steps, buckets] + excess.clip(min=0) / raised
    return np.where(is_consistent, limits, np.nan)
