"""Conversion of metric requests to segments, with one row per data point."""

import json
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache
from typing import Any, Final, final

import pyarrow as pa
import pyarrow.compute as pc

from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp import ResourceSpans, ScopeSpans
from zerostate.stack.otlp.fields import Numbers
from zerostate.stack.otlp.groups import Counts
from zerostate.stack.otlp.metric_points import (
    MetricHeader,
    MetricOrigin,
    MetricPoint,
    attributes_of,
    decode_points,
    number_of,
)
from zerostate.stack.otlp.protobuf_decode import attribute_of
from zerostate.stack.store.metrics.admission import series_id
from zerostate.stack.store.model.records import Operation
from zerostate.stack.store.model.service_identity import Service
from zerostate.stack.store.segments.format.columns import METRIC_SCHEMA, OVERFLOW
from zerostate.stack.store.segments.format.json_text import (
    attributes_text,
    resource_text,
    scope_text,
)
from zerostate.stack.store.segments.format.segment import Segment, trace_fingerprints
from zerostate.stack.store.segments.format.segment_metadata import (
    Listing,
    SegmentLabels,
    operations_listing,
)

_TABLE_BYTES: Final = 40_000
"""The memory of Arrow's objects for a table of data points, apart from their buffers."""


@final
@dataclass(frozen=True, slots=True)
class MetricRows:
    """Decoded data points, with the interface that a memtable needs."""

    table: pa.Table

    def __len__(self) -> int:
        return len(self.table)

    @property
    def memory_bytes(self) -> int:
        return int(self.table.get_total_buffer_size()) + _TABLE_BYTES

    def starts(self) -> Numbers:
        times: Numbers = self.table["time_ns"].to_numpy()
        return times


def decode_metrics(
    bodies: Sequence[bytes],
) -> tuple[list[MetricRows], list[Counts | OtlpDecodeError]]:
    """Decode requests that passed `Admission`, and return the outcome of each."""
    points: list[MetricPoint] = []
    outcomes: list[Counts | OtlpDecodeError] = []
    for body in bodies:
        try:
            decoded = decode_points(body)
        except OtlpDecodeError as error:
            outcomes.append(error)
        else:
            outcomes.append((len(decoded), 0, ""))
            points += decoded
    origin_fields, header_fields = cache(_origin_fields), cache(_header_fields)
    rows = [
        origin_fields(point.origin) | header_fields(point.header) | _point_fields(point)
        for point in points
    ]
    table = pa.Table.from_pylist(rows, METRIC_SCHEMA)
    return [MetricRows(table)] if rows else [], outcomes


def join_metrics(parts: Sequence[MetricRows]) -> MetricRows:
    return MetricRows(pa.concat_tables(part.table for part in parts).combine_chunks())


def metric_segment(parts: Sequence[MetricRows]) -> Segment:
    table = join_metrics(parts).table
    # The points of a series compress much better next to each other.
    order = pc.sort_indices(table, [("series", "ascending"), ("time_ns", "ascending")])
    return metric_segment_of(table.take(order))


def metric_segment_of(table: pa.Table) -> Segment:
    """Wrap a table of data points in a segment, whose operations are its metric names."""
    keys = ["service", "name"]
    counts = Counter[tuple[str, Operation]]()
    pairs = table.select(keys).unify_dictionaries()
    for row in pairs.group_by(keys).aggregate([([], "count_all")]).to_pylist():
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


def _origin_fields(origin: MetricOrigin) -> dict[str, Any]:
    service = Service.of(origin.resource)
    group_url, scope_url = (
        message.schema_url for message in (origin.group_message, origin.scope_message)
    )
    return {
        "service": service.name,
        "namespace": service.namespace,
        "environment": service.environment,
        "resource": resource_text(ResourceSpans(origin.resource, (), group_url)),
        "scope": scope_text(ScopeSpans(origin.scope, (), scope_url)),
    }


def _header_fields(header: MetricHeader) -> dict[str, Any]:
    return {
        "name": header.message.name,
        "unit": header.message.unit,
        "description": header.message.description,
        "type": header.type,
        "temporality": header.temporality,
        "is_monotonic": header.is_monotonic,
    }


def _point_fields(point: MetricPoint) -> dict[str, Any]:
    message, metric_type = point.message, point.header.type
    fields = {
        "series": series_id(point),
        "time_ns": message.time_unix_nano,
        "start_time_ns": message.start_time_unix_nano,
        "flags": message.flags,
        OVERFLOW: attributes_text(attributes_of(message)),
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
