"""The console exporter's output matches the SDK's."""

import io
import json
import sys

import pytest
from opentelemetry.sdk.trace.export import ConsoleSpanExporter, SimpleSpanProcessor
from opentelemetry.trace import (
    Link,
    NonRecordingSpan,
    SpanContext,
    SpanKind,
    Status,
    StatusCode,
    TraceFlags,
    set_span_in_context,
)

from zerostate import TelemetryConfig
from zerostate.telemetry import TelemetryHandle
from zerostate.telemetry.export import ConsoleTarget
from zerostate.telemetry.export.batch import PermanentFailure
from zerostate.telemetry.settings.effective import resolve
from zerostate.telemetry.tracestate import W3CTraceState

NOON_NS = 1_767_268_800_000_000_000
REMOTE = SpanContext(
    0xA,
    0xB,
    is_remote=True,
    trace_flags=TraceFlags(1),
    trace_state=W3CTraceState.from_header(["a=b,c=d"]),
)


def record(exporter: str) -> str:
    """Record two spans and return the output of the SDK's console exporter."""
    environ = {"OTEL_TRACES_EXPORTER": exporter, "OTEL_SERVICE_NAME": "shop"}
    out = io.StringIO()
    with TelemetryHandle(resolve(TelemetryConfig(), environ)) as telemetry:
        telemetry.provider.add_span_processor(
            SimpleSpanProcessor(ConsoleSpanExporter(out=out))
        )
        tracer = telemetry.get_tracer("scope", "1")
        span = tracer.start_span(
            "order",
            set_span_in_context(NonRecordingSpan(REMOTE)),
            SpanKind.SERVER,
            attributes={"n": 1, "ratio": 0.5, "on": True, "all": ["a", "b"]},
            links=[Link(REMOTE, {"why": "übung"})],
            start_time=NOON_NS,
        )
        span.add_event("paid", {"euro": 5}, NOON_NS + 500_000)
        span.set_status(Status(StatusCode.ERROR, "declined"))
        span.end(NOON_NS + 1_000_000)
        tracer.start_span("empty", start_time=NOON_NS).end(NOON_NS)
        assert telemetry.shutdown()
    return out.getvalue()


def documents(text: str) -> list[object]:
    text = text.replace("\r\n", "\n")  # the SDK ends a span with os.linesep
    parsed, offset, decoder = [], 0, json.JSONDecoder()
    while text[offset:].strip():
        document, offset = decoder.raw_decode(text, offset)
        parsed.append(document)
        offset += 1
    return parsed


def test_console_output_matches_sdk(capsys) -> None:
    expected = record("console")

    assert documents(capsys.readouterr().out) == documents(expected)


def test_otlp_stdout_writes_one_request_per_line(capsys) -> None:
    record("otlp/stdout")

    [line] = capsys.readouterr().out.splitlines()
    [scope] = json.loads(line)["resourceSpans"][0]["scopeSpans"]
    assert [span["name"] for span in scope["spans"]] == ["order", "empty"]


@pytest.mark.parametrize("stream", [None, io.StringIO()], ids=["absent", "closed"])
def test_missing_stdout_is_permanent_failure(monkeypatch, stream) -> None:
    if stream is not None:
        stream.close()
    monkeypatch.setattr(sys, "stdout", stream)
    transport = ConsoleTarget().open()

    assert isinstance(transport.send(transport.prepare(b""), 1), PermanentFailure)
