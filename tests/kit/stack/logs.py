"""Builders for log records and export requests."""

from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
)
from opentelemetry.proto.logs.v1.logs_pb2 import LogRecord


def text_record(text: str, time_ns: int = 1, **fields) -> LogRecord:
    """Return a log record with a string body."""
    record = LogRecord(time_unix_nano=time_ns, **fields)
    record.body.string_value = text
    return record


def log_request(
    *records: LogRecord,
    service: str = "shop",
    namespace: str | None = None,
    scope: str = "",
    resource: dict[str, int] | None = None,
) -> bytes:
    """Return an export request with the records of one service."""
    request = ExportLogsServiceRequest()
    group = request.resource_logs.add()
    group.resource.attributes.add(key="service.name").value.string_value = service
    if namespace is not None:
        value = group.resource.attributes.add(key="service.namespace").value
        value.string_value = namespace
    for key, number in (resource or {}).items():
        group.resource.attributes.add(key=key).value.int_value = number
    scope_logs = group.scope_logs.add(log_records=records)
    if scope:
        scope_logs.scope.name = scope
    return request.SerializeToString()


def exception_record(
    kind: str, message: str, time_ns: int, stacktrace: str = "", **fields
) -> LogRecord:
    """Return a record that reports an exception, by default with the severity ERROR."""
    record = text_record("failed", time_ns, **{"severity_number": 17} | fields)
    values = {"type": kind, "message": message, "stacktrace": stacktrace}
    for name, value in values.items():
        record.attributes.add(key=f"exception.{name}").value.string_value = value
    return record
