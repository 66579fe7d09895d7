"""Reconstruction of segment metadata and record identities from a segment's table."""

import json
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc

from zerostate.stack.store.model.json_text import (
    attributes_from_text,
    key_text,
    member_text,
    value_text,
)
from zerostate.stack.store.segments.format.columns import (
    LOG_READINGS,
    OVERFLOW,
    attribute_key,
)
from zerostate.stack.store.segments.format.log_table import log_segment_of
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.format.table import SpanTable

_NO_PARTS: Final = frozenset((OVERFLOW, *LOG_READINGS.names))
"""A record keeps its identity when an upgrade adds its readings."""


def reindex_spans(table: pa.Table) -> Segment:
    event_keys, link_keys = (
        _keys(pc.struct_field(pc.list_flatten(table[name]), "attributes"))
        for name in ("events", "links")
    )
    return Segment.of(SpanTable(table, _keys(table[OVERFLOW]), event_keys, link_keys))


def reindex_logs(table: pa.Table) -> Segment:
    return log_segment_of(table, _keys(table[OVERFLOW]))


def row_identity(row: dict[str, Any]) -> str:
    """Return a record's full content as a key that is independent of attribute shredding."""
    overflow = attributes_from_text(row[OVERFLOW] or "{}")
    parts = [member_text(key, value) for key, value in overflow]
    for name, value in row.items():
        if value is None or name in _NO_PARTS:
            continue
        if ":" in name:
            text = value if name.endswith(":j") else value_text(value)
            parts.append(f"{key_text(attribute_key(name))}:{text}")
        else:
            parts.append(f"{name}={value!r}")
    return "\n".join(sorted(parts))


def _keys(objects: pa.ChunkedArray) -> frozenset[str]:
    strings = pc.unique(objects.drop_null()).to_pylist()
    return frozenset(
        key.removeprefix("$") for text in strings for key in json.loads(text)
    )
