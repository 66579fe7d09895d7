"""Conversion of decoded spans to an Arrow table."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
import pyarrow as pa

from zerostate.stack.otlp.columns import (
    Columns,
    Events,
    Links,
    Ranges,
    Spans,
    byte_strings,
    dictionary_texts,
    distinct_statuses,
    ranges_in,
    valid_texts,
)
from zerostate.stack.otlp.fields import Numbers
from zerostate.stack.store.segments.format.arrays import (
    dictionary_array,
    ids_array,
    optional_texts,
    origin_arrays,
    table_of,
)
from zerostate.stack.store.segments.format.attribute_columns import (
    attribute_columns,
    attribute_objects,
)
from zerostate.stack.store.segments.format.columns import OVERFLOW, SPAN_SCHEMA


@dataclass(frozen=True, slots=True)
class SpanTable:
    """A table with the `SPAN_SCHEMA` columns, followed by the attribute columns.

    `rest_keys` are the attribute keys in the `OVERFLOW` column.
    """

    table: pa.Table
    rest_keys: frozenset[str]
    event_keys: frozenset[str]
    link_keys: frozenset[str]


def span_table(*blocks: Columns) -> SpanTable:
    """Convert the spans of one or more `Columns.blocks`."""
    spans = _Items(blocks, [block.spans for block in blocks], Spans._fields)
    fixed = spans.numbers(
        trace_id="V16",
        span_id="<u8",
        parent_id="<u8",
        start="<u8",
        end="<u8",
        flags="<u4",
        **dict.fromkeys(Spans._fields[Spans._fields.index("kind") : -2]),
    )
    # An unset time defaults to the other one, as in `Columns.starts`.
    starts = np.where(fixed["start"] == 0, fixed["end"], fixed["start"])
    ends = np.where(fixed["end"] == 0, starts, fixed["end"])
    status, statuses = distinct_statuses(spans.ranges("status"))
    events, event_keys = _events(blocks, fixed["events"])
    links, link_keys = _links(blocks, fixed["links"])
    attributes, rest, rest_keys = attribute_columns(
        [ranges_in(block.data, block.attributes) for block in blocks],
        fixed["attributes"],
    )
    arrays = {
        "trace_id": ids_array(fixed["trace_id"]),
        "span_id": ids_array(fixed["span_id"]),
        "parent_id": ids_array(fixed["parent_id"], fixed["parent_id"] != 0),
        "start_ns": starts,
        "duration_ns": (ends - starts).view(np.int64),
        "operation": dictionary_texts(spans.ranges("name")),
        "kind": fixed["kind"].view(np.int32),
        "status": np.array([entry.code for entry in statuses], np.int32).take(status),
        "status_message": dictionary_array(
            status, [entry.message or None for entry in statuses]
        ),
        **origin_arrays(blocks, spans.fields),
        "trace_state": optional_texts(spans.ranges("trace_state")),
        "events": events,
        "links": links,
        OVERFLOW: rest,
    }
    table = table_of(SPAN_SCHEMA, fixed | arrays, attributes)
    return SpanTable(table, rest_keys, event_keys, link_keys)


@dataclass(frozen=True, slots=True)
class _Items:
    """The spans, events or links of several blocks: the `fields` of each, and their `names`."""

    blocks: Sequence[Columns]
    fields: Sequence[Numbers]
    names: tuple[str, ...]

    def numbers(self, **kinds: str | None) -> dict[str, Numbers]:
        """Read the values of a NumPy dtype at a field's offsets, or for None, the field."""
        # Block by block, so that each is loaded into the CPU cache only once.
        parts = [
            [
                block.values(field, kind) if kind else field.astype(np.uint32)
                for name, kind in kinds.items()
                for field in [fields[self.names.index(name)]]
            ]
            for block, fields in zip(self.blocks, self.fields, strict=True)
        ]
        return dict(
            zip(kinds, map(np.concatenate, zip(*parts, strict=True)), strict=True)
        )

    def ranges(self, name: str) -> list[Ranges]:
        """Return the ranges between the field `name` and the next one."""
        index = self.names.index(name)
        return [
            (block.data, fields[index], fields[index + 1])
            for block, fields in zip(self.blocks, self.fields, strict=True)
        ]

    def texts(self, name: str) -> pa.Array:
        strings = [byte_strings(*each) for each in self.ranges(name)]
        return valid_texts(pa.concat_arrays(strings))


def _events(
    blocks: Sequence[Columns], counts: Numbers
) -> tuple[pa.Array, frozenset[str]]:
    blocks = [block for block in blocks if block.events.size] or blocks[:1]
    events = _Items(blocks, [block.events for block in blocks], Events._fields)
    fixed = events.numbers(time="<u8", attributes=None, dropped_attributes=None)
    attributes, keys = attribute_objects(
        [ranges_in(block.data, block.event_attributes) for block in blocks],
        fixed["attributes"],
    )
    fields = [
        fixed["time"],
        events.texts("name"),
        attributes,
        fixed["dropped_attributes"],
    ]
    return _list_of("events", counts, fields), keys


def _links(
    blocks: Sequence[Columns], counts: Numbers
) -> tuple[pa.Array, frozenset[str]]:
    blocks = [block for block in blocks if block.links.size] or blocks[:1]
    links = _Items(blocks, [block.links for block in blocks], Links._fields)
    fixed = links.numbers(
        trace_id="V16",
        span_id="<u8",
        flags="<u4",
        attributes=None,
        dropped_attributes=None,
    )
    attributes, keys = attribute_objects(
        [ranges_in(block.data, block.link_attributes) for block in blocks],
        fixed["attributes"],
    )
    fields = [
        ids_array(fixed["trace_id"]),
        ids_array(fixed["span_id"]),
        links.texts("trace_state"),
        attributes,
        fixed["dropped_attributes"],
        fixed["flags"],
    ]
    return _list_of("links", counts, fields), keys


def _list_of(column: str, counts: Numbers, fields: list[Any]) -> pa.Array:
    struct_type = SPAN_SCHEMA.field(column).type.value_type
    structs = pa.StructArray.from_arrays(fields, fields=list(struct_type))
    offsets = np.cumsum(np.concatenate(([0], counts)), dtype=np.int32)
    return pa.ListArray.from_arrays(pa.array(offsets), structs)
