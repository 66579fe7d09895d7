"""Columnar decoder for OTLP/protobuf trace requests.

The fast path is `span_scanner` if it is compiled, and otherwise a vectorised reader that
decodes many spans at a time. A request with a non-canonical encoding is first parsed and
re-serialized by the protobuf library.
"""

from collections.abc import Sequence
from itertools import groupby
from typing import Final, NamedTuple, cast

import numpy as np
from librt.strings import BytesWriter
from opentelemetry.proto.common.v1 import common_pb2
from opentelemetry.proto.trace.v1 import trace_pb2

from zerostate.compiled.finder import fallback_reason
from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp import span_scanner as tags
from zerostate.stack.otlp.attribute_offsets import AttributeOffsets
from zerostate.stack.otlp.columns import Columns, Events, Extents, Links, Spans
from zerostate.stack.otlp.decode_cache import PredecodedRequest
from zerostate.stack.otlp.fields import PADDING, FieldReader, Numbers
from zerostate.stack.otlp.groups import (
    FAST_PATH_ERRORS,
    Counts,
    MessageValidator,
    decode_in_groups,
    find_items,
    group_indices,
)
from zerostate.stack.otlp.model import SPAN_ID_BYTES, TRACE_ID_BYTES
from zerostate.stack.otlp.protobuf_decode import attribute_of, decode_protobuf, value_of
from zerostate.stack.otlp.protobuf_encode import encode_protobuf
from zerostate.stack.otlp.span_extents import FastPathError, SpanExtents
from zerostate.stack.otlp.span_scanner import SpanScanner

_UINT32: Final = 0xFFFFFFFF
_NO_SPANS: Final = np.empty((len(Spans._fields), 0), np.int64)
_NO_EVENTS: Final = np.empty((len(Events._fields), 0), np.int64)
_NO_LINKS: Final = np.empty((len(Links._fields), 0), np.int64)
_NO_EXTENTS: Final = np.empty((len(Extents._fields), 0), np.int32)

_ATTRIBUTES: Final = MessageValidator(
    lambda raw: attribute_of(common_pb2.KeyValue.FromString(raw))
)
_BODIES: Final = MessageValidator(
    lambda raw: value_of(common_pb2.AnyValue.FromString(raw))
)
_STATUSES: Final = MessageValidator(trace_pb2.Status.FromString)


def decode_requests(
    bodies: Sequence[bytes],
) -> tuple[list[Columns], list[Counts | OtlpDecodeError]]:
    """Decode ``ExportTraceServiceRequest`` bodies into columns and an outcome per request.

    A malformed request contributes no spans.
    """
    columns: list[Columns] = []
    outcomes: list[Counts | OtlpDecodeError] = []
    # A `PredecodedRequest` already has its columns. Grouping by runs preserves the order.
    for is_cached, group in groupby(
        bodies, lambda body: isinstance(body, PredecodedRequest)
    ):
        if is_cached:
            cached = [
                body.columns for body in group if isinstance(body, PredecodedRequest)
            ]
            columns += cached
            outcomes += [(len(part), 0, "") for part in cached]
        else:
            decoded = decode_in_groups(list(group), _decode_fast, _decode_slow)
            columns += decoded[0]
            outcomes += decoded[1]
    return columns, outcomes


class ValidRequests(NamedTuple):
    """Requests of which `decode_requests` is going to accept every span.

    Attributes:
        data: The concatenated requests.
        extents: The positions of their spans in `data`.
        counts: The number of spans in each request.
    """

    data: bytes
    extents: SpanExtents
    counts: list[int]


def validate_requests(bodies: Sequence[bytes]) -> ValidRequests | None:
    """Check requests without building columns; return None if only decoding can tell."""
    if fallback_reason() or PredecodedRequest in map(type, bodies):
        return None
    try:
        extents, data, counts = find_items(bodies)
        scan(data, extents)
    except FAST_PATH_ERRORS:
        return None
    if not all(counts):
        return None
    return ValidRequests(cast("bytes", data.base), extents, counts)


def _decode_slow(body: bytes) -> tuple[Columns | None, Counts]:
    request = decode_protobuf(body)
    batch = request.batch
    columns = None
    if batch.span_count:
        # The library's output is canonical, so the fast path accepts it.
        columns, _ = _decode_fast([encode_protobuf(batch.resource_spans)])
    return columns, (batch.span_count, request.rejected_spans, request.rejected_because)


def _decode_fast(bodies: Sequence[bytes]) -> tuple[Columns, list[int]]:
    """Decode requests on the fast path and return the columns and each request's span count.

    Raises:
        FastPathError: The input is malformed or not canonical. Such input may also raise
            `IndexError`, `DecodeError` or `OtlpDecodeError`.
    """
    extents, data, counts = find_items(bodies)
    read = read_vectorised if fallback_reason() else read_scanning
    return read(data, extents), counts


def scan(data: Numbers, extents: SpanExtents, *, are_logs: bool = False) -> SpanScanner:
    """Scan and validate the result of `find_items`."""
    scanner = SpanScanner(cast("bytes", data.base), len(data) - len(PADDING))
    scanner.scan(extents, are_logs=are_logs)
    _ATTRIBUTES.check(scanner.unchecked_attributes)
    _STATUSES.check(scanner.statuses)
    _BODIES.check(scanner.unchecked_bodies)
    return scanner


def read_scanning(data: Numbers, extents: SpanExtents) -> Columns:
    """Decode and validate the result of `find_items` with `SpanScanner`."""
    scanner = scan(data, extents)
    return Columns(
        data=data,
        spans=_transposed(scanner.spans, "<i8", _NO_SPANS),
        events=_transposed(scanner.events, "<i8", _NO_EVENTS),
        links=_transposed(scanner.links, "<i8", _NO_LINKS),
        attributes=_transposed(scanner.attributes, "<i4", _NO_EXTENTS),
        event_attributes=_transposed(scanner.event_attributes, "<i4", _NO_EXTENTS),
        link_attributes=_transposed(scanner.link_attributes, "<i4", _NO_EXTENTS),
        resources=tuple(extents.resources),
        scopes=tuple(extents.scopes),
    )


def _transposed(rows: BytesWriter, dtype: str, empty: Numbers) -> Numbers:
    if not len(rows):
        return empty
    # A view: the copy is left to `Columns.join`, after the acknowledgement.
    return np.frombuffer(rows.getvalue(), dtype).reshape(-1, len(empty)).T


def read_vectorised(data: Numbers, extents: SpanExtents) -> Columns:
    """Decode and validate the result of `find_items` with NumPy."""
    columns = _columns(data, extents)
    _validate(columns)
    return columns


def _columns(data: Numbers, extents: SpanExtents) -> Columns:
    # `fromiter` is twice as fast as `array`.
    starts, ends = (
        np.fromiter(offsets, np.int64, len(offsets))
        for offsets in (extents.starts, extents.ends)
    )
    fields = FieldReader(data, starts, ends)
    trace_id = fields.fixed(tags.TRACE_ID, TRACE_ID_BYTES, TRACE_ID_BYTES)
    span_id = fields.fixed(tags.SPAN_ID, SPAN_ID_BYTES, SPAN_ID_BYTES)
    trace_state = fields.extent(tags.TRACE_STATE)
    parent_id = fields.fixed(tags.PARENT_ID, SPAN_ID_BYTES, SPAN_ID_BYTES)
    # The .NET exporter writes the flags before the name.
    early_flags = fields.fixed(tags.FLAGS, 4, tags.FLAGS_SECOND_BYTE)
    name = fields.extent(tags.NAME)
    kind = fields.number(tags.KIND) & _UINT32
    start = fields.fixed(tags.START, 8)
    end = fields.fixed(tags.END, 8)
    attributes, *attribute_extents = fields.repeated(tags.ATTRIBUTE)
    dropped_attributes = fields.number(tags.DROPPED_ATTRIBUTES) & _UINT32
    events, *event_extents = fields.repeated(tags.EVENT)
    dropped_events = fields.number(tags.DROPPED_EVENTS) & _UINT32
    links, *link_extents = fields.repeated(tags.LINK)
    dropped_links = fields.number(tags.DROPPED_LINKS) & _UINT32
    status = fields.extent(tags.STATUS)
    flags = fields.fixed(tags.FLAGS, 4, tags.FLAGS_SECOND_BYTE)
    fields.finish()
    event_columns, event_attributes = _events(data, event_extents)
    link_columns, link_attributes = _links(data, link_extents)
    return Columns(
        data=data,
        spans=np.stack(
            Spans(
                begin=starts,
                stop=ends,
                trace_id=trace_id,
                span_id=span_id,
                parent_id=parent_id,
                start=start,
                end=end,
                flags=np.where(flags == len(data) - len(PADDING), early_flags, flags),
                name=name[0],
                name_end=name[1],
                trace_state=trace_state[0],
                trace_state_end=trace_state[1],
                status=status[0],
                status_end=status[1],
                kind=kind,
                dropped_attributes=dropped_attributes,
                dropped_events=dropped_events,
                dropped_links=dropped_links,
                attributes=attributes,
                events=events,
                links=links,
                resource=group_indices(extents.resource_ends),
                scope=group_indices(extents.scope_ends),
            )
        ),
        events=event_columns,
        links=link_columns,
        attributes=np.stack(attribute_extents),
        event_attributes=event_attributes,
        link_attributes=link_attributes,
        resources=tuple(extents.resources),
        scopes=tuple(extents.scopes),
    )


def _events(data: Numbers, extents: list[Numbers]) -> tuple[Numbers, Numbers]:
    if not extents[0].size:
        return _NO_EVENTS, _NO_EXTENTS
    fields = FieldReader(data, *extents)
    time = fields.fixed(tags.EVENT_TIME, 8)
    name = fields.extent(tags.EVENT_NAME)
    # The .NET exporter writes the time after the name.
    late_time = fields.fixed(tags.EVENT_TIME, 8)
    attributes, *attribute_extents = fields.repeated(tags.EVENT_ATTRIBUTE)
    dropped = fields.number(tags.EVENT_DROPPED_ATTRIBUTES) & _UINT32
    fields.finish()
    time = np.where(late_time == len(data) - len(PADDING), time, late_time)
    return np.stack(Events(time, *name, dropped, attributes)), np.stack(
        attribute_extents
    )


def _links(data: Numbers, extents: list[Numbers]) -> tuple[Numbers, Numbers]:
    if not extents[0].size:
        return _NO_LINKS, _NO_EXTENTS
    fields = FieldReader(data, *extents)
    trace_id = fields.fixed(tags.TRACE_ID, TRACE_ID_BYTES, TRACE_ID_BYTES)
    span_id = fields.fixed(tags.SPAN_ID, SPAN_ID_BYTES, SPAN_ID_BYTES)
    trace_state = fields.extent(tags.TRACE_STATE)
    attributes, *attribute_extents = fields.repeated(tags.LINK_ATTRIBUTE)
    dropped = fields.number(tags.LINK_DROPPED_ATTRIBUTES) & _UINT32
    flags = fields.fixed(tags.LINK_FLAGS, 4)
    fields.finish()
    return (
        np.stack(
            Links(trace_id, span_id, *trace_state, flags, dropped, attributes),
        ),
        np.stack(attribute_extents),
    )


def _validate(columns: Columns) -> None:
    """Raise if an id is all zeros, or if an attribute or status is malformed."""
    spans, links = Spans(*columns.spans), Links(*columns.links)
    for ids in (spans, links):
        if len(ids.trace_id) and not (
            columns.values(ids.span_id, "<u8").all()
            and (
                columns.values(ids.trace_id, "<u8")
                | columns.values(ids.trace_id + 8, "<u8")
            ).all()
        ):
            raise FastPathError
    for extents in (
        columns.attributes,
        columns.event_attributes,
        columns.link_attributes,
    ):
        if extents.size:
            AttributeOffsets(columns.data, *extents).check()
    _STATUSES.check(columns.raw(spans.status, spans.status_end))
