"""Conversion of decoded log records to a segment."""

from collections import Counter
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from zerostate.stack.otlp.columns import byte_strings, ranges_in, valid_texts
from zerostate.stack.otlp.fields import Numbers
from zerostate.stack.otlp.log_columns import LogColumns, Records
from zerostate.stack.store.model.json_text import value_text
from zerostate.stack.store.model.records import Operation
from zerostate.stack.store.segments.format.arrays import (
    ids_array,
    optional_texts,
    origin_arrays,
    table_of,
)
from zerostate.stack.store.segments.format.attribute_columns import attribute_columns
from zerostate.stack.store.segments.format.columns import (
    LOG_COLUMNS,
    LOG_SCHEMA,
    OVERFLOW,
)
from zerostate.stack.store.segments.format.log_readings import (
    trace_ids_of,
    with_readings,
)
from zerostate.stack.store.segments.format.segment import Segment, trace_fingerprints
from zerostate.stack.store.segments.format.segment_metadata import (
    Listing,
    SegmentLabels,
    operations_listing,
    string_listing,
)
from zerostate.trace_analysis.reading.log_fields import severity_of

_EMPTY_LISTING: Listing[str] = Listing(frozenset())

_READ: Final = "read"
"""The name of the operations that list the severities of records with `LOG_READINGS`."""


def log_segment(columns: LogColumns) -> Segment:
    """Build an in-memory segment from log records.

    The segment's operation listing holds each service's severities, stored as span kinds.
    """
    records = Records(*columns.records)
    attributes, rest, rest_keys = attribute_columns(
        [ranges_in(columns.data, columns.attributes)], records.attributes
    )
    trace_ids = columns.values(records.trace_id, "V16")
    span_ids = columns.values(records.span_id, "<u8")
    # Two 64-bit words per id; an all-zero id means no trace.
    words = trace_ids.view("<u8")
    bodies, are_json = _bodies(columns)
    fixed = {
        "time_ns": columns.starts(),
        "observed_ns": columns.values(records.observed, "<u8"),
        "trace_id": ids_array(trace_ids, (words[::2] | words[1::2]) != 0),
        "span_id": ids_array(span_ids, span_ids != 0),
        **origin_arrays([columns], [columns.records]),
        "severity": records.severity.astype(np.uint32).view(np.int32),
        "severity_text": optional_texts(
            [(columns.data, records.severity_text, records.severity_text_end)]
        ),
        "event_name": optional_texts(
            [(columns.data, records.event_name, records.event_name_end)]
        ),
        "body": bodies,
        "body_is_json": are_json,
        "flags": columns.values(records.flags, "<u4"),
        "dropped_attributes": records.dropped_attributes,
        OVERFLOW: rest,
    }
    table = with_readings(table_of(LOG_SCHEMA, fixed, attributes))
    return log_segment_of(table, rest_keys)


def log_segment_of(table: pa.Table, rest_keys: frozenset[str]) -> Segment:
    """Wrap a table of log records in a segment. `rest_keys` are the keys in `OVERFLOW`."""
    times = pc.min_max(table["time_ns"]).as_py()
    return Segment(
        span_count=len(table),
        first_start_ns=times["min"],
        last_start_ns=times["max"],
        traces=trace_fingerprints(trace_ids_of(table).drop_null()),
        linked=trace_fingerprints([]),
        labels=SegmentLabels(
            columns=Listing(frozenset(table.column_names) - set(LOG_COLUMNS)),
            rest_keys=string_listing(rest_keys),
            event_keys=_EMPTY_LISTING,
            link_keys=_EMPTY_LISTING,
            resources=string_listing(pc.unique(table["resource"]).to_pylist()),
            scopes=string_listing(pc.unique(table["scope"]).to_pylist()),
            operations=operations_listing(_severities(table)),
        ),
        table=table,
    )


def lacks_readings(segment: Segment) -> bool:
    """Return whether a segment has records that were stored before format 6."""
    return any(entry.name != _READ for _, entry in segment.labels.operations.values)


def _bodies(columns: LogColumns) -> tuple[pa.Array, Numbers]:
    """Return the bodies as strings, and a mask of the JSON-encoded non-string bodies."""
    starts, ends, others = columns.text_bodies()
    strings = valid_texts(byte_strings(columns.data, starts, ends))
    are_json = np.zeros(len(columns), bool)
    are_json[others] = True
    if others:
        values = pa.array([value_text(columns.body(row)) for row in others])
        strings = pc.replace_with_mask(strings, are_json, values)
    records = Records(*columns.records)
    return pc.if_else(records.body_end > records.body, strings, None), are_json


def _severities(table: pa.Table) -> dict[tuple[str, Operation], int]:
    keys = ["service", "severity", "severity_text", "field_severity"]
    is_read = keys[-1] in table.column_names and not table[keys[-1]].null_count
    keys = keys if is_read else keys[:2]
    grouped = table.select(keys).unify_dictionaries().group_by(keys, use_threads=False)
    counts = Counter[tuple[str, Operation]]()
    for row in grouped.aggregate([([], "count_all")]).to_pylist():
        entry = Operation("", row["severity"])
        if is_read:
            text, stated = row["severity_text"] or "", row["field_severity"]
            entry = Operation(_READ, severity_of(row["severity"], text, stated))
        counts[row["service"], entry] += row["count_all"]
    return counts
