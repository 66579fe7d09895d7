"""The attributes that distinguish two sets of spans, from the counts of their values."""

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple, TypeAlias

from zerostate.stack.store.model.records import SpanSample
from zerostate.trace_analysis.incidents.measure.contrast import (
    Counts,
    Difference,
    Feature,
    attribute_preference,
    contrast,
)
from zerostate.trace_analysis.incidents.shared.thresholds import MIN_AFFECTED

Value: TypeAlias = str | float
ValueDifference: TypeAlias = Difference[tuple[str, Value]]

MAX_VALUES: Final = 5


@dataclass(frozen=True, slots=True)
class ValueCounts:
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


class RankedAttribute(NamedTuple):
    """An attribute whose values differ between the sets.

    Attributes:
        score: That of its best value.
        values: Overrepresented values, then underrepresented ones, each by descending
            score.
        restates: Whether the attribute merely accompanies the selection.
    """

    attribute: str
    score: float
    values: Sequence[ValueDifference]
    restates: bool


def rank_attributes(
    selected: ValueCounts,
    others: ValueCounts,
    restates: Callable[[str], bool] = lambda _: False,
) -> list[RankedAttribute]:
    """Return the attributes that distinguish two sets, the best explanation first.

    Attributes for which `restates` returns true are last.
    """
    if min(selected.spans, others.spans) < MIN_AFFECTED:
        return []
    features = defaultdict[bool, list[Feature[tuple[str, Value]]]](list)
    for name in sorted(selected.values.keys() | others.values.keys()):
        features[restates(name)] += _features(name, selected, others)
    ranked = []
    for is_restating, own in sorted(features.items()):
        by_name = defaultdict(list)
        for found in contrast(own):
            by_name[found.subject[0]].append(found)
        ranked += [
            RankedAttribute(name, values[0].score, _top_values(values), is_restating)
            for name, values in by_name.items()
        ]
    return ranked


def _features(
    name: str, selected: ValueCounts, others: ValueCounts
) -> Iterator[Feature[tuple[str, Value]]]:
    scope, _, key = name.replace(":", ".", 1).partition(".")
    preference = (attribute_preference(scope, key),)
    values = selected.values.get(name, {}).keys() | others.values.get(name, {}).keys()
    for value in sorted(values, key=str):
        hits, other_hits = selected.count(name, value), others.count(name, value)
        counts = Counts(hits, selected.spans, other_hits, others.spans)
        yield Feature((name, value), counts, preference)


def _top_values(values: Sequence[ValueDifference]) -> list[ValueDifference]:
    """Return the top values. Overrepresented ones are more actionable, so they come first."""
    common = [each for each in values if each.counts.rise > 0]
    rare = [each for each in values if each.counts.rise < 0]
    slots = MAX_VALUES - min(len(rare), MAX_VALUES // 2)
    return [*common[:slots], *rare][:MAX_VALUES]
