import json
import math

import pytest

from kit.stack.spans import batch, of_service, span, span_id, trace_id
from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp import (
    Link,
    Resource,
    ResourceSpans,
    ScopeSpans,
    Span,
    ValueMap,
    decode_json,
    decode_protobuf,
    encode_protobuf,
    service_name,
)

_GOOD = {"traceId": "AB" * 16, "spanId": "12" * 8}


def _decode_span(**fields):
    request = {"resourceSpans": [{"scopeSpans": [{"spans": [{**_GOOD, **fields}]}]}]}
    decoded = decode_json(json.dumps(request).encode())
    [resource_spans] = decoded.batch.resource_spans
    return decoded, resource_spans.scope_spans[0].spans


def test_json_decoder_follows_otlp_mapping():
    decoded, spans = _decode_span(
        kind="SPAN_KIND_SERVER",
        startTimeUnixNano="1800000000000000001",
        endTimeUnixNano=1800000000000000002,
        status={"code": 2},
        fieldFromTheFuture={"ignored": True},
        attributes=[
            {"key": "big", "value": {"intValue": "9223372036854775807"}},
            {"key": "small", "value": {"intValue": -5}},
            {"key": "nan", "value": {"doubleValue": "Infinity"}},
            {"key": "bytes", "value": {"bytesValue": "_-8"}},
            {"key": "list", "value": {"arrayValue": {"values": [{"boolValue": True}]}}},
            {"key": "map", "value": {"kvlistValue": {"values": [{"key": "k"}]}}},
            {"key": "null", "value": None},
        ],
    )

    assert decoded.rejected_spans == 0
    assert spans == (
        Span(
            trace_id=b"\xab" * 16,
            span_id=b"\x12" * 8,
            kind=2,
            start_ns=1800000000000000001,
            end_ns=1800000000000000002,
            status=spans[0].status,
            attributes=(
                ("big", 2**63 - 1),
                ("small", -5),
                ("nan", float("inf")),
                ("bytes", b"\xff\xef"),
                ("list", (True,)),
                ("map", ValueMap((("k", None),))),
                ("null", None),
            ),
        ),
    )
    assert spans[0].status.code == 2


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"startTimeUnixNano": "-1"}, "startTimeUnixNano: must be between 0"),
        ({"startTimeUnixNano": True}, "startTimeUnixNano: expected an integer"),
        ({"kind": 2.5}, "kind: expected an integer"),
        ({"name": 5}, "name: expected a string"),
        ({"attributes": {"a": 1}}, "attributes: expected a JSON array"),
        ({"status": [1]}, "status: expected a JSON object"),
        (
            {"attributes": [{"value": {"boolValue": 1}}]},
            "boolValue: expected a boolean",
        ),
        (
            {"attributes": [{"value": {"bytesValue": "!"}}]},
            "bytesValue: invalid base64",
        ),
        (
            {"attributes": [{"value": {"doubleValue": "1_0"}}]},
            "doubleValue: expected a number",
        ),
        (
            {"attributes": [{"value": {"intValue": "1", "boolValue": True}}]},
            "value: both",
        ),
    ],
)
def test_json_type_error_names_the_field(fields, message):
    with pytest.raises(OtlpDecodeError, match=message):
        _decode_span(**fields)


@pytest.mark.parametrize(
    ("kind", "number"),
    [
        ("SPAN_KIND_CLIENT", 3),
        ("client", 3),
        ("3", 3),
        (77, 77),
        ("SPAN_KIND_OF_A_NEWER_SENDER", 0),
    ],
)
def test_enum_accepts_numbers_names_and_unknown_values(kind, number):
    _, [decoded_span] = _decode_span(kind=kind)
    assert decoded_span.kind == number


def test_json_tolerates_surrogates_nulls_and_infinity():
    infinite = {"key": "k", "value": {"doubleValue": -math.inf}}
    _, [decoded_span] = _decode_span(name="cut \ud83d", attributes=[None, infinite])

    assert (decoded_span.name, decoded_span.attributes) == (
        "cut \ufffd",
        (("k", -math.inf),),
    )


def test_json_string_may_contain_raw_newlines():
    span_json = json.dumps({**_GOOD, "name": "two#lines"}).replace("#", "\n")
    body = f'{{"resource_spans": [{{"scope_spans": [{{"spans": [{span_json}]}}]}}]}}'
    [group] = decode_json(body.encode()).batch.resource_spans

    assert group.scope_spans[0].spans[0].name == "two\nlines"


def test_missing_start_or_end_time_defaults_to_the_other():
    _, [ended] = _decode_span(endTimeUnixNano=7)
    _, [started] = _decode_span(startTimeUnixNano="5")

    assert (ended.start_ns, ended.end_ns) == (7, 7)
    assert (started.start_ns, started.end_ns) == (5, 5)


@pytest.mark.parametrize(
    ("decode", "body"),
    [
        (decode_json, b'{"data": [{"traceID": "1"}]}'),
        (decode_json, b'{"resourceSpans": [{"instrumentationLibrarySpans": []}]}'),
        (decode_json, b'{"result": {"resourceSpans": []}}'),
        (decode_protobuf, encode_protobuf([of_service("a")])),
    ],
    ids=["other JSON", "older OTLP", "empty result", "protobuf"],
)
def test_request_without_spans_gets_warning(decode, body):
    decoded = decode(body)

    assert (decoded.batch.span_count, decoded.rejected_spans) == (0, 0)
    assert "no spans" in decoded.rejected_because


@pytest.mark.parametrize(
    ("decode", "body"), [(decode_json, b"{}"), (decode_protobuf, b"")]
)
def test_empty_request_gets_no_warning(decode, body):
    assert decode(body).rejected_because == ""


@pytest.mark.parametrize(
    "body",
    [b"", b"[]", b"{", b"\xff", b'{"resourceSpans": NaN}', b"[" * 100_000, b"{}{"],
)
def test_malformed_json_is_rejected(body):
    with pytest.raises(OtlpDecodeError):
        decode_json(body)


def test_malformed_protobuf_is_rejected():
    with pytest.raises(OtlpDecodeError, match="protobuf"):
        decode_protobuf(b"\x0a\xff garbage")


@pytest.mark.parametrize(
    ("ids", "message"),
    [
        ({"traceId": "ab"}, "trace id must be 16 bytes"),
        ({"traceId": "00" * 16}, "trace id must be 16 bytes, not all zero"),
        ({"traceId": "zz" * 16}, "trace id"),
        ({"spanId": ""}, "span id must be 8 bytes"),
        ({"parentSpanId": "12"}, "parent span id must be empty or 8 bytes"),
    ],
)
def test_malformed_ids_reject_only_that_span(ids, message):
    good, bad = _GOOD, {**_GOOD, **ids}
    request = {"resourceSpans": [{"scopeSpans": [{"spans": [bad, good]}]}]}
    decoded = decode_json(json.dumps(request).encode())

    assert (decoded.batch.span_count, decoded.rejected_spans) == (1, 1)
    assert message in decoded.rejected_because
    again = decode_protobuf(decoded.batch.payload)
    assert (again.batch.span_count, again.rejected_spans) == (1, 0)


def test_invalid_utf8_repair_preserves_other_protobuf_fields():
    # An unknown field from a newer client.
    newer = b"\xfa\x3e\x01x"
    body = batch(of_service("caf#", span(1, 2, attributes=(("b", b"\xe9"),)))).payload
    decoded = decode_protobuf(body.replace(b"#", b"\xe9") + newer)
    [group] = decoded.batch.resource_spans

    assert service_name(group.resource) == "caf\ufffd"
    assert group.scope_spans[0].spans[0].attributes == (("b", b"\xe9"),)
    assert decoded.batch.payload.endswith(newer)


def test_rejected_protobuf_spans_are_removed_from_payload():
    bad = Span(trace_id=b"short", span_id=span_id(1))
    body = encode_protobuf([of_service("a", bad, span(1, 2))])
    decoded = decode_protobuf(body)

    assert (decoded.batch.span_count, decoded.rejected_spans) == (1, 1)
    assert decode_protobuf(decoded.batch.payload).rejected_spans == 0


def test_valid_protobuf_payload_is_preserved_exactly():
    body = batch(of_service("a", span(1, 2))).payload
    # An unknown field from a newer client.
    body += b"\xfa\x3e\x01x"

    assert decode_protobuf(body).batch.payload == body


def test_all_zero_parent_id_becomes_empty():
    zero = Span(trace_id=trace_id(1), span_id=span_id(1), parent_span_id=bytes(8))
    decoded = decode_protobuf(encode_protobuf([of_service("a", zero)]))

    [group] = decoded.batch.resource_spans
    assert group.scope_spans[0].spans[0].parent_span_id == b""


def test_malformed_link_is_dropped_and_counted():
    broken = Span(
        trace_id=trace_id(1), span_id=span_id(1), links=(Link(b"short", span_id(2)),)
    )
    decoded = decode_protobuf(encode_protobuf([of_service("a", broken)]))

    [group] = decoded.batch.resource_spans
    stored = group.scope_spans[0].spans[0]
    assert (stored.links, stored.dropped_links_count) == ((), 1)


def _nested(levels):
    value = "deep"
    for _ in range(levels):
        value = (value,)
    return value


def _with_value(value):
    model_span = Span(
        trace_id=trace_id(1), span_id=span_id(1), attributes=(("k", value),)
    )
    return [ResourceSpans(Resource(), (ScopeSpans(spans=(model_span,)),))]


def test_deeply_nested_attribute_value_is_rejected():
    assert (
        decode_protobuf(encode_protobuf(_with_value(_nested(32)))).rejected_spans == 0
    )
    with pytest.raises(OtlpDecodeError, match="nested deeper than 32"):
        decode_protobuf(encode_protobuf(_with_value(_nested(33))))


def test_service_name_defaults_to_unknown_service():
    assert service_name(Resource()) == "unknown_service"
    assert service_name(Resource((("service.name", 5),))) == "unknown_service"
    assert service_name(Resource((("service.name", "a"),))) == "a"
