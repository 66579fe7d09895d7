"""OTLP/JSON decoder for traces."""

import sys
from collections.abc import Iterable
from dataclasses import dataclass
from dataclasses import field as dataclass_field
from typing import Final

from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp.json_codec.json_fields import (
    INT64_MAX,
    INT64_MIN,
    UINT32_MAX,
    UINT64_MAX,
    JsonObject,
    as_enum,
    as_id,
    as_int,
    as_list,
    as_object,
    as_text,
    as_values,
    field,
    snake_case,
    to_bytes,
    to_double,
    to_int,
    to_text,
)
from zerostate.stack.otlp.json_codec.json_text import json_objects
from zerostate.stack.otlp.model import (
    MAX_VALUE_DEPTH,
    AnyValue,
    Attributes,
    DecodedRequest,
    Event,
    Link,
    Resource,
    ResourceSpans,
    Scope,
    ScopeSpans,
    Span,
    SpanKind,
    Status,
    StatusCode,
    ValueMap,
)
from zerostate.stack.otlp.protobuf_encode import encode_protobuf
from zerostate.stack.otlp.validation import (
    SpanValidator,
    dropped_links,
    is_valid_link,
    parent_id,
    span_times,
)

_KINDS: Final = {
    prefix + kind.name: int(kind) for kind in SpanKind for prefix in ("", "SPAN_KIND_")
}
_CODES: Final = {
    prefix + code.name: int(code)
    for code in StatusCode
    for prefix in ("", "STATUS_CODE_")
}


@dataclass(slots=True)
class _Decoder:
    validator: SpanValidator = dataclass_field(default_factory=SpanValidator)

    def resource_spans(self, raw: object) -> ResourceSpans:
        owner = as_object(raw, "resourceSpans")
        return ResourceSpans(
            resource=resource_from(owner),
            scope_spans=tuple(map(self.scope_spans, as_list(owner, "scopeSpans"))),
            schema_url=as_text(owner, "schemaUrl"),
        )

    def scope_spans(self, raw: object) -> ScopeSpans:
        owner = as_object(raw, "scopeSpans")
        spans = map(self.span, as_list(owner, "spans"))
        return ScopeSpans(
            scope=scope_from(owner),
            spans=tuple(span for span in spans if span is not None),
            schema_url=as_text(owner, "schemaUrl"),
        )

    def span(self, raw: object) -> Span | None:
        owner = as_object(raw, "spans")
        trace_id, span_id = as_id(owner, "traceId"), as_id(owner, "spanId")
        parent = as_id(owner, "parentSpanId")
        if not self.validator.accept_span(trace_id, span_id, parent):
            return None
        start_ns, end_ns = span_times(
            as_int(owner, "startTimeUnixNano", 0, UINT64_MAX),
            as_int(owner, "endTimeUnixNano", 0, UINT64_MAX),
        )
        status = as_object(field(owner, "status"), "status")
        raw_links = as_list(owner, "links")
        links = tuple(
            link for raw_link in raw_links if (link := _link(raw_link)) is not None
        )
        return Span(
            trace_id=trace_id,
            span_id=span_id,
            parent_span_id=parent_id(parent),
            trace_state=as_text(owner, "traceState"),
            flags=as_int(owner, "flags", 0, UINT32_MAX),
            name=sys.intern(as_text(owner, "name")),
            kind=as_enum(owner, "kind", _KINDS),
            start_ns=start_ns,
            end_ns=end_ns,
            attributes=attributes_from(owner),
            dropped_attributes_count=_dropped(owner, "Attributes"),
            events=tuple(map(_event, as_list(owner, "events"))),
            dropped_events_count=_dropped(owner, "Events"),
            links=links,
            dropped_links_count=dropped_links(
                _dropped(owner, "Links"), len(raw_links) - len(links)
            ),
            status=Status(as_text(status, "message"), as_enum(status, "code", _CODES)),
        )


def decode_json(body: bytes) -> DecodedRequest:
    """Decode an ``ExportTraceServiceRequest`` in OTLP/JSON.

    Concatenated requests are merged, because the Collector's file exporter writes one
    per line. The ``{"result": ...}`` envelope of Jaeger's v3 API is also accepted. See
    `json_text` and `json_fields` for other accepted variants, and `validation` for what
    is repaired or dropped.

    Raises:
        OtlpDecodeError: `body` is not a valid request. The message names the field.
    """
    return decode_json_objects(json_objects(body))


def decode_json_objects(objects: Iterable[JsonObject]) -> DecodedRequest:
    decoder = _Decoder()
    resource_spans: list[ResourceSpans] = []
    has_content = False
    for document in objects:
        has_content = has_content or bool(document)
        result = document.get("result")
        request = document if result is None else as_object(result, "result")
        resource_spans += map(decoder.resource_spans, as_list(request, "resourceSpans"))
    groups = tuple(resource_spans)
    return decoder.validator.request(
        groups, encode_protobuf(groups), has_content=has_content
    )


def resource_from(owner: JsonObject) -> Resource:
    resource = as_object(field(owner, "resource"), "resource")
    return Resource(attributes_from(resource), _dropped(resource, "Attributes"))


def scope_from(owner: JsonObject) -> Scope:
    scope = as_object(field(owner, "scope"), "scope")
    return Scope(
        as_text(scope, "name"),
        as_text(scope, "version"),
        attributes_from(scope),
        _dropped(scope, "Attributes"),
    )


def _dropped(owner: JsonObject, what: str) -> int:
    return as_int(owner, f"dropped{what}Count", 0, UINT32_MAX)


def _event(raw: object) -> Event:
    owner = as_object(raw, "events")
    return Event(
        as_int(owner, "timeUnixNano", 0, UINT64_MAX),
        as_text(owner, "name"),
        attributes_from(owner),
        _dropped(owner, "Attributes"),
    )


def _link(raw: object) -> Link | None:
    owner = as_object(raw, "links")
    trace_id, span_id = as_id(owner, "traceId"), as_id(owner, "spanId")
    if not is_valid_link(trace_id, span_id):
        return None
    return Link(
        trace_id,
        span_id,
        as_text(owner, "traceState"),
        attributes_from(owner),
        _dropped(owner, "Attributes"),
        as_int(owner, "flags", 0, UINT32_MAX),
    )


def attributes_from(owner: JsonObject) -> Attributes:
    return _pairs(as_list(owner, "attributes"), 0)


def value_from(raw: object) -> AnyValue:
    return _value(raw, 0)


def _pairs(raw: list[object], depth: int) -> Attributes:
    pairs = []
    for item in raw:
        owner = as_object(item, "attributes")
        key = sys.intern(as_text(owner, "key"))
        pairs.append((key, _value(field(owner, "value"), depth)))
    return tuple(pairs)


def _value(raw: object, depth: int) -> AnyValue:
    owner = as_object(raw, "value")
    fields_set = [
        key for key, value in owner.items() if value is not None and key in _READERS
    ]
    if not fields_set:
        return None
    if len(fields_set) > 1:
        raise OtlpDecodeError(
            f"value: both {fields_set[0]} and {fields_set[1]} are set"
        )
    return _READERS[fields_set[0]](owner[fields_set[0]], depth)


def _string(raw: object, _depth: int) -> AnyValue:
    return to_text(raw, "stringValue")


def _bool(raw: object, _depth: int) -> AnyValue:
    if not isinstance(raw, bool):
        raise OtlpDecodeError("boolValue: expected a boolean")
    return raw


def _int(raw: object, _depth: int) -> AnyValue:
    return to_int(raw, "intValue", INT64_MIN, INT64_MAX)


def _double(raw: object, _depth: int) -> AnyValue:
    return to_double(raw, "doubleValue")


def _bytes(raw: object, _depth: int) -> AnyValue:
    return to_bytes(raw, "bytesValue")


def _array(raw: object, depth: int) -> AnyValue:
    values = as_values(as_object(raw, "arrayValue"), "values")
    return tuple([_value(item, _deeper(depth)) for item in values])


def _map(raw: object, depth: int) -> AnyValue:
    values = as_list(as_object(raw, "kvlistValue"), "values")
    return ValueMap(_pairs(values, _deeper(depth)))


def _deeper(depth: int) -> int:
    if depth >= MAX_VALUE_DEPTH:
        raise OtlpDecodeError(
            f"attribute value nested deeper than {MAX_VALUE_DEPTH} levels"
        )
    return depth + 1


_CAMEL_CASE_READERS: Final = {
    "stringValue": _string,
    "boolValue": _bool,
    "intValue": _int,
    "doubleValue": _double,
    "arrayValue": _array,
    "kvlistValue": _map,
    "bytesValue": _bytes,
}
_READERS: Final = _CAMEL_CASE_READERS | {
    snake_case(key): reader for key, reader in _CAMEL_CASE_READERS.items()
}
