"""The columns of a segment: how they are named, typed and filled."""

import re
from typing import Final

import pyarrow as pa

from zerostate.stack.otlp import AnyValue

MAX_ATTRIBUTE_COLUMNS: Final = 32
"""Attribute keys that have a column of their own; those of the others share one."""

REST: Final = "attributes"
"""The column of attributes without one of their own: a JSON object."""

SHAPES: Final = {
    "s": pa.string(),
    "i": pa.int64(),
    "d": pa.float64(),
    "b": pa.bool_(),
    "j": pa.string(),
}
"""The types that an attribute's column may have, by the letter behind its name: text,
integer, double, truth value, and JSON for whatever else."""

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
TEXTS: Final = pa.dictionary(pa.int32(), pa.string())
"""Texts of which many are the same."""

FIXED: Final = pa.schema(
    [
        ("trace_id", pa.binary(16)),
        ("span_id", pa.binary(8)),
        ("parent_id", pa.binary(8)),
        ("start_ns", pa.uint64()),
        ("duration_ns", pa.int64()),
        ("service", TEXTS),
        ("operation", TEXTS),
        ("kind", pa.int32()),
        ("status", pa.int32()),
        ("status_message", TEXTS),
        ("resource", TEXTS),
        ("scope", TEXTS),
        ("trace_state", TEXTS),
        ("flags", pa.uint32()),
        ("dropped_attributes", pa.uint32()),
        ("dropped_events", pa.uint32()),
        ("dropped_links", pa.uint32()),
        ("events", _EVENTS),
        ("links", _LINKS),
        (REST, pa.string()),
    ]
)
"""The columns that every segment of spans has."""

FIXED_OF_LOGS: Final = pa.schema(
    [
        ("time_ns", pa.uint64()),
        ("observed_ns", pa.uint64()),
        ("trace_id", pa.binary(16)),
        ("span_id", pa.binary(8)),
        ("service", TEXTS),
        ("severity", pa.int32()),
        ("severity_text", TEXTS),
        ("event_name", TEXTS),
        ("body", pa.string()),
        ("body_is_json", pa.bool_()),
        ("resource", TEXTS),
        ("scope", TEXTS),
        ("flags", pa.uint32()),
        ("dropped_attributes", pa.uint32()),
        (REST, pa.string()),
    ]
)
"""The columns that every segment of log records has."""


_CAPITAL: Final = re.compile(r"[A-Z^]")
_MARKED: Final = re.compile(r"\^(.)", re.DOTALL)


def column_name(key: str, shape: str) -> str:
    """Return the column of an attribute.

    DuckDB compares names without regard to case, so capitals are marked: ``User.Id`` is
    in ``^user.^id:s``.
    """
    return f"{_CAPITAL.sub(_mark, key)}:{shape}"


def attribute_key(column: str) -> str:
    """Return the key of an attribute's column."""
    return _MARKED.sub(_unmark, column[:-2])


def _mark(capital: re.Match[str]) -> str:
    return "^" + capital[0].lower()


def _unmark(marked: re.Match[str]) -> str:
    return marked[1].upper()


def shape_of(value: AnyValue) -> str:
    """Return the letter of the type that holds `value`."""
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
