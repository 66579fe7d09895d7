"""The test and the ranking of the features that distinguish a selection from its baseline.

Comparisons, findings and the reasons of incidents only choose the two sets and count their
features, such as attribute values, log messages or slow calls.
"""

import math
from collections.abc import Sequence
from typing import Final, Generic, NamedTuple, TypeVar

import numpy as np

from zerostate.trace_analysis.incidents.measure.statistics import evidence
from zerostate.trace_analysis.incidents.shared.thresholds import MIN_AFFECTED, MIN_SHARE
from zerostate.trace_analysis.reading.origin import ORIGIN_KEYS
from zerostate.trace_analysis.reading.tables.conventions import EPHEMERAL

MIN_CAUSE_EVIDENCE: Final = 8.0
"""Naming a cause needs more evidence than listing a difference."""

_LARGE_ODDS_RATIO: Final = 6
"""A feature with these odds is typical of the selection, even if it is rare there."""

_SIMILAR_EVIDENCE: Final = 0.85
"""Features with this share of another's evidence separate the sets about equally well."""

ORIGIN_ATTRIBUTES: Final = sorted(
    (e for name in ("version", "instance", "host", "zone") for e in ORIGIN_KEYS[name]),
    key=EPHEMERAL.__contains__,
)
"""The resource attributes that can cause a fault, the most useful first. A random instance
id says less than the host that comes with it."""

_Subject = TypeVar("_Subject")


class Counts(NamedTuple):
    """`hits` of `size` selected items have a feature, against `other_hits` of `others`."""

    hits: float
    size: float
    other_hits: float
    others: float

    @property
    def rise(self) -> float:
        """The feature's share of the selection minus that of the baseline."""
        return self.hits / self.size - self.other_hits / self.others

    @property
    def odds_ratio(self) -> float:
        odds = (self.hits + 0.5) / (self.size - self.hits + 0.5)
        return odds * (self.others - self.other_hits + 0.5) / (self.other_hits + 0.5)


class Feature(NamedTuple, Generic[_Subject]):
    """Something that each item of two sets has or lacks.

    Attributes:
        counts: Of stored items, because sampling weights add no evidence.
        preference: Among features that separate the sets about equally well, the lowest
            ranks first.
        strata: The counts within each operation, if the feature must be more common within
            them too. Otherwise it may only identify the operation that suffers most.
        prior: Evidence from outside the counts, for or against the feature.
    """

    subject: _Subject
    counts: Counts
    preference: tuple[int, ...] = ()
    strata: Sequence[Counts] = ()
    prior: float = 0


class Difference(NamedTuple, Generic[_Subject]):
    """A feature that is significantly more or less common in the selection.

    Attributes:
        evidence: The log-likelihood ratio against chance.
        score: From 0 for a barely significant difference to 1 for a complete separation.
        is_decisive: Whether the feature is so much more common that it may be named as a cause.
    """

    subject: _Subject
    counts: Counts
    evidence: float
    score: float
    is_decisive: bool


def contrast(features: Sequence[Feature[_Subject]]) -> list[Difference[_Subject]]:
    """Return the features that distinguish the two sets, the best explanation first.

    The more features are tested, the likelier it is that one fits by chance, so each needs
    more evidence. Unique ids therefore never differ. Equal features keep their order.
    """
    material = [each for each in features if _is_material(each.counts)]
    if not material:
        return []
    chance = math.log(len(features))
    hits, size, other_hits, others = np.array([e.counts for e in material], float).T
    overall = evidence(hits, size, other_hits, others).tolist()
    complete = evidence(size, size, 0, others).tolist()
    found = []
    for feature, own, highest in zip(material, overall, complete, strict=True):
        counts = feature.counts
        # Rounded, so that a value and its complement have exactly equal evidence.
        strength = round(min(own, _within(feature.strata)) + feature.prior, 6)
        # The Bayesian information criterion for one more parameter.
        surplus = strength - chance - math.log(counts.size + counts.others) / 2
        if surplus > 0:
            is_decisive = (
                strength - chance >= MIN_CAUSE_EVIDENCE
                and counts.hits >= MIN_AFFECTED
                and counts.odds_ratio >= _LARGE_ODDS_RATIO
            )
            score = min(surplus / highest, 1)
            difference = Difference(
                feature.subject, counts, strength, score, is_decisive
            )
            found.append((feature.preference, difference))
    return _ranked(found)


def attribute_preference(scope: str, name: str) -> int:
    """Return the rank of an attribute as an explanation: flags, origins, requests, the rest."""
    if scope == "flag":
        return -1
    if scope == "resource" and name in ORIGIN_ATTRIBUTES:
        return ORIGIN_ATTRIBUTES.index(name)
    return len(ORIGIN_ATTRIBUTES) + (scope in ("resource", "instrumentation"))


def _is_material(counts: Counts) -> bool:
    if not (counts.size and counts.others):
        return False
    support = counts.hits if counts.rise > 0 else counts.other_hits
    is_typical = counts.rise > 0 and counts.odds_ratio >= _LARGE_ODDS_RATIO
    # A single item is no pattern, however unusual it is.
    return support > 1 and (is_typical or abs(counts.rise) >= MIN_SHARE)


def _within(strata: Sequence[Counts]) -> float:
    if not strata:
        return math.inf
    return sum(float(evidence(*e)) for e in strata if e.others and e.rise > 0)


def _ranked(
    found: Sequence[tuple[tuple[int, ...], Difference[_Subject]]],
) -> list[Difference[_Subject]]:
    """Sort differences into tiers of similar evidence, and each tier by preference."""
    keyed, tier = [], math.inf
    for preference, each in sorted(found, key=lambda pair: -pair[1].evidence):
        if each.evidence < _SIMILAR_EVIDENCE * tier:
            tier = each.evidence
        keyed.append(((-tier, preference), each))
    return [each for _, each in sorted(keyed, key=lambda pair: pair[0])]
