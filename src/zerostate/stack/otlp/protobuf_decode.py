"""OTLP/protobuf decoder for the object model."""

import sys
from collections.abc import Iterable
from dataclasses import dataclass, field

from google.protobuf.message import DecodeError
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
)
from opentelemetry.proto.common.v1 import common_pb2
from opentelemetry.proto.trace.v1 import trace_pb2

from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp.model import (
    MAX_VALUE_DEPTH,
    AnyValue,
    Attributes,
    DecodedRequest,
    Event,
    KeyValue,
    Link,
    Resource,
    ResourceSpans,
    Scope,
    ScopeSpans,
    Span,
    Status,
    ValueMap,
)
from zerostate.stack.otlp.protobuf_encode import encode_protobuf
from zerostate.stack.otlp.protobuf_text import repair_utf8
from zerostate.stack.otlp.validation import (
    SpanValidator,
    dropped_links,
    is_valid_link,
    parent_id,
    span_times,
)

_NO_STATUS = Status()


@dataclass(slots=True)
class _Decoder:
    validator: SpanValidator = field(default_factory=SpanValidator)

    def resource_spans(self, message: trace_pb2.ResourceSpans) -> ResourceSpans:
        return ResourceSpans(
            resource=Resource(
                _attributes(message.resource.attributes),
                message.resource.dropped_attributes_count,
            ),
            scope_spans=tuple(self.scope_spans(scope) for scope in message.scope_spans),
            schema_url=message.schema_url,
        )

    def scope_spans(self, message: trace_pb2.ScopeSpans) -> ScopeSpans:
        scope = message.scope
        return ScopeSpans(
            scope=Scope(
                scope.name,
                scope.version,
                _attributes(scope.attributes),
                scope.dropped_attributes_count,
            ),
            spans=tuple(
                span for raw in message.spans if (span := self.span(raw)) is not None
            ),
            schema_url=message.schema_url,
        )

    def span(self, message: trace_pb2.Span) -> Span | None:
        trace_id, span_id = message.trace_id, message.span_id
        parent = message.parent_span_id
        if not self.validator.accept_span(trace_id, span_id, parent):
            return None
        start_ns, end_ns = span_times(
            message.start_time_unix_nano, message.end_time_unix_nano
        )
        links = tuple(_links(message.links)) if message.links else ()
        return Span(
            trace_id=trace_id,
            span_id=span_id,
            parent_span_id=parent_id(parent),
            trace_state=message.trace_state,
            flags=message.flags,
            # One name is shared by thousands of spans held in memory.
            name=sys.intern(message.name),
            kind=int(message.kind),
            start_ns=start_ns,
            end_ns=end_ns,
            attributes=_attributes(message.attributes),
            dropped_attributes_count=message.dropped_attributes_count,
            events=tuple(map(event_of, message.events)) if message.events else (),
            dropped_events_count=message.dropped_events_count,
            links=links,
            dropped_links_count=dropped_links(
                message.dropped_links_count, len(message.links) - len(links)
            ),
            status=_status(message),
        )


def decode_protobuf(body: bytes) -> DecodedRequest:
    """Decode an ``ExportTraceServiceRequest``.

    See `validation` for what is repaired or dropped. If all spans and strings are
    valid, the batch's payload is `body` itself.

    Raises:
        OtlpDecodeError: `body` is not a valid request, or an attribute value is nested
            deeper than `MAX_VALUE_DEPTH`.
    """
    try:
        request = ExportTraceServiceRequest.FromString(body)
    except DecodeError:
        body, request = _parse_repaired(body)
    validator = SpanValidator()
    resource_spans = validated_spans(request.resource_spans, validator)
    payload = encode_protobuf(resource_spans) if validator.rejected else body
    return validator.request(resource_spans, payload, has_content=bool(body))


def validated_spans(
    messages: Iterable[trace_pb2.ResourceSpans], validator: SpanValidator
) -> tuple[ResourceSpans, ...]:
    """Decode and repair the spans that `validator` accepts."""
    return tuple(map(_Decoder(validator).resource_spans, messages))


def count_spans(body: bytes) -> int:
    """Return the number of spans in an ``ExportTraceServiceRequest``, or 0 if it is malformed."""
    try:
        request = ExportTraceServiceRequest.FromString(body)
    except DecodeError:
        return 0
    return sum(
        len(scope.spans)
        for resource in request.resource_spans
        for scope in resource.scope_spans
    )


def _parse_repaired(body: bytes) -> tuple[bytes, ExportTraceServiceRequest]:
    try:
        valid = repair_utf8(body, ExportTraceServiceRequest.DESCRIPTOR.full_name)
        return valid, ExportTraceServiceRequest.FromString(valid)
    except DecodeError as error:
        raise OtlpDecodeError("invalid protobuf ExportTraceServiceRequest") from error


def resource_of(message: trace_pb2.ResourceSpans) -> ResourceSpans:
    """Decode the resource and schema URL of a message whose spans were removed."""
    return _Decoder().resource_spans(message)


def scope_of(message: trace_pb2.ScopeSpans) -> ScopeSpans:
    """Decode the scope and schema URL of a message whose spans were removed."""
    return _Decoder().scope_spans(message)


def attribute_of(message: common_pb2.KeyValue) -> KeyValue:
    return _attributes((message,))[0]


def value_of(message: common_pb2.AnyValue) -> AnyValue:
    return _value(message, 0)


def event_of(message: trace_pb2.Span.Event) -> Event:
    return Event(
        message.time_unix_nano,
        sys.intern(message.name),
        _attributes(message.attributes),
        message.dropped_attributes_count,
    )


def _links(messages: Iterable[trace_pb2.Span.Link]) -> Iterable[Link]:
    for message in messages:
        if is_valid_link(message.trace_id, message.span_id):
            yield Link(
                message.trace_id,
                message.span_id,
                message.trace_state,
                _attributes(message.attributes),
                message.dropped_attributes_count,
                message.flags,
            )


def _status(message: trace_pb2.Span) -> Status:
    status = message.status
    if not status.code and not status.message:
        return _NO_STATUS
    return Status(status.message, int(status.code))


def _attributes(messages: Iterable[common_pb2.KeyValue], depth: int = 0) -> Attributes:
    return tuple([(sys.intern(kv.key), _value(kv.value, depth)) for kv in messages])


def _value(message: common_pb2.AnyValue, depth: int) -> AnyValue:
    which = message.WhichOneof("value")
    if which == "string_value":
        return message.string_value
    if which == "int_value":
        return message.int_value
    if which == "bool_value":
        return message.bool_value
    if which == "double_value":
        return message.double_value
    return _rare_value(message, which, depth)


def _rare_value(
    message: common_pb2.AnyValue, which: str | None, depth: int
) -> AnyValue:
    if depth >= MAX_VALUE_DEPTH:
        raise OtlpDecodeError(
            f"attribute value nested deeper than {MAX_VALUE_DEPTH} levels"
        )
    if which == "bytes_value":
        return message.bytes_value
    if which == "array_value":
        return tuple([_value(item, depth + 1) for item in message.array_value.values])
    if which == "kvlist_value":
        return ValueMap(_attributes(message.kvlist_value.values, depth + 1))
    # Unset, or a value type reserved for the profiles signal.
    return None
