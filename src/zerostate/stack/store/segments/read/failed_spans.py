"""The shapes of the failed spans in segments.

DuckDB would take longer to plan the statement than this takes for thousands of failures.
"""

from collections.abc import Iterator
from contextlib import closing
from typing import Final
from weakref import ref

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from zerostate.stack.otlp import StatusCode
from zerostate.stack.server.cpu_limiter import CPU_LIMITER
from zerostate.stack.store.aggregates.failure_shapes import READ_KEYS, shapes_of
from zerostate.stack.store.context.cancellation import check_deadline
from zerostate.stack.store.context.result_memory import attempt
from zerostate.stack.store.model.records import StoredSpan
from zerostate.stack.store.segments.format.columns import (
    OVERFLOW,
    SPAN_SCHEMA,
    attribute_key,
)
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.read.converted_rows import converted_rows
from zerostate.stack.store.segments.read.segment_cache import segment_columns
from zerostate.stack.store.segments.read.segment_spans import Stored
from zerostate.stack.store.segments.read.stored_spans import stored_spans
from zerostate.stack.store.segments.read.table_rows import columns_at
from zerostate.trace_analysis.reading.columns.spans import Array
from zerostate.trace_analysis.reading.requests import MIN_ABANDONED_NS
from zerostate.trace_analysis.reading.signs import NOTABLE_KEYS, Sign
from zerostate.trace_analysis.reading.tables.conventions import MIN_WAIT_NS
from zerostate.trace_analysis.reading.tables.dialects import EVENT_PREFIX

_NOTABLE_EVENT_KEYS: Final = [
    key.removeprefix(EVENT_PREFIX)
    for key in NOTABLE_KEYS
    if key.startswith(EVENT_PREFIX)
]


def failed_traces_of(
    sign: Sign, starts_ns: range, stored: Stored
) -> Iterator[pa.Table]:
    """Implement `SqlSamples.read_failures`."""
    cache = stored.rollups.partials
    for segment in sorted(stored.segments, key=lambda each: -each.last_start_ns):
        own_ns = range(
            max(starts_ns.start, segment.first_start_ns),
            min(starts_ns.stop, segment.last_start_ns + 1),
        )
        if not own_ns:
            continue
        key = sign, own_ns, ref(segment)
        if entry := cache.get(key):
            yield entry[1]
        elif len(rows := _rows_by_sign(stored, segment)[sign]):
            table = shapes_of(_spans_at(stored, segment, rows, own_ns))
            cache.put(key, [segment], table, table.nbytes)
            yield table


def failed_ids_in(stored: Stored, segment: Segment, limit: int) -> set[bytes]:
    """Return up to `limit` traces that have a span with one of `Sign.OF_FAILED` in a segment."""
    rows = np.concatenate(list(_rows_by_sign(stored, segment).values()))
    if not len(rows):
        return set()
    ids = segment_columns(segment, stored.engine.files, ["trace_id"])[0]
    return set(ids.take(rows).unique()[:limit].to_pylist())


def _rows_by_sign(stored: Stored, segment: Segment) -> dict[Sign, Array]:
    key = "signs", ref(segment)
    if entry := stored.rollups.partials.get(key):
        return dict(entry[1])
    check_deadline(stored.deadline_s)
    table = segment_columns(segment, stored.engine.files, _notable_columns(segment))
    has_error_status = table["status"].to_numpy() == StatusCode.ERROR
    durations_ns = table["duration_ns"].to_numpy()
    is_notable = durations_ns >= MIN_WAIT_NS
    for name in set(table.column_names) - {"status", "duration_ns"}:
        is_notable |= _has_value(table[name])
    rows = np.flatnonzero(is_notable & ~has_error_status)
    is_implied = is_awaited = np.zeros(len(rows), bool)
    for part in converted_rows(stored, [(segment, rows)], cacheable=()):
        codes = part.rows["shape"]
        is_implied = np.array([each.is_implied_failure for each in part.shapes])[codes]
        is_awaited = np.array([each.may_be_awaited for each in part.shapes])[codes]
    is_long = durations_ns[rows] >= MIN_ABANDONED_NS
    found = {
        Sign.ERROR_STATUS: np.flatnonzero(has_error_status),
        Sign.IMPLIED_FAILURE: rows[is_implied],
        Sign.LONG_OPERATION: rows[is_awaited & is_long & ~is_implied],
    }
    size_bytes = sum(each.nbytes for each in found.values())
    stored.rollups.partials.put(key, [segment], found, size_bytes)
    return found


def _notable_columns(segment: Segment) -> Iterator[str]:
    """Yield the columns that show which spans of a segment may meet `signs.NOTABLE`."""
    labels = segment.labels
    yield from ("status", "duration_ns")
    yield from (e for e in labels.columns.values if attribute_key(e) in NOTABLE_KEYS)
    if any(map(labels.rest_keys.may_contain, NOTABLE_KEYS)):
        yield OVERFLOW
    if any(map(labels.event_keys.may_contain, _NOTABLE_EVENT_KEYS)):
        yield "events"


def _has_value(column: pa.ChunkedArray) -> Array:
    if pa.types.is_list(column.type):
        return np.asarray(pc.list_value_length(column).to_numpy() > 0)
    return np.asarray(column.is_valid().to_numpy())


def _spans_at(
    stored: Stored, segment: Segment, rows: Array, starts_ns: range
) -> Iterator[StoredSpan]:
    """Yield those of some rows that start in a range, with the attributes of their shapes."""
    files = stored.engine.files
    own_ns = segment_columns(segment, files, ["start_ns"])[0].to_numpy()[rows]
    rows = rows[(own_ns >= starts_ns.start) & (own_ns < starts_ns.stop)]
    if not len(rows):
        return
    attributes = (
        e for e in segment.labels.columns.values if attribute_key(e) in READ_KEYS
    )
    table = segment_columns(segment, files, [*SPAN_SCHEMA.names, *attributes])
    table = table.take(rows).combine_chunks()
    with closing(columns_at(table, np.arange(len(table)), sparse=True)) as batches:
        for batch in batches:
            check_deadline(stored.deadline_s)
            with attempt(keep=False), CPU_LIMITER:
                spans = stored_spans(batch)
            yield from spans
