"""Edge cases of Jaeger's v1 API, and ``/api/transform``."""

import json
from dataclasses import replace

import pytest

from kit.stack.spans import batch, of_service, span, span_id, trace_id
from kit.stack.temp_store import query_client
from zerostate.stack.api.jaeger.transform import MAX_TRANSFORM_BYTES
from zerostate.stack.api.jaeger.v1 import MAX_SEARCH_TRACES
from zerostate.stack.otlp import Event, Link, resource_spans_to_json

_HEX1 = trace_id(1).hex()


def _client(*spans):
    return query_client(batch(of_service("a", *spans)))


def test_unknown_trace_ids_are_reported_alongside_results():
    params = [("traceID", "f"), ("traceID", _HEX1), ("traceID", "f")]
    response = _client(span(1, 1)).get("/api/traces", params=params)
    body = response.json()

    assert response.status_code == 200
    assert [item["traceID"] for item in body["data"]] == [_HEX1]
    assert body["errors"] == [{"msg": "trace not found", "traceID": f"{15:032x}"}]


@pytest.mark.parametrize(
    ("path", "name"),
    [("/api/traces", "limit"), ("/api/v3/trace-summaries", "query.searchDepth")],
)
def test_limit_is_clamped_to_maximum(path, name):
    spans = [span(n, n) for n in range(1, MAX_SEARCH_TRACES + 2)]
    times = {
        "startTimeMin": "2020-01-01T00:00:00Z",
        "startTimeMax": "2030-01-01T00:00:00Z",
    }
    params = {f"query.{key}": text for key, text in times.items()} | {name: 10**9}
    body = _client(*spans).get(path, params=params).json()

    assert len(body.get("data") or body["summaries"]) == MAX_SEARCH_TRACES


@pytest.mark.parametrize("path", ["/api/services", "/api/v3/services", "/api/traces/f"])
def test_pretty_print_indents_response(path):
    client = _client(span(1, 1, "größer"))
    plain = client.get(path, params={"prettyPrint": "false"})
    pretty = client.get(path, params={"prettyPrint": "true"})

    assert "\n" not in plain.text
    assert pretty.text.startswith('{\n    "')
    assert (pretty.status_code, pretty.json()) == (plain.status_code, plain.json())
    assert pretty.headers["content-type"] == "application/json"


def _link(trace, number, *attributes):
    return Link(trace_id(trace), span_id(number), attributes=attributes)


def _references(linked_span):
    [trace] = _client(linked_span).get("/api/traces").json()["data"]
    return [
        (item["refType"], int(item["traceID"], 16), int(item["spanID"], 16))
        for item in trace["spans"][0]["references"]
    ]


def test_link_ref_type_sets_reference_type():
    child_of = ("opentracing.ref_type", "child_of")
    follows_from = ("opentracing.ref_type", "follows_from")
    links = (_link(2, 5), _link(2, 6, child_of), _link(1, 9, follows_from))

    assert _references(replace(span(1, 1, parent=9), links=links[:2])) == [
        ("CHILD_OF", 1, 9),
        ("FOLLOWS_FROM", 2, 5),
        ("CHILD_OF", 2, 6),
    ]
    assert _references(replace(span(1, 1, parent=9), links=links)) == [
        ("FOLLOWS_FROM", 1, 9),
        ("FOLLOWS_FROM", 2, 5),
        ("CHILD_OF", 2, 6),
    ]


def test_event_attribute_takes_precedence_over_event_name():
    log = span(1, 1, events=(Event(5_000, "log", (("event", "opened"),)),))
    [trace] = _client(log).get("/api/traces").json()["data"]

    assert trace["spans"][0]["logs"] == [
        {
            "timestamp": 5,
            "fields": [{"key": "event", "type": "string", "value": "opened"}],
        }
    ]


def test_transform_converts_otlp_without_storing():
    client = _client(span(9, 9))
    sent = [of_service("b", span(2, 2, "late", parent=7), span(1, 1), span(2, 3))]
    body = json.dumps(resource_spans_to_json(sent))
    response = client.post("/api/transform", content=body)
    first, second = response.json()["data"]

    assert response.status_code == 200
    assert response.json()["errors"] is None
    assert [item["spanID"] for item in first["spans"]] == [f"{2:016x}", f"{3:016x}"]
    assert first["spans"][0]["operationName"] == "late"
    assert first["spans"][0]["warnings"] is None
    assert first["processes"]["p1"]["serviceName"] == "b"
    assert second["traceID"] == _HEX1
    assert client.get(f"/api/traces/{_HEX1}").status_code == 404


def test_transform_reports_rejected_spans():
    sent = [of_service("b", replace(span(1, 1), span_id=b"short"), span(1, 2))]
    body = json.dumps(resource_spans_to_json(sent))
    result = _client().post("/api/transform", content=body).json()

    assert [item["spanID"] for item in result["data"][0]["spans"]] == [f"{2:016x}"]
    assert "span id must be 8 bytes" in result["errors"][0]["msg"]


@pytest.mark.parametrize(
    ("body", "status", "message"),
    [
        (b"{", 400, "invalid JSON"),
        (b" " * (MAX_TRANSFORM_BYTES + 1), 413, "body exceeds"),
    ],
    ids=["garbage", "too long"],
)
def test_transform_rejects_invalid_body(body, status, message):
    response = _client().post("/api/transform", content=body)

    assert response.status_code == status
    assert message in response.json()["errors"][0]["msg"]
