"""Decoder for Jaeger JSON, the inverse of `zerostate.stack.api.jaeger.json_model`.

The tags for kind, status, scope and trace state are converted back to span fields.
Warnings are dropped, because they are recomputed at query time.
"""

import json
from collections import defaultdict
from collections.abc import Mapping
from typing import Final

from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp import (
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
    encode_protobuf,
)
from zerostate.stack.otlp.json_codec.json_fields import (
    INT64_MAX,
    INT64_MIN,
    UINT32_MAX,
    UINT64_MAX,
    JsonObject,
    as_int,
    as_list,
    as_object,
    as_text,
    field,
    to_bytes,
    to_double,
    to_int,
    to_text,
)
from zerostate.stack.otlp.validation import SpanValidator, is_valid_link
from zerostate.stack.trace_files.hex_ids import span_id, trace_id
from zerostate.stack.trace_files.scope_tags import SCOPE_KEYS, scope_of
from zerostate.units import NS_PER_US

_MAX_US: Final = UINT64_MAX // NS_PER_US
"""Latest timestamp that OTLP can represent."""

_KINDS: Final = {kind.name.lower(): int(kind) for kind in SpanKind}
_CODES: Final = {code.name: int(code) for code in StatusCode}
_REF_TYPE_KEY: Final = "opentracing.ref_type"
_FIELD_KEYS: Final = {
    "span.kind",
    "otel.status_code",
    "otel.status_description",
    "w3c.tracestate",
    "internal.span.format",
    *SCOPE_KEYS,
}
"""Tags that map to OTLP fields instead of attributes."""


def decode_jaeger(trace: JsonObject) -> DecodedRequest:
    """Decode one trace from the ``data`` array of a Jaeger API response.

    Malformed spans are skipped and counted.

    Raises:
        OtlpDecodeError: ``spans`` is not an array, or ``processes`` is malformed.
    """
    validator = SpanValidator()
    processes = {
        key: _resource(as_object(process, "processes"))
        for key, process in as_object(field(trace, "processes"), "processes").items()
    }
    spans: defaultdict[Resource, defaultdict[Scope, list[Span]]]
    spans = defaultdict(lambda: defaultdict(list))
    for raw in as_list(trace, "spans"):
        try:
            owner = as_object(raw, "spans")
            resource = processes.get(as_text(owner, "processID"), Resource())
            if embedded := as_object(field(owner, "process"), "process"):
                resource = _resource(embedded)
            tags = _tags(owner, "tags")
            span = _span(owner, tags)
        except OtlpDecodeError as error:
            validator.reject(str(error))
            continue
        if validator.accept_span(span.trace_id, span.span_id, span.parent_span_id):
            spans[resource][scope_of(dict(tags))].append(span)
    resource_spans = tuple(
        ResourceSpans(
            resource,
            tuple(
                ScopeSpans(scope, tuple(members)) for scope, members in scopes.items()
            ),
        )
        for resource, scopes in spans.items()
    )
    return validator.request(
        resource_spans, encode_protobuf(resource_spans), has_content=True
    )


def _resource(process: JsonObject) -> Resource:
    name = as_text(process, "serviceName")
    named = (("service.name", name),) if name else ()
    return Resource((*named, *_tags(process, "tags")))


def _span(owner: JsonObject, tags: Attributes) -> Span:
    tag_values = dict(tags)
    start_us = as_int(owner, "startTime", 0, _MAX_US)
    span_trace_id = trace_id(owner, "traceID")
    parent, links = _references(owner, span_trace_id)
    return Span(
        trace_id=span_trace_id,
        span_id=span_id(owner, "spanID"),
        parent_span_id=parent,
        trace_state=_text(tag_values, "w3c.tracestate"),
        flags=as_int(owner, "flags", 0, UINT32_MAX),
        name=as_text(owner, "operationName"),
        kind=_KINDS.get(_text(tag_values, "span.kind").lower(), 0),
        start_ns=start_us * NS_PER_US,
        end_ns=min(start_us + as_int(owner, "duration", 0, _MAX_US), _MAX_US)
        * NS_PER_US,
        attributes=tuple(tag for tag in tags if not _is_field(*tag)),
        events=tuple(_event(as_object(log, "logs")) for log in as_list(owner, "logs")),
        links=links,
        status=_status(tag_values),
    )


def _is_field(key: str, value: AnyValue) -> bool:
    # An ``error`` tag that is not a flag, such as a message, is an ordinary attribute.
    is_flag = key == "error" and value in (True, False, "true", "false")
    return is_flag or key in _FIELD_KEYS


def _status(tags: Mapping[str, AnyValue]) -> Status:
    code = _CODES.get(_text(tags, "otel.status_code").upper(), 0)
    if not code and tags.get("error") in (True, "true"):
        code = int(StatusCode.ERROR)
    return Status(_text(tags, "otel.status_description"), code)


def _text(tags: Mapping[str, AnyValue], key: str) -> str:
    value = tags.get(key)
    return value if isinstance(value, str) else ""


def _references(
    owner: JsonObject, span_trace_id: bytes
) -> tuple[bytes, tuple[Link, ...]]:
    """Return the parent's id and the links.

    The parent is the first CHILD_OF, or else the first FOLLOWS_FROM, within the trace,
    as in Jaeger.
    """
    references = [
        (
            str(field(reference, "refType")).upper() == "CHILD_OF",
            trace_id(reference, "traceID"),
            span_id(reference, "spanID"),
        )
        for raw in as_list(owner, "references")
        for reference in [as_object(raw, "references")]
    ]
    same_trace = [
        reference for reference in references if reference[1] == span_trace_id
    ]
    parent = next(
        (reference for reference in same_trace if reference[0]),
        same_trace[0] if same_trace else None,
    )
    if parent is None:
        # Jaeger used this field until 2017.
        return span_id(owner, "parentSpanID"), _links(references)
    if parent[0]:
        references.remove(parent)
    return parent[2], _links(references)


def _links(references: list[tuple[bool, bytes, bytes]]) -> tuple[Link, ...]:
    return tuple(
        Link(
            trace,
            span,
            attributes=((_REF_TYPE_KEY, "child_of" if is_child else "follows_from"),),
        )
        for is_child, trace, span in references
        if is_valid_link(trace, span)
    )


def _event(log: JsonObject) -> Event:
    fields = _tags(log, "fields")
    name = next(
        (pair for pair in fields if pair[0] == "event" and isinstance(pair[1], str)),
        None,
    )
    return Event(
        as_int(log, "timestamp", 0, _MAX_US) * NS_PER_US,
        "" if name is None else str(name[1]),
        tuple(pair for pair in fields if pair is not name),
    )


def _tags(owner: JsonObject, key: str) -> Attributes:
    tags = (as_object(raw, key) for raw in as_list(owner, key))
    return tuple([(as_text(tag, "key"), _value(tag)) for tag in tags])


def _value(tag: JsonObject) -> AnyValue:
    raw = tag.get("value")
    match str(tag.get("type")).lower():
        case "int64":
            return to_int(raw, "int64", INT64_MIN, INT64_MAX)
        case "float64":
            return to_double(raw, "float64")
        case "binary":
            return to_bytes(raw, "binary")
        case "bool":
            return raw in (True, "true")
    return to_text(raw if isinstance(raw, str) else json.dumps(raw), "value")
