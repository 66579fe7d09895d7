"""Conversion of Jaeger and Zipkin JSON to OTLP."""

from zerostate.stack.otlp import (
    Event,
    Link,
    Resource,
    Scope,
    Span,
    SpanKind,
    Status,
    StatusCode,
)
from zerostate.stack.trace_files.documents import read_document


def _spans(document):
    return [
        (resource.resource, scope.scope, span)
        for portion in read_document(document)
        for resource in portion.batch.resource_spans
        for scope in resource.scope_spans
        for span in scope.spans
    ]


def _skipped(document):
    return [(portion.left_out, portion.because) for portion in read_document(document)]


def _tag(key, kind, value):
    return {"key": key, "type": kind, "value": value}


def _trace(**fields):
    span = {
        "traceID": "abc",
        "spanID": "7",
        "processID": "p1",
        "startTime": 5,
        **fields,
    }
    process = {"serviceName": "shop", "tags": [_tag("pid", "int64", 3)]}
    return {"traceID": "abc", "spans": [span], "processes": {"p1": process}}


def test_jaeger_span_maps_to_otlp():
    [(resource, scope, span)] = _spans(
        _trace(
            operationName="charge",
            duration=2,
            references=[
                {"refType": "FOLLOWS_FROM", "traceID": "abc", "spanID": "8"},
                {"refType": "CHILD_OF", "traceID": "abc", "spanID": "9"},
            ],
            tags=[
                _tag("span.kind", "string", "client"),
                _tag("error", "bool", True),
                _tag("otel.status_description", "string", "no money"),
                _tag("otel.scope.name", "string", "bank"),
                _tag("amount", "int64", "9007199254740993"),
                _tag("rate", "float64", 1),
                _tag("key", "binary", "AAE="),
                _tag("list", "string", [1]),
            ],
            logs=[
                {
                    "timestamp": 6,
                    "fields": [_tag("event", "string", "x"), _tag("n", "int64", 1)],
                }
            ],
        )
    )

    assert resource == Resource((("service.name", "shop"), ("pid", 3)))
    assert scope == Scope("bank")
    trace_id = bytes.fromhex("abc".rjust(32, "0"))
    assert span == Span(
        trace_id=trace_id,
        span_id=b"\0\0\0\0\0\0\0\7",
        parent_span_id=b"\0\0\0\0\0\0\0\x09",
        name="charge",
        kind=int(SpanKind.CLIENT),
        start_ns=5_000,
        end_ns=7_000,
        attributes=(
            ("amount", 2**53 + 1),
            ("rate", 1.0),
            ("key", b"\0\1"),
            ("list", "[1]"),
        ),
        events=(Event(6_000, "x", (("n", 1),)),),
        links=(
            Link(
                trace_id,
                b"\0\0\0\0\0\0\0\x08",
                attributes=(("opentracing.ref_type", "follows_from"),),
            ),
        ),
        status=Status("no money", int(StatusCode.ERROR)),
    )


def test_jaeger_span_with_inline_process_and_legacy_parent_id():
    process = {"serviceName": "bank"}
    [(resource, _, span)] = _spans(_trace(process=process, parentSpanID="9"))

    assert resource == Resource((("service.name", "bank"),))
    assert span.parent_span_id == b"\0\0\0\0\0\0\0\x09"


def test_malformed_jaeger_span_is_skipped():
    assert _skipped(_trace(startTime="soon")) == [(1, "startTime: expected an integer")]
    [(count, reason)] = _skipped(_trace(spanID="no id"))
    assert (count, reason[:7]) == (1, "span id")


_ZIPKIN = {
    "traceId": "abc",
    "id": "7",
    "parentId": "9",
    "kind": "CLIENT",
    "name": "get",
    "timestamp": 5,
    "duration": 2,
    "localEndpoint": {"serviceName": "shop", "ipv4": "10.0.0.1"},
    "remoteEndpoint": {"serviceName": "bank", "port": 443},
    "annotations": [{"timestamp": 6, "value": "sent"}],
    "tags": {"http.path": "/", "error": "no money", "otel.scope.name": "web"},
}


def test_zipkin_span_maps_to_otlp():
    [(resource, scope, span)] = _spans([[_ZIPKIN]])

    assert resource == Resource((("service.name", "shop"),))
    assert scope == Scope("web")
    assert span == Span(
        trace_id=bytes.fromhex("abc".rjust(32, "0")),
        span_id=b"\0\0\0\0\0\0\0\7",
        parent_span_id=b"\0\0\0\0\0\0\0\x09",
        name="get",
        kind=int(SpanKind.CLIENT),
        start_ns=5_000,
        end_ns=7_000,
        attributes=(
            ("http.path", "/"),
            ("network.local.address", "10.0.0.1"),
            ("peer.service", "bank"),
            ("network.peer.port", 443),
        ),
        events=(Event(6_000, "sent"),),
        status=Status("no money", int(StatusCode.ERROR)),
    )


def test_zipkin_span_requires_timestamp_and_ids():
    assert _skipped([_ZIPKIN | {"timestamp": None}]) == [(1, "timestamp: missing")]
    assert _skipped(_ZIPKIN | {"id": "0"})[0][0] == 1
    assert len(_spans(_ZIPKIN)) == 1


def test_zipkin_parts_of_a_span_are_merged_across_chunks():
    ids = {"traceId": _ZIPKIN["traceId"], "id": _ZIPKIN["id"]}
    others = [_ZIPKIN | {"id": f"{number:x}"} for number in range(100, 5100)]
    flushed = _ZIPKIN | {"duration": None, "tags": {"http.path": "/"}}
    late = ids | {
        "tags": {"late": "1"},
        "annotations": [{"timestamp": 7, "value": "b"}],
    }

    spans = [span for _, _, span in _spans([flushed, *others, _ZIPKIN, late])]

    assert len(spans) == len(others) + 1
    assert (spans[0].duration_ns, spans[0].status.message) == (2_000, "no money")
    assert ("late", "1") in spans[0].attributes
    assert [event.name for event in spans[0].events] == ["sent", "b"]


def test_zipkin_server_that_shares_its_clients_id_is_not_merged():
    server = _ZIPKIN | {"kind": "SERVER", "duration": None}

    assert len(_spans([_ZIPKIN, server, server | {"shared": True}])) == 3
