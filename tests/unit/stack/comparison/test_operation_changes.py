"""Tests for the ranking of changed operations."""

from zerostate.stack.comparison.operation_changes import MAX_OPERATIONS, Calls, changes
from zerostate.stack.store.model.service_identity import Service


def _order(before, now):
    ranked = changes(
        {(Service("a"), name, "server"): Calls(*calls) for name, calls in now.items()},
        {
            (Service("a"), name, "server"): Calls(*calls)
            for name, calls in before.items()
        },
        (60, 60),
    )
    return [change["operation"] for change in ranked]


def test_error_regressions_rank_above_latency_regressions():
    before = {
        "faster": (100, 0, 2.0),
        "same": (100, 0, 1.0),
        "slower": (100, 0, 1.0),
        "much slower": (100, 1, 0.1),
        "failing, so faster": (100, 0, 1.0),
        "gone": (500, 0, 1.0),
        "rare": (9, 0, 0.001),
    }
    now = {
        "faster": (100, 0, 1.0),
        "same": (100, 0, 1.0),
        "slower": (100, 0, 1.5),
        "much slower": (100, 2, 1.0),
        "failing, so faster": (100, 50, 0.1),
        "new": (300, 0, 9.0),
        "rare": (9, 9, 9.0),
    }
    assert _order(before, now) == [
        "failing, so faster",
        "much slower",
        "slower",
        "gone",
        "new",
        "same",
        "rare",
        "faster",
    ]


def test_few_new_errors_rank_below_a_latency_regression():
    before = {"few errors": (10_000, 0, 0.2, 0.1), "slower": (10_000, 0, 0.2, 0.1)}
    now = {"few errors": (10_000, 10, 0.2, 0.1), "slower": (10_000, 0, 2.0, 1.0)}

    assert _order(before, now) == ["slower", "few errors"]


def test_median_change_ranks_above_noise_in_the_tail():
    before = {
        "tail": (50, 0, 0.1, 0.05),
        "median": (50, 0, 0.2, 0.01),
        "fixed": (50, 25, 1, 1),
    }
    now = {
        "tail": (50, 0, 2.0, 0.05),
        "median": (50, 0, 0.2, 0.19),
        "fixed": (50, 0, 1, 1),
    }

    assert _order(before, now) == ["median", "fixed", "tail"]


def test_operation_absent_from_range_has_null_metrics():
    [change] = changes({}, {(Service("a"), "old", "server"): Calls(6, 3, 0.5)}, (60, 3))
    assert change["selection"] is None
    assert change["baseline"] == {
        "calls": 6,
        "callsPerSecond": 2,
        "errors": 3,
        "errorRatio": 0.5,
        "p95": 500_000,
    }


def test_truncation_retains_worst_regressions():
    before = {f"{number}": (100, 0, 1.0) for number in range(MAX_OPERATIONS + 9)}
    ranked = _order(before, before | {"105": (100, 0, 2.0)})
    assert len(ranked) == MAX_OPERATIONS
    assert ranked[0] == "105"
