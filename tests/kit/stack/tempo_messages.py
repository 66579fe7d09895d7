"""Protobuf descriptors of Tempo's responses, which Grafana decodes strictly.

Field names, numbers and types follow Tempo's API; `decode` rejects unknown fields.
"""

from typing import Any

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from google.protobuf.json_format import Parse
from google.protobuf.message import Message
from opentelemetry.proto.common.v1 import common_pb2
from opentelemetry.proto.trace.v1 import trace_pb2

_PACKAGE = "tempo"

MESSAGES = {
    "Trace": "1 resourceSpans *.opentelemetry.proto.trace.v1.ResourceSpans",
    "TraceByIDResponse": "1 trace .tempo.Trace, 3 status int32, 4 message string",
    "SearchResponse": (
        "1 traces *.tempo.TraceSearchMetadata, 2 metrics .tempo.SearchMetrics"
    ),
    "TraceSearchMetadata": (
        "1 traceID string, 2 rootServiceName string, 3 rootTraceName string,"
        "4 startTimeUnixNano uint64, 5 durationMs uint32, 6 spanSet .tempo.SpanSet,"
        "7 spanSets *.tempo.SpanSet, 8 serviceStats %.tempo.ServiceStats"
    ),
    "ServiceStats": "1 spanCount uint32, 2 errorCount uint32",
    "SpanSet": (
        "1 spans *.tempo.Span, 2 matched uint32,"
        "3 attributes *.opentelemetry.proto.common.v1.KeyValue"
    ),
    "Span": (
        "1 spanID string, 2 name string, 3 startTimeUnixNano uint64,"
        "4 durationNanos uint64, 5 attributes *.opentelemetry.proto.common.v1.KeyValue"
    ),
    "SearchMetrics": (
        "1 inspectedTraces uint32, 2 inspectedBytes uint64, 3 totalBlocks uint32,"
        "4 completedJobs uint32, 5 totalJobs uint32, 6 totalBlockBytes uint64"
    ),
    "QueryRangeResponse": (
        "1 series *.tempo.TimeSeries, 2 metrics .tempo.SearchMetrics,"
        "3 status .tempo.PartialStatus, 4 message string"
    ),
    "TimeSeries": (
        "1 labels *.opentelemetry.proto.common.v1.KeyValue, 2 samples *.tempo.Sample,"
        "4 exemplars *.tempo.Exemplar"
    ),
    "Exemplar": (
        "1 labels *.opentelemetry.proto.common.v1.KeyValue, 2 value double,"
        "3 timestampMs int64"
    ),
    "Sample": "1 value double, 2 timestampMs int64",
    "QueryInstantResponse": (
        "1 series *.tempo.InstantSeries, 2 metrics .tempo.SearchMetrics,"
        "3 status .tempo.PartialStatus, 4 message string"
    ),
    "InstantSeries": (
        "1 labels *.opentelemetry.proto.common.v1.KeyValue, 2 value double"
    ),
}
"""Field number, name and type. ``*`` marks a repeated field, ``%`` a string-keyed map."""

_Field = descriptor_pb2.FieldDescriptorProto


def _add_field(message: descriptor_pb2.DescriptorProto, text: str) -> None:
    number, name, kind = text.split()
    field = message.field.add(name=name, json_name=name, number=int(number))
    field.label = _Field.LABEL_REPEATED if kind[0] in "*%" else _Field.LABEL_OPTIONAL
    if kind[0] == "%":
        entry = message.nested_type.add(name=f"{name[0].upper()}{name[1:]}Entry")
        entry.options.map_entry = True
        _add_field(entry, "1 key string")
        _add_field(entry, f"2 value {kind[1:]}")
        kind = f".{_PACKAGE}.{message.name}.{entry.name}"
    kind = kind.lstrip("*")
    if kind.startswith("."):
        field.type = _Field.TYPE_MESSAGE
        if kind.endswith("Status"):
            field.type = _Field.TYPE_ENUM
        field.type_name = kind
    else:
        field.type = _Field.Type.Value(f"TYPE_{kind.upper()}")


def _classes() -> dict[str, type[Message]]:
    pool = descriptor_pool.Default()
    file = descriptor_pb2.FileDescriptorProto(
        name="kit/tempo.proto", package=_PACKAGE, syntax="proto3"
    )
    for module in (common_pb2, trace_pb2):
        file.dependency.append(module.DESCRIPTOR.name)
    status = file.enum_type.add(name="PartialStatus")
    for number, name in enumerate(("COMPLETE", "PARTIAL")):
        status.value.add(name=name, number=number)
    for name, fields in MESSAGES.items():
        message = file.message_type.add(name=name)
        for field in fields.split(","):
            _add_field(message, field)
    pool.Add(file)
    return {
        name: message_factory.GetMessageClass(
            pool.FindMessageTypeByName(f"{_PACKAGE}.{name}")
        )
        for name in MESSAGES
    }


CLASSES = _classes()


def decode(name: str, text: str) -> Any:
    """Parse JSON into the message `name`, rejecting unknown fields."""
    return Parse(text, CLASSES[name]())
