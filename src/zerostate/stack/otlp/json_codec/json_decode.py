"""OTLP/JSON decoder for traces."""

from collections.abc import Iterable

from opentelemetry.proto.trace.v1.trace_pb2 import TracesData

from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp.json_codec.json_fields import JsonObject, as_object
from zerostate.stack.otlp.json_codec.json_messages import message_from_json
from zerostate.stack.otlp.json_codec.json_text import json_objects
from zerostate.stack.otlp.model import DecodedRequest, ResourceSpans
from zerostate.stack.otlp.protobuf_decode import validated_spans
from zerostate.stack.otlp.protobuf_encode import encode_protobuf
from zerostate.stack.otlp.validation import SpanValidator


def decode_json(body: bytes) -> DecodedRequest:
    """Decode an ``ExportTraceServiceRequest`` in OTLP/JSON.

    Concatenated requests are merged, because the Collector's file exporter writes one
    per line. The ``{"result": ...}`` envelope of Jaeger's v3 API is also accepted. See
    `json_text` and `json_fields` for other accepted variants, and `validation` for what
    is repaired or dropped.

    Raises:
        OtlpDecodeError: `body` is not a valid request, or has only malformed spans. The
            message names the field.
    """
    return decode_json_objects(json_objects(body))


def decode_json_objects(objects: Iterable[JsonObject]) -> DecodedRequest:
    validator = SpanValidator()
    resource_spans: list[ResourceSpans] = []
    malformed: list[str] = []
    has_content = False
    for document in objects:
        has_content = has_content or bool(document)
        result = document.get("result")
        request = document if result is None else as_object(result, "result")
        message = message_from_json(TracesData, request, malformed)
        resource_spans += validated_spans(message.resource_spans, validator)
    if malformed and not validator.accepted:
        raise OtlpDecodeError(malformed[0])
    for reason in malformed:
        validator.reject(reason)
    groups = tuple(resource_spans)
    return validator.request(groups, encode_protobuf(groups), has_content=has_content)
