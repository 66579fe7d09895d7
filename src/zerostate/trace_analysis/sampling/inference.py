"""The most likely sampling rate of each minute of a service, given the ids of its traces.

Without sampling, the positions of the ids are uniform. With a ratio of 0.25, they all lie below
0.25, so each trace makes that four times as likely. A change of the rate has a fixed cost, and
the Viterbi algorithm finds the cheapest sequence of rates.
"""

import math
from itertools import groupby, product
from typing import Final, NamedTuple

import numpy as np

from zerostate.trace_analysis.reading.columns.spans import Array
from zerostate.trace_analysis.sampling.samplers import Sampler, free_bits, positions

TRACE: Final = np.dtype([("at_s", "i8"), ("high", "u8"), ("low", "u8")])
"""The time at which a trace entered a service, and the halves of its id."""

CHANGE_EVIDENCE: Final = 28.0
"""The log-likelihood ratio for a change of the rate. Chance reaches it once in 10^12 tests."""

MIN_TRACES: Final = 12
"""Fewer ids cannot show that their generator is random."""

_ROUND: Final = (1, 2, 2.5, 5)
_OTHERS: Final = (1.25, 1.5, 1.75, 2.25, 3, 10 / 3, 3.5, 4, 4.5, 6, 7, 7.5, 8)
_SCALES: Final = (10_000, 1_000, 100, 10)
_RATIOS: Final = sorted(n / scale for n in (*_ROUND, *_OTHERS) for scale in _SCALES)
"""Any other ratio up to 0.8 is within 13 % of one of these."""

_UNUSUAL_EVIDENCE: Final = 4.0
"""People choose round ratios, so another one needs this much more evidence."""

_STRAY_SHARE: Final = 0.02
_PARTIAL_SHARE: Final = 0.5
"""The assumed share of the traces that another sampler has kept, such as that of a caller."""

_MIN_BIT_SHARE: Final = 0.15
"""Each value of a random bit has at least this share. That of a timestamp or a counter is fixed."""

_MAX_DISTANCE: Final = 0.45
_ROUNDING_DISTANCE: Final = 0.13
_CHANCE_DISTANCE: Final = 1.4
"""The limit of the Kolmogorov-Smirnov distance from uniform positions, and its two parts.
Ids that all have the same position have a distance of at least 0.5."""

_MIN_SPREAD: Final = 0.15
"""The standard deviation of positions from several samplers, relative to the largest ratio."""


class Rate(NamedTuple):
    """The sampling of a service.

    Attributes:
        is_partial: Whether many of its traces were sampled otherwise. No single weight fits then.
    """

    sampler: Sampler
    ratio: float
    is_partial: bool = False


_RATES: Final[tuple[Rate | None, ...]] = (
    None,
    *(
        Rate(sampler, ratio, is_partial)
        for is_partial, sampler, ratio in product((False, True), Sampler, _RATIOS)
    ),
)
_STATES: Final = {rate: state for state, rate in enumerate(_RATES)}

_LIKE_THRESHOLDS: Final = np.array(
    [rate is not None and rate.sampler is Sampler.INVERTED_LOW_56 for rate in _RATES]
)
"""A mask of the rates that keep the same ids as a threshold."""


def _entry_cost(rate: Rate | None) -> float:
    if rate is None:
        return CHANGE_EVIDENCE
    is_round = any(rate.ratio == n / scale for n in _ROUND for scale in _SCALES)
    return CHANGE_EVIDENCE + _UNUSUAL_EVIDENCE * (rate.is_partial + (not is_round))


_ENTRY_COSTS: Final = np.array(list(map(_entry_cost, _RATES)))


def weight_of(rate: Rate | None) -> float:
    """Return the number of traces for which each stored one stands."""
    return 1 if rate is None or rate.is_partial else 1 / rate.ratio


def infer_rates(
    traces: Array,
    before: Rate | None,
    after: tuple[Rate | None, ...] = (),
    *,
    is_weighted: bool = False,
) -> list[tuple[int, Rate | None]]:
    """Return the first minute of each period with one rate, and that rate or None.

    Args:
        traces: At least one row of `TRACE`, each with another id.
        before: The rate that is known to precede them.
        after: The one that is known to follow them, if any is.
        is_weighted: Whether the spans record a threshold, which skews their ids too.
    """
    minutes, rows = np.unique(traces["at_s"] // 60, return_inverse=True)
    evidence = _evidence(traces, rows, len(minutes))
    if is_weighted:
        evidence[:, _LIKE_THRESHOLDS] = -2 * _ENTRY_COSTS.max()
    known = [before, *after]
    if not any(known) and _largest_gain(evidence) < CHANGE_EVIDENCE:
        return [(int(minutes[0]), None)]
    periods = []
    first = 0
    for state, run in groupby(_cheapest_states(evidence, known)):
        end = first + len(list(run))
        rate = _RATES[state]
        if rate is not None and rate not in known:
            rate = _verified(rate, traces[(rows >= first) & (rows < end)])
        periods.append((int(minutes[first]), rate))
        first = end
    return periods


def _evidence(traces: Array, rows: Array, count: int) -> Array:
    """Return the log-likelihood of each minute under each of the `_RATES`, relative to None."""
    width = len(_RATIOS) + 1
    counts = []
    for sampler in Sampler:
        own = positions(sampler, traces["high"], traces["low"])
        cells = rows * width + np.searchsorted(_RATIOS, own, side="right")
        counts.append(np.bincount(cells, minlength=count * width).reshape(-1, width))
    totals = np.stack(counts, axis=1).cumsum(axis=2)
    below = totals[:, :, :-1]
    above = totals[:, :, -1:] - below
    parts = [np.zeros((count, 1))]
    for share in (_STRAY_SHARE, _PARTIAL_SHARE):
        densities = (1 - share) / np.array(_RATIOS) + share
        likelihoods = below * np.log(densities) + above * math.log(share)
        parts.append(likelihoods.reshape(count, -1))
    return np.hstack(parts)


def _largest_gain(evidence: Array) -> float:
    """Return the largest evidence of any run of minutes for any rate."""
    totals = evidence.cumsum(axis=0)
    return float((totals - np.minimum(np.minimum.accumulate(totals), 0)).max())


def _cheapest_states(evidence: Array, known: list[Rate | None]) -> list[int]:
    before, *after = (_STATES.get(each, 0) for each in known)
    scores = np.full(len(_RATES), -np.inf)
    scores[before] = 0
    steps = []
    for of_minute in evidence:
        best = int(scores.argmax())
        entered = scores[best] - _ENTRY_COSTS
        steps.append((best, entered > scores))
        scores = np.maximum(scores, entered) + of_minute
    for state in after:
        scores[state] += _ENTRY_COSTS[state]
    state = int(scores.argmax())
    states = []
    for best, is_entered in reversed(steps):
        states.append(state)
        state = best if is_entered[state] else state
    return states[::-1]


def _verified(rate: Rate, traces: Array) -> Rate | None:
    """Rule out the ids that are skewed by their generator, such as timestamps and UUIDs."""
    halves = traces["high"], traces["low"]
    own = np.sort(positions(rate.sampler, *halves)) / rate.ratio
    own = own[own < 1]
    shares = np.mean(free_bits(rate.sampler, *halves), axis=1)
    if len(own) < MIN_TRACES or np.minimum(shares, 1 - shares).min() < _MIN_BIT_SHARE:
        return None
    distance = np.abs(own - (np.arange(len(own)) + 0.5) / len(own)).max()
    limit = _ROUNDING_DISTANCE + _CHANCE_DISTANCE / math.sqrt(len(own))
    if distance <= min(limit, _MAX_DISTANCE):
        return rate
    has_several_rates = own.mean() < 1 / 2 and own.std() >= _MIN_SPREAD
    return rate._replace(is_partial=True) if has_several_rates else None
