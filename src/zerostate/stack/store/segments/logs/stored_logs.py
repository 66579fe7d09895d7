"""Conversion of segment rows to log records."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from zerostate.stack.otlp.log_model import LogRecord
from zerostate.stack.store.logs import StoredLog
from zerostate.stack.store.segments.format.columns import LOG_SCHEMA
from zerostate.stack.store.segments.format.json_text import value_from_text
from zerostate.stack.store.segments.read.stored_spans import AttributeValues, origin_of


def stored_logs(
    names: Sequence[str], rows: Iterable[tuple[Any, ...]]
) -> Iterator[StoredLog]:
    columns = AttributeValues(names, LOG_SCHEMA.names)
    for row in rows:
        fields = dict(zip(names, row, strict=False))
        body = fields["body"]
        yield StoredLog(
            LogRecord(
                time_ns=fields["time_ns"],
                observed_ns=fields["observed_ns"],
                severity=fields["severity"],
                severity_text=fields["severity_text"] or "",
                body=value_from_text(body) if fields["body_is_json"] else body,
                attributes=columns.of(row, fields["attributes"]),
                dropped_attributes_count=fields["dropped_attributes"],
                flags=fields["flags"],
                trace_id=fields["trace_id"] or b"",
                span_id=fields["span_id"] or b"",
                event_name=fields["event_name"] or "",
            ),
            origin_of(fields["resource"], fields["scope"]),
        )
