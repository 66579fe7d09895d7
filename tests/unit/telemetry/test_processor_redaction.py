"""Span processors and their exporters see only redacted data."""

import json

import pytest
from opentelemetry.exporter.otlp.proto.common.trace_encoder import encode_spans
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
)
from opentelemetry.sdk.trace import SpanProcessor
from opentelemetry.sdk.trace.export import BatchSpanProcessor, SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.trace import Link, SpanContext, StatusCode

from kit.export.fakes import FakeTarget
from zerostate.semconv.attributes import TRUNCATED
from zerostate.telemetry import TelemetryConfig, TelemetryHandle
from zerostate.telemetry.export import DestinationConfig
from zerostate.telemetry.sanitising import REDACTED, SanitiseConfig
from zerostate.telemetry.settings.effective import resolve

MARKER = "letmein"
TEXT = f"password={MARKER}"
ATTRIBUTES = {"password": MARKER, "note": TEXT, TEXT: 1, "list": [TEXT], "body": MARKER}
RULES = SanitiseConfig(attributes={"user": "hash", "body": "drop"}, max_value_chars=99)


def start(**settings):
    config = TelemetryConfig(service_name="shop", sanitising=RULES, **settings)
    return TelemetryHandle(resolve(config, {}))


@pytest.fixture
def target():
    return FakeTarget()


@pytest.fixture
def telemetry(target):
    destinations = [DestinationConfig(target=target)]
    with start(destinations=destinations, resource_attributes={"note": TEXT}) as handle:
        yield handle


def record(telemetry, attributes):
    tracer = telemetry.provider.get_tracer(TEXT, TEXT, TEXT, attributes)
    links = [Link(SpanContext(7, 8, True), attributes)]
    span = tracer.start_span(TEXT, attributes=attributes, links=links)
    span.add_event(TEXT, attributes)
    span.set_status(StatusCode.ERROR, TEXT)
    span.update_name(f"renamed {TEXT}")
    span.end()


class Reader(SpanProcessor):
    def __init__(self):
        self.seen = []

    def read(self, span, *_):
        scope = span.instrumentation_scope
        parts = [span.name, span._name, span.status.description, span.to_json()]
        parts += [scope.name, scope.version, scope.schema_url, repr(span)]
        parts += [event.name for event in span.events]
        parts += [dict(span._attributes)]
        owners = (span, span.resource, scope, *span.events, *span.links)
        self.seen.append(repr([*parts, *(dict(owner.attributes) for owner in owners)]))

    on_start = _on_ending = on_end = read


def test_no_hook_can_read_a_secret(telemetry):
    reader = Reader()
    telemetry.provider.add_span_processor(reader)

    record(telemetry, ATTRIBUTES)

    assert len(reader.seen) == 3
    assert all(REDACTED in seen and MARKER not in seen for seen in reader.seen)


class Writer(SpanProcessor):
    def on_end(self, span):
        span._name = TEXT
        span._attributes = {**span.attributes, "added": TEXT}


@pytest.mark.parametrize("order", [1, -1])
def test_secret_written_by_another_processor_is_redacted(telemetry, order):
    exporter = InMemorySpanExporter()
    for processor in [Writer(), SimpleSpanProcessor(exporter)][::order]:
        telemetry.provider.add_span_processor(processor)

    record(telemetry, ATTRIBUTES)

    spans = exporter.get_finished_spans()
    assert spans[0].attributes["added"] == f"password={REDACTED}"
    assert MARKER.encode() not in encode_spans(spans).SerializeToString()


class Copier(SpanProcessor):
    def _on_ending(self, span):
        span._attributes["user"] = span._attributes["user"]
        span._attributes = dict(span.attributes)
        span._events, span._links = span.events, span.links


def test_both_exporters_send_same_hashes_and_truncation_marks(telemetry, target):
    exporter = InMemorySpanExporter()
    telemetry.provider.add_span_processor(Copier())
    telemetry.provider.add_span_processor(SimpleSpanProcessor(exporter))

    record(telemetry, {"user": "ada", "long": json.dumps(["x" * 200]), **ATTRIBUTES})
    assert telemetry.force_flush()

    actual, expected = (
        request.resource_spans[0].scope_spans[0].spans[0]
        for request in (
            ExportTraceServiceRequest.FromString(target.bodies[0]),
            encode_spans(exporter.get_finished_spans()),
        )
    )
    assert TRUNCATED in [pair.key for pair in actual.attributes]
    assert actual.attributes == expected.attributes
    assert actual.events[0].attributes == expected.events[0].attributes
    assert actual.links[0].attributes == expected.links[0].attributes


@pytest.mark.parametrize("processor", [BatchSpanProcessor, SimpleSpanProcessor])
@pytest.mark.parametrize(
    ("urls", "warnings"),
    [
        (["http://localhost:9/v1/traces"] * 2, 1),
        (["http://a:b@127.0.0.1:9/v1/traces?key=c"], 1),
        (["http://127.0.0.1:10/v1/traces", "http://127.0.0.1:9/other"], 0),
        (["http://127.0.0.1:10/v1/traces"] * 2, 1),
    ],
)
def test_duplicate_endpoint_causes_one_warning(caplog, processor, urls, warnings):
    with start(otlp_endpoint="127.0.0.1:9") as telemetry:  # no span, so no connection
        for url in urls:
            telemetry.provider.add_span_processor(processor(OTLPSpanExporter(url)))

    assert caplog.text.count("a second exporter for localhost:") == warnings
    assert "a:b" not in caplog.text
