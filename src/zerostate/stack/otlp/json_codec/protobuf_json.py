"""Encoder for the standard proto3 JSON mapping, which Tempo's API uses.

Unlike in OTLP/JSON, ids are base64, enums are names, and empty fields are omitted.
"""

from collections.abc import Iterable
from typing import Any

from google.protobuf.json_format import MessageToDict
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
)

from zerostate.stack.otlp.model import ResourceSpans
from zerostate.stack.otlp.protobuf_encode import encode_protobuf


def protobuf_json(resource_spans: Iterable[ResourceSpans]) -> dict[str, Any]:
    message = ExportTraceServiceRequest.FromString(encode_protobuf(resource_spans))
    return MessageToDict(message)
