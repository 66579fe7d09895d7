"""Reading and writing of single protobuf fields, for messages that the library cannot parse."""

from collections.abc import Iterator
from typing import Final

from zerostate.errors import OtlpDecodeError

LENGTH_DELIMITED: Final = 2
WIRE_TYPE_BITS: Final = 3

_VARINT: Final = 0
_FIXED_BYTES: Final = {1: 8, 5: 4}
"""The sizes of the other wire types that OTLP uses."""

_WIRE_TYPE_MASK: Final = 7
_CONTINUATION_BIT: Final = 0x80
_MAX_VARINT_BITS: Final = 70


def read_fields(
    data: bytes, offset: int, stop: int
) -> Iterator[tuple[int, int, int, int]]:
    """Yield the tag, the start, the start of the content and the end of each field.

    Raises:
        OtlpDecodeError: A field is malformed, or extends beyond `stop`.
    """
    while offset < stop:
        start = offset
        tag, content = _read_varint(data, offset, stop)
        wire_type = tag & _WIRE_TYPE_MASK
        if wire_type == LENGTH_DELIMITED:
            size, content = _read_varint(data, content, stop)
            offset = content + size
        elif wire_type == _VARINT:
            offset = _read_varint(data, content, stop)[1]
        else:
            offset = content + _FIXED_BYTES.get(wire_type, stop)
        if offset > stop or not tag >> WIRE_TYPE_BITS:
            raise OtlpDecodeError("invalid protobuf")
        yield tag, start, content, offset


def delimited_field(tag: int, content: bytes) -> bytes:
    """Encode a length-delimited field."""
    return _varint(tag) + _varint(len(content)) + content


def _read_varint(data: bytes, offset: int, stop: int) -> tuple[int, int]:
    value = shift = 0
    while offset < stop and shift < _MAX_VARINT_BITS:
        byte = data[offset]
        offset += 1
        if byte < _CONTINUATION_BIT:
            return value | byte << shift, offset
        value |= (byte - _CONTINUATION_BIT) << shift
        shift += 7
    raise OtlpDecodeError("invalid protobuf")


def _varint(value: int) -> bytes:
    encoded = bytearray()
    while value >= _CONTINUATION_BIT:
        encoded.append(value & 0x7F | _CONTINUATION_BIT)
        value >>= 7
    encoded.append(value)
    return bytes(encoded)
