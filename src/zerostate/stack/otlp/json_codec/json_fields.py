"""Lenient parsers for individual OTLP/JSON fields.

They follow the proto3 JSON mapping with OTLP's exceptions (OTLP specification, "JSON
Protobuf Encoding"): ids are hex, 64-bit integers are numbers or decimal strings,
unknown fields are ignored, and ``null`` means absent. These unambiguous variants occur
in practice and are also accepted:

- snake_case field names, as in the .proto files (`field`);
- base64 ids, as protobuf's JSON libraries write them (`as_id`);
- integers with a decimal point or an exponent (`to_int`);
- case-insensitive enum names, with or without their prefix; an unknown name is assumed
  to come from a newer client and means unspecified (`as_enum`);
- ``[]`` for an empty object and ``{}`` for an empty array, from languages that do not
  distinguish them (`as_object`, `as_list`);
- lone surrogates in strings (`validation.valid_text`).
"""

import base64
import binascii
import re
from collections.abc import Mapping
from functools import cache
from typing import Final

from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp.validation import valid_text

JsonObject = Mapping[str, object]

INT64_MIN: Final = -(2**63)
INT64_MAX: Final = 2**63 - 1
UINT64_MAX: Final = 2**64 - 1
UINT32_MAX: Final = 2**32 - 1
INT32_MIN: Final = -(2**31)
INT32_MAX: Final = 2**31 - 1

_DECIMAL: Final = re.compile(r"-?[0-9]{1,20}")
_NUMBER: Final = re.compile(r"-?[0-9]{1,40}(\.[0-9]{1,400})?([eE][-+]?[0-9]{1,4})?")
_HEX: Final = re.compile(r"(?:[0-9a-fA-F]{2})*")
_CAPITAL: Final = re.compile("[A-Z]")
_NOT_FINITE: Final = {"NaN": "nan", "Infinity": "inf", "-Infinity": "-inf"}


def field(owner: JsonObject, key: str) -> object:
    """Return the field with the lowerCamelCase name `key`, or with its snake_case equivalent."""
    raw = owner.get(key)
    return owner.get(snake_case(key)) if raw is None else raw


@cache
def snake_case(key: str) -> str:
    return _CAPITAL.sub(lambda capital: f"_{capital[0].lower()}", key)


def as_object(raw: object, field_name: str) -> JsonObject:
    """Return `raw` as an object, treating an absent value as empty."""
    if raw is None or raw == []:
        return {}
    if not isinstance(raw, dict):
        raise OtlpDecodeError(f"{field_name}: expected a JSON object")
    return raw


def as_list(owner: JsonObject, key: str) -> list[object]:
    """Return a repeated field, skipping nulls."""
    return [item for item in as_values(owner, key) if item is not None]


def as_values(owner: JsonObject, key: str) -> list[object]:
    """Return a repeated field, preserving nulls."""
    raw = field(owner, key)
    if raw is None or raw == {}:
        return []
    if not isinstance(raw, list):
        raise OtlpDecodeError(f"{key}: expected a JSON array")
    return raw


def as_text(owner: JsonObject, key: str) -> str:
    raw = field(owner, key)
    return "" if raw is None else to_text(raw, key)


def to_text(raw: object, field_name: str) -> str:
    """Return `raw` as a string that can be encoded as UTF-8."""
    if not isinstance(raw, str):
        raise OtlpDecodeError(f"{field_name}: expected a string")
    return valid_text(raw)


def as_int(owner: JsonObject, key: str, minimum: int, maximum: int) -> int:
    """Return a range-checked integer field, or 0 if it is absent."""
    raw = field(owner, key)
    return 0 if raw is None else to_int(raw, key, minimum, maximum)


def to_int(raw: object, field_name: str, minimum: int, maximum: int) -> int:
    """Convert a number or numeric string to a range-checked integer."""
    if isinstance(raw, str) and _DECIMAL.fullmatch(raw):
        raw = int(raw)
    elif isinstance(raw, str) and _NUMBER.fullmatch(raw):
        raw = float(raw)
    if isinstance(raw, float) and raw.is_integer():
        raw = int(raw)
    if not isinstance(raw, int) or isinstance(raw, bool):
        raise OtlpDecodeError(f"{field_name}: expected an integer")
    if not minimum <= raw <= maximum:
        raise OtlpDecodeError(f"{field_name}: must be between {minimum} and {maximum}")
    return raw


def as_enum(owner: JsonObject, key: str, names: Mapping[str, int]) -> int:
    """Return an enum field written as a number or a name. `names` has upper-case keys."""
    raw = field(owner, key)
    if isinstance(raw, str) and not _NUMBER.fullmatch(raw):
        return names.get(raw.upper(), 0)
    return as_int(owner, key, INT32_MIN, INT32_MAX)


def as_id(owner: JsonObject, key: str) -> bytes:
    """Decode a hex or base64 id, or return a single zero byte if it is neither.

    No id is one byte long, so validation then rejects the span instead of the whole
    request. Base64 ids are recognised by their padding.
    """
    text = as_text(owner, key)
    if _HEX.fullmatch(text):
        return bytes.fromhex(text)
    try:
        return to_bytes(text, key) if text.endswith("=") else b"\0"
    except OtlpDecodeError:
        return b"\0"


def to_double(raw: object, field_name: str) -> float:
    if isinstance(raw, (int, float)) and not isinstance(raw, bool):
        try:
            return float(raw)
        except OverflowError as error:
            raise OtlpDecodeError(f"{field_name}: out of range for a double") from error
    if isinstance(raw, str) and (raw in _NOT_FINITE or _NUMBER.fullmatch(raw)):
        return float(_NOT_FINITE.get(raw, raw))
    raise OtlpDecodeError(f"{field_name}: expected a number")


def to_bytes(raw: object, field_name: str) -> bytes:
    """Decode standard or URL-safe base64, with or without padding."""
    text = (
        to_text(raw, field_name).translate({ord("-"): "+", ord("_"): "/"}).rstrip("=")
    )
    try:
        return base64.b64decode(text + "=" * (-len(text) % 4), validate=True)
    except (binascii.Error, ValueError) as error:
        raise OtlpDecodeError(f"{field_name}: invalid base64") from error
