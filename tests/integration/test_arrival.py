"""A stack masks secrets and survives bad items, before it stores or forwards a request."""

import base64
import json

import grpc
import httpx
import pytest
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceResponse,
)
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceResponse,
)
from opentelemetry.proto.logs.v1.logs_pb2 import LogRecord
from opentelemetry.proto.trace.v1.trace_pb2 import Span

from kit.export.secret_samples import BODY
from kit.processes.stack import StackProcess
from kit.stack.raw_requests import (
    attributes,
    logs,
    metrics,
    nested_attribute,
    request_of,
    traces,
)
from kit.stack.running import heartbeat, logs_request
from kit.stack.spans import of_service, span
from zerostate.stack.otlp.wire_fields import delimited_field

pytestmark = pytest.mark.e2e

EXPORT = "/opentelemetry.proto.collector.trace.v1.TraceService/Export"
MESSAGE = f"cannot reach postgres://shop:{BODY}@db"
MASKED = "cannot reach postgres://shop:[redacted]@db"
TRUNCATED = "[truncated: nested deeper than 30 levels]"


def post(stack, signal, body):
    is_json = isinstance(body, str)
    kind = "application/json" if is_json else "application/x-protobuf"
    url = f"{stack.ready['otlp_http']}/v1/{signal}"
    return httpx.post(url, content=body, headers={"content-type": kind})


def trace_text(stack, trace_id):
    return json.dumps(stack.get(f"/api/v3/traces/{trace_id.hex()}"))


def json_span(trace_id, number, **fields):
    ids = {"traceId": trace_id.hex(), "spanId": f"{number:016x}"}
    return ids | {"name": f"span {number}", "startTimeUnixNano": "1"} | fields


def json_request(kind, items):
    member = "spans" if kind == "Spans" else "logRecords"
    return json.dumps({f"resource{kind}": [{f"scope{kind}": [{member: items}]}]})


def forwarding_config(directory, exporters):
    pipeline = {"receivers": ["otlp"], "exporters": exporters}
    available = {"zerostate": None, "file": {"path": str(directory / "forwarded")}}
    config = {
        "receivers": {"otlp": None},
        "exporters": {name: available[name] for name in exporters},
        "service": {
            "pipelines": dict.fromkeys(("traces", "logs", "metrics"), pipeline)
        },
    }
    (directory / "config.json").write_text(json.dumps(config))
    return "--config", str(directory / "config.json")


@pytest.fixture(scope="module")
def stack(tmp_path_factory):
    with StackProcess(tmp_path_factory.mktemp("data")) as process:
        yield process


@pytest.mark.threat("recorded-secrets")
def test_no_file_has_a_secret_of_any_signal_or_encoding(tmp_path):
    note = attributes({"note": MESSAGE})
    large = [{"trace_id": b"l" * 16, "name": "x" * 70_000, "attributes": note}]
    ids = {"traceId": "7a" * 16, "id": "01" * 8}
    zipkin = [ids | {"timestamp": 1, "tags": {"note": MESSAGE}}]
    lenient = json_span(b"k" * 16, 1, kind="SPAN_KIND_SERVER", name=MESSAGE)
    upload = json_request("Spans", [json_span(b"u" * 16, 1, name=MESSAGE)])
    record = {"body": {"stringValue": MESSAGE}}
    config = forwarding_config(tmp_path, ["zerostate", "file"])

    with StackProcess(tmp_path / "data", *config) as stack:
        responses = [
            post(stack, "traces", traces({"attributes": note})),
            post(stack, "traces", traces(*large)),
            post(stack, "traces", json_request("Spans", [lenient])),
            post(stack, "logs", logs({"attributes": note})),
            post(stack, "logs", json_request("Logs", [record])),
            post(stack, "metrics", metrics({"attributes": note, "as_int": 1})),
            httpx.post(f"{stack.ready['otlp_http']}/api/v2/spans", json=zipkin),
            httpx.post(
                f"{stack.ready['ui']}/api/zs/import",
                content=upload,
                headers={"content-type": "application/octet-stream"},
            ),
        ]
        address = stack.ready["otlp_grpc"].removeprefix("http://")
        with grpc.insecure_channel(address) as channel:
            channel.unary_unary(EXPORT)(
                traces({"trace_id": b"g" * 16, "name": MESSAGE})
            )

        assert [each.text for each in responses if not each.is_success] == []
        for letter in b"tlkzug":
            assert MASKED in trace_text(stack, bytes([letter]) * 16)
        files = [path for path in tmp_path.rglob("*") if path.is_file()]
        assert not [path for path in files if BODY.encode() in path.read_bytes()]
        stack.end()

    forwarded = (tmp_path / "forwarded").read_text()
    assert (forwarded.count(MASKED), forwarded.count(BODY)) == (9, 0)


@pytest.mark.parametrize("as_json", [False, True])
def test_running_span_is_masked(tmp_path, as_json):
    record = heartbeat(of_service("shop", span(1, 1, MESSAGE)), as_json=as_json)

    with StackProcess(tmp_path) as stack:
        post(stack, "logs", logs_request(record)).raise_for_status()

        assert [each["name"] for each in stack.get("/api/zs/running")["spans"]] == [
            MASKED
        ]


def test_heartbeat_is_taken_from_a_request_that_needs_repair(tmp_path):
    record = heartbeat(of_service("shop", span(1, 1, MESSAGE)))
    deep, malformed = delimited_field(0x32, nested_attribute(200)), b"\x32\x7f"

    with StackProcess(tmp_path) as stack:
        body = logs_request(record) + request_of([deep, malformed])
        response = ExportLogsServiceResponse.FromString(
            post(stack, "logs", body).content
        )

        assert [each["name"] for each in stack.get("/api/zs/running")["spans"]] == [
            MASKED
        ]
        [stored] = stack.get("/api/zs/logs")["logs"]
    assert TRUNCATED in json.dumps(stored)
    assert response.partial_success.rejected_log_records == 1


def test_forwarded_heartbeat_is_masked(tmp_path):
    record = heartbeat(of_service("shop", span(1, 1, MESSAGE)))

    with StackProcess(
        tmp_path / "data", *forwarding_config(tmp_path, ["file"])
    ) as stack:
        post(stack, "logs", logs_request(record)).raise_for_status()
        stack.end()

    [group] = json.loads((tmp_path / "forwarded").read_text())["resourceLogs"]
    body = group["scopeLogs"][0]["logRecords"][0]["body"]["stringValue"]
    assert MASKED.encode() in base64.b64decode(body)


@pytest.mark.parametrize("depth", [33, 5000])
def test_deep_protobuf_value_is_truncated(stack, depth):
    trace_id = depth.to_bytes(16)
    first, second = (
        Span(trace_id=trace_id, span_id=bytes([n]) * 8, name=f"span {n}")
        for n in (1, 2)
    )
    deep = nested_attribute(depth)
    spans = [
        first.SerializeToString() + delimited_field(0x4A, deep),
        second.SerializeToString(),
    ]
    record = LogRecord(event_name=f"deep {depth}").SerializeToString()

    post(stack, "traces", request_of(spans)).raise_for_status()
    response = post(stack, "logs", request_of([delimited_field(0x32, deep) + record]))

    assert (response.status_code, response.content) == (200, b"")
    stored = trace_text(stack, trace_id)
    assert all(text in stored for text in ("span 1", "span 2", TRUNCATED))
    assert TRUNCATED in json.dumps(stack.get("/api/zs/logs")["logs"][0])


@pytest.mark.parametrize("depth", [31, 5000])
def test_deep_json_value_is_truncated(stack, depth):
    trace_id = (depth + 1).to_bytes(16)
    value = '{"arrayValue": {"values": [' * depth + "]}}" * depth
    deep = json_span(trace_id, 1, attributes=[{"key": "deep", "value": "VALUE"}])
    body = json_request("Spans", [deep, json_span(trace_id, 2)])

    post(stack, "traces", body.replace('"VALUE"', value)).raise_for_status()

    stored = trace_text(stack, trace_id)
    assert all(text in stored for text in ("span 1", "span 2", TRUNCATED))


def test_malformed_protobuf_span_is_rejected_alone(stack):
    good = Span(trace_id=b"m" * 16, span_id=b"1" * 8, name=MESSAGE).SerializeToString()

    response = post(stack, "traces", request_of([good[:-1], good]))

    result = ExportTraceServiceResponse.FromString(response.content).partial_success
    assert (result.rejected_spans, result.error_message) == (1, "invalid protobuf")
    assert MASKED in trace_text(stack, b"m" * 16)


@pytest.mark.parametrize(
    ("signal", "kind", "count"),
    [("traces", "Spans", "rejectedSpans"), ("logs", "Logs", "rejectedLogRecords")],
)
def test_malformed_json_item_is_rejected_alone(stack, signal, kind, count):
    bad = [{"key": "n", "value": {"intValue": "many"}}]
    good = json_span(b"j" * 16, 2, body={"stringValue": "span 2"})
    body = json_request(kind, [json_span(b"j" * 16, 1, attributes=bad), good])

    result = post(stack, signal, body).json()["partialSuccess"]

    assert result == {count: "1", "errorMessage": "intValue: expected an integer"}
    path = "/api/zs/logs" if signal == "logs" else f"/api/v3/traces/{'6a' * 16}"
    assert "span 2" in json.dumps(stack.get(path))
