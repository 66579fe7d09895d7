"""Tests for ``/api/zs/logs``: filters, pagination, volume and parameter validation."""

import asyncio

import pytest
from starlette.applications import Starlette

from kit.stack.client import AppClient
from kit.stack.logs import log_request, text_record
from kit.stack.spans import batch, of_service, span
from kit.stack.temp_store import open_store
from kit.stack.tokens import tokens_of
from zerostate.stack.api.native.logs import LogsApi
from zerostate.stack.ui import AccessGuard
from zerostate.testing import FakeClock
from zerostate.units import NS_PER_S

NOW_NS = 10_000 * NS_PER_S
TRACE = "0a" * 16


@pytest.fixture(scope="module")
def client():
    store = open_store(batch(of_service("shop", span(int(TRACE, 16), 1))))
    records = [
        text_record(f"card {n} declined", NOW_NS - n * NS_PER_S, severity_number=9 + n)
        for n in range(1, 9)
    ]
    records[0].trace_id = bytes.fromhex(TRACE)
    old = text_record("long ago", 5, trace_id=bytes.fromhex(TRACE))
    asyncio.run(store.logs.write_protobuf(log_request(old, *records)))
    routes = LogsApi(store.logs, store.reader, FakeClock(wall_ns=NOW_NS)).routes()
    return AppClient(Starlette(routes=routes))


def bodies(response) -> list[str]:
    assert response.status_code == 200, response.text
    return [record["body"]["stringValue"] for record in response.json()["logs"]]


@pytest.mark.parametrize(
    ("query", "count"),
    [
        ("", 8),
        ("words=%22card 1%22 DECLINED", 1),
        ("exclude=%22CARD 1%22 2", 6),
        ("words=-1", 0),
        ("logger=none", 0),
        ("severity=error", 1),
        ("severity=13", 5),
        ("service=none", 0),
        (f"traceId={TRACE}", 2),
        (f"traceId={TRACE[:8]}", 2),
        (f"traceId={TRACE}&since=1h", 1),
        ("start=0&end=1", 1),
        ("since=3s", 3),
        ("limit=2", 2),
    ],
)
def test_parameters_filter_records(client, query, count):
    assert len(bodies(client.get(f"/api/zs/logs?{query}"))) == count


@pytest.mark.parametrize(
    ("body", "message"),
    [('{"level": 30, "msg": "paid"}', "paid"), ('{"level": 30}', None), ("paid", None)],
)
def test_structured_body_has_its_message(body, message):
    store = open_store()
    asyncio.run(store.logs.write_protobuf(log_request(text_record(body, NOW_NS))))
    routes = LogsApi(store.logs, store.reader, FakeClock(wall_ns=NOW_NS)).routes()

    [log] = AppClient(Starlette(routes=routes)).get("/api/zs/logs").json()["logs"]

    assert log.get("bodyMessage") == message


@pytest.mark.parametrize(
    ("service", "expected"),
    [
        ("api", {"shop", "empty", "absent"}),
        ("shop/api", {"shop"}),
        ("/api", {"empty", "absent"}),
    ],
)
def test_service_selects_the_records_of_its_namespace(service, expected):
    store = open_store()
    for text, namespace in (("shop", "shop"), ("empty", ""), ("absent", None)):
        body = log_request(
            text_record(text, NOW_NS), service="api", namespace=namespace
        )
        asyncio.run(store.logs.write_protobuf(body))
    routes = LogsApi(store.logs, store.reader, FakeClock(wall_ns=NOW_NS)).routes()

    response = AppClient(Starlette(routes=routes)).get(
        f"/api/zs/logs?service={service}"
    )

    assert set(bodies(response)) == expected


def test_pagination_returns_every_record_once(client):
    collected, token = [], ""
    while token is not None:
        response = client.get(f"/api/zs/logs?limit=3&order=oldest&pageToken={token}")
        collected += bodies(response)
        token = response.json().get("nextPageToken")

    assert collected == [f"card {n} declined" for n in range(8, 0, -1)]


def test_volume_counts_records_by_step_and_severity(client):
    volume = client.get("/api/zs/logs/volume?since=60s").json()

    assert volume["stepNanos"] == NS_PER_S
    sums = {level: sum(counts) for level, counts in volume["counts"].items()}
    assert sums == {"INFO": 3, "WARN": 4, "ERROR": 1}
    assert volume["counts"]["ERROR"].index(1) == 52


@pytest.mark.parametrize(
    ("query", "message"),
    [
        ("severity=loud", "must be trace, debug, info"),
        ("limit=1001", "from 1 to 1000"),
        ("pageToken=x", "nextPageToken"),
        ("order=best", "newest or oldest"),
        ("traceId=x", "trace id"),
        ("words=" + "a%20" * 17, "limit is 16"),
        ("start=2&end=1", "must be before"),
    ],
)
def test_invalid_parameter_is_rejected(client, query, message):
    response = client.get(f"/api/zs/logs?{query}")

    assert response.status_code == 400
    assert message in response.json()["error"]["message"]


def test_level_of_json_body_is_returned_beside_the_unchanged_record():
    store = open_store(batch(of_service("shop", span(1, 1))))
    request = log_request(text_record('{"level": 50}', NOW_NS - 1))
    asyncio.run(store.logs.write_protobuf(request))
    routes = LogsApi(store.logs, store.reader, FakeClock(wall_ns=NOW_NS)).routes()

    response = AppClient(Starlette(routes=routes)).get("/api/zs/logs?severity=error")

    [record] = response.json()["logs"]
    assert (record["level"], record["severityNumber"]) == ("ERROR", 0)


def test_volume_applies_logger_and_exclusion(client):
    def total(query):
        counts = client.get(f"/api/zs/logs/volume?since=60s&{query}").json()["counts"]
        return sum(map(sum, counts.values()))

    assert [total(query) for query in ("exclude=1+2", "logger=x")] == [6, 0]


def test_record_has_its_logger_severity_and_fields():
    store = open_store(batch(of_service("shop", span(1, 1))))
    body = '{"logger": "db", "a": {"n": 1e3, "list": [1]}, "odd": "\\ud800"}'
    record = text_record(body, NOW_NS - 1, severity_text="Critical")
    asyncio.run(store.logs.write_protobuf(log_request(record, scope="shipper")))
    routes = LogsApi(store.logs, store.reader, FakeClock(wall_ns=NOW_NS)).routes()

    response = AppClient(Starlette(routes=routes)).get("/api/zs/logs?logger=db")

    [log] = response.json()["logs"]
    assert (log["logger"], log["effectiveSeverity"]) == ("db", 21)
    assert log["fields"] == {"logger": "db", "a.n": "1e3"}


def test_context_returns_the_neighbours_of_a_search_result(client):
    [log] = client.get("/api/zs/logs?words=4").json()["logs"]

    url = f"/api/zs/logs/context?service=shop&id={log['id']}&lines=1"
    context = client.get(url).json()

    assert context["log"] == log
    neighbours = [each["body"] for each in context["before"] + context["after"]]
    assert neighbours == [{"stringValue": f"card {n} declined"} for n in (5, 3)]


@pytest.mark.parametrize(
    ("query", "status"),
    [
        (f"service=shop&id=5-{'0' * 16}", 404),
        (f"id=5-{'0' * 16}", 400),
        ("service=shop&id=5", 400),
        (f"service=shop&id={'9' * 20}-{'0' * 16}", 400),
        (f"service=shop&id=5-{'0' * 16}&lines=201", 400),
    ],
)
def test_context_of_unknown_or_invalid_record_is_rejected(client, query, status):
    assert client.get(f"/api/zs/logs/context?{query}").status_code == status


@pytest.mark.parametrize(("permission", "status"), [("read", 400), ("write", 403)])
def test_context_needs_the_read_permission(permission, status):
    store = open_store(batch(of_service("shop", span(1, 1))))
    app = Starlette(routes=LogsApi(store.logs, store.reader).routes())
    guard = AccessGuard(app, host="127.0.0.1", tokens=tokens_of("s", permission))

    headers = {"Authorization": "Bearer s"}
    response = AppClient(guard).get("/api/zs/logs/context", headers=headers)

    assert response.status_code == status
