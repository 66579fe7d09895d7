"""Ranking of the attributes that distinguish two sets of spans, computed from value counts."""

import math
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final, TypeAlias

from zerostate.stack.store.model.records import SpanSample
from zerostate.trace_analysis.incidents.measure.statistics import evidence
from zerostate.trace_analysis.reading.tables.conventions import EPHEMERAL

Value: TypeAlias = str | float

MAX_VALUES: Final = 5

MIN_SPANS: Final = 3
"""Minimum size of a set, and minimum support of a value; smaller samples may agree by chance."""

_MIN_DIFFERENCE: Final = 0.05
"""Minimum effect size: the difference between a value's frequencies in the two sets."""


@dataclass(frozen=True, slots=True)
class Counts:
    """Attribute value counts of a set of spans.

    Attributes:
        spans: Size of the set.
        values: Span count by attribute and value.
        cut: Smallest reported count of each attribute whose values were truncated.
        weight: Mean sampling weight. `values` are weighted counts divided by it, so that
            shares are unbiased while significance depends on the stored spans.
        sample: The spans that were counted, if the store reports them.
    """

    spans: int
    values: Mapping[str, Mapping[Value, float]]
    cut: Mapping[str, float] = field(default_factory=dict)
    weight: float = 1.0
    sample: SpanSample | None = None

    def count(self, attribute: str, value: Value) -> float:
        """Return the span count of a value, or an upper bound if the value was truncated."""
        known = self.values.get(attribute, {})
        return known.get(value, self.cut.get(attribute, 0))


@dataclass(frozen=True, slots=True)
class ValueCounts:
    value: Value
    selected: float
    others: float


@dataclass(frozen=True, slots=True)
class Difference:
    """An attribute whose values differ between the sets.

    Attributes:
        score: Fraction of the difference explained; 1 if the attribute separates the sets.
        values: Overrepresented values, then underrepresented ones, each by descending
            score.
        restates: Whether the attribute merely accompanies the selection.
    """

    attribute: str
    score: float
    values: tuple[ValueCounts, ...]
    restates: bool = False


def differences(
    selected: Counts, others: Counts, restates: Callable[[str], bool] = lambda _: False
) -> tuple[Difference, ...]:
    """Return the attributes that distinguish two sets, by descending score.

    A value's score is its log-likelihood ratio (G statistic) minus a penalty for
    multiple comparisons, which excludes rare values and unique ids. Attributes for
    which `restates` returns true are sorted last.
    """
    names = selected.values.keys() | others.values.keys()
    candidates = {
        name: selected.values.get(name, {}).keys() | others.values.get(name, {}).keys()
        for name in names
    }
    total = selected.spans + others.spans
    if min(selected.spans, others.spans) < MIN_SPANS:
        return ()
    max_score = 2 * float(evidence(selected.spans, selected.spans, 0, others.spans))
    penalty = math.log(total) + 2 * math.log(sum(map(len, candidates.values())) or 1)

    def candidate_differences() -> Iterator[Difference]:
        for name, values in candidates.items():
            scored: list[tuple[float, ValueCounts]] = []
            for value in values:
                counts = ValueCounts(
                    value, selected.count(name, value), others.count(name, value)
                )
                gain = _gain(counts, selected.spans, others.spans) - penalty
                if gain > 0:
                    scored.append((gain, counts))
            if scored:
                scored.sort(
                    key=lambda entry: (-round(entry[0], 6), str(entry[1].value))
                )
                top = _top_values(
                    [value_counts for _, value_counts in scored],
                    selected.spans,
                    others.spans,
                )
                # Rounded, so that a value and its complement have exactly equal scores.
                score = round(scored[0][0] / max_score, 9)
                yield Difference(name, score, top, restates(name))

    return tuple(
        sorted(
            candidate_differences(),
            key=lambda item: (
                item.restates,
                -item.score,
                # A version or a host says more than the instance that comes with it.
                item.attribute.removeprefix("resource.") in EPHEMERAL,
                item.attribute,
            ),
        )
    )


def _top_values(
    values: list[ValueCounts], selected: int, others: int
) -> tuple[ValueCounts, ...]:
    """Return the top values: overrepresented in the selection first, then underrepresented.

    Overrepresented values are more actionable, even when their score is lower.
    """
    common = [
        value for value in values if value.selected * others > value.others * selected
    ]
    rare = [
        value for value in values if value.selected * others <= value.others * selected
    ]
    slots = MAX_VALUES - min(len(rare), MAX_VALUES // 2)
    return (*common[:slots], *rare)[:MAX_VALUES]


def _gain(counts: ValueCounts, selected: int, others: int) -> float:
    """Return the G statistic of a value, or 0 below the minimum support or effect size."""
    with_value = counts.selected, counts.others
    shares = counts.selected / selected, counts.others / others
    if (
        with_value[shares[1] > shares[0]] < MIN_SPANS
        or abs(shares[0] - shares[1]) < _MIN_DIFFERENCE
    ):
        return 0.0
    return 2 * float(evidence(counts.selected, selected, counts.others, others))
