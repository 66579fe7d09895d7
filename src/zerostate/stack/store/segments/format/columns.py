"""The segment schema: column names and types."""

import re
from typing import Final

import pyarrow as pa

from zerostate.stack.otlp import AnyValue

MAX_ATTRIBUTE_COLUMNS: Final = 32
"""Maximum number of dedicated attribute columns in a newly sealed segment."""

OVERFLOW: Final = "attributes"
"""The overflow column: a JSON object of the attributes without a dedicated column."""

ATTRIBUTE_TYPES: Final = {
    "s": pa.string(),
    "i": pa.int64(),
    "d": pa.float64(),
    "b": pa.bool_(),
    "j": pa.string(),
}
"""Attribute column types by suffix: string, integer, double, boolean and JSON."""

_EVENTS: Final = pa.list_(
    pa.struct(
        [
            ("time_ns", pa.uint64()),
            ("name", pa.string()),
            ("attributes", pa.string()),
            ("dropped_attributes", pa.uint32()),
        ]
    )
)
_LINKS: Final = pa.list_(
    pa.struct(
        [
            ("trace_id", pa.binary(16)),
            ("span_id", pa.binary(8)),
            ("trace_state", pa.string()),
            ("attributes", pa.string()),
            ("dropped_attributes", pa.uint32()),
            ("flags", pa.uint32()),
        ]
    )
)
DICTIONARY_STRING: Final = pa.dictionary(pa.int32(), pa.string())

SPAN_SCHEMA: Final = pa.schema(
    [
        ("trace_id", pa.binary(16)),
        ("span_id", pa.binary(8)),
        ("parent_id", pa.binary(8)),
        ("start_ns", pa.uint64()),
        ("duration_ns", pa.int64()),
        ("service", DICTIONARY_STRING),
        ("operation", DICTIONARY_STRING),
        ("kind", pa.int32()),
        ("status", pa.int32()),
        ("status_message", DICTIONARY_STRING),
        ("resource", DICTIONARY_STRING),
        ("scope", DICTIONARY_STRING),
        ("trace_state", DICTIONARY_STRING),
        ("flags", pa.uint32()),
        ("dropped_attributes", pa.uint32()),
        ("dropped_events", pa.uint32()),
        ("dropped_links", pa.uint32()),
        ("events", _EVENTS),
        ("links", _LINKS),
        (OVERFLOW, pa.string()),
    ]
)

LOG_SCHEMA: Final = pa.schema(
    [
        ("time_ns", pa.uint64()),
        ("observed_ns", pa.uint64()),
        ("trace_id", pa.binary(16)),
        ("span_id", pa.binary(8)),
        ("service", DICTIONARY_STRING),
        ("severity", pa.int32()),
        ("severity_text", DICTIONARY_STRING),
        ("event_name", DICTIONARY_STRING),
        ("body", pa.string()),
        ("body_is_json", pa.bool_()),
        ("resource", DICTIONARY_STRING),
        ("scope", DICTIONARY_STRING),
        ("flags", pa.uint32()),
        ("dropped_attributes", pa.uint32()),
        (OVERFLOW, pa.string()),
    ]
)

LOG_READINGS: Final = pa.schema(
    [
        ("field_severity", pa.int32()),
        ("field_trace_id", pa.binary(16)),
        ("field_span_id", pa.binary(8)),
        ("field_logger", DICTIONARY_STRING),
    ]
)
"""What the fields of a log record state. Rows from before format 6 have no `field_severity`."""

LOG_COLUMNS: Final = (*LOG_SCHEMA.names, *LOG_READINGS.names)

_EXEMPLARS: Final = pa.list_(
    pa.struct(
        [
            ("time_ns", pa.uint64()),
            ("value", pa.float64()),
            ("trace_id", pa.binary(16)),
            ("span_id", pa.binary(8)),
            ("attributes", pa.string()),
        ]
    )
)

METRIC_SCHEMA: Final = pa.schema(
    [
        ("series", pa.uint64()),
        ("time_ns", pa.uint64()),
        ("start_time_ns", pa.uint64()),
        ("service", DICTIONARY_STRING),
        ("namespace", DICTIONARY_STRING),
        ("environment", DICTIONARY_STRING),
        ("name", DICTIONARY_STRING),
        ("unit", DICTIONARY_STRING),
        ("description", DICTIONARY_STRING),
        ("type", DICTIONARY_STRING),
        ("temporality", pa.int32()),
        ("is_monotonic", pa.bool_()),
        ("resource", DICTIONARY_STRING),
        ("scope", DICTIONARY_STRING),
        ("flags", pa.uint32()),
        ("value", pa.float64()),
        ("count", pa.uint64()),
        ("min", pa.float64()),
        ("max", pa.float64()),
        ("bounds", DICTIONARY_STRING),
        ("buckets", pa.list_(pa.uint64())),
        ("scale", pa.int32()),
        ("zero_count", pa.uint64()),
        ("positive_offset", pa.int32()),
        ("negative_offset", pa.int32()),
        ("negative_buckets", pa.list_(pa.uint64())),
        ("exemplars", _EXEMPLARS),
        (OVERFLOW, pa.string()),
    ]
)
"""A histogram's ``value`` is its sum, ``bounds`` is a JSON array of its explicit bounds, and
``buckets`` holds its explicit or positive bucket counts."""

_ATTRIBUTES: Final = 'VARCHAR, "dropped_attributes" UINTEGER'
SQL_TYPES: Final = dict.fromkeys(
    (*SPAN_SCHEMA.names, *LOG_COLUMNS, *METRIC_SCHEMA.names), "VARCHAR"
) | {
    "trace_id": "BLOB",
    "span_id": "BLOB",
    "parent_id": "BLOB",
    "start_ns": "UBIGINT",
    "duration_ns": "BIGINT",
    "kind": "INTEGER",
    "status": "INTEGER",
    "flags": "UINTEGER",
    "dropped_attributes": "UINTEGER",
    "dropped_events": "UINTEGER",
    "dropped_links": "UINTEGER",
    "events": f'STRUCT("time_ns" UBIGINT, "name" VARCHAR, "attributes" {_ATTRIBUTES})[]',
    "links": 'STRUCT("trace_id" BLOB, "span_id" BLOB, "trace_state" VARCHAR, '
    f'"attributes" {_ATTRIBUTES}, "flags" UINTEGER)[]',
    "time_ns": "UBIGINT",
    "observed_ns": "UBIGINT",
    "severity": "INTEGER",
    "field_severity": "INTEGER",
    "field_trace_id": "BLOB",
    "field_span_id": "BLOB",
    "body_is_json": "BOOLEAN",
    "is_monotonic": "BOOLEAN",
    **dict.fromkeys(("series", "start_time_ns", "count", "zero_count"), "UBIGINT"),
    **dict.fromkeys(("value", "min", "max"), "DOUBLE"),
    **dict.fromkeys(("buckets", "negative_buckets"), "UBIGINT[]"),
    **dict.fromkeys(
        ("temporality", "scale", "positive_offset", "negative_offset"), "INTEGER"
    ),
    "exemplars": 'STRUCT("time_ns" UBIGINT, "value" DOUBLE, "trace_id" BLOB, '
    '"span_id" BLOB, "attributes" VARCHAR)[]',
}
"""The DuckDB types of the fixed columns of all signals."""


_CAPITAL: Final = re.compile(r"[A-Z^]")
_ESCAPED: Final = re.compile(r"\^(.)", re.DOTALL)


def column_name(key: str, suffix: str) -> str:
    """Return the column name for an attribute key and type suffix.

    DuckDB identifiers are case-insensitive, so capitals are escaped: ``User.Id``
    becomes ``^user.^id:s``.
    """
    return f"{_CAPITAL.sub(_escape, key)}:{suffix}"


def attribute_key(column: str) -> str:
    return _ESCAPED.sub(_unescape, column[:-2])


def _escape(capital: re.Match[str]) -> str:
    return "^" + capital[0].lower()


def _unescape(escaped: re.Match[str]) -> str:
    return escaped[1].upper()


def type_suffix(value: AnyValue) -> str:
    match value:
        case str():
            return "s"
        case bool():
            return "b"
        case int():
            return "i"
        case float():
            return "d"
        case _:
            return "j"
