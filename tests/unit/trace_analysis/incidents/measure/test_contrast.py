"""Tests of the test and the ranking of features, on their counts."""

import pytest

from zerostate.trace_analysis.incidents.measure.contrast import (
    Counts,
    Feature,
    attribute_preference,
    contrast,
)


def _subjects(*features):
    return [each.subject for each in contrast(features)]


def _attribute(name, hits):
    preference = (attribute_preference(*name.split(".", 1)),)
    return Feature(name, Counts(hits, 100, 0, 100), preference)


def test_contrast_ranks_similar_features_by_preference_and_others_by_evidence():
    ranked = _subjects(
        _attribute("resource.service.version", 50),
        _attribute("resource.telemetry.sdk.version", 100),
        _attribute("span.tenant", 100),
        _attribute("resource.service.instance.id", 100),
        _attribute("resource.host.name", 98),
        _attribute("flag.new-checkout", 98),
    )

    assert ranked == [
        "flag.new-checkout",
        "resource.host.name",
        "resource.service.instance.id",
        "span.tenant",
        "resource.telemetry.sdk.version",
        "resource.service.version",
    ]


@pytest.mark.parametrize(("tested", "expected"), [(0, ["a"]), (1_000, [])])
def test_contrast_needs_more_evidence_among_more_features(tested, expected):
    ids = [Feature(number, Counts(1, 10, 0, 10)) for number in range(tested)]

    assert _subjects(Feature("a", Counts(7, 10, 0, 10)), *ids) == expected


@pytest.mark.parametrize(
    ("counts", "is_decisive"),
    [
        (Counts(20, 20, 2, 20), True),
        (Counts(5, 5, 0, 5), False),
        (Counts(6_000, 10_000, 4_000, 10_000), False),
        (Counts(2, 20, 20, 20), False),
    ],
    ids=["clear", "few requests", "small effect", "rarer"],
)
def test_contrast_names_a_cause_only_with_much_evidence_and_a_large_effect(
    counts, is_decisive
):
    [found] = contrast([Feature("a", counts)])

    assert found.is_decisive is is_decisive


@pytest.mark.parametrize(
    ("counts", "expected"),
    [
        (Counts(54_000, 100_000, 50_000, 100_000), []),
        (Counts(20, 1_000, 0, 1_000), ["a"]),
    ],
    ids=["common", "exclusive"],
)
def test_contrast_lists_a_small_difference_only_if_it_is_exclusive(counts, expected):
    assert _subjects(Feature("a", counts)) == expected


@pytest.mark.parametrize(("prior", "expected"), [(0, []), (3, ["a"])])
def test_contrast_adds_prior_evidence(prior, expected):
    assert _subjects(Feature("a", Counts(4, 10, 2, 10), prior=prior)) == expected


def test_operation_in_which_a_feature_is_rarer_is_no_evidence_for_it():
    strata = [Counts(180, 180, 10, 10), Counts(0, 20, 400, 990)]

    assert _subjects(Feature("a", Counts(180, 200, 410, 1_000), strata=strata)) == []
