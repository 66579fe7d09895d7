"""Conversion of decoded spans and log records to ClickHouse rows."""

import time
from collections.abc import Iterable, Sequence
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp import Attributes, service_name
from zerostate.stack.otlp.attribute_offsets import AttributeOffsets
from zerostate.stack.otlp.columns import (
    Columns,
    Events,
    ExportRequests,
    Links,
    Spans,
    ranges_in,
)
from zerostate.stack.otlp.fields import Numbers
from zerostate.stack.otlp.groups import Counts
from zerostate.stack.otlp.log_columns import LogColumns, Records
from zerostate.stack.store.clickhouse.stringify import (
    KIND_NAMES,
    STATUS_NAMES,
)
from zerostate.stack.store.model.attribute_text import attribute_text
from zerostate.stack.store.model.records import Accepted
from zerostate.stack.store.writing.group_commit import Outcome
from zerostate.units import NS_PER_S

MAX_START_NS: Final = 2**32 * NS_PER_S
"""The largest time in `schema.TRACE_TIMES`, in 2106. Later traces could not be looked up."""

_TEXT: Final = pa.string()
_ATTRIBUTES: Final = pa.map_(_TEXT, _TEXT)
_TIME: Final = pa.timestamp("ns")
_TOO_LATE: Final = "starts after 2106, which the ClickHouse schema cannot represent"
EXPIRED: Final = (
    "is older than the TTL of the ClickHouse table, which would delete it; "
    "raise the TTL to store it"
)
_NO_STARTS: Final = np.zeros(0, np.uint64)


def min_start_ns(max_age_s: float) -> int:
    """Return the oldest timestamp that survives a TTL of `max_age_s`."""
    return int(max(0, time.time_ns() - max_age_s * NS_PER_S))


def outcomes_of(
    decoded: Sequence[Counts | OtlpDecodeError],
    starts: Numbers = _NO_STARTS,
    min_ns: int = 0,
) -> list[Outcome]:
    """Return the outcome of each request, given the timestamps of all their rows."""
    accepted = [
        0 if isinstance(counts, OtlpDecodeError) else counts[0] for counts in decoded
    ]
    ends = np.cumsum([0, *accepted])
    late, expired = (
        np.diff(np.concatenate(([0], mask.cumsum()))[ends]).tolist()
        for mask in (starts >= MAX_START_NS, starts < min_ns)
    )
    return list(map(_outcome, decoded, late, expired))


def _outcome(decoded: Counts | OtlpDecodeError, late: int, expired: int) -> Outcome:
    if isinstance(decoded, OtlpDecodeError):
        return decoded
    accepted, rejected, reason = decoded
    if dropped := late + expired:
        reason = reason or (_TOO_LATE if late else EXPIRED)
    return Accepted(accepted - dropped, rejected + dropped, reason)


def span_rows(columns: Columns, present: frozenset[str], min_ns: int) -> pa.Table:
    """Convert spans to rows with the `present` columns, dropping those out of range."""
    spans = Spans(*columns.spans)
    starts = columns.starts()
    status, statuses = columns.statuses()
    data = {
        "Timestamp": pa.array(starts.view("<i8")).cast(_TIME),
        "TraceId": _ids(columns, spans.trace_id, 16),
        "SpanId": _ids(columns, spans.span_id, 8),
        "ParentSpanId": _ids_or_empty(columns, spans.parent_id, 8),
        "TraceState": _strings(columns, spans.trace_state, spans.trace_state_end),
        "SpanName": _strings(columns, spans.name, spans.name_end),
        "SpanKind": [KIND_NAMES.get(kind, "") for kind in spans.kind.tolist()],
        **_origins(columns, spans.resource, spans.scope),
        "SpanAttributes": _attributes(columns, columns.attributes, spans.attributes),
        "Duration": columns.ends() - starts,
        "StatusCode": _take(
            status, (STATUS_NAMES.get(entry.code, "") for entry in statuses)
        ),
        "StatusMessage": _take(status, (entry.message for entry in statuses)),
        **_events(columns),
        **_links(columns),
    }
    return _table(columns, data, present, min_ns)


def log_rows(columns: LogColumns, present: frozenset[str], min_ns: int) -> pa.Table:
    """Convert log records to rows with the `present` columns, dropping those out of range."""
    records = Records(*columns.records)
    starts, ends, others = columns.text_bodies()
    bodies = _strings(columns, starts, ends)
    if others:
        is_other = np.zeros(len(columns), bool)
        is_other[others] = True
        values = pa.array([attribute_text(columns.body(row)) for row in others], _TEXT)
        bodies = pc.replace_with_mask(bodies, is_other, values)
    severity_texts = _strings(columns, records.severity_text, records.severity_text_end)
    data = {
        "Timestamp": pa.array(columns.starts().view("<i8")).cast(_TIME),
        "TraceId": _ids_or_empty(columns, records.trace_id, 16),
        "SpanId": _ids_or_empty(columns, records.span_id, 8),
        # The exporter stores flags and severity as one byte each.
        "TraceFlags": columns.values(records.flags, "u1"),
        "SeverityText": severity_texts,
        "SeverityNumber": records.severity.astype(np.uint8),
        "Body": bodies,
        **_origins(columns, records.resource, records.scope),
        "LogAttributes": _attributes(columns, columns.attributes, records.attributes),
        "EventName": _strings(columns, records.event_name, records.event_name_end),
    }
    return _table(columns, data, present, min_ns)


def _table(
    columns: Columns | LogColumns,
    data: dict[str, object],
    present: frozenset[str],
    min_ns: int,
) -> pa.Table:
    table = pa.table({name: data[name] for name in data if name in present})
    starts = columns.starts()
    is_kept = (starts >= min_ns) & (starts < MAX_START_NS)
    return table if is_kept.all() else table.filter(pa.array(is_kept))


def _origins(
    columns: ExportRequests, resource: Numbers, scope: Numbers
) -> dict[str, object]:
    resources, scopes = columns.resource_spans(), columns.scope_spans()
    return {
        "ServiceName": _take(
            resource, (service_name(group.resource) for group in resources)
        ),
        "ResourceSchemaUrl": _take(resource, (group.schema_url for group in resources)),
        "ResourceAttributes": _take(
            resource,
            (_pairs(group.resource.attributes) for group in resources),
            _ATTRIBUTES,
        ),
        "ScopeSchemaUrl": _take(scope, (group.schema_url for group in scopes)),
        "ScopeName": _take(scope, (group.scope.name for group in scopes)),
        "ScopeVersion": _take(scope, (group.scope.version for group in scopes)),
        "ScopeAttributes": _take(
            scope, (_pairs(group.scope.attributes) for group in scopes), _ATTRIBUTES
        ),
    }


def _ids_or_empty(columns: ExportRequests, offsets: Numbers, width: int) -> list[str]:
    zero_id = bytes(width).hex()
    return [
        "" if hex_id == zero_id else hex_id
        for hex_id in _ids(columns, offsets, width).to_pylist()
    ]


def _ids(columns: ExportRequests, positions: Numbers, width: int) -> pa.Array:
    digits = columns.values(positions, f"V{width}").tobytes().hex().encode()
    offsets = np.arange(0, len(digits) + 1, width * 2, dtype=np.int32)
    return pa.StringArray.from_buffers(
        len(positions), pa.py_buffer(offsets), pa.py_buffer(digits)
    )


def _strings(columns: ExportRequests, starts: Numbers, ends: Numbers) -> pa.Array:
    return columns.texts(starts, ends).cast(_TEXT)


def _take(
    indices: Numbers, values: Iterable[object], of_type: object = _TEXT
) -> pa.Array:
    return pa.array(list(values), of_type).take(pa.array(indices, pa.int32()))


def _attributes(columns: ExportRequests, extents: Numbers, counts: Numbers) -> pa.Array:
    indices, distinct = AttributeOffsets.distinct(ranges_in(columns.data, extents))
    pairs = [distinct.pair(index) for index in range(len(distinct))]
    return pa.MapArray.from_arrays(
        _offsets(counts),
        _take(indices, (key for key, _ in pairs)),
        _take(indices, (attribute_text(value) for _, value in pairs)),
    )


def _events(columns: Columns) -> dict[str, pa.Array]:
    events = Events(*columns.events)
    # The column is signed, so times after 2262 wrap around but keep their bits.
    times = columns.values(events.time, "<i8")
    return _nested(
        "Events",
        Spans(*columns.spans).events,
        {
            "Timestamp": pa.array(times).cast(_TIME),
            "Name": _strings(columns, events.name, events.name_end),
            "Attributes": _attributes(
                columns, columns.event_attributes, events.attributes
            ),
        },
    )


def _links(columns: Columns) -> dict[str, pa.Array]:
    links = Links(*columns.links)
    return _nested(
        "Links",
        Spans(*columns.spans).links,
        {
            "TraceId": _ids(columns, links.trace_id, 16),
            "SpanId": _ids(columns, links.span_id, 8),
            "TraceState": _strings(columns, links.trace_state, links.trace_state_end),
            "Attributes": _attributes(
                columns, columns.link_attributes, links.attributes
            ),
        },
    )


def _nested(
    column: str, counts: Numbers, fields: dict[str, pa.Array]
) -> dict[str, pa.Array]:
    """Return the list columns of a ClickHouse ``Nested`` column."""
    offsets = _offsets(counts)
    return {
        f"{column}.{name}": pa.ListArray.from_arrays(offsets, values)
        for name, values in fields.items()
    }


def _offsets(counts: Numbers) -> pa.Array:
    return pa.array(np.cumsum(np.concatenate(([0], counts)), dtype=np.int32))


def _pairs(attributes: Attributes) -> list[tuple[str, str]]:
    return [(key, attribute_text(value)) for key, value in attributes]
