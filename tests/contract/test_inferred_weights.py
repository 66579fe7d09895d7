"""Contract tests for the sampling weights that spans do not record."""

from dataclasses import replace

import pytest

from kit.stack.recording import Recording
from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span
from zerostate.stack.derived.inferred_rates import InferredRates, key_of
from zerostate.stack.derived.weighted_rollups import with_inferred_weights
from zerostate.stack.store import MetricsQuery, SeriesQuery
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.stack.store.model.service_identity import Service
from zerostate.stack.traceql import parse
from zerostate.trace_analysis.sampling.history import RateHistory
from zerostate.trace_analysis.sampling.inference import Rate
from zerostate.trace_analysis.sampling.samplers import Sampler

MINUTE = T0_NS // MINUTE_NS


def request(number, name, trace_state="", **fields):
    return replace(span(number, number, name, **fields), trace_state=trace_state)


BATCH = batch(
    of_service(
        "web",
        request(1, "first minute", duration_ms=1),
        request(2, "second minute", start_ms=60_000, duration_ms=2),
        request(3, "second minute", "a=b,ot=th:0", start_ms=60_000, duration_ms=3),
        request(4, "certain", "ot=th:0,zerostate=partial", duration_ms=4),
        request(5, "recorded", "ot=th:8", duration_ms=5),
        request(6, "only random", "ot=rv:f0000000000000", duration_ms=6),
    ),
    of_service(
        "web",
        request(7, "other environment", duration_ms=7),
        resource=(("deployment.environment", "staging"),),
    ),
    of_service(
        "web",
        request(8, "other namespace", duration_ms=8),
        resource=(("service.namespace", "admin"),),
    ),
)
WEIGHTS = {
    "first minute": 10,
    "second minute": 4 + 1,
    "certain": 1,
    "recorded": 2 * 10,
    "only random": 10,
    "other environment": 1,
    "other namespace": 1,
}


def weighted(reader):
    rates = InferredRates()
    periods = Rate(Sampler.LOW, 0.1), Rate(Sampler.LOW, 0.25)
    history = RateHistory((0, MINUTE + 1), periods, has_final_weights=True)
    rates.publish({key_of(Service("web")): history})
    return with_inferred_weights(reader, rates)


def page_of(query_store, text, *, extrapolate=True):
    query = SeriesQuery(
        metrics=parse(text).root,
        start_ns=T0_NS,
        end_ns=T0_NS + 2 * MINUTE_NS,
        step_ns=2 * MINUTE_NS,
        extrapolate=extrapolate,
    )
    return query_store([BATCH], lambda reader: weighted(reader).series(query))


@pytest.mark.parametrize("spans", ["{ }", "{ traceDuration > 0s }"])
def test_series_weight_only_the_spans_without_a_final_weight(query_store, spans):
    page = page_of(query_store, f"{spans} | count_over_time() by (name)")

    assert {e.labels[0][1]: e.values[0] for e in page.series} == WEIGHTS
    estimated = {name for _, ((_, name),) in page.estimated}
    assert estimated == {name for name, weight in WEIGHTS.items() if weight != 1}


@pytest.mark.parametrize(
    ("function", "expected_ms"),
    [
        ("sum_over_time(duration)", 4 * 2 + 3),
        ("avg_over_time(duration)", 2.2),
        ("quantile_over_time(duration, 0.75)", 2),
    ],
)
def test_functions_of_values_use_inferred_weights(query_store, function, expected_ms):
    page = page_of(query_store, f'{{ name = "second minute" }} | {function}')

    assert page.series[0].values == (pytest.approx(expected_ms / 1000),)


def test_comparison_uses_inferred_weights(query_store):
    page = page_of(query_store, "{ } | compare({ status = error })")

    values = {e.labels[1]: e.values[0] for e in page.series}
    assert {name: values["name", name] for name in WEIGHTS} == WEIGHTS


def test_series_count_stored_spans_without_extrapolation(query_store):
    page = page_of(query_store, "{ } | count_over_time()", extrapolate=False)

    assert (page.series[0].values, page.estimated) == ((8,), frozenset())


@pytest.mark.parametrize(
    "fields",
    [
        {},
        {"step_minutes": 1},
        {"starts_ns": range(T0_NS, T0_NS + 61_000 * MS_NS)},
        {"merges_operations": True},
    ],
    ids="".join,
)
def test_span_metrics_weight_only_the_spans_without_a_final_weight(query_store, fields):
    query = MetricsQuery(first_minute=MINUTE, last_minute=MINUTE + 1, **fields)

    rows = query_store([BATCH], lambda e: weighted(e).operation_metrics(query))

    total = sum(row.durations.weight for row in rows)
    assert total == pytest.approx(sum(WEIGHTS.values()))
    if not query.merges_operations:
        weights = {row.operation: row.durations.weight for row in rows}
        assert weights == pytest.approx(WEIGHTS)


def test_span_metrics_do_not_overweight_the_durations_of_kept_spans(query_store):
    sampled = [request(n, "GET", duration_ms=10) for n in range(1, 10)]
    slow = [request(n, "GET", "ot=th:0", duration_ms=900) for n in range(10, 20)]
    query = MetricsQuery(first_minute=MINUTE, last_minute=MINUTE)

    [row] = query_store(
        [batch(of_service("web", *sampled, *slow))],
        lambda reader: weighted(reader).operation_metrics(query),
    )

    assert row.durations.weight == pytest.approx(100)
    assert row.durations.total_ns == pytest.approx(9_900 * MS_NS, rel=0.01)
    expected_ns = pytest.approx([10 * MS_NS, 900 * MS_NS], rel=0.01)
    assert row.durations.quantiles_ns([0.9, 0.91]) == expected_ns


def test_span_metrics_are_an_estimate_if_only_some_octaves_are(query_store):
    sampled = request(1, "GET", duration_ms=10)
    slow = request(2, "GET", "ot=th:0", duration_ms=900)
    query = MetricsQuery(first_minute=MINUTE, last_minute=MINUTE)

    [row] = query_store(
        [batch(of_service("web", sampled, slow))],
        lambda reader: weighted(reader).operation_metrics(query),
    )

    assert row.durations.is_estimate


def test_call_metrics_do_not_overweight_the_durations_of_kept_calls(query_store):
    spans = Recording()
    for at_s in range(9):
        spans.query("web GET", at_s, 0.01)
    for at_s in range(10, 20):
        spans.query("web GET", at_s, 0.9, trace_state="ot=th:0")
    query = MetricsQuery(first_minute=MINUTE, last_minute=MINUTE)

    [edge] = query_store([spans.batch()], lambda e: weighted(e).call_metrics(query))

    assert edge.client_durations.weight == pytest.approx(100)
    expected_ns = pytest.approx([10 * MS_NS, 900 * MS_NS], rel=0.01)
    assert edge.client_durations.quantiles_ns([0.9, 0.91]) == expected_ns


def test_trace_state_is_a_field(query_store):
    text = '{ span:traceState =~ ".*zerostate=partial" } | count_over_time() by (name)'

    [series] = page_of(query_store, text).series

    assert series.labels == (("name", "certain"),)
