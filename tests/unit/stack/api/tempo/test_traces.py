"""Traces by their id, and the small questions that Grafana asks first."""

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


def test_grafana_gets_a_trace_in_protobuf(ask):
    response = ask.client.get(
        f"/tempo/api/v2/traces/{HEX}",
        params={"start": 1, "end": 2},
        headers={"Accept": "application/protobuf"},
    )
    message = CLASSES["TraceByIDResponse"].FromString(response.content)

    assert response.headers["content-type"] == "application/protobuf"
    assert [one[0].name for one in message.ListFields()] == ["trace"]
    assert spans_of(message.trace.SerializeToString()) == EXPECTED


def test_older_clients_get_a_trace_without_a_wrapper(ask):
    accept = {"Accept": "application/protobuf"}
    response = ask.client.get(f"/tempo/api/traces/{HEX}", headers=accept)

    assert spans_of(response.content) == EXPECTED


def test_scripts_get_a_trace_in_json(ask):
    [web, pay] = ask(f"/api/traces/{HEX}")["batches"]
    wrapped = ask(f"/api/v2/traces/{HEX}")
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
def test_a_trace_that_is_not_stored_is_not_found(ask, version):
    assert ask(f"/api{version}/traces/abcdef", 404) == "trace not found"
    assert "must be a trace id" in ask(f"/api{version}/traces/xyz", 400)


def test_grafana_sees_that_somebody_answers(ask):
    assert ask("/api/echo") == "echo"
    assert ask("/ready") == "ready\n"
    assert ask("/api/status/buildinfo")["version"] == "2.1.0"
    assert ask("/api/overrides", 404) == "no such endpoint: /tempo/api/overrides\n"


def test_no_browser_takes_an_error_for_a_page(ask):
    response = ask.client.get("/tempo/<script>alert(1)</script>")

    assert response.headers["content-type"] == "text/plain; charset=utf-8"
    assert response.headers["x-content-type-options"] == "nosniff"
