"""The stack as a real process: durability, signals and startup errors."""

import os
import signal
import socket
import threading
import time
from contextlib import ExitStack

import grpc
import httpx
import pytest
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
)
from opentelemetry.sdk.resources import Resource
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.trace import Link, SpanKind, StatusCode

from kit.processes.stack import StackProcess, run_stack
from kit.stack.spans import batch, of_service, span, span_id, trace_id

pytestmark = pytest.mark.e2e

_EXPORT = "/opentelemetry.proto.collector.trace.v1.TraceService/Export"


def _post(stack, body, timeout_s=10.0):
    return httpx.post(
        stack.ready["otlp_http"] + "/v1/traces",
        content=body,
        headers={"content-type": "application/x-protobuf"},
        timeout=timeout_s,
    )


def _request(number):
    return batch(of_service("load", span(number, number, f"op-{number}"))).payload


def _export_a_small_trace(endpoint):
    """Export a parent and a child span with the SDK; return their and the linked trace id."""
    provider = TracerProvider(
        resource=Resource({"service.name": "shop", "host.name": "h"})
    )
    exporter = OTLPSpanExporter(endpoint + "/v1/traces")
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    tracer = provider.get_tracer("tests", "1.0")
    with tracer.start_as_current_span("earlier") as earlier:
        linked = earlier.get_span_context()
    with tracer.start_as_current_span(
        "order", kind=SpanKind.SERVER, links=[Link(linked)]
    ) as order:
        order.set_attribute("items", [1, 2])
        with tracer.start_as_current_span("pay") as pay:
            pay.add_event("refused", {"amount": 5})
            pay.set_status(StatusCode.ERROR, "no funds")
        exported_id = order.get_span_context().trace_id
    provider.shutdown()
    return f"{exported_id:032x}", f"{linked.trace_id:032x}"


def test_sdk_export_is_served_by_all_apis_and_survives_sigkill(tmp_path):
    with StackProcess(tmp_path) as stack:
        exported_id, linked = _export_a_small_trace(stack.ready["otlp_http"])
        before = stack.get(f"/api/v3/traces/{exported_id}")
        legacy = stack.get(f"/api/traces/{exported_id}")["data"][0]
        ledger = stack.get("/api/zs/ledger")
        links = stack.get(f"/api/zs/links/{linked}")["links"]
        page = httpx.get(f"{stack.ready['ui']}/trace/{exported_id}")
        stack.kill()

    spans = {entry["operationName"]: entry for entry in legacy["spans"]}
    assert set(spans) == {"order", "pay"}
    assert {
        "refType": "CHILD_OF",
        "traceID": exported_id,
        "spanID": spans["order"]["spanID"],
    } in (spans["pay"]["references"])
    assert {"key": "error", "type": "bool", "value": True} in spans["pay"]["tags"]
    assert {"key": "items", "type": "string", "value": "[1,2]"} in spans["order"][
        "tags"
    ]
    assert (ledger["storedSpans"], ledger["balanced"]) == (3, True)
    assert [(link["traceId"], link["direction"]) for link in links] == [
        (exported_id, "in")
    ]
    assert page.headers["content-type"].startswith("text/html")

    with StackProcess(tmp_path) as stack:
        assert stack.get(f"/api/v3/traces/{exported_id}") == before
        assert stack.get("/api/services")["data"] == ["shop"]
        response = stack.get("/api/traces", service="shop", tags='{"error":"true"}')
        assert [trace["traceID"] for trace in response["data"]] == [exported_id]
        response = stack.get("/tempo/api/search", q="{ status = error }")
        assert [trace["traceID"] for trace in response["traces"]] == [exported_id]


def _send_until_refused(url, numbers, acknowledged, enough):
    headers = {"content-type": "application/x-protobuf"}
    with httpx.Client() as client:
        for number in numbers:
            try:
                reply = client.post(url, content=_request(number), headers=headers)
            except httpx.TransportError:
                return
            assert reply.status_code == 200
            acknowledged.append(number)
            if len(acknowledged) >= 100:
                enough.set()


def test_sigkill_under_load_loses_no_acknowledged_spans(tmp_path):
    acknowledged, enough = [], threading.Event()
    with StackProcess(tmp_path) as stack:
        url = stack.ready["otlp_http"] + "/v1/traces"
        senders = [
            threading.Thread(
                target=_send_until_refused,
                args=(url, range(first, 100_000, 4), acknowledged, enough),
            )
            for first in range(1, 5)
        ]
        for sender in senders:
            sender.start()
        assert enough.wait(timeout=30)
        stack.kill()
        for sender in senders:
            sender.join(timeout=30)

    with StackProcess(tmp_path) as stack:
        missing = [
            number
            for number in acknowledged
            if stack.get(f"/api/traces/{trace_id(number).hex()}")["data"] == []
        ]
        counters = stack.get("/api/zs/ledger")["store"]

    assert missing == []
    assert counters["spans"] >= len(acknowledged) >= 100
    assert counters["corruptRegions"] == 0


def test_grpc_export_is_validated_and_stored(tmp_path):
    with StackProcess(tmp_path) as stack:
        with grpc.insecure_channel(stack.ready["otlp_grpc"]) as channel:
            export = channel.unary_unary(_EXPORT)
            assert (
                export(_request(7), timeout=10, compression=grpc.Compression.Gzip)
                == b""
            )
            bad = ExportTraceServiceRequest.FromString(_request(8))
            bad.resource_spans[0].scope_spans[0].spans[0].span_id = b"short"
            assert b"span id must be" in export(bad.SerializeToString(), timeout=10)
            with pytest.raises(grpc.RpcError) as caught:
                export(b"\xff", timeout=10)
        stored = stack.get(f"/api/traces/{trace_id(7).hex()}")["data"][0]["spans"]
        ledger = stack.get("/api/zs/ledger")

    assert caught.value.code() == grpc.StatusCode.INVALID_ARGUMENT
    assert [entry["spanID"] for entry in stored] == [span_id(7).hex()]
    assert ledger["droppedSpans"] == {"malformed_ids": 1}
    assert ledger["refusedRequests"] == {"malformed": 1}


@pytest.mark.parametrize("option", ["--otlp-http", "--otlp-grpc", "--ui"])
def test_port_conflict_reports_port_and_option(tmp_path, option):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = str(taken.getsockname()[1])
        free = [
            word
            for other in ("--otlp-http", "--otlp-grpc", "--ui")
            for word in (other, port if other == option else "0")
        ]
        code, errors = run_stack(tmp_path, *free)

    assert code == 1
    assert f"port {port} of 127.0.0.1 is in use" in errors
    assert option in errors
    assert "Traceback" not in errors


def test_supervised_stack_ignores_environment_and_reports_failure(tmp_path):
    env = {**os.environ, "ZEROSTATE_KEEP": "never"}

    with StackProcess(tmp_path, "--supervised", env=env) as stack:
        assert stack.ready["event"] == "ready"
        with StackProcess(tmp_path, "--supervised") as second:
            assert second.ready["error"]["code"] == "store_locked"


def test_second_stack_on_same_data_directory_is_rejected(tmp_path):
    with StackProcess(tmp_path) as stack:
        code, errors = run_stack(
            tmp_path, "--otlp-http", "0", "--otlp-grpc", "0", "--ui", "0"
        )

        assert code == 1
        assert f"is in use by process {stack.process.pid}" in errors


def test_port_conflict_reports_pid_of_running_stack(tmp_path):
    with StackProcess(tmp_path) as stack:
        port = stack.ready["ui"].rpartition(":")[2]
        code, errors = run_stack(
            tmp_path, "--otlp-http", "0", "--otlp-grpc", "0", "--ui", port
        )

        assert code == 1
        assert f"port {port} of 127.0.0.1 is in use" in errors
        assert f"stop it with: kill {stack.process.pid}" in errors


@pytest.fixture
def notify_socket(tmp_path, monkeypatch):
    """A socket that receives the stack's systemd notifications."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listening:
        listening.settimeout(10)
        listening.bind(str(tmp_path / "notify"))
        monkeypatch.setenv("NOTIFY_SOCKET", listening.getsockname())
        monkeypatch.setenv("WATCHDOG_USEC", "3600000000")
        yield listening


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_signal_triggers_prompt_graceful_shutdown(tmp_path, number, notify_socket):
    with StackProcess(tmp_path) as stack, httpx.Client() as idle:
        assert {notify_socket.recv(99), notify_socket.recv(99)} == {
            b"READY=1",
            b"WATCHDOG=1",
        }
        assert _post(stack, _request(1)).status_code == 200
        # An idle keep-alive connection must not delay shutdown.
        idle.get(stack.ready["ui"] + "/api/services")
        start_s = time.monotonic()
        code, errors = stack.end(number)
        took_s = time.monotonic() - start_s
        assert notify_socket.recv(99) == b"STOPPING=1"

    assert (code, errors) == (0, "")
    assert took_s < 5


def _port(address):
    return int(address.rpartition(":")[2])


def test_idle_connections_do_not_block_other_clients(tmp_path):
    with StackProcess(tmp_path) as stack, ExitStack() as clients:
        for name, count in {"otlp_http": 520, "otlp_grpc": 40, "ui": 40}.items():
            address = ("127.0.0.1", _port(stack.ready[name]))
            for _ in range(count):
                clients.enter_context(socket.create_connection(address, timeout=10))
        assert _post(stack, _request(1)).status_code == 200
        assert httpx.get(stack.ready["otlp_http"] + "/healthz").json()["status"] == "ok"
        with grpc.insecure_channel(stack.ready["otlp_grpc"]) as channel:
            assert channel.unary_unary(_EXPORT)(_request(2), timeout=10) == b""
        assert stack.get("/api/services")["data"] == ["load"]


def test_sighup_is_ignored(tmp_path):
    with StackProcess(tmp_path) as stack:
        stack.process.send_signal(signal.SIGHUP)
        assert _post(stack, _request(1)).status_code == 200
        assert stack.end() == (0, "")


def test_in_flight_request_completes_during_shutdown(tmp_path):
    body = _request(3)
    with StackProcess(tmp_path) as stack:
        port = _port(stack.ready["otlp_http"])
        with socket.create_connection(("127.0.0.1", port), timeout=10) as slow:
            head = (
                "POST /v1/traces HTTP/1.1\r\nHost: 127.0.0.1\r\n"
                "Content-Type: application/x-protobuf\r\n"
                f"Content-Length: {len(body)}\r\nExpect: 100-continue\r\n\r\n"
            )
            slow.sendall(head.encode())
            # 100 Continue proves that the request is in flight.
            assert b"100 Continue" in slow.recv(1000)
            stack.process.send_signal(signal.SIGTERM)
            slow.sendall(body)
            assert b"200 OK" in slow.recv(1000)
        assert stack.process.wait(timeout=10) == 0

    with StackProcess(tmp_path) as stack:
        assert stack.get("/api/services")["data"] == ["load"]


def test_non_loopback_api_requires_token(tmp_path):
    with StackProcess(tmp_path, "--host", "0.0.0.0") as stack:
        api = stack.ready["ui"] + "/api/services"
        without = httpx.get(api)
        bearer = {"authorization": f"Bearer {stack.ready['token']}"}
        allowed = httpx.get(api, headers=bearer)

    assert without.status_code == 401
    assert allowed.json()["data"] == []


def test_foreign_host_header_is_rejected_on_loopback(tmp_path):
    with StackProcess(tmp_path) as stack:
        reply = httpx.get(
            stack.ready["ui"] + "/api/services", headers={"host": "evil.example"}
        )

    assert reply.status_code == 403


def test_export_to_ui_port_points_to_otlp_port(tmp_path):
    with StackProcess(tmp_path) as stack:
        reply = httpx.post(stack.ready["ui"] + "/v1/traces", content=_request(1))
        at_root = httpx.post(stack.ready["ui"], content=_request(1))

    assert (reply.status_code, at_root.status_code) == (404, 405)
    assert "4318 by default; see --otlp-http" in reply.text
    assert "4318 by default; see --otlp-http" in at_root.text
    assert "GET" in at_root.headers["allow"]
