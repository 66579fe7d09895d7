"""The OTLP/JSON fast path agrees with the lenient decoder, or leaves the request to it."""

import json
from dataclasses import replace
from functools import cache

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kit.plain_modules import plain_modules
from kit.stack.otlp_strategies import attributes, requests
from kit.stack.spans import batch, of_service, span, span_id, trace_id
from zerostate.stack.otlp import (
    Event,
    Link,
    Status,
    decode_json,
    resource_spans_to_json,
)
from zerostate.stack.otlp.json_codec import json_transcode
from zerostate.stack.otlp.json_codec.json_transcode import transcode_json


@cache
def _plain_encode():
    return plain_modules()["zerostate.stack.otlp.wire_encode"].encode_request


def _transcoded(document):
    """Return whether the fast path accepts `document`, and check what it returns."""
    body = json.dumps(document).encode()
    payload = transcode_json(body)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(json_transcode, "encode_request", _plain_encode())
        assert transcode_json(body) == payload
    if payload is not None:
        decoded = decode_json(body)
        assert (payload, "") == (decoded.batch.payload, decoded.rejected_because)
    return payload is not None


def _document(pairs=(("a", 1), ("b", "x" * 200), ("c", (1.5, True)))):
    item = replace(
        span(1, 2),
        parent_span_id=span_id(3),
        trace_state="a=b",
        flags=2**32 - 1,
        attributes=pairs,
        events=(Event(7, "event", pairs, 1),),
        links=(Link(trace_id(4), span_id(5), "c=d", pairs, 2, 3),),
        status=Status("failed", 2),
    )
    return resource_spans_to_json(batch(of_service("a", item)).resource_spans)


@given(requests)
def test_any_request_matches_lenient_decoder(sent):
    _transcoded(resource_spans_to_json(sent))


@given(attributes | st.just((("", ""), ("é" * 70, -1))))
def test_valid_request_takes_fast_path(pairs):
    assert _transcoded(_document(pairs)) or "Infinity" in json.dumps(_document(pairs))


def _fields(node):
    for key in list(node) if isinstance(node, dict) else range(len(node)):
        yield node, key
        if isinstance(node[key], dict | list):
            yield from _fields(node[key])


_ODD_VALUES = [
    *(None, True, [], {}, "", "x", "\ud800", 0, -1, 1.5, 2**32, 2**63, -(2**63), 2**64),
    *(
        "-1",
        "-",
        "+1",
        " 1",
        "1_0",
        "\u0661",
        "1e3",
        "0" * 16,
        "0" * 32,
        "AB" * 8,
        "ab " * 8,
    ),
    {"stringValue": "a", "intValue": 1},
    {"string_value": "a"},
]


def test_any_odd_field_matches_lenient_decoder():
    document, accepted = _document(), set()
    for owner, key in list(_fields(document)):
        original = owner[key]
        for owner[key] in _ODD_VALUES:
            accepted.add(_transcoded(document))
        owner[key] = original

    assert accepted == {False, True}


@pytest.mark.parametrize("depth", [9, 40, 2_000])
def test_deeply_nested_value_is_left_to_lenient_decoder(depth):
    value = '{"arrayValue":{"values":[' * depth + "{}" + "]}}" * depth
    body = json.dumps(_document((("a", "?"),))).replace('{"stringValue": "?"}', value)

    assert transcode_json(body.encode()) is None
