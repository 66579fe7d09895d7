"""Tests for attribute ranking, on synthetic spans with a known cause of failure."""

import random
from collections import Counter, defaultdict

import pytest

from zerostate.stack.comparison.attribute_comparison import ValueCounts, rank_attributes


def _noise(random_: random.Random, number: int) -> dict[str, str]:
    """Return attributes that are independent of failure."""
    return {
        "id": str(number),
        "trace": str(number // 7),
        "route": random_.choice(["/cart", "/order", "/pay", "/ship"]),
        "customer": str(int(random_.paretovariate(1))),
        "host": f"host-{random_.randrange(20)}",
        "language": "python",
    }


def _counts(spans: list[dict[str, str]]) -> ValueCounts:
    values = defaultdict(Counter)
    for span in spans:
        for name, value in span.items():
            values[name][value] += 1
    return ValueCounts(len(spans), values)


def _sets(seed, *, spans, cause, fails_with, fails_without):
    """Return the counts of failed and successful spans; `cause` changes the failure rate."""
    random_ = random.Random(seed)
    sets: tuple[list, list] = [], []
    for number in range(spans):
        name, value, share = cause
        has_cause = random_.random() < share
        span = _noise(random_, number) | {name: value if has_cause else "fine"}
        chance = fails_with if has_cause else fails_without
        sets[random_.random() >= chance].append(span)
    return tuple(map(_counts, sets))


@pytest.mark.parametrize("seed", range(5))
@pytest.mark.parametrize(
    ("spans", "share", "fails_with", "fails_without"),
    [
        (20_000, 0.01, 0.9, 0.001),
        (20_000, 0.5, 0.04, 0.01),
        (500, 0.1, 0.8, 0.02),
        (100, 0.3, 1.0, 0.0),
    ],
)
def test_causal_attribute_ranks_first(seed, spans, share, fails_with, fails_without):
    failed, others = _sets(
        seed,
        spans=spans,
        cause=("version", "2.1", share),
        fails_with=fails_with,
        fails_without=fails_without,
    )

    best, *rest = rank_attributes(failed, others)

    assert best.attribute == "version"
    assert {each.subject[1] for each in best.values} <= {"2.1", "fine"}
    assert "2.1" in {each.subject[1] for each in best.values}
    assert rest == []


@pytest.mark.parametrize("seed", range(10))
@pytest.mark.parametrize("spans", [50, 2_000])
def test_independent_attributes_are_not_reported(seed, spans):
    failed, others = _sets(
        seed,
        spans=spans,
        cause=("version", "2.1", 0.3),
        fails_with=0.1,
        fails_without=0.1,
    )

    assert rank_attributes(failed, others) == []


def test_value_below_minimum_support_is_ignored():
    others = ValueCounts(10**6, {"host": {"a": 10**6}})

    assert rank_attributes(ValueCounts(1, {"host": {"b": 1}}), others) == []
    assert rank_attributes(ValueCounts(2, {"host": {"b": 2}}), others) == []
    assert rank_attributes(ValueCounts(4, {"host": {"b": 4}}), others) != []


def test_underrepresented_value_is_reported():
    selected = ValueCounts(100, {"cache": {"hit": 2, "miss": 98}})
    others = ValueCounts(1_000, {"cache": {"hit": 900, "miss": 100}})

    [difference] = rank_attributes(selected, others)

    assert {
        (e.subject[1], e.counts.hits, e.counts.other_hits) for e in difference.values
    } == {
        ("hit", 2, 900),
        ("miss", 98, 100),
    }


def test_truncated_count_uses_upper_bound():
    selected = ValueCounts(100, {"customer": {"a": 6}})
    known = {"customer": {str(number): 60 for number in range(10)}}

    [difference] = rank_attributes(selected, ValueCounts(1_000, known))
    assert [
        (e.subject[1], e.counts.hits, e.counts.other_hits) for e in difference.values
    ] == [("a", 6, 0)]
    assert rank_attributes(selected, ValueCounts(1_000, known, {"customer": 60})) == []


def test_redundant_attribute_ranks_last():
    selected = ValueCounts(
        100, {"status": {"error": 100}, "version": {"2": 90, "1": 10}}
    )
    others = ValueCounts(100, {"status": {"ok": 100}, "version": {"2": 10, "1": 90}})

    first, last = rank_attributes(selected, others, "status".__eq__)

    assert (first.attribute, last.attribute) == ("version", "status")
    assert last.restates
    assert last.score > first.score > 0


@pytest.mark.parametrize("spans", [0, 10])
def test_empty_set_has_no_differences(spans):
    populated, empty = ValueCounts(spans, {"a": {"b": spans}}), ValueCounts(0, {})

    assert rank_attributes(populated, empty) == rank_attributes(empty, populated) == []


def test_overrepresented_values_precede_underrepresented():
    steps = {f"step {number}": 500 for number in range(10)}
    selected = ValueCounts(5000, {"name": steps})
    others = ValueCounts(10_000, {"name": steps | {"health": 5000}})

    [difference] = rank_attributes(selected, others)

    assert [each.subject[1] for each in difference.values] == [
        *list(steps)[:4],
        "health",
    ]
