"""Stacks that share a ClickHouse server, as real processes."""

import threading

import httpx
import pytest

from kit.clickhouse.process import PASSWORD, QUOTED_PASSWORD, ClickHouseProcess
from kit.processes.stack import StackProcess, run_stack
from kit.stack.spans import batch, of_service, span
from zerostate.stack.config.store_address import STORE_VARIABLE

pytestmark = pytest.mark.e2e


@pytest.fixture
def server(tmp_path, monkeypatch):
    with ClickHouseProcess(tmp_path / "clickhouse") as process:
        monkeypatch.setenv(STORE_VARIABLE, process.url("traces"))
        # The tests' spans are years old.
        monkeypatch.setenv("ZEROSTATE_KEEP", "2000w")
        yield process


def _send(client, stack, number):
    body = batch(of_service("load", span(number, number))).payload
    headers = {"content-type": "application/x-protobuf"}
    url = stack.ready["otlp_http"] + "/v1/traces"
    return client.post(url, content=body, headers=headers, timeout=30)


def _stored(stack):
    found = stack.get("/api/traces", service="load", limit="1500")["data"]
    return {int(trace["traceID"], 16) for trace in found}


def test_what_one_stack_stores_another_shows_also_after_an_outage(server, tmp_path):
    with (
        StackProcess(tmp_path / "a") as writer,
        StackProcess(tmp_path / "b") as reader,
        httpx.Client() as client,
    ):
        assert _send(client, writer, 1).status_code == 200
        assert reader.get("/api/services")["data"] == ["load"]

        server.kill()
        refused = _send(client, writer, 2)
        unanswered = client.get(reader.ready["ui"] + "/api/services")
        health = client.get(writer.ready["otlp_http"] + "/healthz")
        server.start()

        assert _send(client, writer, 2).status_code == 200
        assert _stored(reader) == {1, 2}
        code, errors = writer.end()

    assert refused.status_code == 503
    assert int(refused.headers["retry-after"]) > 0
    told = f"ClickHouse at 127.0.0.1:{server.port}/traces: Connection refused"
    assert unanswered.status_code == 503
    assert unanswered.json()["errors"] == [{"code": 503, "msg": told}]
    assert health.json() == {"status": "unavailable", "problem": told}
    assert code == 0
    assert errors.splitlines() == [
        f"storing requests fails: {told}; trying again",
        "storing requests works again",
    ]


def test_a_server_killed_under_load_loses_nothing_that_was_acknowledged(
    server, tmp_path
):
    acknowledged, enough = [], threading.Event()

    def send(first):
        with httpx.Client() as client:
            for number in range(first, 1_000, 4):
                if _send(client, stack, number).status_code != 200:
                    return
                acknowledged.append(number)
                if len(acknowledged) >= 40:
                    enough.set()

    with StackProcess(tmp_path / "data") as stack:
        senders = [threading.Thread(target=send, args=(n,)) for n in range(1, 5)]
        for sender in senders:
            sender.start()
        assert enough.wait(timeout=60)
        server.kill()
        for sender in senders:
            sender.join(timeout=60)
        server.start()
        stored = _stored(stack)

    assert stored >= set(acknowledged)


def test_a_wrong_password_is_told_without_showing_it(server, tmp_path, monkeypatch):
    right = server.url("traces")
    monkeypatch.setenv(STORE_VARIABLE, right.replace(QUOTED_PASSWORD, "wrong-one"))

    ports = ("--ui", "0", "--otlp-http", "0", "--otlp-grpc", "0")
    code, errors = run_stack(tmp_path / "data", *ports)

    assert code == 1
    [line] = errors.splitlines()
    assert "Authentication failed" in line
    assert "wrong-one" not in line
    assert PASSWORD not in line
