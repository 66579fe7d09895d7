"""Conversion of segment rows to log records."""

from collections.abc import Iterator, Sequence
from itertools import compress
from typing import Any

from zerostate.stack.otlp.log_model import LogRecord
from zerostate.stack.store.context.result_memory import reserve
from zerostate.stack.store.model.json_text import value_from_text
from zerostate.stack.store.model.logs import StoredLog
from zerostate.stack.store.segments.format.columns import LOG_COLUMNS
from zerostate.stack.store.segments.read.stored_spans import (
    RECORD_BYTES,
    attributes_of,
    json_bytes,
    origin_of,
    text_bytes,
)
from zerostate.trace_analysis.reading.log_fields import LogReading


def stored_logs(
    names: Sequence[str], rows: Sequence[tuple[Any, ...]]
) -> Iterator[StoredLog]:
    """Convert a batch of rows, and charge their memory to the request."""
    columns = dict(zip(names, zip(*rows, strict=True), strict=False))
    if not columns:
        return
    bodies = columns["body"]
    structured = compress(bodies, columns["body_is_json"])
    reserve(
        len(bodies) * RECORD_BYTES
        + text_bytes(bodies)
        + sum(map(json_bytes, structured))
    )
    for row, attributes in zip(rows, attributes_of(columns, LOG_COLUMNS), strict=True):
        fields = dict(zip(names, row, strict=False))
        body = fields["body"]
        yield StoredLog(
            LogRecord(
                time_ns=fields["time_ns"],
                observed_ns=fields["observed_ns"],
                severity=fields["severity"],
                severity_text=fields["severity_text"] or "",
                body=value_from_text(body) if fields["body_is_json"] else body,
                attributes=attributes,
                dropped_attributes_count=fields["dropped_attributes"],
                flags=fields["flags"],
                trace_id=fields["trace_id"] or b"",
                span_id=fields["span_id"] or b"",
                event_name=fields["event_name"] or "",
            ),
            origin_of(fields["resource"], fields["scope"]),
            LogReading(
                fields["field_severity"],
                fields["field_trace_id"] or b"",
                fields["field_span_id"] or b"",
                fields["field_logger"] or "",
            ),
        )
