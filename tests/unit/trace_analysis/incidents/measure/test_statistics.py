"""Tests of the likelihood ratios and quantiles, against values in closed form."""

from math import log, nan

import numpy as np
import pytest

from zerostate.trace_analysis.incidents.measure.scales import Scale
from zerostate.trace_analysis.incidents.measure.statistics import (
    Shares,
    evidence,
    is_increase,
    median,
    medians,
    quantile,
    rate_evidence,
    weighted_evidence,
)


def _weighted(now, before):
    sides = (Shares(*np.array(each, float)[:, None]) for each in (now, before))
    return weighted_evidence(*sides)[0]


def test_evidence_is_the_log_likelihood_ratio_of_two_shares():
    assert evidence(4, 4, 0, 4) == pytest.approx(8 * log(2))
    assert evidence(3, 4, 1, 4) == pytest.approx(6 * log(1.5) + 2 * log(0.5))
    assert evidence(5, 50, 20, 200) == pytest.approx(0, abs=1e-9)


def test_rate_evidence_is_the_log_likelihood_ratio_of_two_rates():
    assert rate_evidence((0, 30), (10, 30)) == pytest.approx(30 * log(4 / 3))
    assert rate_evidence((30, 10), (1, 1)) == pytest.approx(30 * log(1.5) - 10 * log(2))
    assert rate_evidence((10, 30), (10, 30)) == pytest.approx(0)
    assert rate_evidence((10, 30), (0, 30)) == 0


@pytest.mark.parametrize("weight", [1, 16])
@pytest.mark.parametrize(("hits", "usual"), [(10, 5), (10, 0), (40, 0)])
def test_equal_weights_add_no_evidence(weight, hits, usual):
    now = hits, 40, hits * weight, 40 * weight
    before = usual, 200, usual * weight, 200 * weight

    assert _weighted(now, before) == pytest.approx(evidence(hits, 40, usual, 200))


def test_sampling_of_successes_is_no_evidence():
    assert _weighted((10, 20, 10, 100), (100, 1_000, 100, 1_000)) == pytest.approx(
        0, abs=1e-9
    )


def test_failures_alone_count_little_where_successes_are_sampled():
    before = 100, 109, 100, 1_000

    assert _weighted((5, 5, 5, 5), before) < 1 < evidence(5, 5, 100, 1_000)


def test_sample_is_as_precise_as_its_rarer_kind_allows():
    # The mean weights are 1 and 10, so a share of 1/2 has a design effect of 5.5.
    found = _weighted((110, 121, 110, 220), (100, 1_000, 100, 1_000))

    assert found == pytest.approx(evidence(20, 40, 100, 1_000))


def test_median_ignores_unknown_values():
    assert median(np.array([4, nan, 1, 2, 9])) == 3
    assert median(np.array([4, 1, 2])) == 2
    assert median(np.array([nan])) == 0


def test_quantile_follows_the_weights():
    values, weights = np.array([3, nan, 1, 2]), np.array([7, 100, 1, 2])

    shares = 0, 0.1, 0.29, 0.5, 1
    assert [quantile(values, weights, each) for each in shares] == [1, 2, 2, 3, 3]
    assert quantile(values[1:2], weights[1:2]) == 0


@pytest.mark.parametrize(
    ("value", "usual", "expected"),
    [(11, 1, True), (10, 1, False), (200, 100, True), (199, 100, False)],
)
def test_increase_needs_both_the_ratio_and_the_margin(value, usual, expected):
    assert is_increase(value, usual, Scale(margin=10, ratio=2)) is expected


def test_medians_equal_the_quantile_of_each_group():
    rng = np.random.default_rng(1)
    groups, values = rng.integers(0, 100, 400), rng.random(400)
    weights = rng.integers(0, 3, 400).astype(float)
    masks = ((groups == each) & (weights > 0) for each in range(groups.max() + 1))

    expected = [quantile(values[each], weights[each]) for each in masks]

    assert medians(groups, values, weights).tolist() == expected
    assert 0 in expected
