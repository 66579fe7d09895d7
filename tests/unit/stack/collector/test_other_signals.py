"""Storage of OTLP logs, and counting of discarded metrics."""

import json

import pytest
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
    ExportLogsServiceResponse,
)
from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import (
    ExportMetricsServiceRequest,
    ExportMetricsServiceResponse,
)

from kit.stack.client import AppClient
from kit.stack.logs import log_request, text_record
from kit.stack.memory_store import MemoryStore
from kit.stack.stores import with_store
from zerostate.errors import StoreUnavailableError
from zerostate.stack.collector import Ingest, Ledger, OtherSignals, otlp_http_app
from zerostate.stack.otlp import OTHER_SIGNALS
from zerostate.stack.store import LogQuery

_PROTOBUF = {"content-type": "application/x-protobuf"}
_JSON = {"content-type": "application/json"}


def _resource(service):
    attribute = {"key": "service.name", "value": {"stringValue": service}}
    return {"attributes": [attribute]}


def _metrics(service):
    points = [{"asInt": "1"}, {"asInt": "2"}]
    metrics = [
        {"name": "requests", "sum": {"dataPoints": points}},
        {"name": "duration", "histogram": {"dataPoints": [{"count": "1"}]}},
        {"name": "nothing"},
    ]
    group = {"resource": _resource(service), "scopeMetrics": [{"metrics": metrics}]}
    return {"resourceMetrics": [group]}


def _logs(service):
    records = [{"body": {"stringValue": "hello"}, "traceId": "0a" * 16}] * 3
    group = {"resource": _resource(service), "scopeLogs": [{"logRecords": records}]}
    return {"resourceLogs": [group]}


def _metrics_in_protobuf(service):
    request = ExportMetricsServiceRequest()
    group = request.resource_metrics.add()
    group.resource.attributes.add(key="service.name").value.string_value = service
    metrics = group.scope_metrics.add().metrics
    metrics.add(name="memory").gauge.data_points.add()
    summary = metrics.add(name="latency").summary
    summary.data_points.add()
    summary.data_points.add()
    return request.SerializeToString()


def _logs_in_protobuf(service):
    request = ExportLogsServiceRequest()
    group = request.resource_logs.add()
    group.resource.attributes.add(key="service.name").value.string_value = service
    records = group.scope_logs.add().log_records
    for _ in range(3):
        records.add()
    return request.SerializeToString()


@pytest.fixture
def ledger():
    return Ledger()


@pytest.fixture
def client(ledger):
    return AppClient(otlp_http_app(Ingest(MemoryStore(), ledger)))


@pytest.mark.parametrize("signal", ["metrics", "logs"])
def test_unstored_signal_is_reported_once_per_service(client, ledger, caplog, signal):
    make = {"metrics": _metrics, "logs": _logs}[signal]

    def post(service):
        body = json.dumps(make(service)).encode()
        return client.post(f"/v1/{signal}", content=body, headers=_JSON)

    first, second, other = post("shop"), post("shop"), post("bank")

    assert {response.status_code for response in (first, second, other)} == {200}
    partial = first.json()["partialSuccess"]
    items = {"metrics": "DataPoints", "logs": "LogRecords"}[signal]
    assert partial[f"rejected{items}"] == "3"
    assert f"{signal} are not stored by this server" in partial["errorMessage"]
    assert second.json() == {}
    assert other.json() == first.json()
    assert ledger.unstored_items == {signal: 9}
    assert ledger.to_json()["unstoredItems"] == {signal: 9}
    assert [record.getMessage().partition(",")[0] for record in caplog.records] == [
        f"service shop exports {signal}",
        f"service bank exports {signal}",
    ]
    advice = "add a logs pipeline with the zerostate exporter"
    assert (advice in caplog.text) == (signal == "logs")


def test_protobuf_request_gets_protobuf_response(client):
    metrics = client.post(
        "/v1/metrics", content=_metrics_in_protobuf("shop"), headers=_PROTOBUF
    )
    logs, again = (
        client.post("/v1/logs", content=_logs_in_protobuf("shop"), headers=_PROTOBUF)
        for _ in range(2)
    )

    partial = ExportMetricsServiceResponse.FromString(metrics.content).partial_success
    assert partial.rejected_data_points == 3
    partial = ExportLogsServiceResponse.FromString(logs.content).partial_success
    assert partial.rejected_log_records == 3
    assert (again.status_code, again.content) == (200, b"")


@pytest.mark.parametrize(
    ("body", "headers"),
    [(b"\xff\xff", _PROTOBUF), (b"{", _JSON), (b"[" * 99_999, _JSON), (b"\xff", _JSON)],
    ids=["protobuf", "truncated", "nested", "invalid utf-8"],
)
def test_malformed_log_request_is_rejected(client, ledger, body, headers):
    response = client.post("/v1/logs", content=body, headers=headers)

    assert response.status_code == 400
    assert (
        b"cannot decode the request body as ExportLogsServiceRequest"
        in response.content
    )
    assert ledger.refused_requests == {"malformed": 1}


def test_log_records_are_stored_and_counted_in_both_encodings(tmp_path):
    (logs,) = [signal for signal in OTHER_SIGNALS if signal.name == "logs"]
    ledger = Ledger()
    record = {
        "timeUnixNano": "5",
        "severityNumber": "SEVERITY_NUMBER_WARN",
        "body": {"kvlistValue": {"values": [{"key": "a", "value": {"intValue": 1}}]}},
        "traceId": "0A" * 16,
        "span_id": "not an id",
    }
    untimed = {"body": {"stringValue": "now"}}
    records = [{"logRecords": [record, untimed]}]
    group = {"resource": _resource("bank"), "scopeLogs": records}

    async def work(store):
        others = OtherSignals(Ingest(store, ledger), store.logs)
        in_json = json.dumps({"resourceLogs": [group]}).encode()
        in_protobuf = log_request(text_record("héllo", 4))
        # Truncated in the middle of a character, as by a client's length limit.
        broken = in_protobuf.replace("é".encode(), b"\xc3_")
        responses = [
            await others.accept(logs, in_json, is_json=True),
            await others.accept(logs, in_protobuf, is_json=False),
            await others.accept(logs, broken, is_json=False),
            # A retry after a client timeout.
            await others.accept(logs, broken, is_json=False),
            await others.accept(logs, b'{"resourceSpans": []}', is_json=True),
        ]
        result = await store.logs.find(LogQuery())
        await store.aclose()
        with pytest.raises(StoreUnavailableError):
            await others.accept(logs, in_protobuf + in_protobuf, is_json=False)
        return responses, result.logs

    responses, result = with_store(tmp_path, work)

    assert responses[:4] == [b"{}", b"", b"", b""]
    assert b"no log records" in responses[4]
    newest, first, *others = result
    assert newest.record.body == "now"
    assert newest.record.time_ns > 10**18
    assert first.origin.service_name == "bank"
    assert (first.record.severity, first.record.span_id) == (13, b"")
    assert first.record.trace_id == b"\n" * 16
    assert first.record.body.entries == (("a", 1),)
    assert {stored.record.body for stored in others} == {"héllo", "h\ufffd_llo"}
    assert (ledger.stored_logs, ledger.unstored_items) == (4, {})
    assert ledger.refused_requests == {"store_unavailable": 1}
