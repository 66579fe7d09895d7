"""Every API reports the true statistics of sampled, retried, late and long spans."""

import asyncio
import json
import re
from dataclasses import replace
from datetime import datetime
from itertools import pairwise, product
from math import inf
from types import SimpleNamespace

import httpx
import pytest
from pytest import approx  # noqa: PT013 - used in most assertions
from starlette.applications import Starlette
from starlette.routing import Mount

from kit.clickhouse.stores import refresh
from kit.stack.spans import MS_NS, T0_NS
from kit.stack.workload import (
    MINUTE_MS,
    NOW_MS,
    Quantile,
    calls,
    count,
    errors,
    generate,
    grouped,
    quantile_ms,
    rate,
    started,
    total_ms,
)
from zerostate.stack.api.native.alerts import AlertsApi
from zerostate.stack.api.prometheus.span_metrics import PrometheusApi
from zerostate.stack.api.routes import query_routes
from zerostate.stack.api.tempo.metrics import MetricsApi
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.store import DurableStore
from zerostate.testing import FakeClock

T0_MS = T0_NS // MS_NS
INBOUND = ("server", "consumer")

RANGES = [(0, 21 * MINUTE_MS), (6 * MINUTE_MS, 15 * MINUTE_MS)]

selections = pytest.mark.parametrize(
    ("start_ms", "end_ms", "environment"),
    [(*RANGES[0], ""), (*RANGES[1], "test")],
    ids=["all", "filtered"],
)


@pytest.fixture(
    scope="module",
    params=[
        ("segments", 0),
        *(
            pytest.param(each, marks=[pytest.mark.slow, pytest.mark.rotated(number)])
            for number, each in enumerate(product(("segments", "clickhouse"), range(4)))
            if each != ("segments", 0)
        ),
    ],
    ids=lambda param: f"{param[0]}-{param[1]}",
)
def stack(request, tmp_path_factory):
    """Deliver a workload in simulated time, while Prometheus scrapes the stack."""
    backend, seed = request.param
    events, deliveries = generate(seed)
    clock = FakeClock(T0_NS)

    async def open_store():
        if backend == "segments":
            bounds = StoreBounds(generation_spans=150)
            return DurableStore.open(
                tmp_path_factory.mktemp("data"), bounds, clock=clock
            )
        from zerostate.stack.store.clickhouse.store import ClickHouseStore

        return ClickHouseStore.open(address, keep_s=inf)

    if backend == "clickhouse":
        address = request.getfixturevalue("clickhouse_addresses")()
    with asyncio.Runner() as runner:
        store = runner.run(open_store())
        reader, scrape_clock = store.reader, FakeClock(T0_NS)
        routes = [
            Mount("/tempo", routes=MetricsApi(reader, clock).routes()),
            *PrometheusApi(reader, scrape_clock).routes(),
            *AlertsApi(None, reader, lambda: 0, clock).routes(),
            *query_routes(reader, clock),
        ]
        transport = httpx.ASGITransport(Starlette(routes=routes))
        client = httpx.AsyncClient(transport=transport, base_url="http://127.0.0.1")

        def send(path, body=None, **params):
            method = "POST" if body else "GET"
            response = runner.run(
                client.request(method, path, params=params, content=body)
            )
            assert response.is_success, response.text
            return response.text if path == "/metrics" else response.json()

        try:
            for number, (at_ms, batch) in enumerate(deliveries):
                for each in (clock, scrape_clock):
                    each.advance((T0_NS + at_ms * MS_NS - each.wall_ns()) / 1e9)
                runner.run(store.write(batch))
                if number == len(deliveries) // 2:
                    send("/metrics")
                if backend == "clickhouse" and number == len(deliveries) * 3 // 4:
                    # Queries must combine rollups with newer and late spans.
                    refresh(store)
            # The documented delay until late spans are counted.
            scrape_clock.advance(300)
            yield SimpleNamespace(events=events, send=send)
        finally:
            runner.run(store.aclose())


def native(stack, route, start_ms, end_ms, environment, **params):
    """Return a response in steps of three minutes, and the events that it covers."""
    times = {"start": T0_MS + start_ms, "end": T0_MS + end_ms, "step": "3m"}
    body = stack.send(f"/api/zs/{route}", environment=environment, **times, **params)
    events = started(stack.events, start_ms, end_ms)
    return body, [event for event in events if environment in ("", event.environment)]


def quantiles(events):
    return {f"p{n}": Quantile(events, n / 100, 1000) for n in (50, 95, 99)}


def assert_red(row, events, start_ms, end_ms):
    expected = {
        "calls": round(count(events)),
        "errors": round(errors(events)),
        "callsPerSecond": approx(rate(events, start_ms, end_ms)),
        "errorRatio": approx(errors(events) / count(events)),
        "total": approx(total_ms(events) * 1000),
        "estimated": any(event.weight != 1 for event in events) or None,
        **quantiles(events),
    }
    assert {key: row.get(key) for key in expected} == expected


def assert_red_with_points(row, events, start_ms, end_ms):
    assert_red(row, events, start_ms, end_ms)
    step_ms = 3 * MINUTE_MS
    steps = grouped(events, lambda event: event.start_ms - event.start_ms % step_ms)
    points = {point["start"] // 1000 - T0_MS: point for point in row["points"]}
    assert points.keys() == steps.keys()
    for at_ms, point in points.items():
        assert_red(point, steps[at_ms], at_ms, at_ms + step_ms)


@selections
@pytest.mark.parametrize("route", ["services", "service-graph"])
def test_service_metrics(stack, route, start_ms, end_ms, environment):
    body, events = native(stack, route, start_ms, end_ms, environment)

    inbound = (event for event in events if event.kind in INBOUND)
    expected = grouped(inbound, lambda event: event.service)
    rows = {row["service"]: row for row in body["services"] if row["calls"]}
    assert rows.keys() == expected.keys()
    for service, row in rows.items():
        assert_red_with_points(row, expected[service], start_ms, end_ms)


@selections
def test_operation_metrics(stack, start_ms, end_ms, environment):
    body, events = native(stack, "operations", start_ms, end_ms, environment)

    expected = grouped(events, lambda e: (e.service, e.span.name, e.kind))
    rows = {(r["service"], r["operation"], r["kind"]): r for r in body["operations"]}
    assert rows.keys() == expected.keys()
    for key, row in rows.items():
        assert_red_with_points(row, expected[key], start_ms, end_ms)
        assert (
            row["slowest"]["duration"]
            == max(e.duration_ms for e in expected[key]) * 1000
        )


@selections
def test_duration_histograms(stack, start_ms, end_ms, environment):
    body, events = native(
        stack, "durations", start_ms, end_ms, environment, service="api"
    )

    events = [e for e in events if (e.service, e.kind) == ("api", "server")]
    assert_red_with_points(body, events, start_ms, end_ms)
    buckets = list(pairwise(body["bounds"]))
    for point in body["points"]:
        at_ms = point["start"] // 1000 - T0_MS
        step = started(events, at_ms, at_ms + 3 * MINUTE_MS)
        assert point["counts"] == [
            round(count(e for e in step if low <= e.duration_ms * 1000 < high))
            for low, high in buckets
        ]


@selections
def test_service_graph_edges(stack, start_ms, end_ms, environment):
    body, events = native(stack, "service-graph", start_ms, end_ms, environment)

    expected = calls(events)
    edges = {(edge["client"], edge["server"]): edge for edge in body["calls"]}
    assert edges.keys() == expected.keys()
    for key, edge in edges.items():
        assert_red(edge, expected[key], start_ms, end_ms)
        assert edge["atServer"] == quantiles([e.received or e for e in expected[key]])


@pytest.mark.parametrize(("start_ms", "end_ms"), RANGES)
def test_jaeger_dependencies(stack, start_ms, end_ms):
    body = stack.send(
        "/api/dependencies", endTs=T0_MS + end_ms - 1, lookback=end_ms - 1 - start_ms
    )

    expected = calls(started(stack.events, start_ms, end_ms))
    assert {
        (link["parent"], link["child"]): link["callCount"]
        for link in body["data"]
        if link["parent"] != link["child"]
    } == {key: round(count(group)) for key, group in expected.items()}


def offset_ms(timestamp):
    return round(datetime.fromisoformat(timestamp).timestamp() * 1000) - T0_MS


@pytest.mark.parametrize(
    ("route", "statistic"),
    [
        ("calls", lambda events, *window: approx(rate(events, *window))),
        ("errors", lambda events, *_: approx(errors(events) / count(events))),
        ("latencies", lambda events, *_: Quantile(events, 0.9)),
    ],
    ids=["calls", "errors", "latencies"],
)
def test_jaeger_monitor(stack, route, statistic):
    body = stack.send(
        f"/api/metrics/{route}",
        service=["web", "api"],
        quantile=0.9,
        lookback=20 * MINUTE_MS,
        step=2 * MINUTE_MS,
        ratePer=4 * MINUTE_MS,
    )

    assert body["help"].endswith("estimated from sampled spans")
    servers = [event for event in stack.events if event.kind == "server"]
    expected = {}
    for at_ms in range(NOW_MS, 0, -2 * MINUTE_MS):
        end_ms = at_ms + -at_ms % MINUTE_MS
        window = end_ms - 4 * MINUTE_MS, end_ms
        for name, group in grouped(
            started(servers, *window), lambda e: e.service
        ).items():
            expected[name, at_ms] = statistic(group, *window)
    assert {
        (series["labels"][0]["value"], offset_ms(point["timestamp"])): (
            point["gaugeValue"]["doubleValue"]
        )
        for series in body["metrics"]
        for point in series["metricPoints"]
    } == expected


BY = "by (resource.service.name)"
TRACEQL = {
    f"{{}} | count_over_time() {BY}": lambda events, *_: approx(count(events)),
    f"{{}} | rate() {BY}": lambda events, *window: approx(rate(events, *window)),
    f"({{status = error}} | rate() {BY}) / ({{}} | rate() {BY})": (
        lambda events, *_: approx(errors(events) / count(events))
    ),
    f"{{}} | sum_over_time(duration) {BY}": (
        lambda events, *_: approx(total_ms(events) / 1000)
    ),
    f"{{}} | avg_over_time(duration) {BY}": (
        lambda events, *_: approx(total_ms(events) / count(events) / 1000)
    ),
    f"{{}} | quantile_over_time(duration, .9) {BY}": (
        lambda events, *_: approx(quantile_ms(events, 0.9) / 1000)
    ),
}
FUNCTIONS = ["count", "rate", "ratio", "sum", "avg", "quantile"]


def by_service(query, events, *window):
    """Return the nonzero results of `query`."""
    groups = grouped(events, lambda event: event.service)
    values = {name: TRACEQL[query](group, *window) for name, group in groups.items()}
    return {name: value for name, value in values.items() if value != 0}


def service_of(series):
    labels = {label["key"]: label["value"] for label in series["labels"]}
    return labels["resource.service.name"]["stringValue"]


@pytest.mark.parametrize(
    ("query", "extrapolate"),
    [
        *((query, True) for query in TRACEQL),
        (f"{{}} | rate() {BY}", False),
        ([*TRACEQL][-1], False),
    ],
    ids=[*FUNCTIONS, "stored rate", "stored quantile"],
)
def test_tempo_metrics(stack, query, extrapolate):
    text = f"{query} with(extrapolate=true)" if extrapolate else query
    step_ms, start_s = 4 * MINUTE_MS, T0_MS // 1000
    steps = stack.send(
        "/tempo/api/metrics/query_range", q=text, start=start_s, step="4m", exemplars=0
    )
    instant = stack.send(
        "/tempo/api/metrics/query", q=text, start=start_s + 130, end=start_s + 777
    )

    events = [e if extrapolate else replace(e, weight=1) for e in stack.events]
    windows = [(at_ms, at_ms + step_ms) for at_ms in range(0, NOW_MS, step_ms)]
    assert {
        (service_of(series), int(sample["timestampMs"]) - T0_MS): sample["value"]
        for series in steps["series"]
        for sample in series["samples"]
        if sample["value"]
    } == {
        (name, window[1]): value
        for window in windows
        for name, value in by_service(query, started(events, *window), *window).items()
    }
    window = 130_000, 777_000
    assert {
        service_of(series): series["value"]
        for series in instant["series"]
        if series["value"]
    } == by_service(query, started(events, *window), *window)


@pytest.mark.parametrize("query", TRACEQL, ids=FUNCTIONS)
def test_alert_backtest(stack, query):
    """An alert fires, with the true value, whenever that starts to exceed a threshold."""
    range_ms, values, sampled = 2 * MINUTE_MS, {}, set()
    for at_ms in range(2 * MINUTE_MS, NOW_MS, MINUTE_MS):
        window = at_ms - range_ms, at_ms
        ended = [e for e in stack.events if window[0] <= e.end_ms < at_ms]
        sampled |= {(e.service, at_ms) for e in ended if e.weight != 1}
        values[at_ms] = by_service(query, ended, *window)
    exact = sorted(v.expected for step in values.values() for v in step.values())
    # The widest gap near the median, so that rounding cannot decide the comparison.
    middle = exact[len(exact) // 4 : -len(exact) // 4]
    low, high = max(pairwise(middle), key=lambda p: p[1] / p[0])
    threshold = (low + high) / 2
    rule = {"alert": "High", "expr": f"({query}) > {threshold:f}", "range": "2m"}
    group = {"name": "all", "interval": "1m", "query_offset": "0s", "rules": [rule]}

    [checked] = stack.send("/api/zs/alerts/check", json.dumps({"groups": [group]}))[
        "rules"
    ]

    above = {
        (name, at_ms): value
        for at_ms, step in values.items()
        for name, value in step.items()
        if value.expected > threshold
    }
    assert above
    for period in checked["fired"]:
        name = period["labels"]["resource.service.name"]
        is_estimate = (name, offset_ms(period["startsAt"])) in sampled
        assert ("estimated" in period["annotations"]) == is_estimate
    assert {
        (period["labels"]["resource.service.name"], offset_ms(period["startsAt"])): (
            period["value"]
        )
        for period in checked["fired"]
    } == {
        (name, at_ms): value
        for (name, at_ms), value in above.items()
        if (name, at_ms - MINUTE_MS) not in above
    }


def samples(text, metric, *names):
    """Return the samples of a Prometheus metric by the values of the labels `names`."""
    return {
        tuple(
            dict(re.findall(r'(\w+)="(.*?)"', labels))[name] for name in names
        ): float(value)
        for labels, value in re.findall(
            rf"^{metric}{{(.*)}} (\S+)$", text, re.MULTILINE
        )
    }


def test_prometheus_span_metrics(stack):
    text = stack.send("/metrics")

    labels = "service_name", "span_name", "status_code"
    statuses = "STATUS_CODE_UNSET", "STATUS_CODE_ERROR"
    groups = grouped(
        stack.events, lambda e: (e.service, e.span.name, statuses[e.failed])
    )
    assert len(samples(text, "zerostate_metrics_estimated", "prefix")) == 2
    histogram = "traces_span_metrics_duration_milliseconds"
    assert samples(text, "traces_span_metrics_calls_total", *labels) == {
        key: round(count(group)) for key, group in groups.items()
    }
    assert samples(text, f"{histogram}_sum", *labels) == approx(
        {key: total_ms(group) for key, group in groups.items()}
    )
    for (*key, bound), value in samples(
        text, f"{histogram}_bucket", *labels, "le"
    ).items():
        low, high = (
            round(
                count(e for e in groups[*key] if e.duration_ms <= float(bound) * slack)
            )
            for slack in (1, 1.02)
        )
        assert low <= value <= high


def test_prometheus_service_graph(stack):
    text = stack.send("/metrics")

    for suffix, statistic in {
        "total": lambda group: round(count(group)),
        "failed_total": lambda group: round(errors(group)),
        "client_seconds_sum": lambda group: approx(total_ms(group) / 1000),
    }.items():
        metric = f"traces_service_graph_request_{suffix}"
        assert samples(text, metric, "client", "server") == {
            key: statistic(group) for key, group in calls(stack.events).items()
        }
