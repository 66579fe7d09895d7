"""Conversion of metric requests between OTLP/JSON and protobuf.

OTLP/JSON is protobuf's JSON mapping, except that the ids of exemplars are hexadecimal.
It is decoded with the lenient parsers of `json_fields`, like spans.
"""

import base64
from collections.abc import Iterable, Iterator
from typing import Any, Final, cast

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.json_format import MessageToDict
from opentelemetry.proto.metrics.v1.metrics_pb2 import MetricsData

from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp.attribute_changes import parse_request
from zerostate.stack.otlp.json_codec.json_fields import (
    INT32_MAX,
    INT32_MIN,
    INT64_MAX,
    INT64_MIN,
    UINT32_MAX,
    UINT64_MAX,
    JsonObject,
    as_enum,
    as_id,
    as_list,
    as_object,
    as_values,
    field,
    to_bytes,
    to_double,
    to_int,
    to_text,
)
from zerostate.stack.otlp.json_codec.json_text import json_objects

_TYPES_WITH_EXEMPLARS: Final = ("gauge", "sum", "histogram", "exponentialHistogram")
_IDS: Final = ("traceId", "spanId")

_MAX_DEPTH: Final = 100
"""Nesting of messages that protobuf's parsers accept."""

_RANGES: Final = {
    FieldDescriptor.CPPTYPE_INT32: (INT32_MIN, INT32_MAX),
    FieldDescriptor.CPPTYPE_INT64: (INT64_MIN, INT64_MAX),
    FieldDescriptor.CPPTYPE_UINT32: (0, UINT32_MAX),
    FieldDescriptor.CPPTYPE_UINT64: (0, UINT64_MAX),
}


def metrics_from_json(body: bytes) -> bytes:
    """Convert one or more ``ExportMetricsServiceRequest`` from OTLP/JSON to protobuf.

    Raises:
        OtlpDecodeError: `body` is not a valid request. The message names the field.
    """
    return b"".join(map(metrics_from_document, json_objects(body)))


def metrics_from_document(document: JsonObject) -> bytes:
    """Like `metrics_from_json`, for a parsed request."""
    request = MetricsData()
    try:
        _fill(request, document, 1)
    except OtlpDecodeError as error:
        raise OtlpDecodeError(f"invalid metrics request: {error}") from error
    return request.SerializeToString()


def _fill(message: Any, raw: JsonObject, depth: int) -> None:  # noqa: ANN401  # a protobuf message
    if depth > _MAX_DEPTH:
        raise OtlpDecodeError(f"nested deeper than {_MAX_DEPTH} levels")
    for descriptor in message.DESCRIPTOR.fields:
        name, key = descriptor.name, descriptor.json_name
        if (value := field(raw, key)) is None:
            continue
        target = getattr(message, name)
        if hasattr(target, "add"):
            # In an array attribute, null is an element without a value.
            for item in (as_values if key == "values" else as_list)(raw, key):
                _fill(target.add(), as_object(item, key), depth + 1)
        elif hasattr(target, "extend"):
            target.extend([_scalar(descriptor, item) for item in as_values(raw, key)])
        elif descriptor.message_type:
            target.SetInParent()
            _fill(target, as_object(value, key), depth + 1)
        else:
            setattr(message, name, _scalar(descriptor, value))


def _scalar(descriptor: FieldDescriptor, raw: object) -> object:
    key = descriptor.json_name
    if limits := _RANGES.get(descriptor.cpp_type):
        return to_int(raw, key, *limits)
    if descriptor.enum_type:
        names = {value.name: value.number for value in descriptor.enum_type.values}
        names |= {name.rpartition("_")[2]: number for name, number in names.items()}
        return as_enum({key: raw}, key, names)
    if descriptor.type == FieldDescriptor.TYPE_BYTES:
        return as_id({key: raw}, key) if key in _IDS else to_bytes(raw, key)
    if descriptor.type == FieldDescriptor.TYPE_BOOL:
        if not isinstance(raw, bool):
            raise OtlpDecodeError(f"{key}: expected true or false")
        return raw
    is_text = descriptor.type == FieldDescriptor.TYPE_STRING
    return to_text(raw, key) if is_text else to_double(raw, key)


def metrics_to_json(request: bytes) -> dict[str, Any]:
    message = parse_request(request, "metrics")
    content = MessageToDict(message, use_integers_for_enums=True)
    for exemplar in _exemplars(content):
        for name in exemplar.keys() & _IDS:
            exemplar[name] = base64.b64decode(exemplar[name]).hex()
    return content


def _exemplars(document: JsonObject) -> Iterator[dict[str, Any]]:
    groups = _children([document], "resourceMetrics")
    data = (
        as_object(field(metric, name), name)
        for metric in _children(_children(groups, "scopeMetrics"), "metrics")
        for name in _TYPES_WITH_EXEMPLARS
    )
    exemplars = _children(_children(data, "dataPoints"), "exemplars")
    return cast("Iterator[dict[str, Any]]", exemplars)


def _children(owners: Iterable[JsonObject], key: str) -> Iterator[JsonObject]:
    return (as_object(raw, key) for owner in owners for raw in as_list(owner, key))
