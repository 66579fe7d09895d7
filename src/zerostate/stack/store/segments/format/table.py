"""Conversion of decoded spans to an Arrow table."""

from dataclasses import dataclass
from itertools import pairwise
from typing import Any

import numpy as np
import pyarrow as pa

from zerostate.stack.otlp import service_name
from zerostate.stack.otlp.attribute_offsets import AttributeOffsets
from zerostate.stack.otlp.columns import Columns, Events, Links, Spans
from zerostate.stack.otlp.fields import Numbers
from zerostate.stack.store.segments.format.arrays import (
    dictionary_array,
    empty_to_null,
    ids_array,
    table_of,
)
from zerostate.stack.store.segments.format.attribute_columns import attribute_columns
from zerostate.stack.store.segments.format.columns import OVERFLOW, SPAN_SCHEMA
from zerostate.stack.store.segments.format.json_text import (
    member_text,
    object_text,
    origin_texts,
    resource_text,
    scope_text,
)


@dataclass(frozen=True, slots=True)
class SpanTable:
    """A table with the `SPAN_SCHEMA` columns, followed by the attribute columns.

    `rest_keys` are the attribute keys in the `OVERFLOW` column.
    """

    table: pa.Table
    rest_keys: frozenset[str]
    event_keys: frozenset[str]
    link_keys: frozenset[str]


def span_table(columns: Columns) -> SpanTable:
    spans = Spans(*columns.spans)
    starts = columns.starts()
    parents = columns.values(spans.parent_id, "<u8") != 0
    resources, scopes = columns.resource_spans(), columns.scope_spans()
    status, statuses = columns.statuses()
    events, event_attributes = _events(columns)
    links, link_attributes = _links(columns)
    attributes, rest, rest_keys = attribute_columns(
        columns.data, spans.attributes, columns.attributes
    )
    fixed = {
        "trace_id": ids_array(columns, spans.trace_id, 16),
        "span_id": ids_array(columns, spans.span_id, 8),
        "parent_id": ids_array(columns, spans.parent_id, 8, parents),
        "start_ns": starts,
        "duration_ns": (columns.ends() - starts).view(np.int64),
        "service": dictionary_array(
            spans.resource, [service_name(group.resource) for group in resources]
        ),
        "operation": columns.texts(spans.name, spans.name_end),
        "kind": spans.kind.astype(np.uint32).view(np.int32),
        "status": np.array([entry.code for entry in statuses], np.int32)[status],
        "status_message": dictionary_array(
            status, [entry.message or None for entry in statuses]
        ),
        "resource": dictionary_array(
            spans.resource, origin_texts(resource_text, resources)
        ),
        "scope": dictionary_array(spans.scope, origin_texts(scope_text, scopes)),
        "trace_state": empty_to_null(
            columns.texts(spans.trace_state, spans.trace_state_end)
        ),
        "flags": columns.values(spans.flags, "<u4"),
        "dropped_attributes": spans.dropped_attributes,
        "dropped_events": spans.dropped_events,
        "dropped_links": spans.dropped_links,
        "events": events,
        "links": links,
        OVERFLOW: rest,
    }
    return SpanTable(
        table_of(SPAN_SCHEMA, fixed, attributes),
        rest_keys,
        event_attributes.keys,
        link_attributes.keys,
    )


def _events(columns: Columns) -> tuple[pa.Array, "_EncodedAttributes"]:
    events = Events(*columns.events)
    encoded = _encode_attributes(columns, columns.event_attributes, events.attributes)
    return _list_of(
        "events",
        Spans(*columns.spans).events,
        [
            columns.values(events.time, "<u8"),
            columns.texts(events.name, events.name_end).cast(pa.string()),
            encoded.attributes,
            events.dropped_attributes,
        ],
    ), encoded


def _links(columns: Columns) -> tuple[pa.Array, "_EncodedAttributes"]:
    links = Links(*columns.links)
    encoded = _encode_attributes(columns, columns.link_attributes, links.attributes)
    return _list_of(
        "links",
        Spans(*columns.spans).links,
        [
            ids_array(columns, links.trace_id, 16),
            ids_array(columns, links.span_id, 8),
            columns.texts(links.trace_state, links.trace_state_end).cast(pa.string()),
            encoded.attributes,
            links.dropped_attributes,
            columns.values(links.flags, "<u4"),
        ],
    ), encoded


@dataclass(frozen=True, slots=True)
class _EncodedAttributes:
    attributes: list[str]
    keys: frozenset[str]


def _encode_attributes(
    columns: Columns, extents: Numbers, counts: Numbers
) -> _EncodedAttributes:
    pair_ids, pairs = AttributeOffsets.distinct(columns.data, *extents)
    distinct = [pairs.pair(index) for index in range(len(pairs))]
    members = [member_text(*pair) for pair in distinct]
    parts = [members[index] for index in pair_ids.tolist()]
    ends = [0, *np.cumsum(counts).tolist()]
    return _EncodedAttributes(
        [object_text(parts[start:end]) for start, end in pairwise(ends)],
        frozenset(key for key, _ in distinct),
    )


def _list_of(column: str, counts: Numbers, fields: list[Any]) -> pa.Array:
    struct_type = SPAN_SCHEMA.field(column).type.value_type
    arrays = [
        pa.array(values, struct_type.field(number).type)
        for number, values in enumerate(fields)
    ]
    structs = pa.StructArray.from_arrays(arrays, fields=list(struct_type))
    offsets = np.cumsum(np.concatenate(([0], counts)), dtype=np.int32)
    return pa.ListArray.from_arrays(pa.array(offsets), structs)
