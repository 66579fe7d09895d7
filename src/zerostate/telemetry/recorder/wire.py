"""Minimal protobuf wire format encoder for OTLP.

Building and serialising the generated message classes would cost ten times as much as the
rest of a span. Field numbers follow ``opentelemetry/proto`` 1.9 (``common.proto``,
``resource.proto``, ``trace.proto``).
"""

from collections.abc import Mapping
from struct import Struct
from typing import Final

from opentelemetry.util.types import AnyValue

_SMALL: Final = 2048
"""Number of precomputed varints (about 70 KB); covers the length of most spans."""

_LOW_BITS: Final = 0x7F
_INT64_MIN: Final = -(1 << 63)
_UINT64: Final = 1 << 64
_UINT32_MAX: Final = (1 << 32) - 1
_MAX_DECIMAL_BITS: Final = 8192
"""Maximum width of an integer formatted in decimal; Python rejects over 4,300 digits."""

pack_double: Final = Struct("<d").pack


def _long_varint(number: int) -> bytes:
    out = bytearray()
    while number > _LOW_BITS:
        out.append(number & _LOW_BITS | 0x80)
        number >>= 7
    out.append(number)
    return bytes(out)


SMALL_VARINTS: Final = tuple(_long_varint(number) for number in range(_SMALL))


def varint(number: int) -> bytes:
    """Return the varint of `number`, which is from 0 to 2**64 - 1."""
    return SMALL_VARINTS[number] if number < _SMALL else _long_varint(number)


def count_varint(count: int) -> bytes:
    """Encode `count` as a uint32 varint, saturating at the maximum."""
    return varint(min(count, _UINT32_MAX))


def delimited(tag: bytes, body: bytes) -> bytes:
    """Return the length-delimited field `tag` with `body`."""
    return tag + varint(len(body)) + body


def text_bytes(text: str) -> bytes:
    """Encode `text` as UTF-8, escaping lone surrogates.

    Protobuf parsers reject the entire request if one string is not valid UTF-8.
    """
    try:
        return text.encode()
    except UnicodeEncodeError:
        return text.encode("utf-8", "backslashreplace")


def any_value(value: AnyValue) -> bytes:
    """Encode a normalised `value` as the body of an ``AnyValue`` message.

    OTLP has no integers wider than 64 bits, so these become decimal strings.
    """
    match value:
        case str():
            body = delimited(b"\x0a", text_bytes(value))
        case bool():
            body = b"\x10\x01" if value else b"\x10\x00"
        case int():
            body = _int_value(value)
        case float():
            body = b"\x21" + pack_double(value)
        case None:
            body = b""
        case bytes():
            body = delimited(b"\x3a", value)
        case Mapping():
            body = delimited(b"\x32", key_values(b"\x0a", value))
        case _:
            items = [delimited(b"\x0a", any_value(item)) for item in value]
            body = delimited(b"\x2a", b"".join(items))
    return body


def key_values(tag: bytes, attributes: Mapping[str, AnyValue]) -> bytes:
    """Return `attributes` as repeated ``KeyValue`` fields `tag`."""
    return b"".join(key_value(tag, key, value) for key, value in attributes.items())


def key_value(tag: bytes, key: str, value: AnyValue) -> bytes:
    """Return one ``KeyValue`` field `tag`."""
    body = delimited(b"\x0a", text_bytes(key)) + delimited(b"\x12", any_value(value))
    return delimited(tag, body)


def _int_value(value: int) -> bytes:
    if _INT64_MIN <= value < -_INT64_MIN:
        return b"\x18" + varint(value if value >= 0 else value + _UINT64)
    if value.bit_length() > _MAX_DECIMAL_BITS:
        return any_value(f"integer of {value.bit_length()} bits")
    return any_value(str(value))
