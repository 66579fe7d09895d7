"""Tests for Tempo's trace-by-id and health endpoints."""

import base64

import pytest

from kit.stack.spans import T0_NS, trace_id
from kit.stack.tempo_messages import CLASSES
from zerostate.stack.otlp import decode_protobuf

HEX = trace_id(1).hex()


def spans_of(body):
    batch = decode_protobuf(body).batch
    return [
        (resource.resource.attributes[0][1], span.name, span.span_id.hex())
        for resource in batch.resource_spans
        for scope in resource.scope_spans
        for span in scope.spans
    ]


EXPECTED = [
    ("web", "order", "0000000000000001"),
    ("pay", "charge", "0000000000000002"),
]


def test_v2_trace_as_protobuf(tempo_get):
    response = tempo_get.client.get(
        f"/tempo/api/v2/traces/{HEX}",
        params={"start": 1, "end": 2},
        headers={"Accept": "application/protobuf"},
    )
    message = CLASSES["TraceByIDResponse"].FromString(response.content)

    assert response.headers["content-type"] == "application/protobuf"
    assert [field[0].name for field in message.ListFields()] == ["trace"]
    assert spans_of(message.trace.SerializeToString()) == EXPECTED


def test_v1_trace_has_no_envelope(tempo_get):
    accept = {"Accept": "application/protobuf"}
    response = tempo_get.client.get(f"/tempo/api/traces/{HEX}", headers=accept)

    assert spans_of(response.content) == EXPECTED


def test_trace_as_json(tempo_get):
    [web, pay] = tempo_get(f"/api/traces/{HEX}")["batches"]
    wrapped = tempo_get(f"/api/v2/traces/{HEX}")
    [span] = pay["scopeSpans"][0]["spans"]

    assert wrapped == {"trace": {"resourceSpans": [web, pay]}}
    assert web["resource"]["attributes"][0] == {
        "key": "service.name",
        "value": {"stringValue": "web"},
    }
    assert base64.b64decode(span["traceId"]) == trace_id(1)
    assert span["kind"] == "SPAN_KIND_CLIENT"
    assert span["status"] == {"code": "STATUS_CODE_ERROR"}
    assert span["startTimeUnixNano"] == str(T0_NS + 10_000_000)


@pytest.mark.parametrize("version", ["", "/v2"])
def test_unknown_trace_is_404(tempo_get, version):
    assert tempo_get(f"/api{version}/traces/abcdef", 404) == "trace not found"
    assert "must be a trace id" in tempo_get(f"/api{version}/traces/xyz", 400)


def test_health_and_build_info_endpoints(tempo_get):
    assert tempo_get("/api/echo") == "echo"
    assert tempo_get("/ready") == "ready\n"
    assert tempo_get("/api/status/buildinfo")["version"] == "2.1.0"
    assert (
        tempo_get("/api/overrides", 404) == "no such endpoint: /tempo/api/overrides\n"
    )


def test_error_response_cannot_be_sniffed_as_html(tempo_get):
    response = tempo_get.client.get("/tempo/<script>alert(1)</script>")

    assert response.headers["content-type"] == "text/plain; charset=utf-8"
    assert response.headers["x-content-type-options"] == "nosniff"
