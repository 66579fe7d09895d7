"""Columnar decoder for OTLP/protobuf log requests; see `column_decoder`."""

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final

import numpy as np
from google.protobuf.message import DecodeError
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
)
from opentelemetry.proto.logs.v1 import logs_pb2

from zerostate._base.control_characters import COLOUR_CODE
from zerostate.compiled.finder import fallback_reason
from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp import span_scanner as tags
from zerostate.stack.otlp.attribute_offsets import AttributeOffsets
from zerostate.stack.otlp.column_decoder import scan
from zerostate.stack.otlp.fields import PADDING, FieldReader, Numbers
from zerostate.stack.otlp.groups import (
    Counts,
    decode_in_groups,
    find_items,
    group_indices,
)
from zerostate.stack.otlp.log_columns import LogColumns, Records
from zerostate.stack.otlp.model import SPAN_ID_BYTES, TRACE_ID_BYTES
from zerostate.stack.otlp.protobuf_text import repair_utf8
from zerostate.stack.otlp.span_extents import FastPathError, SpanExtents

NO_LOGS: Final = "request has no log records; expected them in resourceLogs[].scopeLogs[].logRecords[]"

_UINT32: Final = 0xFFFFFFFF
_NO_TIME: Final = bytes(8)
_ENCODED_COLOUR_CODE: Final = re.compile(COLOUR_CODE.pattern.encode())


def decode_logs(
    bodies: Sequence[bytes],
) -> tuple[list[LogColumns], list[Counts | OtlpDecodeError]]:
    """Decode ``ExportLogsServiceRequest`` bodies into columns and an outcome per request.

    A malformed request contributes no records. A record with a malformed id is accepted
    without that id, because its message is still useful. Colour codes are removed.
    """
    plain = list(map(without_colours, bodies))
    return decode_in_groups(plain, _decode_fast, _decode_slow)


def without_colours(body: bytes) -> bytes:
    """Remove the colour codes from a request's records. A malformed one is unchanged."""
    if not _ENCODED_COLOUR_CODE.search(body):
        return body
    try:
        request = _parse_request(body)
    except OtlpDecodeError:
        return body
    for record in _records(request):
        record.severity_text = COLOUR_CODE.sub("", record.severity_text)
        for value in (record.body, *(pair.value for pair in record.attributes)):
            if "\x1b" in value.string_value:
                value.string_value = COLOUR_CODE.sub("", value.string_value)
    return request.SerializeToString()


def _records(request: ExportLogsServiceRequest) -> Iterator[logs_pb2.LogRecord]:
    for group in request.resource_logs:
        for scope in group.scope_logs:
            yield from scope.log_records


def with_arrival_time(body: bytes, arrival_ns: int) -> bytes:
    """Set the observed time of records that have no timestamp to `arrival_ns`.

    The time is written into the request so that it survives a replay of the write-ahead
    log. A request that needs no change, or is malformed, is returned as it is.
    """
    with suppress(FastPathError, IndexError, DecodeError, OtlpDecodeError):
        # Exporters write the time first, so most requests need not be parsed.
        extents = SpanExtents()
        extents.add(body, 0)
        if all(
            end > start
            and body[start] in (tags.LOG_TIME, tags.LOG_OBSERVED)
            and body[start + 1 : start + 9] != _NO_TIME
            for start, end in zip(extents.starts, extents.ends, strict=True)
        ):
            return body
    try:
        request = _parse_request(body)
    except OtlpDecodeError:
        return body
    untimed = [
        record
        for record in _records(request)
        if not record.time_unix_nano and not record.observed_time_unix_nano
    ]
    for record in untimed:
        record.observed_time_unix_nano = arrival_ns
    return request.SerializeToString() if untimed else body


def _decode_fast(bodies: Sequence[bytes]) -> tuple[LogColumns, list[int]]:
    extents, data, counts = find_items(bodies)
    read = read_vectorised if fallback_reason() else read_scanning
    return read(data, extents), counts


def read_scanning(data: Numbers, extents: SpanExtents) -> LogColumns:
    scanner = scan(data, extents, are_logs=True)
    records = np.frombuffer(scanner.spans.getvalue(), "<i8")
    return LogColumns(
        data=data,
        records=records.reshape(-1, len(Records._fields)).T,
        attributes=np.frombuffer(scanner.attributes.getvalue(), "<i4").reshape(-1, 2).T,
        resources=tuple(extents.resources),
        scopes=tuple(extents.scopes),
    )


def read_vectorised(data: Numbers, extents: SpanExtents) -> LogColumns:
    columns = _columns(data, extents)
    # Validate the values that the fast path skipped.
    if columns.attributes.size:
        AttributeOffsets(data, *columns.attributes).check()
    for row in columns.text_bodies()[2]:
        columns.body(row)
    return columns


def _decode_slow(body: bytes) -> tuple[LogColumns | None, Counts]:
    request = _parse_request(body)
    count = 0
    for group in request.resource_logs:
        for scope in group.scope_logs:
            count += len(scope.log_records)
            for record in scope.log_records:
                _clear_malformed_ids(record)
    if not count:
        return None, (0, 0, NO_LOGS if body else "")
    # Without unknown fields, the library's output is canonical.
    request.DiscardUnknownFields()
    columns, _ = _decode_fast([request.SerializeToString()])
    return columns, (count, 0, "")


def _parse_request(body: bytes) -> ExportLogsServiceRequest:
    try:
        return ExportLogsServiceRequest.FromString(body)
    except DecodeError:
        pass
    try:
        return ExportLogsServiceRequest.FromString(
            repair_utf8(body, ExportLogsServiceRequest.DESCRIPTOR.full_name)
        )
    except DecodeError as error:
        raise OtlpDecodeError("invalid protobuf ExportLogsServiceRequest") from error


def _clear_malformed_ids(record: logs_pb2.LogRecord) -> None:
    if len(record.trace_id) != TRACE_ID_BYTES:
        record.trace_id = b""
    if len(record.span_id) != SPAN_ID_BYTES:
        record.span_id = b""


def _columns(data: Numbers, extents: SpanExtents) -> LogColumns:
    starts, ends = (
        np.fromiter(offsets, np.int64, len(offsets))
        for offsets in (extents.starts, extents.ends)
    )
    fields = FieldReader(data, starts, ends)
    time = fields.fixed(tags.LOG_TIME, 8)
    # The Java exporter writes the observed time before the severity.
    early_observed = fields.fixed(tags.LOG_OBSERVED, 8)
    severity = fields.number(tags.LOG_SEVERITY) & _UINT32
    severity_text = fields.extent(tags.LOG_SEVERITY_TEXT)
    body = fields.extent(tags.LOG_BODY)
    attributes, *attribute_extents = fields.repeated(tags.LOG_ATTRIBUTE)
    dropped_attributes = fields.number(tags.LOG_DROPPED_ATTRIBUTES) & _UINT32
    flags = fields.fixed(tags.LOG_FLAGS, 4)
    trace_id = fields.fixed(tags.LOG_TRACE_ID, TRACE_ID_BYTES, TRACE_ID_BYTES)
    span_id = fields.fixed(tags.LOG_SPAN_ID, SPAN_ID_BYTES, SPAN_ID_BYTES)
    observed = fields.fixed(tags.LOG_OBSERVED, 8)
    event_name = fields.extent(tags.LOG_EVENT_NAME)
    fields.finish()
    return LogColumns(
        data=data,
        records=np.stack(
            Records(
                time=time,
                observed=np.where(
                    observed == len(data) - len(PADDING), early_observed, observed
                ),
                trace_id=trace_id,
                span_id=span_id,
                flags=flags,
                severity_text=severity_text[0],
                severity_text_end=severity_text[1],
                body=body[0],
                body_end=body[1],
                event_name=event_name[0],
                event_name_end=event_name[1],
                severity=severity,
                dropped_attributes=dropped_attributes,
                attributes=attributes,
                resource=group_indices(extents.resource_ends),
                scope=group_indices(extents.scope_ends),
            )
        ),
        attributes=np.stack(attribute_extents),
        resources=tuple(extents.resources),
        scopes=tuple(extents.scopes),
    )
