"""Minimal protobuf wire format decoder for export requests and responses."""

from collections.abc import Iterator
from struct import Struct
from typing import Final

_VARINT: Final = 0
_FIXED64: Final = 1
_BYTES: Final = 2
_FIXED32: Final = 5
_CONTINUES: Final = 0x80
_MAX_VARINT_BYTES: Final = 10
_UINT64: Final = (1 << 64) - 1
_SIGN: Final = 1 << 63

_U64: Final = Struct("<Q")
_U32: Final = Struct("<I")

Value = int | bytes
"""An unsigned varint or fixed-size value, or the bytes of a string or message."""


def fields(message: bytes) -> Iterator[tuple[int, Value]]:
    """Yield (field number, value) in wire order; raise `ValueError` if malformed."""
    offset, end = 0, len(message)
    while offset < end:
        # Most tags and sizes have one byte, for which a call would be most of the cost.
        if (tag := message[offset]) < _CONTINUES:
            offset += 1
        else:
            tag, offset = _varint(message, offset)
        number, wire_type = tag >> 3, tag & 7
        value: Value
        if wire_type == _VARINT:
            value, offset = _varint(message, offset)
        elif wire_type == _BYTES:
            if offset < end and (size := message[offset]) < _CONTINUES:
                start = offset + 1
            else:
                size, start = _varint(message, offset)
            offset = start + size
            value = message[start:offset]
        elif wire_type == _FIXED64:
            offset += 8
            value = _U64.unpack(message[offset - 8 : offset])[0] if offset <= end else 0
        elif wire_type == _FIXED32:
            offset += 4
            value = _U32.unpack(message[offset - 4 : offset])[0] if offset <= end else 0
        else:
            raise ValueError(f"unsupported wire type {wire_type} at byte {offset}")
        if offset > end:
            raise ValueError(f"field {number} extends past the end of the message")
        yield number, value


def signed(value: Value) -> int:
    """Interpret a varint as int64 or int32; raise `ValueError` for bytes."""
    if isinstance(value, bytes):
        raise ValueError("expected a number, got bytes")  # noqa: TRY004  # bad input
    return value - (1 << 64) if value >= _SIGN else value


def raw(value: Value) -> bytes:
    """Return a length-delimited field's bytes; raise `ValueError` for a number."""
    if isinstance(value, int):
        raise ValueError("expected bytes, got a number")  # noqa: TRY004  # bad input
    return value


def _varint(message: bytes, offset: int) -> tuple[int, int]:
    value = 0
    for shift in range(0, 7 * _MAX_VARINT_BYTES, 7):
        if offset >= len(message):
            break
        byte = message[offset]
        offset += 1
        value |= (byte & 0x7F) << shift
        if byte < _CONTINUES:
            return value & _UINT64, offset
    raise ValueError(f"invalid varint at byte {offset}")
