"""Redaction keeps a secret in any string field out of all files, responses and logs."""

import base64
import json
import re
import time
from collections import Counter
from itertools import combinations
from signal import SIGKILL

import grpc
import httpx
import pytest
from google.protobuf.json_format import MessageToDict
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
)
from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import (
    ExportMetricsServiceRequest,
)
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
)

from kit.closed_port import UNREACHABLE_ADDRESS
from kit.export.receiver import Receiver
from kit.processes.held_ports import held_ports
from kit.processes.stack import StackProcess
from kit.stack.running import heartbeat, logs_request, pending
from kit.stack.spans import of_service, span
from zerostate.stack.otlp import ValueMap, encode_protobuf
from zerostate.stack.otlp.protobuf_encode import encode_attributes, encode_value

MARKER = "Zq7secretXw9"
VALUE = (MARKER, MARKER.encode(), ValueMap(((MARKER, (f"a {MARKER} b",)),)))
ATTRIBUTES = (("service.name", MARKER), (MARKER, 1), ("nested", VALUE))
UNKNOWN_FIELD = b"\xfa\x07\x0c" + MARKER.encode()
SERVICES = {
    "traces": "trace.v1.TraceService",
    "logs": "logs.v1.LogsService",
    "metrics": "metrics.v1.MetricsService",
}
METRIC_KINDS = ("gauge", "sum", "histogram", "exponential_histogram", "summary")


def fill(message, number: int):
    """Put the marker into every string field of the schema."""
    message.MergeFromString(UNKNOWN_FIELD)
    for field in message.DESCRIPTOR.fields:
        value = getattr(message, field.name)
        if field.name in {"attributes", "filtered_attributes", "metadata"}:
            value.extend(encode_attributes(ATTRIBUTES))
        elif field.name == "body":
            value.CopyFrom(encode_value(VALUE if number % 2 else MARKER))
        elif field.name in {"trace_id", "span_id"}:
            size = 16 if field.name == "trace_id" else 8
            setattr(message, field.name, bytes([number]) * size)
        elif field.name.endswith("time_unix_nano"):
            setattr(message, field.name, time.time_ns())
        elif field.name == "aggregation_temporality":
            message.aggregation_temporality = 2
        elif field.message_type:
            fill_nested(field, value, number)
        elif field.type == field.TYPE_STRING and field.is_repeated:
            value.append(MARKER)
        elif field.type == field.TYPE_STRING:
            setattr(message, field.name, MARKER)
    return message


def fill_nested(field, value, number: int) -> None:
    if field.name == "metrics":
        # A metric has only one kind of data.
        for kind in METRIC_KINDS:
            fill(getattr(fill(value.add(), number), kind), number)
    elif field.name not in METRIC_KINDS:
        fill(value.add() if field.is_repeated else value, number)


def as_json(message, number: int) -> str:
    text = json.dumps(MessageToDict(message))
    for size in (16, 8):
        raw = bytes([number]) * size
        text = text.replace(base64.b64encode(raw).decode(), raw.hex())
    return text


def has_marker(data: bytes) -> bool:
    """Search `data`, and the base64 text in it at every alignment."""
    runs = re.findall(rb"[A-Za-z0-9+/]{16,}", data)
    shifted = (run[skip:] for run in runs for skip in range(4))
    decoded = (base64.b64decode(run[: len(run) // 4 * 4]) for run in shifted)
    return any(MARKER.encode() in text for text in (data, *decoded))


def configuration(
    directory, processors: list[str], sink: str, sampling_port: int, stored: set[str]
) -> dict:
    forwarders = ["file", "debug", "otlp_http/down", "otlp_grpc/down"]
    forwarders += ["otlp_http/up", "otlp_http/json"]
    direct = {"endpoint": sink, "sending_queue": {"enabled": False}}

    def pipeline(signal: str, *names: str, to=("file",)) -> dict:
        exporters = [*to, *(["zerostate"] if signal in stored else [])]
        return {"receivers": ["otlp"], "processors": names, "exporters": exporters}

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
            "filter": {"trace_conditions": ['span.attributes["nested"] != nil']},
            "tail_sampling": {
                "decision_wait": "1h",
                "policies": [{"name": "all", "type": "always_sample"}],
            },
        },
        "exporters": {
            "zerostate": None,
            "file": {"path": str(directory / "export.json")},
            "otlp_http/down": {"endpoint": f"http://{UNREACHABLE_ADDRESS}"},
            "otlp_grpc/down": {"endpoint": f"http://{UNREACHABLE_ADDRESS}"},
            "otlp_http/up": direct,
            "otlp_http/json": direct | {"encoding": "json"},
            "debug": {"verbosity": "detailed"},
        },
        "service": {
            "extensions": ["remote_sampling"],
            "pipelines": {
                **{
                    name: pipeline(name, *processors, to=forwarders)
                    for name in SERVICES
                },
                "traces/spooled": pipeline("traces", *processors, "tail_sampling"),
                "traces/dropped": pipeline("traces", "filter", *processors),
            },
        },
    }


def send_everything(stack: StackProcess, client: httpx.Client) -> None:
    target = stack.ready["otlp_grpc"].removeprefix("http://")
    for signal, kind in (
        ("traces", ExportTraceServiceRequest),
        ("logs", ExportLogsServiceRequest),
        ("metrics", ExportMetricsServiceRequest),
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
    running = [span(5, n, MARKER, attributes=(("a", MARKER),)) for n in (1, 2, 3)]
    beats = [
        heartbeat(
            of_service("shop", running[n]), as_json=bool(n), time_ns=time.time_ns()
        )
        for n in (0, 1)
    ]
    for signal, body in (
        ("logs", logs_request(*beats)),
        ("traces", encode_protobuf([of_service("shop", pending(running[2]))])),
    ):
        client.post(
            f"{stack.ready['otlp_http']}/v1/{signal}",
            content=body,
            headers={"Content-Type": "application/x-protobuf"},
        ).raise_for_status()
    client.post(
        f"{stack.ready['ui']}/api/zs/import",
        content=as_json(fill(ExportTraceServiceRequest(), 4), 4),
        headers={"Content-Type": "application/json"},
    ).raise_for_status()


def routes_of(stored: set[str]) -> list[str]:
    """Return the routes whose responses have the marker unless it is redacted."""
    routes = {
        "traces": [f"/api/v3/traces/{f'{n:02x}' * 16}" for n in (1, 2, 3, 4)]
        + ["/api/services", "/api/zs/running"],
        "logs": ["/api/zs/logs", "/api/zs/logs/services"],
        "metrics": [f"/api/zs/metrics?end={int(time.time()) + 60}"],
    }
    return ["/api/zs/dropped-spans", *(r for name in stored for r in routes[name])]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("is_redacted", "stored"),
    [
        *((True, set(names)) for n in range(4) for names in combinations(SERVICES, n)),
        (False, set(SERVICES)),
        (False, {"logs"}),
    ],
    ids=lambda value: "+".join(sorted(value)) if isinstance(value, set) else None,
)
def test_marker_appears_only_without_redaction(tmp_path, is_redacted, stored) -> None:
    data, path = tmp_path / "data", tmp_path / "c.yaml"
    with (
        Receiver() as sink,
        held_ports(1) as [port],
        httpx.Client(timeout=30) as client,
    ):
        processors = ["redaction"] if is_redacted else []
        file = configuration(
            tmp_path, processors, f"http://127.0.0.1:{sink.port}", port, stored
        )
        path.write_text(json.dumps(file))
        with StackProcess(data, "--config", str(path)) as stack:
            send_everything(stack, client)
            urls = [stack.ready["ui"] + r for r in (*routes_of(stored), "/metrics")]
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
            files["server log"] = stack.end(SIGKILL)[1].encode()
    paths = Counter(sent.path for sent in sink.requests)
    # Heartbeats are forwarded only if traces are not stored.
    assert paths["/v1/logs"] == 2 * (3 if "traces" in stored else 4)
    assert paths["/v1/metrics"] == 2 * 3
    leaks = {name for name, content in (outputs | files).items() if has_marker(content)}
    if is_redacted:
        assert leaks == set()
        return
    # The control run proves that each location is inspected.
    assert leaks >= {name for name in outputs if not name.endswith("/metrics")}
    parts = ["export.json", "tail_sampling", "server log"]
    parts += ["/exporter ", "logs exporter", "metrics exporter"]
    parts += [f"data/{name}/catalog.db".replace("/traces", "") for name in stored]
    for part in parts:
        assert any(part in name for name in leaks), part
