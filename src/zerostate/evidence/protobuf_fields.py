"""Protobuf encoding of large byte fields, which the library would copy several times."""

from typing import Final

_VARINT_MORE: Final = 0x80
_LENGTH_DELIMITED: Final = 2


def varint(number: int) -> bytes:
    encoded = bytearray()
    while number >= _VARINT_MORE:
        encoded.append(number & 0x7F | _VARINT_MORE)
        number >>= 7
    encoded.append(number)
    return bytes(encoded)


def with_field(head: bytes, number: int, data: bytes, tail: bytes) -> bytes:
    """Return a message with `data` between its serialised lower and higher fields."""
    if not data:
        return head + tail
    tag = varint(number << 3 | _LENGTH_DELIMITED)
    return b"".join((head, tag, varint(len(data)), data, tail))
