"""Conversion of ClickHouse rows to spans.

The schema does not preserve flags, schema URLs, dropped counts or attribute types. All
attribute values are strings.
"""

from collections.abc import Iterator
from typing import Any, Final

from zerostate.stack.otlp import (
    Attributes,
    Event,
    Link,
    Resource,
    Scope,
    Span,
    Status,
)
from zerostate.stack.otlp.model import UNKNOWN_SERVICE
from zerostate.stack.store.clickhouse.stringify import KINDS, STATUSES
from zerostate.stack.store.model.records import SpanOrigin, StoredSpan

_TIME_RANGE_NS: Final = 2**64

_EXPRESSIONS: Final = {
    "Timestamp": "toUnixTimestamp64Nano(Timestamp)",
    "Events.Timestamp": "arrayMap(at -> toUnixTimestamp64Nano(at), Events.Timestamp)",
}
"""Timestamps are selected as integers, because `datetime` would lose the nanoseconds."""

_REQUIRED_COLUMNS: Final = (
    "Timestamp",
    "TraceId",
    "SpanId",
    "ParentSpanId",
    "TraceState",
    "SpanName",
    "SpanKind",
    "ServiceName",
    "ResourceAttributes",
    "SpanAttributes",
    "Duration",
    "StatusCode",
    "StatusMessage",
    "Events.Timestamp",
    "Events.Name",
    "Events.Attributes",
    "Links.TraceId",
    "Links.SpanId",
    "Links.TraceState",
    "Links.Attributes",
)
_OPTIONAL_COLUMNS: Final = ("ScopeName", "ScopeVersion", "ScopeAttributes")


_OUTLINED: Final = {
    name: "map()" if name == "SpanAttributes" else "[]"
    for name in _REQUIRED_COLUMNS
    if name == "SpanAttributes" or name.startswith(("Events.", "Links."))
}
"""Empty placeholders for the columns that outlined spans omit."""


def span_columns(present: frozenset[str], *, outlined: bool = False) -> dict[str, str]:
    """Return the columns that `stored_span` reads, mapped to their SELECT expressions."""
    names = (
        *_REQUIRED_COLUMNS,
        *(optional for optional in _OPTIONAL_COLUMNS if optional in present),
    )
    expressions = _EXPRESSIONS | _OUTLINED if outlined else _EXPRESSIONS
    return {name: expressions.get(name, name) for name in names}


ROW_BYTES: Final = 2_500
"""Memory of a result row and of its span, without attributes."""

_ENTRY_BYTES: Final = 200


def row_bytes(row: tuple[Any, ...]) -> int:
    """Estimate the memory of a row and of its span or log record, without a body."""
    nested = (item for value in row if isinstance(value, list) for item in value)
    maps = [value for value in (*row, *nested) if isinstance(value, dict)]
    return ROW_BYTES + sum(
        len(entries) * _ENTRY_BYTES + sum(map(len, entries.values()))
        for entries in maps
    )


def stored_span(row: dict[str, Any]) -> StoredSpan:
    start_ns = row["Timestamp"] % _TIME_RANGE_NS
    resource = Resource(_attributes(row["ResourceAttributes"]))
    scope = Scope(
        row.get("ScopeName", ""),
        row.get("ScopeVersion", ""),
        _attributes(row.get("ScopeAttributes", {})),
    )
    service = row["ServiceName"] or UNKNOWN_SERVICE
    return StoredSpan(
        Span(
            trace_id=bytes.fromhex(row["TraceId"]),
            span_id=bytes.fromhex(row["SpanId"]),
            parent_span_id=bytes.fromhex(row["ParentSpanId"]),
            trace_state=row["TraceState"],
            name=row["SpanName"],
            kind=KINDS.get(row["SpanKind"], 0),
            start_ns=start_ns,
            end_ns=(start_ns + row["Duration"]) % _TIME_RANGE_NS,
            attributes=_attributes(row["SpanAttributes"]),
            events=tuple(
                Event(at_ns % _TIME_RANGE_NS, name, _attributes(attributes))
                for at_ns, name, attributes in _nested(
                    row, "Events", "Timestamp", "Name", "Attributes"
                )
            ),
            links=tuple(
                Link(
                    bytes.fromhex(trace_id),
                    bytes.fromhex(span_id),
                    trace_state,
                    _attributes(attributes),
                )
                for trace_id, span_id, trace_state, attributes in _nested(
                    row, "Links", "TraceId", "SpanId", "TraceState", "Attributes"
                )
            ),
            status=Status(row["StatusMessage"], STATUSES.get(row["StatusCode"], 0)),
        ),
        SpanOrigin(resource, scope, "", "", service, is_stringified=True),
    )


def _nested(
    row: dict[str, Any], column: str, *fields: str
) -> Iterator[tuple[Any, ...]]:
    return zip(*(row[f"{column}.{field}"] for field in fields), strict=True)


def _attributes(values: dict[str, str]) -> Attributes:
    return tuple(values.items())
