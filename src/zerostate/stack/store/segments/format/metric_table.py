"""Conversion of metric requests to segments, with one row per data point."""

import json
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import groupby
from typing import Any, Final, TypeAlias, final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp.fields import Numbers
from zerostate.stack.otlp.groups import Counts
from zerostate.stack.otlp.metric_points import (
    number_of,
)
from zerostate.stack.otlp.protobuf_decode import attribute_of
from zerostate.stack.store.metrics.series import SeriesPoint, points_of
from zerostate.stack.store.model.json_text import (
    attributes_text,
)
from zerostate.stack.store.model.records import Operation
from zerostate.stack.store.segments.format.columns import METRIC_SCHEMA, OVERFLOW
from zerostate.stack.store.segments.format.segment import Segment, trace_fingerprints
from zerostate.stack.store.segments.format.segment_metadata import (
    Listing,
    SegmentLabels,
    operations_listing,
)

_TABLE_BYTES: Final = 40_000
"""The memory of Arrow's objects for a table of data points, apart from their buffers."""

_ROW_BYTES: Final = 1_000
_ROW_BYTES_PER_REQUEST_BYTE: Final = 8
"""The memory of a point as a dictionary, and that of its buckets and exemplars."""

_MAX_DEFERRED_BYTES: Final = 256 * 1024
"""Memory up to which rows are not converted on their own. The fixed cost of a table equals
that of about 50 points, so small commits share one when the memtable joins them."""

_Row: TypeAlias = dict[str, Any]


@final
@dataclass(frozen=True, slots=True)
class MetricRows:
    """Decoded data points, with the interface that a memtable needs."""

    rows: pa.Table | list[_Row]
    memory_bytes: int

    @classmethod
    def of_table(cls, table: pa.Table) -> "MetricRows":
        return cls(table, int(table.get_total_buffer_size()) + _TABLE_BYTES)

    def __len__(self) -> int:
        return len(self.rows)

    def starts(self) -> Numbers:
        if isinstance(self.rows, list):
            return np.array([row["time_ns"] for row in self.rows], np.uint64)
        times: Numbers = self.rows["time_ns"].to_numpy()
        return times


def decode_metrics(
    bodies: Sequence[bytes],
) -> tuple[list[MetricRows], list[Counts | OtlpDecodeError]]:
    """Decode requests that passed `Admission`, and return the outcome of each."""
    points: list[SeriesPoint] = []
    outcomes: list[Counts | OtlpDecodeError] = []
    for body in bodies:
        try:
            decoded = points_of(body)
        except OtlpDecodeError as error:
            outcomes.append(error)
        else:
            outcomes.append((len(decoded), 0, ""))
            points += decoded
    rows: list[_Row] = []
    for _, run in groupby(points, lambda each: each.point.header):
        of_metric = list(run)
        shared = _shared_fields(of_metric[0])
        rows += (shared | _point_fields(each) for each in of_metric)
    request_bytes = sum(map(len, bodies))
    memory_bytes = len(rows) * _ROW_BYTES + request_bytes * _ROW_BYTES_PER_REQUEST_BYTE
    parts = [MetricRows(rows, memory_bytes)] if rows else []
    if parts and memory_bytes > _MAX_DEFERRED_BYTES:
        parts = [join_metrics(parts)]
    return parts, outcomes


def join_metrics(parts: Sequence[MetricRows]) -> MetricRows:
    return MetricRows.of_table(_table_of(parts))


def _table_of(parts: Sequence[MetricRows]) -> pa.Table:
    tables: list[pa.Table] = []
    for is_list, run in groupby(parts, lambda part: isinstance(part.rows, list)):
        if is_list:
            rows = [row for part in run for row in part.rows]
            tables.append(pa.Table.from_pylist(rows, METRIC_SCHEMA))
        else:
            tables += (part.rows for part in run)
    return pa.concat_tables(tables).combine_chunks()


def metric_segment(parts: Sequence[MetricRows]) -> Segment:
    table = _table_of(parts)
    # The points of a series compress much better next to each other.
    order = pc.sort_indices(table, [("series", "ascending"), ("time_ns", "ascending")])
    return metric_segment_of(table.take(order))


def metric_segment_of(table: pa.Table) -> Segment:
    """Wrap a table of data points in a segment, whose operations are its metric names."""
    keys = ["service", "name"]
    counts = Counter[tuple[str, Operation]]()
    pairs = table.select(keys).unify_dictionaries()
    for row in (
        pairs.group_by(keys, use_threads=False)
        .aggregate([([], "count_all")])
        .to_pylist()
    ):
        counts[row["service"], Operation(row["name"], 0)] += row["count_all"]
    times, unused = pc.min_max(table["time_ns"]).as_py(), Listing(frozenset[str]())
    return Segment(
        span_count=len(table),
        first_start_ns=times["min"],
        last_start_ns=times["max"],
        traces=trace_fingerprints([]),
        linked=trace_fingerprints([]),
        labels=SegmentLabels(
            columns=unused,
            rest_keys=unused,
            event_keys=unused,
            link_keys=unused,
            resources=unused,
            scopes=unused,
            operations=operations_listing(counts),
        ),
        table=table,
    )


def _shared_fields(first: SeriesPoint) -> _Row:
    """Return the fields that all points of a metric share."""
    header, source = first.point.header, first.source
    return {
        "service": source.service.name,
        "namespace": source.service.namespace,
        "environment": source.service.environment,
        "resource": source.resource_text,
        "scope": source.scope_text,
        "name": header.message.name,
        "unit": header.message.unit,
        "description": header.message.description,
        "type": header.type,
        "temporality": header.temporality,
        "is_monotonic": header.is_monotonic,
    }


def _point_fields(each: SeriesPoint) -> _Row:
    message, metric_type = each.point.message, each.point.header.type
    fields = {
        "series": each.series_id,
        "time_ns": message.time_unix_nano,
        "start_time_ns": message.start_time_unix_nano,
        "flags": message.flags,
        OVERFLOW: each.attributes_text,
        "exemplars": list(map(_exemplar, message.exemplars)),
    }
    if metric_type in {"gauge", "sum"}:
        fields["value"] = number_of(message)
        return fields
    fields["count"] = message.count
    for column, name in (("value", "sum"), ("min", "min"), ("max", "max")):
        if message.HasField(name):
            fields[column] = getattr(message, name)
    if metric_type == "histogram":
        fields["bounds"] = json.dumps(list(message.explicit_bounds))
        fields["buckets"] = list(message.bucket_counts)
        return fields
    return fields | {
        "scale": message.scale,
        "zero_count": message.zero_count,
        "positive_offset": message.positive.offset,
        "buckets": list(message.positive.bucket_counts),
        "negative_offset": message.negative.offset,
        "negative_buckets": list(message.negative.bucket_counts),
    }


def _exemplar(message: Any) -> dict[str, Any]:  # noqa: ANN401  # a protobuf message
    attributes = tuple(map(attribute_of, message.filtered_attributes))
    return {
        "time_ns": message.time_unix_nano,
        "value": number_of(message),
        "trace_id": message.trace_id if any(message.trace_id) else None,
        "span_id": message.span_id if any(message.span_id) else None,
        "attributes": attributes_text(attributes),
    }
