"""Tests of the comparison of a value between the affected requests and the others."""

import numpy as np

from zerostate.trace_analysis.incidents.measure.confinement import (
    ComparedRequests,
    Condition,
    confinement,
)

_CHECKOUT, _SEARCH = range(2)


def _confinement(*groups):
    """Compare groups of concurrent requests: (count, operation, is affected, has the value)."""
    counts, *fields = zip(*groups, strict=True)
    operations, is_affected, has_value = (np.repeat(each, counts) for each in fields)
    size = sum(counts)
    requests = ComparedRequests(
        is_affected, np.zeros(size, bool), np.ones(size), operations
    )
    condition = Condition(has_value, np.ones(size, bool))
    found = confinement(requests, [condition], is_against_past=False)
    return found and found[1]


def test_confinement_finds_a_value_that_separates_the_requests_of_an_operation():
    found = _confinement(
        (30, _CHECKOUT, True, True),
        (5, _CHECKOUT, False, True),
        (60, _CHECKOUT, False, False),
    )

    assert found[:4] == (30, 30, 5, 65)


def test_confinement_rejects_a_value_that_only_identifies_the_worst_operation():
    found = _confinement(
        (30, _CHECKOUT, True, True),
        (5, _CHECKOUT, False, True),
        (3, _SEARCH, True, False),
        (60, _SEARCH, False, False),
    )

    assert found is None
