"""Stack processes that share a ClickHouse server."""

import threading
import time
from contextlib import closing
from math import inf

import httpx
import pytest

from kit.clickhouse.process import PASSWORD, QUOTED_PASSWORD, ClickHouseProcess
from kit.processes.namespaces import wait_until
from kit.processes.stack import StackProcess, run_stack
from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span
from zerostate.stack.config.store_address import STORE_VARIABLE, StoreAddress
from zerostate.stack.store.clickhouse.client import Client
from zerostate.stack.store.clickhouse.schema import prepare

pytestmark = pytest.mark.e2e


@pytest.fixture
def server(tmp_path, monkeypatch):
    with ClickHouseProcess(tmp_path / "clickhouse") as process:
        monkeypatch.setenv(STORE_VARIABLE, process.url("traces"))
        yield process


def _send(client, stack, number, start_ms=0):
    body = batch(of_service("load", span(number, number, start_ms=start_ms))).payload
    headers = {"content-type": "application/x-protobuf"}
    url = stack.ready["otlp_http"] + "/v1/traces"
    return client.post(url, content=body, headers=headers, timeout=30)


def _stored(stack):
    traces = stack.get("/api/traces", service="load", limit="1500")["data"]
    return {int(trace["traceID"], 16) for trace in traces}


def test_stacks_share_data_and_recover_from_outage(server, tmp_path):
    with (
        StackProcess(tmp_path / "a") as writer,
        StackProcess(tmp_path / "b") as reader,
        httpx.Client() as client,
    ):
        assert _send(client, writer, 1).status_code == 200
        assert reader.get("/api/services")["data"] == ["load"]

        server.kill()
        write_response = _send(client, writer, 2)
        read_response = client.get(reader.ready["ui"] + "/api/services")
        health = client.get(writer.ready["otlp_http"] + "/healthz")
        server.start()

        assert _send(client, writer, 2).status_code == 200
        assert _stored(reader) == {1, 2}
        code, errors = writer.end()

    assert write_response.status_code == 503
    assert int(write_response.headers["retry-after"]) > 0
    message = f"ClickHouse at 127.0.0.1:{server.port}/traces: Connection refused"
    assert read_response.status_code == 503
    assert read_response.json()["errors"] == [{"code": 503, "msg": message}]
    assert health.json() == {"status": "unavailable", "problem": message}
    assert code == 0, errors
    # A round of evaluation may coincide with the outage.
    of_round = f"task incidents failed: {message}", "task incidents has recovered"
    assert [line for line in errors.splitlines() if line not in of_round] == [
        f"storing requests failed: {message}; retrying",
        "storing requests has recovered",
    ]


@pytest.mark.slow
def test_readiness_follows_server_without_writes(server, tmp_path):
    with StackProcess(tmp_path / "data") as stack:

        def is_ready():
            return httpx.get(stack.ready["otlp_http"] + "/readyz").is_success

        assert is_ready()
        server.kill()
        wait_until(lambda: not is_ready())
        server.start()
        wait_until(is_ready)


@pytest.mark.slow
def test_replicas_report_span_metrics_once(server, tmp_path):
    with (
        StackProcess(tmp_path / "a") as first,
        StackProcess(tmp_path / "b") as second,
        httpx.Client(timeout=30) as client,
    ):

        def counts(stack):
            lines = client.get(stack.ready["ui"] + "/metrics").text.splitlines()
            name = "traces_span_metrics_calls_total{"
            return [line.split()[-1] for line in lines if line.startswith(name)]

        start_ms = (time.time_ns() - T0_NS) // MS_NS
        for stack in (first, second):
            assert _send(client, stack, 1, start_ms).status_code == 200

        assert (counts(first), counts(second)) == (["1.0"], [])
        first.end()
        assert counts(second) == ["1.0"]


@pytest.mark.slow
def test_stack_backfills_and_aggregates_in_background(server, tmp_path):
    address = StoreAddress.parse(server.url("traces"))
    with closing(Client(address)) as client:
        prepare(client, "traces", inf)
        client.run(
            "INSERT INTO traces.otel_traces (Timestamp, TraceId, SpanId, ServiceName) "
            f"SELECT now() - 600, '{1:032x}', '{1:016x}', 'earlier'"
        )
        with StackProcess(tmp_path / "data") as stack:
            wait_until(
                lambda: client.rows("SELECT 1 FROM traces.zerostate_service_graph")
            )
            [row] = stack.get("/api/zs/operations")["operations"]
            code, errors = stack.end()

    assert (row["service"], row["calls"], code, errors) == ("earlier", 1, 0, "")


def test_server_crash_under_load_loses_no_acknowledged_spans(server, tmp_path):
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


def test_authentication_error_does_not_leak_password(server, tmp_path, monkeypatch):
    right = server.url("traces")
    monkeypatch.setenv(STORE_VARIABLE, right.replace(QUOTED_PASSWORD, "wrong-one"))

    ports = ("--ui", "0", "--otlp-http", "0", "--otlp-grpc", "0")
    code, errors = run_stack(tmp_path / "data", *ports)

    assert code == 1
    [line] = errors.splitlines()
    assert "Authentication failed" in line
    assert "wrong-one" not in line
    assert PASSWORD not in line
