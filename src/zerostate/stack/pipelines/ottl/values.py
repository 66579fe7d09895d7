"""OTTL values: their comparison, text form and conversion to and from protobuf.

Maps are dictionaries and arrays are lists. Times and durations are integer nanoseconds.
"""

import base64
import json
import math
from decimal import Decimal
from operator import eq, ge, gt, le, lt, ne
from typing import Any, Final, TypeAlias

from zerostate.stack.otlp import ValueMap
from zerostate.stack.otlp.model import MAX_VALUE_DEPTH

Value: TypeAlias = Any

_COMPARISONS: Final = {"==": eq, "!=": ne, "<": lt, "<=": le, ">": gt, ">=": ge}
_FIELDS: Final = {
    str: "string_value",
    bool: "bool_value",
    int: "int_value",
    float: "double_value",
    bytes: "bytes_value",
}
_INT64: Final = range(-(2**63), 2**63)

_MAX_DEPTH: Final = MAX_VALUE_DEPTH - 4
"""Protobuf parsers allow 100 nested messages, of which each level of a map takes three."""

_PLAIN_NOTATION: Final = (1e-6, 1e21)
"""Range of the magnitudes that JSON encoders write without an exponent."""


class EvaluationError(Exception):
    """Failure of a statement or condition for one item. The message contains no data."""


def compare(comparison: str, left: Value, right: Value) -> bool:
    """Compare like the Collector: values of different types satisfy only ``!=``."""
    numbers = (int, float)
    is_comparable = type(left) is type(right) or (
        type(left) in numbers and type(right) in numbers
    )
    if not is_comparable:
        return comparison == "!="
    if left is None or isinstance(left, tuple | ValueMap | list | dict):
        return comparison in {"==", "<=", ">="} if left == right else comparison == "!="
    return bool(_COMPARISONS[comparison](left, right))


def as_text(value: Value) -> str | None:
    """Return the Collector's string form of a value, which is JSON for maps and arrays."""
    match value:
        case None | str():
            return value
        case bytes():
            return value.hex()
        case float() if not math.isfinite(value):
            return json.dumps(value)
    return _json(value)


def as_string(value: Value) -> str:
    """Return the string form of a stored value: empty for nil, and Base64 for bytes."""
    if isinstance(value, bytes):
        return base64.b64encode(value).decode()
    return as_text(value) or ""


def _json(value: Value) -> str:
    match value:
        case ValueMap() | dict():
            entries = dict(value.entries) if isinstance(value, ValueMap) else value
            members = (f"{_json(key)}:{_json(entries[key])}" for key in sorted(entries))
            return f"{{{','.join(members)}}}"
        case tuple() | list():
            return f"[{','.join(map(_json, value))}]"
        case bytes():
            return _json(as_string(value))
        case float() if (
            not value or _PLAIN_NOTATION[0] <= abs(value) < _PLAIN_NOTATION[1]
        ):
            return f"{Decimal(repr(value)):f}".removesuffix(".0")
        case float():
            return json.dumps(value).replace("e-0", "e-")
    return json.dumps(value, ensure_ascii=False)


def expect(value: Value, kind: type) -> Value:
    """Return `value`, or raise `EvaluationError` if it has another type."""
    if type(value) is not kind:
        actual = "nil" if value is None else type(value).__name__
        raise EvaluationError(f"expected {kind.__name__}, got {actual}")
    return value


def storable(value: Value, depth: int = 0) -> Value:
    """Return a deep copy, or raise `EvaluationError` if OTLP cannot represent `value`."""
    if depth > _MAX_DEPTH:
        raise EvaluationError(f"value is nested more than {_MAX_DEPTH} levels deep")
    match value:
        case dict():
            return {
                storable(key): storable(item, depth + 1) for key, item in value.items()
            }
        case list():
            return [storable(item, depth + 1) for item in value]
        case str() if not value.isascii():
            # JSON escapes can produce unpaired surrogates.
            return value.encode(errors="replace").decode()
        case int() if value not in _INT64:
            raise EvaluationError("integer overflow")
    return value


def read_value(message: Value) -> Value:
    """Convert an ``AnyValue`` message."""
    match field := message.WhichOneof("value"):
        case "array_value":
            return list(map(read_value, message.array_value.values))
        case "kvlist_value":
            return read_map(message.kvlist_value.values)
    return getattr(message, field) if field else None


def read_map(pairs: Value) -> dict[str, Value]:
    return {pair.key: read_value(pair.value) for pair in pairs}


def write_value(message: Value, value: Value) -> None:
    """Store `value` in an empty ``AnyValue`` message."""
    if isinstance(value, dict):
        message.kvlist_value.SetInParent()
        write_map(message.kvlist_value.values, value)
    elif isinstance(value, list):
        message.array_value.SetInParent()
        for item in value:
            write_value(message.array_value.values.add(), item)
    elif value is not None:
        setattr(message, _FIELDS[type(value)], value)


def write_map(pairs: Value, values: dict[str, Value]) -> None:
    del pairs[:]
    for key, value in values.items():
        write_value(pairs.add(key=key).value, value)
