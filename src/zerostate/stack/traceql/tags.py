"""Conditions on attributes, matched by type.

Search pages send every value as text, while attributes have types. A condition
therefore holds every typed value that the text can stand for: ``"42"`` is meant by
the string ``42``, the integer 42 and the double 42.0, never by ``true``.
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
    """``key`` has a value equal to one of `typed`, or one that reads as `text`.

    A number of the other type counts as equal (``5`` and ``5.0``), a truth value
    never equals a number.

    As a node of an expression, it looks in the attributes of the span, its resource, its
    scope, its events and its links. TraceQL has no syntax for it. Its SQL may return false
    positives, so it must not be negated, and results are checked again in Python.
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
        return cls(key, text, frozenset(map(_normal, values)))

    @classmethod
    def from_value(cls, key: str, value: str | bool | float) -> "TagCondition":  # noqa: FBT001 - a truth value to search for, not a switch
        """Return the condition for a value of known type."""
        return cls(key, None, frozenset((_normal(value),)))

    @property
    def type(self) -> Type:
        """Always `Type.BOOLEAN`."""
        return Type.BOOLEAN

    @property
    def strings(self) -> list[str]:
        """The string values that match, sorted."""
        return sorted(value for _, value in self.typed if isinstance(value, str))

    def accepts(self, value: AnyValue) -> bool:
        """Return whether an attribute with this value meets the condition."""
        if isinstance(value, (str, bool, int, float)):
            return _normal(value) in self.typed
        return self.text is not None and value_text(value) == self.text

    def accepts_any(self, attributes: Attributes) -> bool:
        """Return whether one of `attributes` has the key and a fitting value."""
        key = self.key
        return any(name == key and self.accepts(value) for name, value in attributes)


def _normal(value: str | bool | float) -> tuple[type, str | bool | float]:  # noqa: FBT001 - data, not a switch
    # In Python True == 1 == 1.0: the type in front keeps truth values apart.
    if isinstance(value, (bool, str)):
        return (type(value), value)
    return (float, value)


def value_text(value: AnyValue) -> str:
    """Return `value` as Jaeger writes it where only text fits.

    Bytes are base64, arrays and maps JSON without blanks.
    """
    if isinstance(value, str):
        return value
    plain = _plain(value)
    if isinstance(plain, str):
        return plain
    return json.dumps(plain, separators=(",", ":"), ensure_ascii=False)


def _plain(value: AnyValue) -> object:
    match value:
        case bytes():
            return base64.b64encode(value).decode()
        case tuple():
            return [_plain(one) for one in value]
        case ValueMap(entries):
            return {key: _plain(one) for key, one in entries}
        case _:
            return value
