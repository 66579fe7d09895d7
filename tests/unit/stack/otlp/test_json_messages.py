"""Rules of the lenient JSON decoder that protobuf's descriptors do not express."""

import json

import pytest
from opentelemetry.proto.metrics.v1.metrics_pb2 import MetricsData

from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp import decode_json
from zerostate.stack.otlp.json_codec.metric_json import metrics_from_document

IDS = {"traceId": "01" * 16, "spanId": "02" * 8}


def decode(*spans):
    request = {"resourceSpans": [{"scopeSpans": [{"spans": spans}]}]}
    return decode_json(json.dumps(request).encode()).batch


def test_malformed_field_fails_request_only_if_its_span_or_link_has_valid_ids():
    malformed = {"flags": "many"}
    assert decode(malformed, IDS | {"links": [malformed]}).span_count == 1
    for span in (IDS | malformed, IDS | {"links": [IDS | malformed]}):
        with pytest.raises(OtlpDecodeError, match="flags: expected an integer"):
            decode(span)


def test_standard_spelling_takes_precedence_over_snake_case():
    span = IDS | {"traceState": "a=1"}
    assert decode(span | {"trace_state": 7}).payload == decode(span).payload


def test_malformed_entity_references_of_spans_are_ignored():
    group = {"resource": {"entityRefs": 7}, "scopeSpans": [{"spans": [IDS]}]}
    request = json.dumps({"resourceSpans": [group]}).encode()
    assert decode_json(request).batch.span_count == 1


def decode_point(value, **fields):
    point = {"attributes": [{"key": "a", "value": value}], **fields}
    scope = {"metrics": [{"gauge": {"dataPoints": [point]}}]}
    payload = metrics_from_document({"resourceMetrics": [{"scopeMetrics": [scope]}]})
    [group] = MetricsData.FromString(payload).resource_metrics
    return group.scope_metrics[0].metrics[0].gauge.data_points[0]


def test_value_with_two_types_is_accepted_only_in_metrics():
    value = {"intValue": 7, "stringValue": ""}

    point = decode_point(value, asInt=3, asDouble=0)

    assert (point.attributes[0].value.int_value, point.as_int) == (7, 3)
    with pytest.raises(OtlpDecodeError, match="both intValue and stringValue"):
        decode(IDS | {"attributes": [{"key": "a", "value": value}]})


def test_deep_value_in_metrics_is_truncated():
    def nested(depth):
        return {"arrayValue": {"values": [nested(depth - 1)]}} if depth else {}

    assert "truncated" not in str(decode_point(nested(30)))
    assert "[truncated: nested deeper than 30 levels]" in str(decode_point(nested(31)))
