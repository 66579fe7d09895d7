"""The severity, trace and logger of a log record: as it was sent, or else as its fields state."""

from zerostate.stack.otlp import AnyValue, Attributes, LogRecord, ValueMap
from zerostate.trace_analysis.reading.log_fields import (
    READ_KEYS,
    LogReading,
    first_members,
    parse_object,
    read_fields,
    severity_of,
)


def reading_of(record: LogRecord, scope: str, stated: LogReading) -> LogReading:
    """Combine a record with what its fields state. A shipper's scope is not the logger."""
    ids = record if record.trace_id or not stated.trace_id else stated
    return LogReading(
        severity_of(record.severity, record.severity_text, stated.severity),
        ids.trace_id,
        ids.span_id,
        stated.logger or scope,
    )


def stated_by(record: LogRecord) -> LogReading:
    """Read the fields of a record's body and attributes."""
    body = {k: v for k, v in fields_of(record.body).items() if k in READ_KEYS}
    return read_fields(read_attributes(record.attributes) | body)


def fields_of(body: AnyValue) -> dict[str, object]:
    """Return the members of a map or of JSON text, or none for any other body."""
    fields = parse_object(body) if isinstance(body, str) else _plain(body)
    return fields if isinstance(fields, dict) else {}


def read_attributes(attributes: Attributes) -> dict[str, object]:
    return first_members((k, _plain(v)) for k, v in attributes if k in READ_KEYS)


def _plain(value: AnyValue) -> object:
    if isinstance(value, ValueMap):
        return first_members((key, _plain(each)) for key, each in value.entries)
    return list(map(_plain, value)) if isinstance(value, tuple) else value
