"""Conversion of metric requests between OTLP/JSON and protobuf.

OTLP/JSON is protobuf's JSON mapping, except that the ids of exemplars are hexadecimal.
"""

import base64
from collections.abc import Iterable, Iterator
from typing import Any, Final, cast

from google.protobuf.json_format import MessageToDict
from opentelemetry.proto.metrics.v1.metrics_pb2 import MetricsData

from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp.attribute_changes import parse_request
from zerostate.stack.otlp.json_codec.json_fields import (
    JsonObject,
    as_list,
    as_object,
    field,
)
from zerostate.stack.otlp.json_codec.json_messages import message_from_json
from zerostate.stack.otlp.json_codec.json_text import json_objects

_TYPES_WITH_EXEMPLARS: Final = ("gauge", "sum", "histogram", "exponentialHistogram")
_IDS: Final = ("traceId", "spanId")


def metrics_from_json(body: bytes, rejected: list[str] | None = None) -> bytes:
    """Convert one or more ``ExportMetricsServiceRequest`` from OTLP/JSON to protobuf.

    For `rejected`, see `message_from_json`.

    Raises:
        OtlpDecodeError: `body` is not a valid request. The message names the field.
    """
    return b"".join(
        metrics_from_document(each, rejected) for each in json_objects(body)
    )


def metrics_from_document(
    document: JsonObject, rejected: list[str] | None = None
) -> bytes:
    """Like `metrics_from_json`, for a parsed request."""
    try:
        request = message_from_json(MetricsData, document, rejected)
    except OtlpDecodeError as error:
        raise OtlpDecodeError(f"invalid metrics request: {error}") from error
    return request.SerializeToString()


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
