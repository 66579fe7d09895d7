"""Tests for Jaeger's Monitor API and the native operation and service graph metrics."""

import statistics

import pytest

from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span
from kit.stack.temp_store import query_client
from zerostate.stack.otlp import SpanKind
from zerostate.testing import FakeClock

MINUTE_MS = 60_000
T0_MS = T0_NS // MS_NS
SERVER = {"kind": SpanKind.SERVER}


@pytest.fixture(scope="module")
def client():
    """Return a client of a store with two minutes of calls, some of which failed."""
    spans = [
        span(n, n, "pay", duration_ms=n, start_ms=n, error=n % 4 == 0, **SERVER)
        for n in range(1, 101)
    ]
    spans += [
        span(n, n, "look", duration_ms=5, start_ms=(n - 140) * 1000 + 999, **SERVER)
        for n in range(200, 260)
    ]
    clock = FakeClock(wall_ns=T0_NS + 2 * MINUTE_MS * MS_NS)
    shop = of_service("shop", *spans, span(1, 999, "inner"))
    return query_client(batch(shop), clock=clock)


def get_metrics(client, name, status=200, **params):
    """Query a Monitor endpoint for two points with one-minute windows."""
    times = {
        "endTs": T0_MS + MINUTE_MS,
        "lookback": MINUTE_MS,
        "step": MINUTE_MS,
        "ratePer": MINUTE_MS,
    }
    response = client.get(
        f"/api/metrics/{name}", params={"service": "shop"} | times | params
    )
    assert response.status_code == status
    return response.json()


def values(family):
    """Return the values of each series, by operation, or by service if there is none."""
    return {
        item["labels"][0]["value"]: [
            point["gaugeValue"]["doubleValue"] for point in item["metricPoints"]
        ]
        for item in family["metrics"]
    }


def test_latencies_are_percentiles_in_milliseconds(client):
    family = get_metrics(client, "latencies", quantile="0.95", groupByOperation="true")

    assert family["name"] == "service_operation_latencies"
    assert family["type"] == "GAUGE"
    assert values(family) == {
        "look": [pytest.approx(5, rel=0.01)],
        "pay": [pytest.approx(95, rel=0.01)],
    }
    [first, _] = get_metrics(client, "latencies", quantile="0.5")["metrics"][0][
        "metricPoints"
    ]
    assert first["timestamp"] == "2027-01-15T08:00:00.000Z"


def test_call_rate_and_error_ratio(client):
    calls, errors = get_metrics(client, "calls"), get_metrics(client, "errors")

    assert (calls["name"], errors["name"]) == (
        "service_call_rate",
        "service_error_rate",
    )
    assert values(calls) == {"shop": [pytest.approx(100 / 60), pytest.approx(1, 1e-4)]}
    assert values(errors) == {"shop": [0.25, 0]}


def test_window_may_exceed_step(client):
    [_, second] = values(get_metrics(client, "calls", ratePer=2 * MINUTE_MS))["shop"]

    assert second == pytest.approx(160 / 120, 1e-4)


def test_span_kind_parameter_overrides_server_default(client):
    inner = {"groupByOperation": "true", "spanKind": "SPAN_KIND_INTERNAL"}

    assert set(values(get_metrics(client, "calls", **inner))) == {"inner"}


def test_min_step_is_one_minute(client):
    assert get_metrics(client, "minstep")["data"] == MINUTE_MS


@pytest.mark.parametrize(
    ("params", "message"),
    [
        ({"quantile": ""}, "'quantile' is required"),
        ({"quantile": "2"}, "from 0 to 1"),
        ({"quantile": "1", "service": []}, "'service' is required"),
        ({"quantile": "1", "step": 1}, "limit is 11000"),
        ({"quantile": "1", "lookback": 10**12, "step": 10**9}, "limit is 11000"),
        ({"quantile": "1", "spanKind": "odd"}, "'spanKind'"),
    ],
)
def test_invalid_parameter_is_rejected(client, params, message):
    [error] = get_metrics(client, "latencies", 400, **params)["errors"]

    assert message in error["msg"]


def test_operations_have_rates_errors_percentiles_and_points(client):
    params = {"service": "shop", "start": T0_NS // 1000, "step": "1m"}
    body = client.get("/api/zs/operations", params=params).json()
    inner, look, pay = body["operations"]

    assert (inner["kind"], look["kind"]) == ("internal", "server")
    assert (pay["calls"], pay["errors"], pay["errorRatio"]) == (100, 25, 0.25)
    assert pay["callsPerSecond"] == pytest.approx(100 / 120, 1e-4)
    exact = statistics.quantiles(range(1, 101), n=100, method="inclusive")
    for name, percent in (("p50", 50), ("p95", 95), ("p99", 99)):
        assert pay[name] == pytest.approx(exact[percent - 1] * 1000, rel=0.02)
    assert pay["slowest"] == {
        "traceID": f"{100:032x}",
        "spanID": f"{100:016x}",
        "duration": 100_000,
    }
    assert [point["calls"] for point in look["points"]] == [60]


def test_too_small_step_is_rejected_with_minimum_step(client):
    params = {"start": 0, "step": "1m"}
    response = client.get("/api/zs/operations", params=params)

    assert response.status_code == 400
    assert "at least 20001m" in response.json()["error"]["message"]


def test_service_graph_has_nodes_and_edges():
    client_span = span(1, 1, duration_ms=4, kind=SpanKind.CLIENT)
    server_span = span(1, 2, parent=1, duration_ms=2, error=True, **SERVER)
    client = query_client(
        batch(of_service("web", client_span), of_service("shop", server_span))
    )
    at_us = T0_NS // 1000
    params = {"start": at_us, "end": at_us}
    body = client.get("/api/zs/service-graph", params=params).json()

    assert (body["start"], body["end"]) == (at_us, at_us + MINUTE_MS * 1000)
    assert [(item["service"], item["calls"]) for item in body["services"]] == [
        ("shop", 1),
        ("web", 0),
    ]
    [edge] = body["calls"]
    assert (edge["client"], edge["server"], edge["connection"]) == (
        *("web", "shop", "request"),
    )
    assert (edge["calls"], edge["errors"], edge["callsPerSecond"]) == (1, 1, 1 / 60)
    assert edge["p95"] == pytest.approx(4000, rel=0.01)
    services_only = client.get("/api/zs/services", params=params).json()
    assert services_only == {
        name: body[name] for name in ("start", "end", "dataStart", "services")
    }
    assert edge["atServer"]["p95"] == pytest.approx(2000, rel=0.01)
