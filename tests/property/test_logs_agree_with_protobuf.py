"""Log records round-trip through the columnar decoder and a segment."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
)
from opentelemetry.proto.logs.v1.logs_pb2 import LogRecord as Message

from kit.stack.otlp_strategies import attributes, ids, texts, u32, u64, values
from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp import LogRecord
from zerostate.stack.otlp.groups import FAST_PATH_ERRORS, find_items
from zerostate.stack.otlp.log_columns import LogColumns
from zerostate.stack.otlp.log_decoder import decode_logs, read_scanning, read_vectorised
from zerostate.stack.otlp.protobuf_encode import encode_attributes, encode_value
from zerostate.stack.store.segments.format.log_table import log_segment
from zerostate.stack.store.segments.logs.stored_logs import stored_logs

_records = st.builds(
    LogRecord,
    time_ns=u64,
    observed_ns=u64,
    severity=st.integers(0, 24) | st.just(77),
    severity_text=texts,
    body=values,
    attributes=attributes,
    dropped_attributes_count=u32,
    flags=u32,
    trace_id=ids(16),
    span_id=ids(8),
    event_name=texts,
)


def _message(record: LogRecord) -> Message:
    message = Message(
        time_unix_nano=record.time_ns,
        observed_time_unix_nano=record.observed_ns,
        severity_text=record.severity_text,
        body=encode_value(record.body),
        attributes=encode_attributes(record.attributes),
        dropped_attributes_count=record.dropped_attributes_count,
        flags=record.flags,
        trace_id=record.trace_id,
        span_id=record.span_id,
        event_name=record.event_name,
    )
    message.severity_number = record.severity
    return message


def _request(records: list[LogRecord]) -> bytes:
    request = ExportLogsServiceRequest()
    scope = request.resource_logs.add().scope_logs.add()
    scope.log_records.extend(map(_message, records))
    return request.SerializeToString()


def _normalised(record: LogRecord) -> str:
    """Return the repr of a record after the normalisation that the store applies."""
    trace_id, span_id = (
        value if len(value) == size and any(value) else b""
        for value, size in ((record.trace_id, 16), (record.span_id, 8))
    )
    return repr(
        (
            record.time_ns or record.observed_ns,
            record.observed_ns,
            record.severity,
            record.severity_text,
            record.body,
            sorted(map(repr, record.attributes)),
            record.dropped_attributes_count,
            record.flags,
            trace_id,
            span_id,
            record.event_name,
        )
    )


def _round_trip(bodies: list[bytes]) -> list[LogRecord]:
    decoded, outcomes = decode_logs(bodies)
    assert not any(isinstance(outcome, OtlpDecodeError) for outcome in outcomes)
    if not decoded:
        return []
    table = log_segment(LogColumns.join(decoded)).table
    columns = [column.to_pylist() for column in table.columns]
    rows = list(zip(*columns, strict=True))
    return [stored.record for stored in stored_logs(table.column_names, rows)]


@given(st.lists(st.lists(_records, max_size=3), min_size=1, max_size=3))
def test_all_log_record_fields_round_trip(groups: list[list[LogRecord]]) -> None:
    bodies = [*map(_request, groups)]
    sent = [record for records in groups for record in records]
    assert list(map(_normalised, _round_trip(bodies))) == list(map(_normalised, sent))


def _read(read, body: bytes) -> object:
    try:
        extents, data, _ = find_items([body])
        columns = read(data, extents)
    except FAST_PATH_ERRORS:
        return None
    return columns.records.tolist(), columns.attributes.tolist()


@given(st.lists(_records, min_size=1, max_size=3))
def test_scanner_matches_vectorised_reader(records: list[LogRecord]) -> None:
    body = _request(records)
    assert _read(read_scanning, body) == _read(read_vectorised, body)


@pytest.mark.parametrize("value", ["text", (1, "a")])
def test_scanner_matches_vectorised_reader_if_a_byte_changes(value) -> None:
    record = LogRecord(
        time_ns=1,
        observed_ns=2,
        severity=9,
        severity_text="INFO",
        body=value,
        attributes=(("k", 1),),
        dropped_attributes_count=1,
        flags=1,
        trace_id=b"t" * 16,
        span_id=b"s" * 8,
        event_name="e",
    )
    body = _request([record])
    assert _read(read_scanning, body)
    for offset, old in enumerate(body):
        # 0x59 is the tag of the observed time, which has two possible positions.
        for byte in (0, 0x59, old ^ 1, old ^ 0x80):
            changed = body[:offset] + bytes([byte]) + body[offset + 1 :]
            assert _read(read_scanning, changed) == _read(read_vectorised, changed)
