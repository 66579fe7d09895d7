"""Tests for the service graph in the native API, Jaeger's API and ``/metrics``."""

from dataclasses import replace

import pytest
from starlette.applications import Starlette

from kit.stack.client import AppClient
from kit.stack.shop import shop_batches, shop_end_ns
from kit.stack.spans import T0_NS, batch, of_service, span
from kit.stack.temp_store import open_store, query_client
from zerostate.stack.api.prometheus.span_metrics import PrometheusApi
from zerostate.stack.otlp import SpanKind
from zerostate.testing import FakeClock


@pytest.fixture(scope="module")
def shop():
    return query_client(*shop_batches())


def _edges(client, end_ns, **params):
    times = {"start": end_ns // 1000 - 600 * 10**6, "end": end_ns // 1000}
    return client.get("/api/zs/service-graph", params=times | params).json()["calls"]


def _without_port(name):
    return name.partition("127.0.0.1:")[0] or "bank"


def test_shop_edges_include_outage_databases_and_bank(shop):
    edges = {
        (edge["client"], _without_port(edge["server"])): (edge["calls"], edge["errors"])
        for edge in _edges(shop, shop_end_ns())
    }

    # Payments reported 213 calls, of which 18 failed, and missed 36 while it was down.
    assert edges["orders", "payments"] == (213 + 36, 18 + 36)
    assert edges["payments", "bank"] == (196, 0)
    assert edges["storefront", "orders"][0] == 603
    assert {server for client, server in edges if client == "orders"} == {
        *("payments", "postgresql://", "redis://", "celery", "mailer")
    }


def test_jaeger_dependencies_agree_with_service_graph(shop):
    params = {"endTs": shop_end_ns() // 10**6 + 1, "lookback": 600_000}

    links = shop.get("/api/dependencies", params=params).json()["data"]

    assert {
        (link["parent"], link["child"]): link["callCount"]
        for link in links
        if link["parent"] != link["child"]
    } == {
        (edge["client"], edge["server"]): edge["calls"]
        for edge in _edges(shop, shop_end_ns())
        if edge["connection"] not in ("publish", "consume")
    }


def test_edge_names_are_qualified_like_their_nodes():
    def api(namespace, item):
        sampled = replace(item, trace_state="ot=th:8")
        return of_service("api", sampled, resource=(("service.namespace", namespace),))

    called = span(1, 2, parent=1, kind=SpanKind.SERVER, error=True)
    client = query_client(batch(api("shop", span(1, 1)), api("ads", called)))

    [edge] = _edges(client, T0_NS + 10**9, service="shop/api")

    assert (edge["client"], edge["server"]) == ("shop/api", "ads/api")
    assert (edge["calls"], edge["errors"]) == (2, 2)


def test_prometheus_counts_calls_to_dead_service_with_its_namespace():
    address = {"kind": SpanKind.CLIENT, "attributes": (("server.address", "10.0.0.7"),)}
    web = of_service("web", span(1, 1, **address), span(2, 1, error=True, **address))
    pay = of_service(
        "pay", span(1, 2, parent=1), resource=(("service.namespace", "x"),)
    )
    api = PrometheusApi(open_store(batch(web, pay)).reader, FakeClock(wall_ns=T0_NS))

    lines = AppClient(Starlette(routes=api.routes())).get("/metrics").text.splitlines()

    labels = (
        '{client="web",connection_type="",server="pay",server_service_namespace="x"}'
    )
    assert f"traces_service_graph_request_total{labels} 2.0" in lines
    assert f"traces_service_graph_request_failed_total{labels} 1.0" in lines
    assert f"traces_service_graph_request_server_seconds_count{labels} 1.0" in lines


def test_condition_of_an_edge_selects_its_spans():
    named = [
        (SpanKind.CLIENT, {"db.system": "redis", "net.peer.name": "c", "db.redis.database_index": 2}),
        (SpanKind.CLIENT, {"db.system.name": "sqlite"}),
        (SpanKind.CLIENT, {"url.full": "https://a+b.test/x"}),
        (SpanKind.CLIENT, {"network.peer.address": "::1", "network.peer.port": 84}),
        (SpanKind.CLIENT, {"peer.service": 'a"} || {'}),
        (SpanKind.PRODUCER, {"messaging.destination": "mail"}),
    ]  # fmt: skip
    spans = [
        span(1, number, kind=kind, attributes=tuple(attributes.items()))
        for number, (kind, attributes) in enumerate(named, 1)
    ]
    client = query_client(batch(of_service("web", *spans)))
    times = {"start": T0_NS, "end": T0_NS + 10**9}

    counts = [
        client.get(
            "/api/zs/spans",
            params=times | {"query.traceql": f"{{ {edge['condition']} }}"},
        ).text.count('"spanId"')
        for edge in _edges(client, T0_NS + 60 * 10**9)
    ]

    assert counts == [1] * len(named)


def test_service_without_incoming_calls_is_measured_by_its_root_spans():
    spans = [span(n, 1, "run", duration_ms=900) for n in (1, 2)]
    spans += [span(1, n, "step", parent=1, error=True) for n in range(2, 12)]
    spans.append(span(3, 1, "BRPOP", kind=SpanKind.CLIENT, duration_ms=5000))
    client = query_client(batch(of_service("job", *spans)))
    params = {"start": T0_NS, "end": T0_NS + 10**9, "service": "job"}

    [row] = client.get("/api/zs/services", params=params).json()["services"]
    history = client.get("/api/zs/durations", params=params).json()

    assert row["rootOperations"] == history["rootOperations"] == ["run"]
    assert (row["spans"]["calls"], row["spans"]["errors"], history["calls"]) == (
        2,
        0,
        2,
    )
