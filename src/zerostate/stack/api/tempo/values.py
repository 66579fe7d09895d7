"""Encoding of field values as OTLP/JSON ``AnyValue``."""

from typing import Final

from zerostate.stack.otlp import SpanKind, StatusCode
from zerostate.stack.otlp.json_codec.json_encode import json_double
from zerostate.stack.store import SeriesQuery
from zerostate.stack.traceql.syntax import Attribute, Field, Value
from zerostate.units import NS_PER_MS

JsonDict = dict[str, object]

_FLOAT_LABELS: Final = ("p", "__bucket")
"""Function-generated labels that are always doubles, even when their value is integral."""

_BOOLEANS: Final = {"true": True, "false": False}


def any_value(value: Value | None) -> JsonDict:
    """Encode a value; None becomes the string "nil", as in Tempo."""
    match value:
        case None:
            return {"stringValue": "nil"}
        case SpanKind() | StatusCode():
            return {"stringValue": value.name.lower()}
        case str():
            return {"stringValue": value}
        case bool():
            return {"boolValue": value}
        case int():
            return {"intValue": str(value)}
        case float():
            return {"doubleValue": json_double(value)}


def attribute(name: str, value: Value | None) -> JsonDict:
    return {"key": name, "value": any_value(value)}


def label(name: str, value: str | float | None) -> JsonDict:
    """Encode a series label with its original type.

    Labels store booleans as strings and may store integers as floats. Grafana builds
    filters from them, which match only if the type is correct.
    """
    if name in _FLOAT_LABELS and value is not None:
        return attribute(name, float(value))
    return attribute(name, typed(value))


def typed(value: str | float | None) -> Value | None:
    """Restore the boolean or integer type of a label value."""
    if isinstance(value, str):
        return _BOOLEANS.get(value, value)
    if isinstance(value, float) and value.is_integer():
        return int(value)
    return value


def short_name(field: Attribute | Field) -> str:
    """Return a field's unscoped name, as Tempo reports it on spans."""
    return field.name if isinstance(field, Attribute) else str(field)


def progress(is_partial: bool) -> JsonDict:  # noqa: FBT001 - sole argument
    """Return search ``metrics`` that mark the result as complete or partial.

    Grafana rejects fields that Tempo does not define, so Tempo's job counters are used.
    """
    return {"completedJobs": int(not is_partial), "totalJobs": 1}


def timestamp_ms(query: SeriesQuery, step: int) -> str:
    """Return a sample's timestamp: the end of its step, as in Tempo and Prometheus."""
    return str((query.start_ns + (step + 1) * query.step_ns) // NS_PER_MS)
