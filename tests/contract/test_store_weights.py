"""Contract tests for sampling weights and service identity in span metrics."""

from dataclasses import replace

import pytest

from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span
from zerostate.stack.otlp import Resource
from zerostate.stack.store import MetricsQuery, SeriesQuery
from zerostate.stack.traceql import parse

WEIGHTS = {
    "": 1,
    "ot=th:0": 1,
    "ot=th:8": 2,
    "ot=th:c;rv:f0000000000000": 4,
    "a=b, ot=rv:f0000000000000;th:e ,c=d": 8,
    "ot=th:4": 4 / 3,
    "ot=th:ffffffffffffff": 2**56,
    "ot=th:fffffffffffffff": 1,
    "ot=th:C": 1,
    "ot=th:": 1,
    "ot=xth:8": 1,
    "not=th:8": 1,
    "ot=rv:f0000000000000,a=b;th:8": 1,
}


def sampled(number, trace_state, name="x", **fields):
    return replace(span(number, number, name, **fields), trace_state=trace_state)


def test_operation_metrics_weight_spans_by_tracestate_threshold(query_store):
    spans = [
        sampled(number, state, f"state {state}", duration_ms=3)
        for number, state in enumerate(WEIGHTS, 1)
    ]

    rows = query_store(
        [batch(of_service("a", *spans))],
        lambda reader: reader.operation_metrics(MetricsQuery()),
    )

    durations = {row.operation.removeprefix("state "): row.durations for row in rows}
    for state, weight in WEIGHTS.items():
        assert durations[state].weight == pytest.approx(weight), state
        assert durations[state].total_ns == pytest.approx(3 * MS_NS * weight), state
        assert durations[state].is_estimate == (weight != 1), state


def series_of(reader, text, *, extrapolate):
    query = SeriesQuery(
        metrics=parse(text).root,
        start_ns=T0_NS,
        end_ns=T0_NS + 2_000 * MS_NS,
        step_ns=1_000 * MS_NS,
        extrapolate=extrapolate,
    )
    return reader.series(query)


def test_weight_intrinsic_matches_tracestate_threshold(query_store):
    spans = [sampled(n, state, f"state {state}") for n, state in enumerate(WEIGHTS, 1)]
    text = "{ } | max_over_time(span:weight) by (name)"

    page = query_store(
        [batch(of_service("a", *spans))],
        lambda reader: series_of(reader, text, extrapolate=False),
    )

    assert {
        series.labels[0][1].removeprefix("state "): series.values[0]
        for series in page.series
    } == pytest.approx(WEIGHTS)


def test_extrapolated_series_equal_those_of_the_unsampled_spans(query_store):
    kept = [("", 90), ("ot=th:8", 5), ("ot=th:c", 20), ("ot=th:0", 20), ("ot=th:8", 1)]
    samples = [
        sampled(number, state, f"n{number % 2}", duration_ms=duration_ms)
        for number, (state, duration_ms) in enumerate(kept, 1)
    ]
    originals = [
        span(100 + 10 * number + copy, 1, f"n{number % 2}", duration_ms=duration_ms)
        for number, (state, duration_ms) in enumerate(kept, 1)
        for copy in range(WEIGHTS.get(state, 4))
    ]
    functions = [
        "rate() by (name)",
        "count_over_time() by (rootName)",
        *(
            f"{name}_over_time(duration)"
            for name in ("sum", "avg", "min", "max", "histogram")
        ),
        "quantile_over_time(duration, 0, 0.2, 0.4, 0.95, 1)",
        "quantile_over_time(duration, 0.5, 0.9) by (name)",
        "compare({ duration > 10ms })",
    ]

    async def values(reader, function, service):
        text = f'{{ resource.service.name = "{service}" }} | {function}'
        page = await series_of(reader, text, extrapolate=service == "sampled")
        return {
            series.labels: series.values[0]
            for series in page.series
            if {"resource.service.name", "rootServiceName"}.isdisjoint(
                dict(series.labels)
            )
        }

    async def compare(reader):
        for function in functions:
            expected = await values(reader, function, "all")
            assert expected, function
            assert await values(reader, function, "sampled") == pytest.approx(
                expected
            ), function

    query_store(
        [batch(of_service("sampled", *samples), of_service("all", *originals))], compare
    )


def test_operation_quantiles_use_sampling_weights(query_store):
    batches = [
        batch(of_service("a", sampled(1, "ot=th:f", duration_ms=1))),
        batch(of_service("a", *(sampled(n, "", duration_ms=100) for n in (2, 3, 4)))),
    ]

    [row] = query_store(
        batches, lambda reader: reader.operation_metrics(MetricsQuery())
    )

    assert (row.durations.span_count, row.durations.is_estimate) == (19, True)
    assert row.durations.quantiles_ns([0.8, 0.9]) == pytest.approx(
        [MS_NS, 100 * MS_NS], rel=0.01
    )


def test_operation_metrics_separate_and_filter_namespaces_and_environments(query_store):
    services = [
        ("api", {"service.namespace": "shop", "deployment.environment.name": "prod"}),
        ("api", {"service.namespace": "ads", "deployment.environment": "prod"}),
        ("api", {"deployment.environment.name": "test", "deployment.environment": "x"}),
        ("a/b", {"service.namespace": "c/d"}),
    ]
    groups = [
        replace(
            of_service(name, span(number, number)),
            resource=Resource((("service.name", name), *attributes.items())),
        )
        for number, (name, attributes) in enumerate(services, 1)
    ]
    shop, ads = ("api", "shop", "prod"), ("api", "ads", "prod")
    bare, slashes = ("api", "", "test"), ("a/b", "c/d", "")
    expected = {
        MetricsQuery(service="api"): [bare, ads, shop],
        MetricsQuery(service="shop/api"): [shop],
        MetricsQuery(service="/api"): [bare],
        MetricsQuery(service="a/b"): [slashes],
        MetricsQuery(service="c/d/a/b"): [slashes],
        MetricsQuery(environment="prod"): [ads, shop],
        MetricsQuery(service="shop/api", environment="test"): [],
    }

    async def run_queries(reader):
        return {
            query: [row.identity for row in await reader.operation_metrics(query)]
            for query in expected
        }

    assert query_store([batch(*groups)], run_queries) == expected


def test_resource_attributes_of_many_pods_are_listed_and_searchable(query_store):
    def pod(number):
        attributes = {"service.name": "a", "pod": f"{number:01000}"}
        attributes |= {"canary": "yes"} if number == 77 else {}
        group = of_service("a", span(number, 1))
        return replace(group, resource=Resource(tuple(attributes.items())))

    async def run_queries(reader):
        text = f'{{ resource.pod = "{99:01000}" }} | count_over_time()'
        page = await series_of(reader, text, extrapolate=False)
        return await reader.attributes(), page.series[0].values[0]

    attributes, count = query_store([batch(*map(pod, range(1, 121)))], run_queries)

    assert {attribute.name for attribute in attributes} >= {"pod", "canary"}
    assert count == 1
