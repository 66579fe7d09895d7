"""Converted rows of segments, which are cached while the evaluation reads them."""

from collections.abc import Container, Iterable, Iterator, Mapping
from typing import Final
from weakref import ref

import numpy as np
import pyarrow as pa

from zerostate.stack.server.memory_budget import MEMORY
from zerostate.stack.store.context.cancellation import check_deadline
from zerostate.stack.store.queries.span_samples import (
    Converted,
)
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.read.segment_cache import (
    segment_columns,
)
from zerostate.stack.store.segments.read.segment_spans import Stored
from zerostate.stack.store.segments.read.span_conversion import (
    convert_table,
    read_columns,
    with_event_facts,
)
from zerostate.trace_analysis.reading.columns.spans import Array

_MIN_CACHED_RATIO: Final = 1 / 2
"""A new segment of which a window keeps this share is converted entirely, and cached, because
the next two windows overlap it."""

_SMALL_SPANS: Final = 10_000
"""The rows of such a segment take a megabyte, which even shrunken caches hold."""

_BATCH_BYTES: Final = 8 * 10**6
"""Smaller samples of segments are converted together, because much of that cost is fixed."""

_LABEL_BYTES: Final = 1_000
"""Size of a shape or an origin."""


def converted_rows(
    stored: Stored,
    selections: Iterable[tuple[Segment, Array]],
    cacheable: Container[Segment],
) -> Iterator[Converted]:
    """Yield converted copies of the spans at some indices of each segment, in their order."""
    tables: dict[Segment, pa.Table] = {}
    size_bytes = 0
    for segment, indices in selections:
        if not len(indices):
            continue
        part = _selected(stored, segment, indices, is_cached=segment in cacheable)
        if not isinstance(part, Converted):
            tables[segment] = part
            size_bytes += part.get_total_buffer_size()
        if tables and (isinstance(part, Converted) or size_bytes > _BATCH_BYTES):
            yield _convert_together(tables)
            tables, size_bytes = {}, 0
        if isinstance(part, Converted):
            yield part
    if tables:
        yield _convert_together(tables)


def _convert_together(tables: Mapping[Segment, pa.Table]) -> Converted:
    table = pa.concat_tables(tables.values(), promote_options="default")
    return convert_table(table, tables.keys())


def _selected(
    stored: Stored, segment: Segment, indices: Array, *, is_cached: bool
) -> Converted | pa.Table:
    """Return a copy of some spans of a segment, converted only if the result is cached."""
    check_deadline(stored.deadline_s)
    key = "sample rows", ref(segment)
    if entry := stored.rollups.partials.get(key):
        whole: Converted = entry[1]
    else:
        table = segment_columns(segment, stored.engine.files, read_columns(segment))
        # Without spare memory, the result would be evicted before its next use.
        has_room = is_cached and (
            len(table) <= _SMALL_SPANS or MEMORY.spare_bytes() > 0
        )
        if len(indices) < len(table) * _MIN_CACHED_RATIO or not has_room:
            return with_event_facts(table.take(indices))
        whole = convert_table(with_event_facts(table), [segment])
        size_bytes = whole.rows.nbytes + whole.links.nbytes
        size_bytes += (len(whole.shapes) + len(whole.origins)) * _LABEL_BYTES
        stored.rollups.partials.put(key, [segment], whole, size_bytes)
    rows = whole.rows.take(indices)
    links = whole.links
    if len(links):
        links = links[np.isin(links[:, 0], rows["key"])]
    return whole._replace(rows=rows, links=links)
