"""Values of fields in the JSON of OTLP's ``AnyValue``."""

from typing import Final

from zerostate.stack.otlp import SpanKind, StatusCode
from zerostate.stack.otlp.json_encode import json_double
from zerostate.stack.traceql.syntax import Attribute, Field, Value

JsonDict = dict[str, object]
"""A JSON object."""

_RATIONAL: Final = ("p", "__bucket")
"""Labels that functions make of numbers, which are fractions even where they are whole."""

_SPELLED: Final = {"true": True, "false": False}


def any_value(value: Value | None) -> JsonDict:
    """Return a value; nothing is the text "nil", as in Tempo."""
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
    """Return a value with its name."""
    return {"key": name, "value": any_value(value)}


def label(name: str, value: str | float | None) -> JsonDict:
    """Return a label of a series.

    Labels have truth values as text and may have whole numbers as fractions. Grafana
    makes conditions of them, which hold for either only if it is told the type.
    """
    if name in _RATIONAL and value is not None:
        return attribute(name, float(value))
    return attribute(name, typed(value))


def typed(value: str | float | None) -> Value | None:
    """Return the value that a label stands for."""
    if isinstance(value, str):
        return _SPELLED.get(value, value)
    if isinstance(value, float) and value.is_integer():
        return int(value)
    return value


def short_name(field: Attribute | Field) -> str:
    """Return a field's name as Tempo gives it for spans: without its scope."""
    return field.name if isinstance(field, Attribute) else str(field)


def progress(is_partial: bool) -> JsonDict:  # noqa: FBT001 - the only thing told
    """Return how much of the work for an answer was done: all, or not.

    Grafana refuses answers with fields that Tempo does not have, and this one it has.
    """
    return {"completedJobs": int(not is_partial), "totalJobs": 1}
