"""Redaction keeps a secret in any string field out of all files, responses and logs."""

import base64
import json
import time

import grpc
import httpx
import pytest
from google.protobuf.json_format import MessageToDict
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
)
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
)

from kit.closed_port import UNREACHABLE_ADDRESS
from kit.export.receiver import Receiver
from kit.processes.held_ports import held_ports
from kit.processes.stack import StackProcess
from zerostate.stack.otlp import ValueMap
from zerostate.stack.otlp.protobuf_encode import encode_attributes, encode_value

MARKER = "Zq7secretXw9"
VALUE = (MARKER, MARKER.encode(), ValueMap(((MARKER, (f"a {MARKER} b",)),)))
ATTRIBUTES = (("service.name", MARKER), (MARKER, 1), ("nested", VALUE))
UNKNOWN_FIELD = b"\xfa\x07\x0c" + MARKER.encode()
SERVICES = {"traces": "trace.v1.TraceService", "logs": "logs.v1.LogsService"}


def fill(message, number: int):
    """Put the marker into every string field of the schema."""
    message.MergeFromString(UNKNOWN_FIELD)
    for field in message.DESCRIPTOR.fields:
        value = getattr(message, field.name)
        if field.name == "attributes":
            value.extend(encode_attributes(ATTRIBUTES))
        elif field.name == "body":
            value.CopyFrom(encode_value(VALUE if number % 2 else MARKER))
        elif field.name in {"trace_id", "span_id"}:
            size = 16 if field.name == "trace_id" else 8
            setattr(message, field.name, bytes([number]) * size)
        elif field.name.endswith("time_unix_nano"):
            setattr(message, field.name, time.time_ns())
        elif field.message_type:
            fill(value.add() if field.is_repeated else value, number)
        elif field.type == field.TYPE_STRING and field.is_repeated:
            value.append(MARKER)
        elif field.type == field.TYPE_STRING:
            setattr(message, field.name, MARKER)
    return message


def as_json(message, number: int) -> str:
    text = json.dumps(MessageToDict(message))
    for size in (16, 8):
        raw = bytes([number]) * size
        text = text.replace(base64.b64encode(raw).decode(), raw.hex())
    return text


def has_marker(data: bytes) -> bool:
    return MARKER.encode() in data or base64.b64encode(MARKER.encode()) in data


def configuration(
    directory, processors: list[str], sink: str, sampling_port: int
) -> dict:
    exporters = ["zerostate", "file", "otlp_http/down", "otlp_http/up"]

    def pipeline(*names: str, to=("zerostate",)) -> dict:
        return {"receivers": ["otlp"], "processors": names, "exporters": to}

    return {
        "receivers": {"otlp": None},
        "extensions": {
            "remote_sampling": {"http": {"endpoint": f"127.0.0.1:{sampling_port}"}}
        },
        "processors": {
            "redaction": {
                "allow_all_keys": True,
                "blocked_values": ["Zq7[[:alpha:]]+9"],
                "summary": "debug",
            },
            "filter": {"trace_conditions": ["true"]},
            "tail_sampling": {
                "decision_wait": "1h",
                "policies": [{"name": "all", "type": "always_sample"}],
            },
        },
        "exporters": {
            "zerostate": None,
            "file": {"path": str(directory / "export.json")},
            "otlp_http/down": {"endpoint": f"http://{UNREACHABLE_ADDRESS}"},
            "otlp_http/up": {"endpoint": sink, "sending_queue": {"enabled": False}},
        },
        "service": {
            "extensions": ["remote_sampling"],
            "pipelines": {
                "traces": pipeline(*processors, to=exporters),
                "traces/spooled": pipeline(*processors, "tail_sampling"),
                "traces/dropped": pipeline("filter", *processors),
                "logs": pipeline(*processors, to=exporters),
            },
        },
    }


def send_everything(stack: StackProcess, client: httpx.Client) -> None:
    target = stack.ready["otlp_grpc"].removeprefix("http://")
    for signal, kind in (
        ("traces", ExportTraceServiceRequest),
        ("logs", ExportLogsServiceRequest),
    ):
        url = f"{stack.ready['otlp_http']}/v1/{signal}"
        for content_type, body in (
            ("application/x-protobuf", fill(kind(), 1).SerializeToString()),
            ("application/json", as_json(fill(kind(), 2), 2)),
        ):
            client.post(
                url, content=body, headers={"Content-Type": content_type}
            ).raise_for_status()
        with grpc.insecure_channel(target) as channel:
            method = f"/opentelemetry.proto.collector.{SERVICES[signal]}/Export"
            # Invalid UTF-8 takes the decoder's repair path.
            body = fill(kind(), 3).SerializeToString().replace(b"nested", b"neste\xff")
            channel.unary_unary(method)(body, timeout=30)
    client.post(
        f"{stack.ready['ui']}/api/zs/import",
        content=as_json(fill(ExportTraceServiceRequest(), 4), 4),
        headers={"Content-Type": "application/json"},
    ).raise_for_status()


@pytest.mark.slow
@pytest.mark.parametrize("is_redacted", [True, False])
def test_marker_appears_only_without_redaction(tmp_path, is_redacted) -> None:
    data, path = tmp_path / "data", tmp_path / "c.yaml"
    with (
        Receiver() as sink,
        held_ports(1) as [port],
        httpx.Client(timeout=30) as client,
    ):
        processors = ["redaction"] if is_redacted else []
        file = configuration(
            tmp_path, processors, f"http://127.0.0.1:{sink.port}", port
        )
        path.write_text(json.dumps(file))
        with StackProcess(data, "--config", str(path)) as stack:
            send_everything(stack, client)
            assert len(stack.get("/api/zs/logs")["logs"]) == 3
            routes = [
                f"/api/v3/traces/{f'{number:02x}' * 16}" for number in (1, 2, 3, 4)
            ]
            routes += ["/api/zs/logs", "/api/zs/logs/services", "/api/zs/dropped-spans"]
            routes += ["/api/services", "/metrics"]
            urls = [stack.ready["ui"] + route for route in routes]
            urls.append(f"http://127.0.0.1:{port}/sampling?service={MARKER}")
            outputs = {url: client.get(url).raise_for_status().content for url in urls}
            outputs |= {
                f"sent {n}": sent.payload for n, sent in enumerate(sink.requests)
            }
            files = {
                str(file.relative_to(tmp_path)): file.read_bytes()
                for file in tmp_path.rglob("*")
                if file.is_file()
            }
    assert [sent.path for sent in sink.requests].count("/v1/logs") == 3
    leaks = {name for name, content in (outputs | files).items() if has_marker(content)}
    if is_redacted:
        assert leaks == set()
    else:
        # The control run proves that each location is inspected.
        assert leaks >= {name for name in outputs if not name.endswith("/metrics")}
        for part in (
            "export.json",
            "tail_sampling",
            "/exporter ",
            "logs exporter",
            "data/catalog.db",
            "data/logs/catalog.db",
        ):
            assert any(part in name for name in leaks), part
