"""`/api/zs/logs`: what its parameters find, and which of them are refused."""

import asyncio

import pytest
from starlette.applications import Starlette

from kit.stack.client import AppClient
from kit.stack.logs import log_request, said
from kit.stack.spans import batch, of_service, span
from zerostate.stack.api.native.logs import LogsApi
from zerostate.stack.store import DurableStore
from zerostate.testing import FakeClock
from zerostate.units import NS_PER_S

NOW_NS = 10_000 * NS_PER_S
TRACE = "0a" * 16


@pytest.fixture(scope="module")
def client(tmp_path_factory):
    store = DurableStore.open(tmp_path_factory.mktemp("logs"))
    records = [
        said(f"card {n} declined", NOW_NS - n * NS_PER_S, severity_number=9 + n)
        for n in range(1, 9)
    ]
    records[0].trace_id = bytes.fromhex(TRACE)
    old = said("long ago", 5, trace_id=bytes.fromhex(TRACE))
    asyncio.run(store.logs.write_protobuf(log_request(old, *records)))
    spans = of_service("shop", span(int(TRACE, 16), 1))
    asyncio.run(store.write(batch(spans)))
    routes = LogsApi(store.logs, store.reader, FakeClock(wall_ns=NOW_NS)).routes()
    yield AppClient(Starlette(routes=routes))
    asyncio.run(store.aclose())


def bodies(answer) -> list[str]:
    assert answer.status_code == 200, answer.text
    return [one["body"]["stringValue"] for one in answer.json()["logs"]]


@pytest.mark.parametrize(
    ("query", "count"),
    [
        ("", 8),
        ("words=%22card 1%22 DECLINED", 1),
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
def test_parameters_choose_records(client, query, count):
    assert len(bodies(client.get(f"/api/zs/logs?{query}"))) == count


def test_pages_follow_each_other(client):
    found, token = [], ""
    while token is not None:
        answer = client.get(f"/api/zs/logs?limit=3&order=oldest&pageToken={token}")
        found += bodies(answer)
        token = answer.json().get("nextPageToken")

    assert found == [f"card {n} declined" for n in range(8, 0, -1)]


def test_records_are_counted_over_time_by_severity(client):
    volume = client.get("/api/zs/logs/volume?since=60s").json()

    assert volume["stepNanos"] == NS_PER_S
    sums = {level: sum(counts) for level, counts in volume["counts"].items()}
    assert sums == {"INFO": 3, "WARN": 4, "ERROR": 1}
    assert volume["counts"]["ERROR"].index(1) == 52


@pytest.mark.parametrize(
    ("query", "told"),
    [
        ("severity=loud", "must be trace, debug, info"),
        ("limit=1001", "from 1 to 1000"),
        ("pageToken=x", "nextPageToken"),
        ("order=best", "newest or oldest"),
        ("traceId=x", "trace id"),
        ("words=" + "a%20" * 17, "at most 16"),
        ("start=2&end=1", "must be before"),
    ],
)
def test_what_is_malformed_is_named(client, query, told):
    answer = client.get(f"/api/zs/logs?{query}")

    assert answer.status_code == 400
    assert told in answer.json()["error"]["message"]
