"""Tests for the latency heat map and related native endpoints."""

import time

import pytest

import kit.stack.spans as kit
from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span
from kit.stack.temp_store import query_client
from zerostate.stack.otlp import SpanKind

MINUTE_MS = 60_000
SERVER = {"kind": SpanKind.SERVER}
TIMES = {"start": T0_NS // 1000, "end": T0_NS // 1000 + 2 * MINUTE_MS * 1000}


def _client(*services):
    return query_client(batch(*services))


@pytest.fixture(scope="module")
def client():
    pay = [span(n, 1, "pay", duration_ms=10, error=n == 1, **SERVER) for n in (1, 2, 3)]
    later = [
        span(n, 1, "pay", start_ms=MINUTE_MS, duration_ms=80, **SERVER) for n in (4, 5)
    ]
    inner = span(1, 2, "inner", parent=1, duration_ms=1)
    job = span(9, 9, "clean up", duration_ms=5)
    return _client(of_service("shop", *pay, *later, inner), of_service("nightly", job))


def _get(client, **params):
    return client.get("/api/zs/durations", params=TIMES | params).json()


def test_heat_map_counts_spans_in_duration_buckets(client):
    body = _get(client, service="shop", step="1m")

    assert (body["calls"], body["errors"]) == (5, 1)
    assert body["slowest"]["duration"] == 80_000
    bounds = body["bounds"]
    cells = {}
    for point in body["points"]:
        assert len(point["counts"]) == len(bounds) - 1
        for row, count in enumerate(point["counts"]):
            if count:
                cells[point["calls"], count] = bounds[row], bounds[row + 1]
    assert cells.keys() == {(3, 3), (2, 2)}
    for key, duration_us in (((3, 3), 10_000), ((2, 2), 80_000)):
        low, high = cells[key]
        assert low <= duration_us < high <= low * 1.26


def test_internal_spans_count_only_on_request_or_as_fallback(client):
    assert _get(client, service="shop", operation="inner")["calls"] == 1
    assert _get(client, service="shop", kind="internal")["calls"] == 1
    assert _get(client, service="shop", operation="pay", kind="client")["calls"] == 0
    nightly = _get(client, service="nightly")
    assert (nightly["calls"], nightly["receivesCalls"]) == (1, False)


def test_unknown_service_has_empty_result(client):
    body = _get(client, service="unknown")

    assert (body["bounds"], body["points"], body["slowest"]) == ([], [], None)


def test_service_parameter_is_required(client):
    response = client.get("/api/zs/durations")

    assert response.status_code == 400
    assert "'service' is required" in response.json()["error"]["message"]


def test_service_graph_uses_span_metrics_for_service_without_callers(client):
    params = TIMES | {"step": "1m"}
    body = client.get("/api/zs/service-graph", params=params).json()
    nightly, shop = body["services"]

    assert (nightly["calls"], nightly["spans"]["calls"]) == (0, 1)
    assert (shop["calls"], "spans" in shop) == (5, False)
    assert [point["calls"] for point in shop["points"]] == [3, 2]


def test_compare_selects_by_time_range():
    base_ms = (time.time_ns() - kit.T0_NS) // MS_NS - 600_000
    spans = [
        span(
            number,
            1,
            start_ms=base_ms + (number >= 20) * 300_000,
            attributes=(("host", "b" if number >= 20 else "a"),),
        )
        for number in range(1, 40)
    ]
    late_s = (kit.T0_NS // MS_NS + base_ms + 200_000) / 1000
    params = {"selection": "{ }", "selectionStart": f"{late_s:.3f}"}
    body = (
        _client(of_service("shop", *spans)).get("/api/zs/compare", params=params).json()
    )

    assert (body["selection"], body["baseline"]) == ({"spans": 20}, {"spans": 19})
    assert body["attributes"][0]["attribute"] == "span.host"


def test_compare_accepts_query_above_parameter_limit(client):
    params = {"q": f'{{ name = "{"x" * 5000}" }}', "selection": "{ status = error }"}
    response = client.get("/api/zs/compare", params=params)

    assert response.json()["selection"] == {"spans": 0}


@pytest.mark.parametrize("unit_ns", [10**9, 10**6, 10**3, 1])
def test_time_range_is_accepted_in_every_unit(client, unit_ns):
    times = {"start": T0_NS // unit_ns, "end": (T0_NS + 70 * 10**9) // unit_ns}

    assert _get(client, service="shop", **times)["calls"] == 5
    assert "clean up" in client.get("/api/zs/spans", params=times).text
    before = {"end": T0_NS // unit_ns - 10**9 // unit_ns, "since": "5m"}
    assert "clean up" not in client.get("/api/zs/spans", params=before).text


def test_syntax_error_has_a_position_field(client):
    response = client.get("/api/zs/spans", params={"query.traceql": "{\n.a = }"})

    assert response.json()["error"]["position"] == 7


def test_polling_and_the_span_of_a_process_are_not_requests():
    process = span(1, 1, "manage.py", attributes=(("zerostate.long_running", True),))
    poll = span(
        2, 1, "BLMOVE", kind=SpanKind.CLIENT, attributes=(("db.system", "redis"),)
    )
    fetch = span(3, 1, "GET", kind=SpanKind.CLIENT)
    client = _client(of_service("worker", process, poll), of_service("browser", fetch))

    assert _get(client, service="worker")["calls"] == 0
    assert _get(client, service="worker", operation="BLMOVE")["calls"] == 1
    for route in ("services", "service-graph"):
        body = client.get(f"/api/zs/{route}", params=TIMES | {"step": "1m"}).json()
        calls = {row["service"]: row["spans"]["calls"] for row in body["services"]}
        assert calls == {"browser": 1, "worker": 0}
