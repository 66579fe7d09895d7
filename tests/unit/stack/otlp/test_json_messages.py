"""Rules of the lenient JSON decoder that protobuf's descriptors do not express."""

import json

import pytest

from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp import decode_json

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
