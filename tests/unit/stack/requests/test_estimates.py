"""The estimate of requests from span metrics and a sample of their traces."""

import pytest

from zerostate.stack.derived.request_counts import Histogram, Key, RequestCounts, View
from zerostate.stack.otlp import SpanKind, StatusCode
from zerostate.stack.requests.estimates import estimate
from zerostate.stack.store.aggregates.span_metrics import (
    OTHER_OPERATIONS,
    Durations,
    Exemplar,
    OperationMetrics,
)
from zerostate.trace_analysis.reading.requests import Outcome, Work

_ROUTE = "POST /api"
_SLOWEST = Exemplar(1_000, bytes(16), bytes(8))
_KEY = Key(
    *("api", "", "", "", _ROUTE, SpanKind.SERVER),
    has_error_status=False,
    views=View.SERVICE,
    work=Work.SERVED,
    outcome=Outcome.SUCCEEDED,
    is_estimate=True,
)


def _spans(count, **fields):
    defaults = {"minute": 0, "operation": _ROUTE, "kind": SpanKind.SERVER, "status": 0}
    durations = Durations.of([1_000] * count)
    return OperationMetrics(
        service="api", durations=durations, slowest=_SLOWEST, **defaults | fields
    )


def _sample(count, time_ns=1_000, **fields):
    return Histogram(
        0, _KEY._replace(**fields), Durations.of([time_ns] * count), _SLOWEST
    )


def _estimate(spans, *samples):
    return list(estimate([spans], RequestCounts.of_histograms(samples)).histograms())


def _outcomes(spans, *samples):
    found = _estimate(spans, *samples)
    assert all(each.durations.is_estimate for each in found)
    return {e.key.outcome.name: e.durations.span_count for e in found if e.key.views}


@pytest.mark.parametrize("fields", [{}, {"operation": OTHER_OPERATIONS}, {"minute": 1}])
def test_spans_are_divided_like_their_sample(fields):
    samples = (
        _sample(1, outcome=Outcome.FAILED),
        _sample(3),
        _sample(1, views=View.NONE),
    )

    assert _outcomes(_spans(10, **fields), *samples) == {"FAILED": 2, "SUCCEEDED": 6}


@pytest.mark.parametrize(
    ("fields", "outcomes"),
    [
        ({"namespace": "other"}, {"SUCCEEDED": 10}),
        ({"environment": "other"}, {"SUCCEEDED": 10}),
        ({"status": StatusCode.ERROR}, {"FAILED": 10}),
        ({"kind": SpanKind.CLIENT}, {}),
    ],
)
def test_spans_without_a_sample_are_judged_by_kind_and_status(fields, outcomes):
    assert (
        _outcomes(_spans(10, **fields), _sample(2, outcome=Outcome.REJECTED))
        == outcomes
    )


@pytest.mark.parametrize(("spans", "succeeded"), [(101, 1), (300, 200)])
def test_exact_part_of_a_sample_is_not_scaled(spans, succeeded):
    exact = _sample(100, outcome=Outcome.FAILED, is_estimate=False)

    assert _outcomes(_spans(spans), exact, _sample(64)) == {
        "FAILED": 100,
        "SUCCEEDED": succeeded,
    }


def test_complete_count_stays_exact():
    exact = _sample(10, is_estimate=False)

    assert _estimate(_spans(10), exact) == [exact]


def test_durations_are_those_of_all_spans():
    [found] = _estimate(_spans(10), _sample(2, time_ns=5))

    assert found.durations.total_ns == 10_000


def test_versions_keep_their_own_durations():
    found = _estimate(
        _spans(10), _sample(1, 100, version="1"), _sample(1, 1_900, version="2")
    )

    assert [each.durations.total_ns for each in found] == [500, 9_500]
