"""The search for the values, such as a version or two hosts, that the affected requests have.

Requests without an attribute are omitted from its comparison, because a request that
fails early may never have recorded it.
"""

import math
from collections.abc import Sequence
from typing import Final, NamedTuple

import numpy as np

from zerostate.trace_analysis.incidents.measure.contrast import (
    Counts,
    Feature,
    contrast,
)
from zerostate.trace_analysis.incidents.shared.thresholds import (
    MIN_AFFECTED,
    MIN_BASELINE,
    MOST_SHARE,
)
from zerostate.trace_analysis.reading.columns.spans import Array

MAX_VALUES: Final = 5
"""A longer list of hosts or tenants explains nothing."""

EARLIEST: Final = 10
"""A value that merely arrived during a fault is missing from this many first requests."""

_MIN_COVERAGE: Final = 0.85
"""The other affected requests are the usual failures and stalls."""


class ComparedRequests(NamedTuple):
    """Requests in time order, from during a fault and from before it.

    Attributes:
        weights: The number of recorded requests for which each one stands.
        operations: A code for each operation. Values are compared only within one.
    """

    is_affected: Array
    is_earlier: Array
    weights: Array
    operations: Array


class Condition(NamedTuple):
    """Masks of the requests that have an attribute value, and of those that could have it.

    `preference` and `prior` are those of its `Feature`.
    """

    has_value: Array
    has_key: Array
    preference: tuple[int, ...] = ()
    prior: float = 0


class Confinement(NamedTuple):
    """The evidence that a fault is confined to requests with an attribute value, such as one host.

    `hits` of `size` affected requests have the value, against `other_hits` of `others`.

    Attributes:
        is_new: Whether the value first appeared with the fault.
        is_against_past: Whether the others are earlier requests, because too few
            concurrent ones have another value.
    """

    hits: int
    size: int
    other_hits: int
    others: int
    is_new: bool = False
    is_against_past: bool = False
    values: tuple[str, ...] = ()

    @property
    def counts(self) -> dict[str, int]:
        return dict(zip(self._fields, self[:4], strict=False))


def typical_values(requests: ComparedRequests, rows: Array, codes: Array) -> list[int]:
    """Return the value that is most typical of the affected requests, and those like it.

    `rows` and `codes` are distinct pairs of a request and one of its values. Values are
    ranked by how much their share of the affected requests exceeds that of the others.
    """
    is_affected = requests.is_affected[rows]
    hits, others = (np.bincount(codes, each) for each in (is_affected, ~is_affected))
    size, other_size = (len(np.unique(rows[e])) for e in (is_affected, ~is_affected))
    gains = hits - others * size / max(other_size, 1)
    best, *further = np.lexsort((-hits, -gains, hits == 0))[: MAX_VALUES + 1].tolist()
    chosen = [best]
    for code in further:
        covered = len(np.unique(rows[is_affected & np.isin(codes, chosen)]))
        # The usual stalls hit every value, but a far smaller share of its requests.
        shares = hits[[code, best]] / np.maximum((hits + others)[[code, best]], 1)
        is_alike = hits[code] >= MIN_AFFECTED and shares[0] >= shares[1] / 2
        if covered < size and gains[code] > 0 and is_alike:
            chosen.append(code)
    # A truncated list would clear the values that it omits.
    return chosen if len(chosen) <= MAX_VALUES else [best]


def chance_of(chosen: int, candidates: int) -> float:
    """Return the extra evidence required to blame `chosen` of `candidates` attribute values.

    This corrects for multiple comparisons: among many hosts, some pair fits the failures by chance.
    """
    return math.log(math.comb(candidates, chosen)) if chosen > 1 else 0


def confinement(
    requests: ComparedRequests,
    conditions: Sequence[Condition],
    *,
    is_against_past: bool,
) -> tuple[int, Confinement] | None:
    """Return the index of the condition to which a fault is confined, and the evidence, or None.

    The affected requests are compared with concurrent ones, or else with earlier ones if the
    value is new.
    """
    is_other = ~requests.is_affected & (requests.is_earlier == is_against_past)
    features = [
        _feature(at, requests, each, is_other & each.has_key)
        if _covers(requests, each)
        # It was tried too, and so adds to the chance that another one fits.
        else Feature(at, Counts(0, 0, 0, 0))
        for at, each in enumerate(conditions)
    ]
    for found in contrast(features):
        is_new = _is_new(requests, conditions[found.subject])
        if found.is_decisive and (is_new or not is_against_past):
            hits, size, other_hits, others = map(int, found.counts)
            proof = Confinement(hits, size, other_hits, others, is_new, is_against_past)
            return found.subject, proof
    return None


def _feature(
    at: int, requests: ComparedRequests, condition: Condition, is_other: Array
) -> Feature[int]:
    has_value, is_affected = condition.has_value, requests.is_affected
    strata = [
        _counts(has_value, is_own & is_affected, is_own & is_other)
        for code in np.unique(requests.operations[is_affected]).tolist()
        for is_own in [requests.operations == code]
    ]
    counts = _counts(has_value, is_affected, is_other)
    return Feature(at, counts, condition.preference, strata, condition.prior)


def _counts(has_value: Array, is_affected: Array, is_other: Array) -> Counts:
    affected, others = has_value[is_affected], has_value[is_other]
    return Counts(int(affected.sum()), len(affected), int(others.sum()), len(others))


def _covers(requests: ComparedRequests, condition: Condition) -> bool:
    """Return whether nearly all affected requests meet a condition."""
    is_concurrent = condition.has_key & ~requests.is_affected & ~requests.is_earlier
    hits, size, other_hits, others = _counts(
        condition.has_value, requests.is_affected, is_concurrent
    )
    # The usual slow requests count as affected too, so a value that no healthy one has needs less.
    is_exclusive = others >= MIN_BASELINE and not other_hits
    return hits >= size * (MOST_SHARE if is_exclusive else _MIN_COVERAGE)


def _is_new(requests: ComparedRequests, condition: Condition) -> bool:
    """Return whether an attribute value, such as a version, first appeared when the fault began."""
    has_value = condition.has_value
    is_earlier = condition.has_key & ~requests.is_affected & requests.is_earlier
    earliest = has_value[requests.is_affected][:EARLIEST]
    if (
        np.count_nonzero(is_earlier & ~has_value) < MIN_AFFECTED
        or earliest.mean() < MOST_SHARE
    ):
        return False
    # Earlier requests that were healthy with the value show that something else changed.
    weights = requests.weights * has_value
    share = weights[requests.is_affected].sum() / weights[~requests.is_earlier].sum()
    return bool(weights[is_earlier].sum() * share <= MIN_AFFECTED + 1)
