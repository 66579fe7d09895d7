"""Stack processes with ``--receive-only`` beside one that evaluates."""

import json
import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from itertools import count

import httpx
import pytest

from kit.clickhouse.process import ClickHouseProcess
from kit.processes.namespaces import wait_until
from kit.processes.stack import FREE_PORTS, StackProcess, run_stack
from kit.stack.chat_server import chat_server
from kit.stack.metrics import metric_json
from zerostate.cli.main import main
from zerostate.stack.config.store_address import STORE_VARIABLE, StoreAddress
from zerostate.stack.store.clickhouse.client import Client
from zerostate.stack.store.clickhouse.views import LEASES
from zerostate.telemetry.running_spans.heartbeats import PROBE

pytestmark = pytest.mark.e2e

VARIABLE = "ZEROSTATE_RECEIVE_ONLY"
SPANS_PER_S = 10


@pytest.fixture
def server(tmp_path, monkeypatch):
    with ClickHouseProcess(tmp_path / "clickhouse") as process:
        monkeypatch.setenv(STORE_VARIABLE, process.url("traces"))
        yield process


def _receiver(directory):
    return StackProcess(directory, env=os.environ | {VARIABLE: "1"})


def _rows(server, query):
    with closing(Client(StoreAddress.parse(server.url("traces")))) as client:
        return client.rows(query)


def _export(stack, signal, body, kind="json"):
    url, headers = stack.ready["otlp_http"], {"content-type": f"application/{kind}"}
    response = httpx.post(
        f"{url}/v1/{signal}", content=body, headers=headers, timeout=30
    )
    return response.raise_for_status()


def _spans(time_s, numbers, service="shop", **fields):
    """Return a request of server spans, each in the trace with its number."""
    spans = [
        {
            "traceId": f"{number:032x}",
            "spanId": f"{number:016x}",
            "name": "GET /",
            "kind": 2,
            "startTimeUnixNano": time_s * 10**9 + index * 10**8,
            "endTimeUnixNano": time_s * 10**9 + index * 10**8 + 10**7,
            **fields,
        }
        for index, number in enumerate(numbers)
    ]
    name = {"key": "service.name", "value": {"stringValue": service}}
    group = {"resource": {"attributes": [name]}, "scopeSpans": [{"spans": spans}]}
    return json.dumps({"resourceSpans": [group]})


def test_receiver_stores_every_signal_and_only_reports_on_itself(server, tmp_path):
    now_s = int(time.time())
    record = {"timeUnixNano": now_s * 10**9, "body": {"stringValue": "placed"}}
    logs = json.dumps({"resourceLogs": [{"scopeLogs": [{"logRecords": [record]}]}]})
    metrics = metric_json("gauge", [{"timeUnixNano": now_s * 10**9, "asInt": 1}])
    pending = {"key": "logfire.span_type", "value": {"stringValue": "pending_span"}}
    running = _spans(
        now_s,
        [2],
        parentSpanId="ab" * 8,
        attributes=[pending],
        endTimeUnixNano=now_s * 10**9,
    )

    with _receiver(tmp_path / "data") as stack:
        _export(stack, "traces", _spans(now_s, [1]))
        _export(stack, "logs", logs)
        _export(stack, "metrics", metrics)
        refusals = [
            _export(stack, "traces", running).text,
            _export(stack, "logs", PROBE, "x-protobuf").text,
        ]
        ui = stack.ready["ui"]
        rejected = [
            httpx.get(f"{ui}/"),
            httpx.get(f"{ui}/api/services"),
            httpx.post(f"{ui}/api/zs/deletions", json={}),
        ]
        lines = httpx.get(f"{ui}/metrics").raise_for_status().text
        assert stack.get("/healthz") == stack.get("/readyz") == {"status": "ok"}
        assert stack.end() == (0, "")

    assert all("running spans are not tracked" in text for text in refusals)
    assert all(e.status_code == 501 and "--receive-only" in e.text for e in rejected)
    assert 'task="clickhouse_probe"' in lines
    for absent in ("clickhouse_views", "incident", "traces_span_metrics_calls_total{"):
        assert absent not in lines
    for table in ("otel_traces", "otel_logs", "otel_metrics_gauge"):
        assert _rows(server, f"SELECT count() FROM traces.{table}") == [(1,)]
    assert not _rows(server, "SHOW TABLES FROM traces LIKE 'zerostate%'")
    assert not list(tmp_path.glob("data/*.db"))


def test_receiver_requires_clickhouse(tmp_path, monkeypatch):
    monkeypatch.setenv(VARIABLE, "1")

    code, errors = run_stack(tmp_path, *FREE_PORTS)

    assert code
    assert "--receive-only requires --store" in errors


def test_receiver_refuses_what_needs_all_spans(server, tmp_path, monkeypatch):
    monkeypatch.setenv(VARIABLE, "1")
    config = tmp_path / "config.yaml"
    config.write_text("""
receivers: {otlp: {protocols: {http: }}}
processors: {tail_sampling: {policies: [{name: all, type: always_sample}]}}
connectors: {span_metrics: }
exporters: {zerostate: }
extensions: {remote_sampling: {http: {endpoint: "127.0.0.1:0"}}}
service:
  extensions: [remote_sampling]
  pipelines:
    traces: {receivers: [otlp], processors: [tail_sampling], exporters: [zerostate]}
    traces/all: {receivers: [otlp], exporters: [span_metrics]}
""")

    _, of_rules = run_stack(tmp_path / "data", *FREE_PORTS, "--alerts", config)
    code, errors = run_stack(tmp_path / "data", *FREE_PORTS, "--config", config)

    assert code
    assert "--receive-only cannot be used with --alerts" in of_rules
    for name in ("tail_sampling", "span_metrics", "remote_sampling"):
        assert f"{name}: cannot be used with --receive-only" in errors


class _Traffic:
    """Exports that move on to the next receiver after a failure, as a load balancer would."""

    def __init__(self, receivers):
        self._receivers = receivers
        self._numbers = count(1)
        self._lock = threading.Lock()
        self.acknowledged = set()
        self.failures = 0
        self.stopped = threading.Event()

    def send(self, time_s, **fields):
        with self._lock:
            numbers = [next(self._numbers) for _ in range(SPANS_PER_S)]
        body, first = _spans(time_s, numbers, **fields), numbers[0] // SPANS_PER_S
        for attempt in range(len(self._receivers)):
            receiver = self._receivers[(first + attempt) % len(self._receivers)]
            with suppress(httpx.TransportError):
                _export(receiver, "traces", body)
                self.acknowledged.update(numbers)
                return
            self.failures += 1
        raise AssertionError("no receiver accepted the export")

    def send_outage(self, first_s):
        for time_s in count(first_s):
            if self.stopped.wait(time_s + 1 - time.time()):
                return
            self.send(time_s, status={"code": 2})


def _notified_incidents(chat):
    return [body for _, body in chat.requests if "ZeroStateIncident" in body]


def _evaluated_s(stack):
    evaluator = stack.get("/healthz")["incidentEvaluator"]
    return int(evaluator["lastSuccessUnixNano"]) / 1e9


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_killed_receiver_loses_no_span_and_outage_is_notified_once(server, tmp_path):
    with ExitStack() as opened:
        chat = opened.enter_context(chat_server())
        (rules := tmp_path / "alerts.yaml").write_text(f"webhook: {chat.url}\n")
        receivers = [opened.enter_context(_receiver(tmp_path / n)) for n in "abc"]
        stack = opened.enter_context(StackProcess(tmp_path / "d", "--alerts", rules))
        traffic = _Traffic(receivers)
        pool = opened.enter_context(ThreadPoolExecutor(12))
        opened.callback(traffic.stopped.set)

        fault_s = int(time.time())
        outage = pool.submit(traffic.send_outage, fault_s)
        healthy = [pool.submit(traffic.send, s) for s in range(fault_s - 600, fault_s)]
        # Each receiver has exports in flight at this point.
        healthy[300].result()
        receivers[0].kill()
        for export in healthy:
            export.result()
        chat.wait_for("ZeroStateIncident", timeout_s=300)
        notified_s = time.time()
        wait_until(lambda: _evaluated_s(stack) > notified_s + 60, timeout_s=180)
        traffic.stopped.set()
        outage.result()

        stored = _rows(server, "SELECT DISTINCT TraceId FROM traces.otel_traces")
        assert {int(trace_id, 16) for (trace_id,) in stored} == traffic.acknowledged
        assert traffic.failures
        assert len(_notified_incidents(chat)) == 1
        assert len(_rows(server, f"SELECT DISTINCT Holder FROM traces.{LEASES}")) == 1


def test_deletion_names_the_exporters_of_a_receiver(server, tmp_path, capsys):
    config = tmp_path / "config.yaml"
    config.write_text(f"""
        receivers: {{otlp: }}
        exporters: {{zerostate: , file: {{path: "{tmp_path / "copy.jsonl"}"}}}}
        service:
          pipelines:
            traces: {{receivers: [otlp], exporters: [zerostate, file]}}
    """)
    forwarding = os.environ | {VARIABLE: "1", "ZEROSTATE_CONFIG": str(config)}

    with StackProcess(tmp_path / "evaluator") as stack:
        delete = ["trace", "delete", "{}", "--yes", "--url", stack.ready["ui"]]
        assert main(delete) == 0
        with StackProcess(tmp_path / "receiver", env=forwarding):
            wait_until(lambda: main(delete) == 3, 30)

    assert "--receive-only" in capsys.readouterr().err
