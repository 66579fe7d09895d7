"""OTLP/protobuf to columns.

Many spans are read at once. Anything out of the ordinary is left to the protobuf library,
which writes the request anew in the form that is read here.
"""

from collections.abc import Sequence
from itertools import groupby
from typing import Final

import numpy as np
from opentelemetry.proto.trace.v1 import trace_pb2

from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp.attribute_offsets import Pairs
from zerostate.stack.otlp.columns import Columns, Events, Extents, Links, Spans
from zerostate.stack.otlp.decode_cache import ReadRequest
from zerostate.stack.otlp.fields import MARGIN, Fields, Numbers
from zerostate.stack.otlp.groups import (
    Counts,
    decode_in_groups,
    find_items,
    numbered,
)
from zerostate.stack.otlp.model import SPAN_ID_BYTES, TRACE_ID_BYTES
from zerostate.stack.otlp.protobuf_decode import decode_protobuf
from zerostate.stack.otlp.protobuf_encode import encode_protobuf
from zerostate.stack.otlp.span_extents import SpanExtents, UnusualError

# A field's number and wire type, as they stand in the bytes.
_TRACE_ID: Final = 0x0A
_SPAN_ID: Final = 0x12
_TRACE_STATE: Final = 0x1A
_PARENT_ID: Final = 0x22
_NAME: Final = 0x2A
_KIND: Final = 0x30
_START: Final = 0x39
_END: Final = 0x41
_ATTRIBUTE: Final = 0x4A
_DROPPED_ATTRIBUTES: Final = 0x50
_EVENT: Final = 0x5A
_DROPPED_EVENTS: Final = 0x60
_LINK: Final = 0x6A
_DROPPED_LINKS: Final = 0x70
_STATUS: Final = 0x7A
_FLAGS: Final = 0x85
_FLAGS_SECOND_BYTE: Final = 0x01

_EVENT_TIME: Final = 0x09
_EVENT_NAME: Final = 0x12
_EVENT_ATTRIBUTE: Final = 0x1A
_EVENT_DROPPED_ATTRIBUTES: Final = 0x20

_LINK_ATTRIBUTE: Final = 0x22
_LINK_DROPPED_ATTRIBUTES: Final = 0x28
_LINK_FLAGS: Final = 0x35

_UINT32: Final = 0xFFFFFFFF
_NO_EVENTS: Final = np.empty((len(Events._fields), 0), np.int64)
_NO_LINKS: Final = np.empty((len(Links._fields), 0), np.int64)
_NO_EXTENTS: Final = np.empty((len(Extents._fields), 0), np.int64)


def decode_requests(
    bodies: Sequence[bytes],
) -> tuple[list[Columns], list[Counts | OtlpDecodeError]]:
    """Return the spans of each ``ExportTraceServiceRequest``, and what became of it.

    Of one that is malformed no span is taken.
    """
    columns: list[Columns] = []
    outcomes: list[Counts | OtlpDecodeError] = []
    # One after the other: each may be a `ReadRequest`, of which nothing is left to do.
    for is_read, group in groupby(bodies, lambda one: isinstance(one, ReadRequest)):
        if is_read:
            found = [one.columns for one in group if isinstance(one, ReadRequest)]
            columns += found
            outcomes += [(len(one), 0, "") for one in found]
        else:
            decoded = decode_in_groups(list(group), _read, _read_by_library)
            columns += decoded[0]
            outcomes += decoded[1]
    return columns, outcomes


def _read_by_library(body: bytes) -> tuple[Columns | None, Counts]:
    request = decode_protobuf(body)
    batch = request.batch
    columns = None
    if batch.span_count:
        # What the library wrote holds nothing unusual.
        columns, _ = _read([encode_protobuf(batch.resource_spans)])
    return columns, (batch.span_count, request.rejected_spans, request.rejected_because)


def _read(bodies: Sequence[bytes]) -> tuple[Columns, list[int]]:
    """Return the spans of some requests, and how many each has.

    Raises:
        UnusualError: Something is malformed, or not as exporters write it; some of these
            are an `IndexError`, `DecodeError` or `OtlpDecodeError`.
    """
    found, data, counts = find_items(bodies)
    columns = _columns(data, found)
    _check(columns)
    return columns, counts


def _columns(data: Numbers, found: SpanExtents) -> Columns:
    # `fromiter` is twice as fast as `array`.
    begins, ends = (
        np.fromiter(one, np.int64, len(one)) for one in (found.begins, found.ends)
    )
    fields = Fields(data, begins, ends)
    trace_id = fields.fixed(_TRACE_ID, TRACE_ID_BYTES, TRACE_ID_BYTES)
    span_id = fields.fixed(_SPAN_ID, SPAN_ID_BYTES, SPAN_ID_BYTES)
    trace_state = fields.extent(_TRACE_STATE)
    parent_id = fields.fixed(_PARENT_ID, SPAN_ID_BYTES, SPAN_ID_BYTES)
    # .NET's exporter writes them here.
    early_flags = fields.fixed(_FLAGS, 4, _FLAGS_SECOND_BYTE)
    name = fields.extent(_NAME)
    kind = fields.number(_KIND) & _UINT32
    start = fields.fixed(_START, 8)
    end = fields.fixed(_END, 8)
    attributes, *attribute_extents = fields.repeated(_ATTRIBUTE)
    dropped_attributes = fields.number(_DROPPED_ATTRIBUTES) & _UINT32
    events, *event_extents = fields.repeated(_EVENT)
    dropped_events = fields.number(_DROPPED_EVENTS) & _UINT32
    links, *link_extents = fields.repeated(_LINK)
    dropped_links = fields.number(_DROPPED_LINKS) & _UINT32
    status = fields.extent(_STATUS)
    flags = fields.fixed(_FLAGS, 4, _FLAGS_SECOND_BYTE)
    fields.finish()
    event_columns, event_attributes = _events(data, event_extents)
    link_columns, link_attributes = _links(data, link_extents)
    return Columns(
        data=data,
        spans=np.stack(
            Spans(
                begin=begins,
                stop=ends,
                trace_id=trace_id,
                span_id=span_id,
                parent_id=parent_id,
                start=start,
                end=end,
                flags=np.where(flags == len(data) - len(MARGIN), early_flags, flags),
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
                resource=numbered(found.resource_ends),
                scope=numbered(found.scope_ends),
            )
        ),
        events=event_columns,
        links=link_columns,
        attributes=np.stack(attribute_extents),
        event_attributes=event_attributes,
        link_attributes=link_attributes,
        resources=tuple(found.resources),
        scopes=tuple(found.scopes),
    )


def _events(data: Numbers, extents: list[Numbers]) -> tuple[Numbers, Numbers]:
    if not extents[0].size:
        return _NO_EVENTS, _NO_EXTENTS
    fields = Fields(data, *extents)
    time = fields.fixed(_EVENT_TIME, 8)
    name = fields.extent(_EVENT_NAME)
    # .NET's exporter writes it here.
    late_time = fields.fixed(_EVENT_TIME, 8)
    attributes, *attribute_extents = fields.repeated(_EVENT_ATTRIBUTE)
    dropped = fields.number(_EVENT_DROPPED_ATTRIBUTES) & _UINT32
    fields.finish()
    time = np.where(late_time == len(data) - len(MARGIN), time, late_time)
    return np.stack(Events(time, *name, dropped, attributes)), np.stack(
        attribute_extents
    )


def _links(data: Numbers, extents: list[Numbers]) -> tuple[Numbers, Numbers]:
    if not extents[0].size:
        return _NO_LINKS, _NO_EXTENTS
    fields = Fields(data, *extents)
    trace_id = fields.fixed(_TRACE_ID, TRACE_ID_BYTES, TRACE_ID_BYTES)
    span_id = fields.fixed(_SPAN_ID, SPAN_ID_BYTES, SPAN_ID_BYTES)
    trace_state = fields.extent(_TRACE_STATE)
    attributes, *attribute_extents = fields.repeated(_LINK_ATTRIBUTE)
    dropped = fields.number(_LINK_DROPPED_ATTRIBUTES) & _UINT32
    flags = fields.fixed(_LINK_FLAGS, 4)
    fields.finish()
    return (
        np.stack(
            Links(trace_id, span_id, *trace_state, flags, dropped, attributes),
        ),
        np.stack(attribute_extents),
    )


def _check(columns: Columns) -> None:
    """Find what cannot be taken, and what is malformed and has not been looked into."""
    spans, links = Spans(*columns.spans), Links(*columns.links)
    for ids in (spans, links):
        if len(ids.trace_id) and not (
            columns.values(ids.span_id, "<u8").all()
            and (
                columns.values(ids.trace_id, "<u8")
                | columns.values(ids.trace_id + 8, "<u8")
            ).all()
        ):
            raise UnusualError
    for extents in (
        columns.attributes,
        columns.event_attributes,
        columns.link_attributes,
    ):
        if extents.size:
            Pairs(columns.data, *extents).check()
    for status in set(columns.raw(spans.status, spans.status_end)):
        trace_pb2.Status.FromString(status)
