"""Decoders for the bodies of Zipkin's ``POST /api/v2/spans``."""

import ipaddress
import json
from functools import cache
from typing import Any, Final

from google.protobuf import descriptor_pool, message_factory
from google.protobuf.descriptor_pb2 import FieldDescriptorProto, FileDescriptorProto
from google.protobuf.message import DecodeError

from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp import DecodedRequest
from zerostate.stack.trace_files.zipkin import decode_zipkin
from zerostate.stack.trace_files.zipkin_parts import merge_parts

_SCHEMA: Final = {
    "Endpoint": ("bytes service_name", "bytes ipv4", "bytes ipv6", "int32 port"),
    "Annotation": ("fixed64 timestamp", "bytes value"),
    "Tag": ("bytes key", "bytes value"),
    "Span": (
        *("bytes trace_id", "bytes parent_id", "bytes id", "int32 kind", "bytes name"),
        *("fixed64 timestamp", "uint64 duration", "Endpoint local", "Endpoint remote"),
        *("Annotation[] annotations", "Tag[] tags"),
    ),
    "ListOfSpans": ("Span[] spans",),
}
"""The messages of ``zipkin.proto3``, with their fields numbered from 1.

Strings are declared as bytes, so that invalid UTF-8 does not fail a whole request.
"""

_KINDS: Final = {1: "CLIENT", 2: "SERVER", 3: "PRODUCER", 4: "CONSUMER"}
_ADDRESS_SIZES: Final = (4, 16)


def decode_zipkin_json(body: bytes, *, parses_tags: bool = False) -> DecodedRequest:
    """Decode a JSON list of spans, or raise `OtlpDecodeError`."""
    try:
        text = body.decode(json.detect_encoding(body), errors="replace")
        spans = json.loads(text, strict=False)
    except (ValueError, RecursionError) as error:
        raise OtlpDecodeError(f"invalid JSON: {error}") from error
    if not isinstance(spans, list):
        raise OtlpDecodeError("request: expected a JSON list of Zipkin v2 spans")
    return decode_zipkin(merge_parts(spans), parses_tags=parses_tags)


def decode_zipkin_protobuf(body: bytes, *, parses_tags: bool = False) -> DecodedRequest:
    """Decode a ``ListOfSpans``, or raise `OtlpDecodeError`."""
    try:
        message = _list_of_spans().FromString(body)
    except DecodeError as error:
        raise OtlpDecodeError(
            "request: expected a Zipkin ListOfSpans message"
        ) from error
    spans = merge_parts(map(_span, message.spans))
    return decode_zipkin(spans, parses_tags=parses_tags)


@cache
def _list_of_spans() -> Any:  # noqa: ANN401  # a generated class
    file = FileDescriptorProto(name="zipkin.proto", syntax="proto3")
    for name, fields in _SCHEMA.items():
        message = file.message_type.add(name=name)
        for number, declaration in enumerate(fields, 1):
            kind, field_name = declaration.split()
            field = message.field.add(name=field_name, number=number)
            if kind.endswith("[]"):
                field.label = FieldDescriptorProto.LABEL_REPEATED
            if kind.islower():
                field.type = FieldDescriptorProto.Type.Value(f"TYPE_{kind.upper()}")
            else:
                field.type = FieldDescriptorProto.TYPE_MESSAGE
                field.type_name = f".{kind.removesuffix('[]')}"
    pool = descriptor_pool.DescriptorPool()
    pool.AddSerializedFile(file.SerializeToString())
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("ListOfSpans"))


def _span(span: Any) -> dict[str, object]:  # noqa: ANN401  # a generated class
    return {
        "traceId": span.trace_id.hex(),
        "parentId": span.parent_id.hex(),
        "id": span.id.hex(),
        "kind": _KINDS.get(span.kind, ""),
        "name": _text(span.name),
        "timestamp": span.timestamp,
        "duration": span.duration,
        "localEndpoint": _endpoint(span.local),
        "remoteEndpoint": _endpoint(span.remote),
        "annotations": [
            {"timestamp": annotation.timestamp, "value": _text(annotation.value)}
            for annotation in span.annotations
        ],
        "tags": {_text(tag.key): _text(tag.value) for tag in span.tags},
    }


def _endpoint(endpoint: Any) -> dict[str, object]:  # noqa: ANN401  # a generated class
    return {
        "serviceName": _text(endpoint.service_name),
        "port": endpoint.port,
        **{
            name: str(ipaddress.ip_address(packed))
            for name in ("ipv4", "ipv6")
            if len(packed := getattr(endpoint, name)) in _ADDRESS_SIZES
        },
    }


def _text(data: bytes) -> str:
    return data.decode(errors="replace")
