"""Every decoder applies the rules of `zerostate.stack.otlp.validation`.

Add new decoders to `_DECODERS`.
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


def _validated(sent):
    """Return the span after validation, or None if it should be rejected."""
    parent = sent.parent_span_id
    if not _is_id(sent.trace_id, 16) or not _is_id(sent.span_id, 8):
        return None
    if len(parent) not in (0, 8):
        return None
    links = tuple(
        link
        for link in sent.links
        if _is_id(link.trace_id, 16) and _is_id(link.span_id, 8)
    )
    lost = sent.dropped_links_count + len(sent.links) - len(links)
    return replace(
        sent,
        parent_span_id=parent if any(parent) else b"",
        start_ns=sent.start_ns or sent.end_ns,
        end_ns=sent.end_ns or sent.start_ns,
        links=links,
        dropped_links_count=min(lost, 2**32 - 1),
    )


def _accepted(model):
    """Return the expected result of validating a request."""
    return tuple(
        replace(
            group,
            scope_spans=tuple(
                replace(scope, spans=tuple(filter(None, map(_validated, scope.spans))))
                for scope in group.scope_spans
            ),
        )
        for group in model
    )


def _spans(model):
    return [s for group in model for scope in group.scope_spans for s in scope.spans]


@_each_decoder
@given(sent=requests)
def test_decoder_applies_validation_rules(encode, decode, sent):
    expected = _accepted(sent)
    body = encode(sent)
    decoded = decode(body)
    accepted, rejected = (
        len(_spans(expected)),
        len(_spans(sent)) - len(_spans(expected)),
    )

    # Equal objects may differ in their types: 1 == 1.0 == True.
    assert repr(decoded.batch.resource_spans) == repr(expected)
    assert (decoded.batch.span_count, decoded.rejected_spans) == (accepted, rejected)
    without_spans = not _spans(sent) and body not in (b"", b"{}")
    assert bool(decoded.rejected_because) == (rejected > 0 or without_spans)
    again = decode_protobuf(decoded.batch.payload)
    assert repr(again.batch.resource_spans) == repr(expected)
    assert again.rejected_spans == 0


def _request_with_text(text):
    """Return a request with `text` in every string field."""
    attributes = ((text, text), ("in", (text, ValueMap(((text, text),)))))
    model_span = replace(
        span(1, 1, text, attributes=attributes),
        trace_state=text,
        events=(Event(1, text, attributes),),
        links=(Link(trace_id(2), span_id(2), text, attributes),),
        status=Status(text),
    )
    scope = ScopeSpans(Scope(text, text, attributes), (model_span,), text)
    return (ResourceSpans(Resource(attributes), (scope,), text),)


_MARK = "<8bytes>"
_not_ascii = st.lists(
    st.integers(0x80, 0xFF) | st.sampled_from(b"az"), min_size=8, max_size=8
).map(bytes)


@_each_decoder
@given(sent=_not_ascii)
def test_invalid_utf8_is_replaced_without_other_changes(encode, decode, sent):
    body = encode(_request_with_text(_MARK)).replace(_MARK.encode(), sent)
    batch = decode(body).batch

    assert batch.resource_spans == _request_with_text(sent.decode(errors="replace"))
    assert decode_protobuf(batch.payload).batch.resource_spans == batch.resource_spans


@given(st.text(st.characters(categories=["Cs", "L"]), max_size=4))
def test_lone_surrogate_in_json_is_replaced_without_other_changes(sent):
    decoded = decode_json(_encode_json(_request_with_text(sent)))
    valid = sent.encode("utf-16", "surrogatepass").decode("utf-16", "replace")

    assert decoded.batch.resource_spans == _request_with_text(valid)


@_each_decoder
@given(body=st.binary(max_size=200))
def test_random_bytes_raise_only_decode_error(encode, decode, body):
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
def test_misshapen_json_raises_only_decode_error(raw):
    body = json.dumps({"resourceSpans": [{"scopeSpans": [{"spans": [raw]}]}, raw]})
    try:
        decoded = decode_json(body.encode("utf-8", "surrogatepass"))
    except OtlpDecodeError:
        return
    assert decoded.batch.span_count + decoded.rejected_spans <= 20
