import asyncio
from contextlib import aclosing
from dataclasses import replace

import httpx
import pytest
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
)
from opentelemetry.proto.logs.v1.logs_pb2 import LogRecord
from starlette.applications import Starlette

from kit.stack import alerts
from kit.stack.client import AppClient
from kit.stack.memory_store import MemoryStore
from kit.stack.running import heartbeat, logs_request, pending
from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span, trace_id
from zerostate.cli.query import QueryClient
from zerostate.cli.trace.running import fetch_running, running_lines
from zerostate.cli.tree import render_tree
from zerostate.errors import TraceNotFoundError
from zerostate.stack.api.native.alerts import AlertsApi
from zerostate.stack.api.routes import query_routes
from zerostate.stack.pipelines import DEFAULT, read_configuration
from zerostate.stack.pipelines.running_processors import RunningProcessors
from zerostate.stack.running import (
    Maintenance,
    RunningIntake,
    RunningSpans,
    maintenance,
    table,
)
from zerostate.stack.store import DurableStore
from zerostate.stack.store.queries import outlines
from zerostate.telemetry.running_spans import heartbeats
from zerostate.testing import FakeClock

TRACE = trace_id(1).hex()
ROOT = span(1, 1, "GET /report", duration_ms=3000)
QUERY = span(1, 2, "SELECT", parent=1, start_ms=1000, duration_ms=2000)


class Stack:
    def __init__(self, directory, configuration=DEFAULT, clock=None):
        self.directory = directory
        self.clock = clock or FakeClock()
        self.store = MemoryStore()
        self.configuration = configuration
        self.start()

    def start(self):
        self.running = RunningSpans(self.clock)
        self.maintenance = Maintenance(
            self.running, self.store.reader, self.directory, keep_s=7200
        )
        processors = RunningProcessors(self.configuration.pipelines, "otlp")
        self.intake = RunningIntake(self.running, self.store, processors.process)
        self.app = Starlette(
            routes=query_routes(self.store.reader, self.clock, running=self.running)
        )

    def logs(self, *records):
        return asyncio.run(self.intake.take_heartbeats(logs_request(*records)))

    def beat(self, *spans, event="heartbeat"):
        self.logs(heartbeat(of_service("orders", *spans), event))

    def export(self, *spans):
        body = batch(of_service("orders", *spans)).payload
        return asyncio.run(self.intake.write_protobuf(body))

    def wait(self, seconds):
        self.clock.advance(seconds)
        asyncio.run(self.maintenance.sweep())

    def get(self, path, **params):
        return AppClient(self.app).get(path, params=params)

    def listed(self, **params):
        spans = self.get("/api/zs/running", **params).json()["spans"]
        return [(row["name"], row["elapsedSeconds"]) for row in spans]

    def cli(self, query):
        async def run():
            transport = httpx.ASGITransport(app=self.app)
            url = "http://127.0.0.1"
            async with httpx.AsyncClient(transport=transport, base_url=url) as client:
                return await query(QueryClient(client, url))

        return asyncio.run(run())


@pytest.fixture
def stack(tmp_path):
    return Stack(tmp_path)


def test_list_is_longest_first_and_elapsed_time_grows(stack):
    stack.beat(QUERY, ROOT)
    stack.wait(4)
    assert stack.listed() == [("GET /report", 7), ("SELECT", 6)]
    assert stack.listed(minDuration="6.5s") == [("GET /report", 7)]
    assert stack.listed(service="other") == []
    assert stack.get("/api/zs/running", state="x").status_code == 400
    listing = stack.cli(
        lambda query: fetch_running(
            query, is_abandoned=False, service="", min_duration="1s", limit=1
        )
    )
    _, row, summary = running_lines(listing, is_abandoned=False)
    assert row.startswith(TRACE)
    assert summary == "2 running spans, 0 abandoned; showing 1"


def test_list_filters_by_namespace_and_environment(stack):
    resource = (("service.namespace", "eu"), ("deployment.environment.name", "prod"))
    stack.logs(heartbeat(of_service("orders", ROOT, resource=resource)))
    stack.beat(QUERY)

    assert stack.listed(environment="prod") == [("GET /report", 3)]
    assert stack.listed(service="eu/orders") == [("GET /report", 3)]
    assert stack.listed(service="us/orders") == []


def test_trace_of_only_running_spans_opens_but_is_not_searchable(stack):
    stack.beat(ROOT, QUERY)
    outline = stack.get(f"/api/zs/traces/{TRACE[:31]}/outline").json()
    assert outline["states"] == {"0": "running", "1": "running"}
    assert outline["parent"] == [-1, 0]
    for path in ("critical-path", f"spans/{QUERY.span_id.hex()}"):
        assert stack.get(f"/api/zs/traces/{TRACE}/{path}").status_code == 200
    mentions = stack.get(f"/api/zs/traces/{TRACE}/mentions", text="select").json()
    assert mentions["spanIds"] == QUERY.span_id.hex()
    trace = stack.cli(lambda query: query.trace(TRACE, with_running=True))
    assert [line.split()[-1] for line, _ in render_tree(trace)] == ["RUNNING"] * 2
    with pytest.raises(TraceNotFoundError):
        stack.cli(lambda query: query.trace(TRACE))
    assert stack.get("/api/v3/services").json() == {"services": []}


def test_finished_span_replaces_its_placeholder_for_good(stack):
    stack.beat(ROOT, QUERY)
    stack.export(replace(QUERY, name="SELECT orders"))
    outline = stack.get(f"/api/zs/traces/{TRACE}/outline").json()
    assert outline["names"] == ["GET /report", "SELECT orders"]
    assert outline["states"] == {"0": "running"}
    stack.beat(QUERY)
    assert stack.listed() == [("GET /report", 3)]


def test_span_is_abandoned_after_three_missed_heartbeats_unless_stored(stack):
    stack.beat(ROOT, QUERY)
    stack.export(QUERY)
    stack.wait(14)
    assert stack.listed() == [("GET /report", 17)]
    stack.wait(1)
    assert (stack.listed(), stack.listed(state="abandoned")) == (
        [],
        [("GET /report", 3)],
    )
    stack.beat(replace(ROOT, end_ns=T0_NS + 18_000 * MS_NS))
    assert stack.listed() == [("GET /report", 18)]


def test_finished_span_of_a_trace_with_too_many_spans_is_not_abandoned(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(outlines, "MAX_OUTLINES", 1)
    clock = FakeClock()
    running = RunningSpans(clock)

    async def run():
        async with aclosing(DurableStore.open(tmp_path / "data")) as store:
            processors = RunningProcessors(DEFAULT.pipelines, "otlp")
            intake = RunningIntake(running, store, processors.process)
            reported = heartbeat(of_service("orders", ROOT), "heartbeat")
            await intake.take_heartbeats(logs_request(reported))
            await store.write(batch(of_service("orders", ROOT, QUERY)))
            assert len(list(running)) == 1
            clock.advance(14)
            await Maintenance(running, store.reader, tmp_path, keep_s=7200).sweep()

    asyncio.run(run())

    assert list(running) == []


def test_stop_event_keeps_the_span_in_its_trace_until_it_expires(stack):
    stack.beat(ROOT)
    stack.beat(ROOT, event="stop")
    stack.beat(ROOT)
    stack.wait(30)
    assert stack.listed() == stack.listed(state="abandoned") == []
    assert stack.get(f"/api/zs/traces/{TRACE}/outline").json()["states"] == {
        "0": "ended"
    }
    stack.wait(31)
    assert len(stack.running) == 0


def test_restart_keeps_abandoned_spans_and_gives_running_ones_a_grace_period(stack):
    stack.beat(ROOT)
    stack.wait(20)
    stack.beat(QUERY)
    stack.wait(5)
    stack.clock.advance(600)
    stack.start()
    assert stack.listed(state="abandoned") == [("GET /report", 3)]
    assert [name for name, _ in stack.listed()] == ["SELECT"]
    stack.wait(15)
    assert len(stack.listed(state="abandoned")) == 2
    stack.wait(7200)
    assert not (stack.directory / maintenance.FILE_NAME).exists()


def test_damaged_file_is_reported_and_ignored(stack, caplog):
    (stack.directory / maintenance.FILE_NAME).write_text(
        '{"version": 1, "spans": [{}]}'
    )
    stack.start()
    assert "cannot restore the running spans" in caplog.text


def test_json_heartbeat_without_an_end_is_timed_by_its_log_record(stack):
    spans = of_service("orders", replace(ROOT, end_ns=0))
    stack.logs(heartbeat(spans, as_json=True, time_ns=T0_NS + 9000 * MS_NS))
    assert stack.listed() == [("GET /report", 9)]


def test_only_heartbeats_are_removed_from_a_logs_request(stack):
    line = LogRecord(body={"string_value": "partial.event"})
    broken = heartbeat(of_service("orders", replace(ROOT, span_id=b"x")))
    rest, rejected, message = stack.logs(line, broken, heartbeat(of_service("a", ROOT)))
    [resource] = ExportLogsServiceRequest.FromString(rest).resource_logs
    assert (list(resource.scope_logs[0].log_records), rejected) == ([line], 1)
    assert "span id must be 8 bytes" in message
    assert len(stack.running) == 1


def test_probe_of_the_library_is_recognised(stack):
    assert stack.intake.may_have_heartbeats(heartbeats.PROBE)
    response = asyncio.run(stack.intake.take_heartbeats(heartbeats.PROBE))
    assert response == (None, 0, heartbeats.PROBE_RESPONSE)


def test_pending_span_is_never_stored_and_ends_with_the_real_span(stack):
    done = span(1, 3, "done", parent=1, attributes=(("logfire.msg", "done"),))
    assert stack.export(pending(ROOT), pending(QUERY), done).span_count == 1
    stack.wait(60)
    assert stack.listed() == [("GET /report", 60), ("SELECT", 60)]
    outline = stack.get(f"/api/zs/traces/{TRACE}/outline").json()
    assert outline["parent"] == [-1, 0, 0]
    stack.export(replace(QUERY, attributes=done.attributes))
    assert stack.listed() == [("GET /report", 60)]
    stack.wait(3600)
    assert stack.listed(state="abandoned") == [("GET /report", 0)]
    assert len(asyncio.run(stack.store.reader.outlines(trace_id(1)))) == 2


def test_processors_of_the_traces_pipeline_apply(tmp_path):
    file = tmp_path / "config.yaml"
    file.write_text(
        """
receivers: {otlp: }
processors:
  redaction: {allow_all_keys: true, blocked_values: ["4111[0-9]+"]}
  filter: {traces: {span: ['name == "SELECT"']}}
exporters: {zerostate: }
service:
  pipelines:
    traces: {receivers: [otlp], processors: [redaction, filter], exporters: [zerostate]}
"""
    )
    stack = Stack(tmp_path, read_configuration(file))
    stack.beat(replace(ROOT, attributes=(("card", "4111111111111111"),)), QUERY)
    [entry] = stack.running
    assert dict(entry.row(0).span.attributes)["card"] == "****"
    assert b"4111" not in entry.payload


def test_full_table_evicts_abandoned_spans_and_otherwise_drops(stack, monkeypatch):
    monkeypatch.setattr(table, "MAX_SPANS", 2)
    stack.beat(ROOT, QUERY, span(2, 1, "third"))
    assert (len(stack.running), stack.running.dropped) == (2, 1)
    stack.wait(15)
    stack.beat(span(2, 1, "third"))
    assert [name for name, _ in stack.listed()] == ["third"]
    assert len(stack.running) == 2


RULES = """
groups:
  - name: tests
    interval: 1s
    rules:
      - alert: Hanging
        spans: running
        expr: "{ duration > 10s } | count_over_time() by (name) > 0"
      - alert: Died
        spans: abandoned
        range: 1m
        expr: "{ } | count_over_time() by (name) > 0"
"""


def test_alerts_fire_on_running_and_on_abandoned_spans(tmp_path):
    alerting = alerts.Stack(tmp_path, RULES)
    stack = Stack(tmp_path, clock=alerting.clock)
    alerting.crash()
    alerting.start(running=stack.running)

    def firing(after_s):
        stack.wait(after_s)
        alerting.evaluate()
        return [
            (alert.labels["alertname"], alert.labels["name"])
            for by_series in alerting.alerting.state_store.alerts.values()
            for alert in by_series.values()
            if alert.state == "firing"
        ]

    stack.wait(100)
    stack.beat(ROOT)
    assert firing(5) == []
    assert firing(5) == [("Hanging", "GET /report")]
    assert firing(5) == [("Died", "GET /report")]
    assert firing(61) == []
    api = AlertsApi(alerting.alerting, stack.store.reader, lambda: 0, stack.clock)
    client = AppClient(Starlette(routes=api.routes()))
    checked = client.post("/api/zs/alerts/check", content=RULES).json()["rules"]
    assert [(rule["spans"], rule["fired"]) for rule in checked] == [
        ("running", []),
        ("abandoned", []),
    ]
    alerting.close()


def test_invalid_utf8_does_not_turn_reports_into_stored_data(tmp_path):
    def damaged(body):
        return body.replace(b"caf?", b"caf\xe9")

    stack = Stack(tmp_path)
    record = LogRecord(body={"string_value": "caf?"})
    body = damaged(logs_request(heartbeat(of_service("orders", ROOT)), record))
    rest, _, _ = asyncio.run(stack.intake.take_heartbeats(body))
    assert rest == logs_request(LogRecord(body={"string_value": "caf\ufffd"}))
    announced = pending(replace(QUERY, name="caf?"))
    body = damaged(batch(of_service("orders", announced)).payload)
    assert asyncio.run(stack.intake.write_protobuf(body)).span_count == 0
    assert {name for name, _ in stack.listed()} == {"GET /report", "caf\ufffd"}
