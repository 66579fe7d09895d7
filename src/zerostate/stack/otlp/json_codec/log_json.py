"""Conversion of OTLP/JSON log requests to protobuf."""

from collections.abc import Iterable
from typing import Final

from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
)
from opentelemetry.proto.logs.v1 import logs_pb2

from zerostate.stack.otlp.json_codec.json_decode import (
    attributes_from,
    resource_from,
    scope_from,
    value_from,
)
from zerostate.stack.otlp.json_codec.json_fields import (
    UINT32_MAX,
    UINT64_MAX,
    as_enum,
    as_id,
    as_int,
    as_list,
    as_object,
    as_text,
    field,
)
from zerostate.stack.otlp.json_codec.json_text import json_objects
from zerostate.stack.otlp.log_model import SEVERITY_NUMBERS
from zerostate.stack.otlp.protobuf_encode import (
    encode_attributes,
    encode_resource,
    encode_scope,
    encode_value,
)

_SEVERITIES: Final = {
    prefix + name: number
    for name, number in SEVERITY_NUMBERS.items()
    for prefix in ("", "SEVERITY_NUMBER_")
}


def logs_from_json(body: bytes, observed_ns: int) -> bytes:
    """Convert an ``ExportLogsServiceRequest`` from OTLP/JSON to protobuf.

    Concatenated requests are merged; see `decode_json` for other accepted variants.
    Records without any timestamp get `observed_ns` as their observed time.

    Raises:
        OtlpDecodeError: `body` is not a valid request. The message names the field.
    """
    request = ExportLogsServiceRequest()
    for document in json_objects(body):
        for raw in as_list(document, "resourceLogs"):
            owner = as_object(raw, "resourceLogs")
            request.resource_logs.add(
                resource=encode_resource(resource_from(owner)),
                scope_logs=[
                    _scope_logs(scope, observed_ns)
                    for scope in as_list(owner, "scopeLogs")
                ],
                schema_url=as_text(owner, "schemaUrl"),
            )
    return request.SerializeToString()


def _scope_logs(raw: object, observed_ns: int) -> logs_pb2.ScopeLogs:
    owner = as_object(raw, "scopeLogs")
    return logs_pb2.ScopeLogs(
        scope=encode_scope(scope_from(owner)),
        log_records=_records(as_list(owner, "logRecords"), observed_ns),
        schema_url=as_text(owner, "schemaUrl"),
    )


def _records(
    raw_records: Iterable[object], observed_ns: int
) -> Iterable[logs_pb2.LogRecord]:
    for raw in raw_records:
        owner = as_object(raw, "logRecords")
        record = logs_pb2.LogRecord(
            time_unix_nano=as_int(owner, "timeUnixNano", 0, UINT64_MAX),
            observed_time_unix_nano=as_int(
                owner, "observedTimeUnixNano", 0, UINT64_MAX
            ),
            severity_text=as_text(owner, "severityText"),
            body=encode_value(value_from(field(owner, "body"))),
            attributes=encode_attributes(attributes_from(owner)),
            dropped_attributes_count=as_int(
                owner, "droppedAttributesCount", 0, UINT32_MAX
            ),
            flags=as_int(owner, "flags", 0, UINT32_MAX),
            trace_id=as_id(owner, "traceId"),
            span_id=as_id(owner, "spanId"),
            event_name=as_text(owner, "eventName"),
        )
        # proto3 enums are open, so preserve values from newer clients.
        record.severity_number = as_enum(owner, "severityNumber", _SEVERITIES)  # type: ignore[assignment]  # the stub allows only named values
        if not record.time_unix_nano and not record.observed_time_unix_nano:
            record.observed_time_unix_nano = observed_ns
        yield record
