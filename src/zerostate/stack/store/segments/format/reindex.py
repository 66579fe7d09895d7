"""Reconstruction of segment metadata from a segment's table."""

import json

import pyarrow as pa
import pyarrow.compute as pc

from zerostate.stack.store.segments.format.columns import OVERFLOW
from zerostate.stack.store.segments.format.log_table import log_segment_of
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.format.table import SpanTable


def reindex_spans(table: pa.Table) -> Segment:
    event_keys, link_keys = (
        _keys(pc.struct_field(pc.list_flatten(table[name]), "attributes"))
        for name in ("events", "links")
    )
    return Segment.of(SpanTable(table, _keys(table[OVERFLOW]), event_keys, link_keys))


def reindex_logs(table: pa.Table) -> Segment:
    return log_segment_of(table, _keys(table[OVERFLOW]))


def _keys(objects: pa.ChunkedArray) -> frozenset[str]:
    strings = pc.unique(objects.drop_null()).to_pylist()
    return frozenset(
        key.removeprefix("$") for text in strings for key in json.loads(text)
    )
