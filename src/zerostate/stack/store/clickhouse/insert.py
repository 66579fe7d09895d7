"""Decoded spans and log records to rows of the exporter's tables."""

from collections.abc import Iterable, Sequence
from typing import Final

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp import Attributes, service_name
from zerostate.stack.otlp.attribute_offsets import Pairs
from zerostate.stack.otlp.columns import Columns, Events, Links, Requests, Spans
from zerostate.stack.otlp.fields import Numbers
from zerostate.stack.otlp.groups import Counts
from zerostate.stack.otlp.log_columns import LogColumns, Records
from zerostate.stack.store.clickhouse.stringify import (
    KIND_TEXTS,
    STATUS_TEXTS,
    attribute_text,
)
from zerostate.stack.store.group_commit import Outcome
from zerostate.stack.store.records import Accepted
from zerostate.units import NS_PER_S

END_OF_TIMES_NS: Final = 2**32 * NS_PER_S
"""Where `schema.TIMES` ends, in 2106: a trace from then on could not be found again."""

_TEXT: Final = pa.string()
_ATTRIBUTES: Final = pa.map_(_TEXT, _TEXT)
_TIME: Final = pa.timestamp("ns")
_TOO_LATE: Final = "starts after 2106, for which ClickHouse's tables have no room"
_NONE_LATE: Final = np.zeros(0, np.bool_)


def outcomes_of(
    decoded: Sequence[Counts | OtlpDecodeError],
    late: npt.NDArray[np.bool_] = _NONE_LATE,
) -> list[Outcome]:
    """Return what became of requests; `late` is `too_late` of all that was in them."""
    late_before = np.concatenate(([0], late.cumsum()))
    taken = [0 if isinstance(one, OtlpDecodeError) else one[0] for one in decoded]
    ends = np.cumsum([0, *taken])
    return list(map(_outcome, decoded, np.diff(late_before[ends]).tolist()))


def _outcome(decoded: Counts | OtlpDecodeError, late: int) -> Outcome:
    if isinstance(decoded, OtlpDecodeError):
        return decoded
    taken, rejected, because = decoded
    if late:
        because = because or _TOO_LATE
    return Accepted(taken - late, rejected + late, because)


def too_late(columns: Columns | LogColumns) -> npt.NDArray[np.bool_]:
    """Return for each span or log record whether the tables have no room for its time."""
    late: npt.NDArray[np.bool_] = columns.starts() >= END_OF_TIMES_NS
    return late


def rows_of(columns: Columns, present: frozenset[str]) -> pa.Table:
    """Return the spans of `columns` as rows of a table that has the columns `present`.

    Those that start too late are left out.
    """
    spans = Spans(*columns.spans)
    starts = columns.starts()
    status, statuses = columns.statuses()
    filled = {
        "Timestamp": pa.array(starts.view("<i8")).cast(_TIME),
        "TraceId": _ids(columns, spans.trace_id, 16),
        "SpanId": _ids(columns, spans.span_id, 8),
        "ParentSpanId": _ids_or_empty(columns, spans.parent_id, 8),
        "TraceState": _texts(columns, spans.trace_state, spans.trace_state_end),
        "SpanName": _texts(columns, spans.name, spans.name_end),
        "SpanKind": [KIND_TEXTS.get(kind, "") for kind in spans.kind.tolist()],
        **_origins(columns, spans.resource, spans.scope),
        "SpanAttributes": _attributes(columns, columns.attributes, spans.attributes),
        "Duration": columns.ends() - starts,
        "StatusCode": _taken(
            status, (STATUS_TEXTS.get(one.code, "") for one in statuses)
        ),
        "StatusMessage": _taken(status, (one.message for one in statuses)),
        **_events(columns),
        **_links(columns),
    }
    return _table(columns, filled, present)


def log_rows_of(columns: LogColumns, present: frozenset[str]) -> pa.Table:
    """Return log records as rows, likewise."""
    records = Records(*columns.records)
    begins, ends, others = columns.text_bodies()
    bodies = _texts(columns, begins, ends)
    if others:
        is_other = np.zeros(len(columns), bool)
        is_other[others] = True
        values = pa.array([attribute_text(columns.body(row)) for row in others], _TEXT)
        bodies = pc.replace_with_mask(bodies, is_other, values)
    severity_texts = _texts(columns, records.severity_text, records.severity_text_end)
    filled = {
        "Timestamp": pa.array(columns.starts().view("<i8")).cast(_TIME),
        "TraceId": _ids_or_empty(columns, records.trace_id, 16),
        "SpanId": _ids_or_empty(columns, records.span_id, 8),
        # As the exporter has it: a byte of each.
        "TraceFlags": columns.values(records.flags, "u1"),
        "SeverityText": severity_texts,
        "SeverityNumber": records.severity.astype(np.uint8),
        "Body": bodies,
        **_origins(columns, records.resource, records.scope),
        "LogAttributes": _attributes(columns, columns.attributes, records.attributes),
        "EventName": _texts(columns, records.event_name, records.event_name_end),
    }
    return _table(columns, filled, present)


def _table(
    columns: Columns | LogColumns, filled: dict[str, object], present: frozenset[str]
) -> pa.Table:
    table = pa.table({name: filled[name] for name in filled if name in present})
    late = too_late(columns)
    return table.filter(pa.array(~late)) if late.any() else table


def _origins(columns: Requests, resource: Numbers, scope: Numbers) -> dict[str, object]:
    """Return the columns that tell where something came from."""
    resources, scopes = columns.resource_spans(), columns.scope_spans()
    return {
        "ServiceName": _taken(
            resource, (service_name(one.resource) for one in resources)
        ),
        "ResourceSchemaUrl": _taken(resource, (one.schema_url for one in resources)),
        "ResourceAttributes": _taken(
            resource,
            (_pairs(one.resource.attributes) for one in resources),
            _ATTRIBUTES,
        ),
        "ScopeSchemaUrl": _taken(scope, (one.schema_url for one in scopes)),
        "ScopeName": _taken(scope, (one.scope.name for one in scopes)),
        "ScopeVersion": _taken(scope, (one.scope.version for one in scopes)),
        "ScopeAttributes": _taken(
            scope, (_pairs(one.scope.attributes) for one in scopes), _ATTRIBUTES
        ),
    }


def _ids_or_empty(columns: Requests, places: Numbers, width: int) -> list[str]:
    none = bytes(width).hex()
    return [
        "" if one == none else one for one in _ids(columns, places, width).to_pylist()
    ]


def _ids(columns: Requests, places: Numbers, width: int) -> pa.Array:
    digits = columns.values(places, f"V{width}").tobytes().hex().encode()
    offsets = np.arange(0, len(digits) + 1, width * 2, dtype=np.int32)
    return pa.StringArray.from_buffers(
        len(places), pa.py_buffer(offsets), pa.py_buffer(digits)
    )


def _texts(columns: Requests, begins: Numbers, ends: Numbers) -> pa.Array:
    return columns.texts(begins, ends).cast(_TEXT)


def _taken(
    numbers: Numbers, values: Iterable[object], of_type: object = _TEXT
) -> pa.Array:
    """Return the value that each number stands for."""
    return pa.array(list(values), of_type).take(pa.array(numbers, pa.int32()))


def _attributes(columns: Requests, extents: Numbers, counts: Numbers) -> pa.Array:
    given, distinct = Pairs.distinct(columns.data, *extents)
    pairs = [distinct.pair(one) for one in range(len(distinct))]
    return pa.MapArray.from_arrays(
        _offsets(counts),
        _taken(given, (key for key, _ in pairs)),
        _taken(given, (attribute_text(value) for _, value in pairs)),
    )


def _events(columns: Columns) -> dict[str, pa.Array]:
    events = Events(*columns.events)
    # The table's times have a sign; those after 2262 keep their bits.
    times = columns.values(events.time, "<i8")
    return _nested(
        "Events",
        Spans(*columns.spans).events,
        {
            "Timestamp": pa.array(times).cast(_TIME),
            "Name": _texts(columns, events.name, events.name_end),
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
            "TraceState": _texts(columns, links.trace_state, links.trace_state_end),
            "Attributes": _attributes(
                columns, columns.link_attributes, links.attributes
            ),
        },
    )


def _nested(
    column: str, counts: Numbers, fields: dict[str, pa.Array]
) -> dict[str, pa.Array]:
    """Return a column for each of `fields`, with a list for each span."""
    offsets = _offsets(counts)
    return {
        f"{column}.{name}": pa.ListArray.from_arrays(offsets, values)
        for name, values in fields.items()
    }


def _offsets(counts: Numbers) -> pa.Array:
    return pa.array(np.cumsum(np.concatenate(([0], counts)), dtype=np.int32))


def _pairs(attributes: Attributes) -> list[tuple[str, str]]:
    return [(key, attribute_text(value)) for key, value in attributes]
