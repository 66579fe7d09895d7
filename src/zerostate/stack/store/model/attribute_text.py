"""Conversion of attribute values to strings, as in the Collector's ``Value.AsString``."""

import json
import re
from contextlib import suppress
from decimal import Decimal
from math import isfinite
from typing import Final

from zerostate.stack.otlp import AnyValue, ValueMap
from zerostate.stack.traceql.tags import value_text

_SMALLEST_PLAIN: Final = 1e-6
_SMALLEST_WITH_EXPONENT: Final = 1e21
"""Numbers in this range have no exponent, as in ECMAScript and Go's JSON encoder."""

_PADDED_EXPONENT: Final = re.compile(r"e([-+])0")

_NUMBER: Final = re.compile(r"-?[0-9]{1,15}(\.[0-9]+)?(e-[0-9]{1,2})?")
"""Longer numbers are ids, which a comparison as doubles would confuse."""

_BOOLEANS: Final = {"true": True, "false": False}

_MAX_PARSED_CHARS: Final = 300
"""Longer strings are documents rather than values to compare, and may be deeply nested."""


def attribute_text(value: AnyValue) -> str:
    """Return the string that the exporter stores for an attribute value."""
    match value:
        case None:
            return ""
        case float():
            return _number_text(value)
        case tuple() | ValueMap():
            return _json(value)
        case _:
            return value_text(value)


def canonical_value(value: object, *, is_stringified: bool) -> object:
    """Return a value in a form that does not depend on whether its store preserves types.

    A string that is the `attribute_text` of a number or a boolean becomes that value,
    which TraceQL also considers equal. If `is_stringified`, JSON is decoded too.
    """
    if isinstance(value, tuple | list):
        return tuple(canonical_value(each, is_stringified=False) for each in value)
    if isinstance(value, float):
        return int(value) if value.is_integer() else value
    if not isinstance(value, str) or len(value) > _MAX_PARSED_CHARS:
        return value
    if _NUMBER.fullmatch(value):
        number = float(value) if "." in value or "e" in value else int(value)
        return number if attribute_text(number) == value else value
    if is_stringified and value.startswith(("[", "{")):
        with suppress(ValueError):
            decoded = json.loads(value)
            # JSON can encode unpaired surrogates, which UTF-8 cannot.
            json.dumps(decoded, ensure_ascii=False).encode()
            return canonical_value(decoded, is_stringified=False)
    return _BOOLEANS.get(value, value)


def _json(value: AnyValue) -> str:
    """Encode `value` like Go's JSON encoder: sorted keys, escaped line separators."""
    match value:
        case None:
            return "null"
        case str() | bytes():
            text = json.dumps(value_text(value), ensure_ascii=False)
            return text.replace("\u2028", r"\u2028").replace("\u2029", r"\u2029")
        case tuple():
            return f"[{','.join(map(_json, value))}]"
        case ValueMap(entries):
            members = sorted(dict(entries).items())
            pairs = (f"{_json(key)}:{_json(item)}" for key, item in members)
            return f"{{{','.join(pairs)}}}"
        case _:
            return attribute_text(value)


def _number_text(value: float) -> str:
    if not isfinite(value):
        return value_text(value)
    if not value or _SMALLEST_PLAIN <= abs(value) < _SMALLEST_WITH_EXPONENT:
        return format(Decimal(repr(value)), "f").removesuffix(".0")
    return _PADDED_EXPONENT.sub(r"e\1", repr(value))
