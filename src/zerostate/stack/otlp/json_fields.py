"""Single fields of OTLP/JSON, read as people and libraries write them.

The rules are those of proto3's JSON mapping with OTLP's exceptions (OTLP
specification, "JSON Protobuf Encoding"): ids as hex, 64-bit integers as a number or a
decimal string, unknown fields ignored, ``null`` the same as absent. Taken as well,
because it is sent and has one meaning only:

- field names in snake_case, as in the .proto files (`field`);
- ids in base64, as protobuf's own JSON libraries write them (`as_id`);
- integers written with a point or an exponent (`to_int`);
- enums by name, with or without prefix, in any case; a name that we do not know is
  that of a newer sender and counts as unspecified (`as_enum`);
- ``[]`` for an empty object and ``{}`` for an empty array, as languages write them that
  do not tell the two apart (`as_object`, `as_list`);
- half a surrogate pair in a text (`acceptance.valid_text`).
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
"""A JSON object as ``json.loads`` gives it."""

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
    """Return a field by its name in lowerCamelCase, however it is spelled."""
    raw = owner.get(key)
    return owner.get(snake_case(key)) if raw is None else raw


@cache
def snake_case(key: str) -> str:
    """Return a field's name in lowerCamelCase as the .proto files spell it."""
    return _CAPITAL.sub(lambda capital: f"_{capital[0].lower()}", key)


def as_object(raw: object, what: str) -> JsonObject:
    """Return `raw` as an object; absent is an empty one."""
    if raw is None or raw == []:
        return {}
    if not isinstance(raw, dict):
        raise OtlpDecodeError(f"{what}: not a JSON object")
    return raw


def as_list(owner: JsonObject, key: str) -> list[object]:
    """Return a repeated field without the nulls in it."""
    return [one for one in as_values(owner, key) if one is not None]


def as_values(owner: JsonObject, key: str) -> list[object]:
    """Return a repeated field in which nulls mean something."""
    raw = field(owner, key)
    if raw is None or raw == {}:
        return []
    if not isinstance(raw, list):
        raise OtlpDecodeError(f"{key}: not a JSON array")
    return raw


def as_text(owner: JsonObject, key: str) -> str:
    """Return a string field."""
    raw = field(owner, key)
    return "" if raw is None else to_text(raw, key)


def to_text(raw: object, what: str) -> str:
    """Return `raw` as text that protobuf can carry."""
    if not isinstance(raw, str):
        raise OtlpDecodeError(f"{what}: not a string")
    return valid_text(raw)


def as_int(owner: JsonObject, key: str, lowest: int, highest: int) -> int:
    """Return an integer field within bounds."""
    raw = field(owner, key)
    return 0 if raw is None else to_int(raw, key, lowest, highest)


def to_int(raw: object, what: str, lowest: int, highest: int) -> int:
    """Return `raw`, a number or its text, as an integer within bounds."""
    if isinstance(raw, str) and _DECIMAL.fullmatch(raw):
        raw = int(raw)
    elif isinstance(raw, str) and _NUMBER.fullmatch(raw):
        raw = float(raw)
    if isinstance(raw, float) and raw.is_integer():
        raw = int(raw)
    if not isinstance(raw, int) or isinstance(raw, bool):
        raise OtlpDecodeError(f"{what}: not an integer")
    if not lowest <= raw <= highest:
        raise OtlpDecodeError(f"{what}: not within {lowest} to {highest}")
    return raw


def as_enum(owner: JsonObject, key: str, names: Mapping[str, int]) -> int:
    """Return an enum field, given by number or by name.

    Args:
        owner: The object that has the field.
        key: The field's name.
        names: The numbers of all known names, in capitals.
    """
    raw = field(owner, key)
    if isinstance(raw, str) and not _NUMBER.fullmatch(raw):
        return names.get(raw.upper(), 0)
    return as_int(owner, key, INT32_MIN, INT32_MAX)


def as_id(owner: JsonObject, key: str) -> bytes:
    """Return an id's bytes; text that is neither hex nor base64 gives one zero byte.

    One zero byte has no id's length: whoever checks the id then rejects the span
    rather than the whole request. Ids in base64 end in padding, which hex never has.
    """
    text = as_text(owner, key)
    if _HEX.fullmatch(text):
        return bytes.fromhex(text)
    try:
        return to_bytes(text, key) if text.endswith("=") else b"\0"
    except OtlpDecodeError:
        return b"\0"


def to_double(raw: object, what: str) -> float:
    """Return `raw`, a number or its text, as a double."""
    if isinstance(raw, (int, float)) and not isinstance(raw, bool):
        try:
            return float(raw)
        except OverflowError as error:
            raise OtlpDecodeError(f"{what}: not a double") from error
    if isinstance(raw, str) and (raw in _NOT_FINITE or _NUMBER.fullmatch(raw)):
        return float(_NOT_FINITE.get(raw, raw))
    raise OtlpDecodeError(f"{what}: not a number")


def to_bytes(raw: object, what: str) -> bytes:
    """Return base64 text's bytes; both alphabets, padded or not."""
    text = to_text(raw, what).translate({ord("-"): "+", ord("_"): "/"}).rstrip("=")
    try:
        return base64.b64decode(text + "=" * (-len(text) % 4), validate=True)
    except (binascii.Error, ValueError) as error:
        raise OtlpDecodeError(f"{what}: not base64") from error
