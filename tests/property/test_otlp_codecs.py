"""The rules of `zerostate.stack.otlp.validation`, for every decoder.

A further decoder joins `_DECODERS`.
"""

import json
import string
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kit.stack.otlp_strategies import requests
from kit.stack.spans import span, span_id, trace_id
from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp import (
    Event,
    Link,
    Resource,
    ResourceSpans,
    Scope,
    ScopeSpans,
    Status,
    ValueMap,
    decode_json,
    decode_protobuf,
    encode_protobuf,
    resource_spans_to_json,
)


def _encode_json(model):
    return json.dumps(resource_spans_to_json(model), allow_nan=False).encode()


_DECODERS = {
    "protobuf": (encode_protobuf, decode_protobuf),
    "json": (_encode_json, decode_json),
}
_each_decoder = pytest.mark.parametrize(
    ("encode", "decode"), _DECODERS.values(), ids=_DECODERS.keys()
)


def _is_id(value, length_bytes):
    return len(value) == length_bytes and any(value)


def _taken(one):
    """Return the span as it should be taken, or None if it should be left out."""
    parent = one.parent_span_id
    if not _is_id(one.trace_id, 16) or not _is_id(one.span_id, 8):
        return None
    if len(parent) not in (0, 8):
        return None
    links = tuple(
        link
        for link in one.links
        if _is_id(link.trace_id, 16) and _is_id(link.span_id, 8)
    )
    lost = one.dropped_links_count + len(one.links) - len(links)
    return replace(
        one,
        parent_span_id=parent if any(parent) else b"",
        start_ns=one.start_ns or one.end_ns,
        end_ns=one.end_ns or one.start_ns,
        links=links,
        dropped_links_count=min(lost, 2**32 - 1),
    )


def _accepted(model):
    """Return what should be taken of a request."""
    return tuple(
        replace(
            group,
            scope_spans=tuple(
                replace(scope, spans=tuple(filter(None, map(_taken, scope.spans))))
                for scope in group.scope_spans
            ),
        )
        for group in model
    )


def _spans(model):
    return [s for group in model for scope in group.scope_spans for s in scope.spans]


@_each_decoder
@given(sent=requests)
def test_all_is_taken_but_what_the_rules_leave_out(encode, decode, sent):
    expected = _accepted(sent)
    body = encode(sent)
    decoded = decode(body)
    taken, rejected = len(_spans(expected)), len(_spans(sent)) - len(_spans(expected))

    # Equal objects may differ in their types: 1 == 1.0 == True.
    assert repr(decoded.batch.resource_spans) == repr(expected)
    assert (decoded.batch.span_count, decoded.rejected_spans) == (taken, rejected)
    without_spans = not _spans(sent) and body not in (b"", b"{}")
    assert bool(decoded.rejected_because) == (rejected > 0 or without_spans)
    again = decode_protobuf(decoded.batch.payload)
    assert repr(again.batch.resource_spans) == repr(expected)
    assert again.rejected_spans == 0


def _saying(text):
    """Return a request that has `text` wherever it can have any."""
    attributes = ((text, text), ("in", (text, ValueMap(((text, text),)))))
    one = replace(
        span(1, 1, text, attributes=attributes),
        trace_state=text,
        events=(Event(1, text, attributes),),
        links=(Link(trace_id(2), span_id(2), text, attributes),),
        status=Status(text),
    )
    scope = ScopeSpans(Scope(text, text, attributes), (one,), text)
    return (ResourceSpans(Resource(attributes), (scope,), text),)


_MARK = "<8bytes>"
_not_ascii = st.lists(
    st.integers(0x80, 0xFF) | st.sampled_from(b"az"), min_size=8, max_size=8
).map(bytes)


@_each_decoder
@given(sent=_not_ascii)
def test_bytes_that_are_not_utf_8_cost_nothing_but_themselves(encode, decode, sent):
    body = encode(_saying(_MARK)).replace(_MARK.encode(), sent)
    batch = decode(body).batch

    assert batch.resource_spans == _saying(sent.decode(errors="replace"))
    assert decode_protobuf(batch.payload).batch.resource_spans == batch.resource_spans


@given(st.text(st.characters(categories=["Cs", "L"]), max_size=4))
def test_half_a_surrogate_pair_in_json_costs_nothing_but_itself(sent):
    decoded = decode_json(_encode_json(_saying(sent)))
    valid = sent.encode("utf-16", "surrogatepass").decode("utf-16", "replace")

    assert decoded.batch.resource_spans == _saying(valid)


@_each_decoder
@given(body=st.binary(max_size=200))
def test_random_bytes_never_raise_anything_but_a_decode_error(encode, decode, body):
    del encode
    try:
        decoded = decode(body)
    except OtlpDecodeError:
        return
    assert decoded.batch.span_count >= 0


_json_like = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=5),
    lambda inner: (
        st.lists(inner, max_size=3)
        | st.dictionaries(
            st.sampled_from(
                [
                    "resource",
                    "scopeSpans",
                    "scope_spans",
                    "spans",
                    "attributes",
                    "key",
                    "value",
                    "traceId",
                    "links",
                    "status",
                    "intValue",
                    "arrayValue",
                    "values",
                    "kind",
                    string.ascii_letters,
                ]
            ),
            inner,
            max_size=4,
        )
    ),
    max_leaves=20,
)


@given(_json_like)
def test_json_of_the_wrong_shape_never_raises_anything_but_a_decode_error(raw):
    body = json.dumps({"resourceSpans": [{"scopeSpans": [{"spans": [raw]}]}, raw]})
    try:
        decoded = decode_json(body.encode("utf-8", "surrogatepass"))
    except OtlpDecodeError:
        return
    assert decoded.batch.span_count + decoded.rejected_spans <= 20
