"""Type-aware attribute conditions for tag searches.

Search forms send every value as a string, but attributes are typed. A condition
therefore holds every typed interpretation of the string: ``"42"`` matches the string
``42``, the integer 42 and the double 42.0, but never ``true``.
"""

import base64
import json
import re
from dataclasses import dataclass
from typing import Final

from zerostate.stack.otlp import AnyValue, Attributes, ValueMap
from zerostate.stack.traceql.types import Type

_INTEGER: Final = re.compile(r"[-+]?[0-9]{1,19}")
_DOUBLE: Final = re.compile(
    r"[-+]?([0-9]{1,40}(\.[0-9]{0,40})?|\.[0-9]{1,40})([eE][-+]?[0-9]{1,3})?"
)


@dataclass(frozen=True, slots=True)
class TagCondition:
    """A condition that attribute `key` equals a value in `typed` or renders as `text`.

    Integers and floats compare by value (``5`` equals ``5.0``). Booleans never equal
    numbers.

    As an expression node, it searches span, resource, scope, event and link attributes.
    TraceQL has no syntax for it. Its SQL may return false positives, so it must not be
    negated, and results are rechecked in Python.
    """

    key: str
    text: str | None
    typed: frozenset[tuple[type, str | bool | float]]

    @classmethod
    def from_text(cls, key: str, text: str) -> "TagCondition":
        """Return the condition for a value of unknown type, written as `text`."""
        values: list[str | bool | float] = [text]
        if text in ("true", "false"):
            values.append(text == "true")
        if _INTEGER.fullmatch(text):
            values.append(int(text))
        elif _DOUBLE.fullmatch(text):
            values.append(float(text))
        return cls(key, text, frozenset(map(_normalise, values)))

    @classmethod
    def from_value(cls, key: str, value: str | bool | float) -> "TagCondition":  # noqa: FBT001 - data, not a flag
        """Return the condition for a value of known type."""
        return cls(key, None, frozenset((_normalise(value),)))

    @property
    def type(self) -> Type:
        return Type.BOOLEAN

    @property
    def strings(self) -> list[str]:
        return sorted(value for _, value in self.typed if isinstance(value, str))

    def accepts(self, value: AnyValue) -> bool:
        if isinstance(value, (str, bool, int, float)):
            return _normalise(value) in self.typed
        return self.text is not None and value_text(value) == self.text

    def accepts_any(self, attributes: Attributes) -> bool:
        key = self.key
        return any(name == key and self.accepts(value) for name, value in attributes)


def _normalise(value: str | bool | float) -> tuple[type, str | bool | float]:  # noqa: FBT001 - data, not a flag
    # In Python, True == 1 == 1.0. The type tag distinguishes booleans from numbers.
    if isinstance(value, (bool, str)):
        return (type(value), value)
    return (float, value)


_encode: Final = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False).encode


def value_text(value: AnyValue) -> str:
    """Render `value` as a string, as Jaeger does.

    Bytes are base64-encoded, and arrays and maps become compact JSON.
    """
    if isinstance(value, str):
        return value
    plain = _to_json_value(value)
    if isinstance(plain, str):
        return plain
    return _encode(plain)


def _to_json_value(value: AnyValue) -> object:
    match value:
        case bytes():
            return base64.b64encode(value).decode()
        case tuple():
            return [_to_json_value(item) for item in value]
        case ValueMap(entries):
            return {key: _to_json_value(item) for key, item in entries}
        case _:
            return value
