"""What the page's charts and heat maps of a service are drawn from."""

import asyncio
import time

import pytest
from starlette.applications import Starlette

import kit.stack.spans as kit
from kit.stack.client import AppClient
from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span
from zerostate.stack.api.routes import query_routes
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store import MemoryStore

MINUTE_MS = 60_000
SERVER = {"kind": SpanKind.SERVER}
TIMES = {"start": T0_NS // 1000, "end": T0_NS // 1000 + MINUTE_MS * 1000}


def _client(*services):
    store = MemoryStore()
    asyncio.run(store.write(batch(*services)))
    return AppClient(Starlette(routes=query_routes(store.reader)))


@pytest.fixture(scope="module")
def client():
    pay = [span(n, 1, "pay", duration_ms=10, error=n == 1, **SERVER) for n in (1, 2, 3)]
    later = [
        span(n, 1, "pay", start_ms=MINUTE_MS, duration_ms=80, **SERVER) for n in (4, 5)
    ]
    inner = span(1, 2, "inner", parent=1, duration_ms=1)
    job = span(9, 9, "clean up", duration_ms=5)
    return _client(of_service("shop", *pay, *later, inner), of_service("nightly", job))


def _ask(client, **params):
    return client.get("/api/zs/durations", params=TIMES | params).json()


def test_a_heat_map_counts_each_span_where_its_duration_belongs(client):
    body = _ask(client, service="shop", step="1m")

    assert (body["calls"], body["errors"]) == (5, 1)
    assert body["slowest"]["duration"] == 80_000
    bounds = body["bounds"]
    found = {}
    for point in body["points"]:
        assert len(point["counts"]) == len(bounds) - 1
        for row, count in enumerate(point["counts"]):
            if count:
                found[point["calls"], count] = bounds[row], bounds[row + 1]
    assert found.keys() == {(3, 3), (2, 2)}
    for key, duration_us in (((3, 3), 10_000), ((2, 2), 80_000)):
        low, high = found[key]
        assert low <= duration_us < high <= low * 1.26


def test_inner_spans_only_count_if_asked_for_or_if_there_are_no_others(client):
    assert _ask(client, service="shop", operation="inner")["calls"] == 1
    assert _ask(client, service="shop", kind="internal")["calls"] == 1
    assert _ask(client, service="shop", operation="pay", kind="client")["calls"] == 0
    nightly = _ask(client, service="nightly")
    assert (nightly["calls"], nightly["receivesCalls"]) == (1, False)


def test_a_service_without_spans_has_an_empty_answer(client):
    body = _ask(client, service="nobody")

    assert (body["bounds"], body["points"], body["slowest"]) == ([], [], None)


def test_a_service_must_be_named(client):
    response = client.get("/api/zs/durations")

    assert response.status_code == 400
    assert "'service' is required" in response.json()["error"]["message"]


def test_the_service_graph_measures_programs_that_nobody_calls_by_their_spans(client):
    params = TIMES | {"step": "1m"}
    body = client.get("/api/zs/service-graph", params=params).json()
    nightly, shop = body["services"]

    assert (nightly["calls"], nightly["spans"]["calls"]) == (0, 1)
    assert (shop["calls"], "spans" in shop) == (5, False)
    assert [point["calls"] for point in shop["points"]] == [3, 2]


def test_spans_of_one_time_are_compared_with_those_of_the_rest():
    begun_ms = (time.time_ns() - kit.T0_NS) // MS_NS - 600_000
    spans = [
        span(
            number,
            1,
            start_ms=begun_ms + (number >= 20) * 300_000,
            attributes=(("host", "b" if number >= 20 else "a"),),
        )
        for number in range(1, 40)
    ]
    late_s = (kit.T0_NS // MS_NS + begun_ms + 200_000) / 1000
    params = {"selection": "{ }", "selectionStart": f"{late_s:.3f}"}
    body = (
        _client(of_service("shop", *spans)).get("/api/zs/compare", params=params).json()
    )

    assert (body["selection"], body["baseline"]) == ({"spans": 20}, {"spans": 19})
    assert body["attributes"][0]["attribute"] == "span.host"


def test_spans_are_compared_whatever_the_length_of_their_names(client):
    params = {"q": f'{{ name = "{"x" * 5000}" }}', "selection": "{ status = error }"}
    response = client.get("/api/zs/compare", params=params)

    assert response.json()["selection"] == {"spans": 0}


@pytest.mark.parametrize("unit_ns", [10**9, 10**6, 10**3, 1])
def test_time_range_is_accepted_in_every_unit(client, unit_ns):
    times = {"start": T0_NS // unit_ns, "end": (T0_NS + 70 * 10**9) // unit_ns}

    assert _ask(client, service="shop", **times)["calls"] == 5
    assert "clean up" in client.get("/api/zs/spans", params=times).text
    before = {"end": T0_NS // unit_ns - 10**9 // unit_ns, "since": "5m"}
    assert "clean up" not in client.get("/api/zs/spans", params=before).text


def test_syntax_error_has_a_position_field(client):
    response = client.get("/api/zs/spans", params={"query.traceql": "{\n.a = }"})

    assert response.json()["error"]["position"] == 7
