"""Tests for sampling estimates, namespaces and environments in the metrics routes."""

import asyncio
from dataclasses import replace

import pytest
from starlette.applications import Starlette

from kit.stack.client import AppClient
from kit.stack.memory_store import MemoryStore
from kit.stack.spans import T0_NS, batch, of_service, span
from zerostate.stack.api.routes import query_routes
from zerostate.stack.otlp import Resource, SpanKind
from zerostate.testing import FakeClock


def request(number, name, namespace, environment, trace_state="", **fields):
    server = span(number, 1, kind=SpanKind.SERVER, **fields)
    attributes = {
        "service.name": name,
        "service.namespace": namespace,
        "deployment.environment.name": environment,
    }
    group = of_service(name, replace(server, trace_state=trace_state))
    return replace(group, resource=Resource(tuple(attributes.items())))


@pytest.fixture
def get():
    store, clock = MemoryStore(), FakeClock(wall_ns=T0_NS)
    requests = batch(
        request(1, "api", "shop", "prod"),
        request(2, "api", "shop", "test"),
        request(3, "api", "ads", "prod", error=True),
        # A weight of 4/3, which must not be rounded before it is summed or divided.
        request(4, "web", "shop", "prod", "ot=th:4", error=True),
        request(5, "web", "shop", "prod", "ot=th:c"),
    )
    asyncio.run(store.write(requests))
    routes = query_routes(store.reader, clock)
    client = AppClient(Starlette(routes=routes))
    return lambda path: client.get(path).json()


@pytest.mark.parametrize("route", ["services", "operations"])
@pytest.mark.parametrize(
    ("params", "expected"),
    [
        ("", {"ads/api": 1, "shop/api": 2, "web": 5}),
        ("service=api", {"ads/api": 1, "shop/api": 2}),
        ("service=shop/api", {"shop/api": 2}),
        ("service=shop/api&environment=prod", {"shop/api": 1}),
        ("environment=test", {"api": 1}),
    ],
)
def test_names_are_qualified_only_where_they_collide(get, route, params, expected):
    rows = get(f"/api/zs/{route}?{params}")[route]

    assert {row["service"]: row["calls"] for row in rows} == expected


@pytest.mark.parametrize("route", ["services?", "durations?service=api&"])
def test_filtered_response_lists_all_environments(get, route):
    assert get(f"/api/zs/{route}environment=test")["environments"] == ["prod", "test"]


def test_sampled_figures_are_weighted_and_marked(get):
    *exact, web = get("/api/zs/services")["services"]
    durations = get("/api/zs/durations?service=web")
    [series] = get("/api/metrics/errors?service=web")["metrics"]

    assert not any("estimated" in row for row in exact)
    assert web["estimated"] is durations["estimated"] is True
    assert web["errorRatio"] == pytest.approx(1 / 4)
    assert series["metricPoints"][-1]["gaugeValue"]["doubleValue"] == pytest.approx(
        1 / 4
    )
    counts = [web["calls"], web["errors"], *durations["points"][0]["counts"]]
    assert [(type(count), count) for count in counts] == [(int, 5), (int, 1), (int, 5)]
