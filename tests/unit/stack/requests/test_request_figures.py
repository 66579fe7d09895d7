"""The correction of span metrics by the counters of requests."""

import numpy as np
import pytest

from zerostate.stack.otlp import SpanKind, StatusCode
from zerostate.stack.requests.figures import RequestFigures, outcomes_of
from zerostate.stack.store.aggregates.span_metrics import (
    OTHER_OPERATIONS,
    Durations,
    Exemplar,
    MetricsQuery,
    OperationMetrics,
)
from zerostate.trace_analysis.incidents.measure.request_counts import (
    Key,
    RequestCounts,
    SpanClass,
    View,
)
from zerostate.trace_analysis.requests.model import Outcome, Work

_ROUTE = "POST /api"


def _spans(count, *, minute=0, name=_ROUTE, is_error=False, **identity):
    return OperationMetrics(
        minute=minute,
        service="api",
        operation=name,
        kind=SpanKind.SERVER,
        status=StatusCode.ERROR if is_error else StatusCode.UNSET,
        durations=Durations.of([1_000] * count),
        slowest=Exemplar(1_000, b"", b""),
        **identity,
    )


def _counter(weight, outcome, *, work=Work.SERVED, is_error=False, is_sampled=False):
    """Return a counter of the first minute."""
    spans = SpanClass("api", "", "", _ROUTE, SpanKind.SERVER, is_error)
    rows = np.array([(0, weight, 0)], RequestCounts().rows.dtype)
    return RequestCounts(rows, [Key(View.ENDPOINT, spans, work, outcome, is_sampled)])


def _measured(spans, *counters, step_minutes=1, open_minute=3):
    """Return the requests, failures and rejections of each row, and whether they are estimated."""
    query = MetricsQuery(last_minute=2, step_minutes=step_minutes)
    figures = RequestFigures(
        RequestCounts.join(counters), query, open_minute, is_complete=True
    )
    return [
        (row.durations.weight, *outcomes_of([row])[:2], row.durations.is_estimate)
        for row in figures.endpoints(spans)
    ]


@pytest.mark.parametrize("name", [_ROUTE, OTHER_OPERATIONS, ""])
def test_counters_apply_to_their_own_or_a_merged_name(name):
    counters = _counter(2, Outcome.FAILED), _counter(3, Outcome.REJECTED)

    assert _measured([_spans(10, name=name)], *counters) == [(10, 2, 3, False)]


@pytest.mark.parametrize("field", ["namespace", "environment"])
def test_counters_do_not_apply_to_another_service_of_the_same_name(field):
    spans = [_spans(10, **{field: "other"})]

    assert _measured(spans, _counter(2, Outcome.FAILED)) == [(10, 0, 0, False)]


def test_durations_are_estimated_if_only_some_spans_are_requests():
    carriers = _counter(6, Outcome.SUCCEEDED, work=Work.BACKGROUND)

    assert _measured([_spans(10)], carriers) == [(4, 0, 0, True)]


def test_uncounted_spans_of_an_open_minute_resemble_the_counted_ones():
    carriers = _counter(6, Outcome.SUCCEEDED, work=Work.BACKGROUND)

    assert _measured([_spans(6), _spans(4, minute=2)], carriers, open_minute=2) == []


@pytest.mark.parametrize("step_minutes", [1, 2])
def test_last_step_of_a_settled_range_is_exact(step_minutes):
    carriers = _counter(6, Outcome.SUCCEEDED, work=Work.BACKGROUND)
    spans = [_spans(6), _spans(4, minute=2)]

    assert _measured(spans, carriers, step_minutes=step_minutes) == [(4, 0, 0, False)]


def test_sampled_failures_do_not_scale_exact_rejections():
    rejected = _counter(100, Outcome.REJECTED, is_error=True)
    failed = _counter(64, Outcome.FAILED, is_error=True, is_sampled=True)

    assert _measured([_spans(101, is_error=True)], rejected, failed) == [
        (101, 1, 100, False)
    ]


def test_sampled_outcomes_are_estimated_even_in_a_step_without_counters():
    rejected = _counter(8, Outcome.REJECTED, is_error=True, is_sampled=True)
    spans = [_spans(10, is_error=True), _spans(3, minute=1, is_error=True)]

    assert _measured(spans, rejected) == [(10, 0, 10, True), (3, 3, 0, True)]


def test_failures_never_exceed_the_spans():
    assert _measured([_spans(4)], _counter(8, Outcome.FAILED)) == [(4, 4, 0, False)]
