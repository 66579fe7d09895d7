"""Tests of shares, rates and sizes, and quantiles of weighted observations."""

from typing import NamedTuple

import numpy as np

from zerostate.trace_analysis.incidents.measure.scales import Scale
from zerostate.trace_analysis.reading.columns.spans import Array


def evidence(
    hits: Array | float, count: Array | float, usual: Array | float, base: Array | float
) -> Array:
    """Return the log-likelihood ratio that `hits` of `count` and `usual` of `base` differ."""

    def entropy(part: Array | float, total: Array | float) -> Array:
        terms = [n * np.log(np.maximum(n, 1e-9)) for n in (total, part, total - part)]
        return np.asarray(terms[0] - terms[1] - terms[2])

    pooled = entropy(hits + usual, count + base)
    return np.asarray(pooled - entropy(hits, count) - entropy(usual, base))


def rate_evidence(counts: tuple[float, float], lengths: tuple[float, float]) -> float:
    """Return the log-likelihood ratio that two Poisson processes differ in rate."""
    if min(lengths) <= 0:
        return 0.0
    return sum(
        count * float(np.log(count / length * sum(lengths) / sum(counts)))
        for count, length in zip(counts, lengths, strict=True)
        if count
    )


class Shares(NamedTuple):
    """The numbers of abnormal (`hits`) and of all observations, raw and corrected for sampling."""

    hits: Array
    size: Array
    hit_weight: Array
    weight: Array

    @property
    def share(self) -> Array:
        return np.asarray(self.hit_weight / self.weight)


def weighted_evidence(now: Shares, before: Shares) -> Array:
    """Return the `evidence` that two weighted shares differ.

    Each side counts as the unweighted sample whose share would be equally precise. A side
    without abnormal or without normal observations borrows their weight from the other.
    """

    def mean_weights(each: Shares) -> tuple[Array, Array]:
        others = each.size - each.hits
        with np.errstate(divide="ignore", invalid="ignore"):
            return (
                np.where(each.hits > 0, each.hit_weight / each.hits, np.nan),
                np.where(others > 0, (each.weight - each.hit_weight) / others, np.nan),
            )

    def size(each: Shares, other: Shares) -> Array:
        (hit, normal), (other_hit, other_normal) = map(mean_weights, (each, other))
        hit = np.where(np.isnan(hit), np.fmin(normal, other_hit), hit)
        normal = np.where(np.isnan(normal), np.fmax(hit, other_normal), normal)
        effects = ((1 - s) * hit + s * normal for s in (each.share, other.share))
        return np.asarray(each.weight / np.maximum(*effects))

    count, base = size(now, before), size(before, now)
    return evidence(now.share * count, count, before.share * base, base)


def is_increase(value: float, usual: float, scale: Scale) -> bool:
    """Return whether `value` exceeds `usual` by both the ratio and the margin of `scale`."""
    return bool(value >= scale.limit(usual))


def median(values: Array) -> float:
    """Return the median of the known values, or 0 without any."""
    known = np.sort(values[~np.isnan(values)])
    middle = (len(known) - 1) // 2, len(known) // 2
    return float(known[middle[0]] + known[middle[1]]) / 2 if len(known) else 0


def quantile(values: Array, weights: Array, share: float = 0.5) -> float:
    """Return a quantile of the known values by weight, or 0 without any."""
    order = np.argsort(values, kind="stable")[: np.count_nonzero(~np.isnan(values))]
    if not len(order):
        return 0
    totals = np.cumsum(weights[order], dtype=float)
    at = np.searchsorted(totals, share * totals[-1], "right")
    return float(values[order[min(at, len(order) - 1)]])


def medians(groups: Array, values: Array, weights: Array) -> Array:
    """Return the median `quantile` of each group from 0 up, or 0 if it has no weight."""
    order, sums = np.lexsort((values, groups)), np.bincount(groups, weights)
    totals = np.cumsum(weights[order], dtype=float)
    at = np.searchsorted(totals, sums.cumsum() - sums / 2, "right")
    return np.where(sums > 0, values[order].take(at, mode="clip"), 0)


def regression(xs: Array, ys: Array) -> tuple[float, float]:
    """Return the slope and the correlation coefficient."""
    covariance = float(np.mean((xs - xs.mean()) * (ys - ys.mean())))
    if not covariance or not xs.std():
        return 0, 0
    return covariance / float(xs.var()), covariance / float(xs.std() * ys.std())
