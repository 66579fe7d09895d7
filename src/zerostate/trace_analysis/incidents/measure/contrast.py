"""The search for the values, such as a version or two hosts, that the affected requests have.

Requests without an attribute are omitted from its comparison, because a request that
fails early may never have recorded it.
"""

import math
from typing import Final, NamedTuple

import numpy as np

from zerostate.trace_analysis.incidents.measure.statistics import evidence
from zerostate.trace_analysis.incidents.shared.thresholds import (
    MIN_AFFECTED,
    MIN_BASELINE,
    MOST_SHARE,
)
from zerostate.trace_analysis.reading.columns.spans import Array

MIN_CONFINEMENT_EVIDENCE: Final = 8.0

MAX_VALUES: Final = 5
"""A longer list of hosts or tenants explains nothing."""

EARLIEST: Final = 10
"""A value that merely arrived during a fault is missing from this many first requests."""

_MIN_COVERAGE: Final = 0.85
"""The other affected requests are the usual failures and stalls."""

_MIN_ODDS_RATIO: Final = 6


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
    evidence: float
    is_new: bool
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
    has_value: Array,
    has_key: Array,
    min_evidence: float = MIN_CONFINEMENT_EVIDENCE,
) -> Confinement | None:
    """Test whether a fault is confined to requests with one attribute value, such as a tenant.

    Return the supporting counts, or None if it is not.

    The absence of the key proves nothing, because a request that fails early lacks spans.
    """
    affected = has_value[requests.is_affected]
    is_other = has_key & ~requests.is_affected
    concurrent = has_value[is_other & ~requests.is_earlier]
    is_exclusive = len(concurrent) >= MIN_BASELINE and not concurrent.any()
    # The usual slow requests count as affected too, so a value that no healthy one has needs less.
    coverage = MOST_SHARE if is_exclusive else _MIN_COVERAGE
    if affected.sum() < max(MIN_AFFECTED, coverage * len(affected)):
        return None
    is_earlier = is_other & requests.is_earlier
    is_new = _is_new(requests, has_value, is_earlier)
    for is_compared in (is_other & ~is_earlier, is_earlier & is_new):
        others = has_value[is_compared]
        counts = int(affected.sum()), len(affected), int(others.sum()), len(others)
        if _odds_ratio(*counts) >= _MIN_ODDS_RATIO:
            within = _evidence_within_operations(requests, has_value, is_compared)
            score = min(float(evidence(*counts)), within)
            if score >= min_evidence:
                is_against_past = bool(requests.is_earlier[is_compared].any())
                return Confinement(*counts, score, is_new, is_against_past)
    return None


def _odds_ratio(hits: int, size: int, other_hits: int, others: int) -> float:
    odds = (hits + 0.5) / (size - hits + 0.5)
    return odds * (others - other_hits + 0.5) / (other_hits + 0.5)


def _evidence_within_operations(
    requests: ComparedRequests, has_value: Array, is_compared: Array
) -> float:
    total = 0.0
    for code in np.unique(requests.operations[requests.is_affected]).tolist():
        is_own = requests.operations == code
        now, others = (
            has_value[is_own & each] for each in (requests.is_affected, is_compared)
        )
        if len(others) and now.mean() > others.mean():
            total += float(evidence(now.sum(), len(now), others.sum(), len(others)))
    return total


def _is_new(requests: ComparedRequests, has_value: Array, is_earlier: Array) -> bool:
    """Return whether an attribute value, such as a version, first appeared when the fault began."""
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
