"""Which attributes tell two sets of spans apart. Pure: it works on counts."""

import math
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final, TypeAlias

Value: TypeAlias = str | float
"""What an attribute can be."""

MAX_VALUES: Final = 5
"""Values told of each attribute: those that differ most."""

_LEAST_SPANS: Final = 3
"""Spans that a set must have, and those of it that must have a value: whatever fewer have in
common, they may have by chance."""

_LEAST_DIFFERENCE: Final = 0.05
"""Between the shares of a value in both sets: less explains little, however certain it is."""


@dataclass(frozen=True, slots=True)
class Counts:
    """What is in a set of spans.

    Attributes:
        spans: How many there are.
        values: How many of them have each value of each attribute.
        cut: The least count known of the attributes that have more values than these.
    """

    spans: int
    values: Mapping[str, Mapping[Value, int]]
    cut: Mapping[str, int] = field(default_factory=dict)

    def count(self, attribute: str, value: Value) -> int:
        """Return how many spans have a value; at most so many if that is not known."""
        known = self.values.get(attribute, {})
        return known.get(value, self.cut.get(attribute, 0))


@dataclass(frozen=True, slots=True)
class ValueCounts:
    """How many spans of each set have a value."""

    value: Value
    selected: int
    others: int


@dataclass(frozen=True, slots=True)
class Difference:
    """An attribute whose values differ between the sets.

    Attributes:
        attribute: Its name.
        score: How much of the difference it explains, up to 1 if it decides which set a span
            is in.
        values: The values that differ most: those that the selected spans have more
            often, then the others, each with the strongest first.
        restates: Whether it says the same as what the spans were selected by.
    """

    attribute: str
    score: float
    values: tuple[ValueCounts, ...]
    restates: bool = False


def differences(
    selected: Counts, others: Counts, restates: Callable[[str], bool] = lambda _: False
) -> tuple[Difference, ...]:
    """Return the attributes that tell two sets apart, the best first.

    A value counts for as much as knowing it tells about which set a span is in (the
    log-likelihood ratio), less what the best of so many values would tell by chance. So
    neither rare values nor ids that every span has for itself are found.

    Args:
        selected: One set.
        others: The other.
        restates: Tells which attributes only repeat why spans were selected; they come last.
    """
    names = selected.values.keys() | others.values.keys()
    candidates = {
        name: selected.values.get(name, {}).keys() | others.values.get(name, {}).keys()
        for name in names
    }
    total = selected.spans + others.spans
    if min(selected.spans, others.spans) < _LEAST_SPANS:
        return ()
    most = _information(selected.spans, 0, 0, others.spans)
    chance = math.log(total) + 2 * math.log(sum(map(len, candidates.values())) or 1)

    def found() -> Iterator[Difference]:
        for name, values in candidates.items():
            scored: list[tuple[float, ValueCounts]] = []
            for value in values:
                counts = ValueCounts(
                    value, selected.count(name, value), others.count(name, value)
                )
                gain = _gain(counts, selected.spans, others.spans) - chance
                if gain > 0:
                    scored.append((gain, counts))
            if scored:
                scored.sort(key=lambda one: (-round(one[0], 6), str(one[1].value)))
                shown = _shown([one for _, one in scored], selected.spans, others.spans)
                yield Difference(name, scored[0][0] / most, shown, restates(name))

    return tuple(
        sorted(found(), key=lambda one: (one.restates, -one.score, one.attribute))
    )


def _shown(
    values: list[ValueCounts], selected: int, others: int
) -> tuple[ValueCounts, ...]:
    """Return the first of some values: what the selected spans have, then what they lack.

    That no health check failed may tell more than that a tenth of the payments did, but
    nobody asks for it.
    """
    common = [one for one in values if one.selected * others > one.others * selected]
    rare = [one for one in values if one.selected * others <= one.others * selected]
    room = MAX_VALUES - min(len(rare), MAX_VALUES // 2)
    return (*common[:room], *rare)[:MAX_VALUES]


def _gain(counts: ValueCounts, selected: int, others: int) -> float:
    """Return what a value tells about which set a span is in; 0 if that is not worth much."""
    with_value = counts.selected, counts.others
    shares = counts.selected / selected, counts.others / others
    if (
        with_value[shares[1] > shares[0]] < _LEAST_SPANS
        or abs(shares[0] - shares[1]) < _LEAST_DIFFERENCE
    ):
        return 0.0
    return _information(*with_value, selected - with_value[0], others - with_value[1])


def _information(*table: int) -> float:
    """Return the log-likelihood ratio of a table of two by two, given row by row."""
    a, b, c, d = table
    total = a + b + c + d
    expected = (
        (a, (a + b) * (a + c)),
        (b, (a + b) * (b + d)),
        (c, (c + d) * (a + c)),
        (d, (c + d) * (b + d)),
    )
    return 2 * sum(
        count * math.log(count * total / product)
        for count, product in expected
        if count
    )
