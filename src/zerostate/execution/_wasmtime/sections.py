"""Parsing and encoding of WebAssembly sections and LEB128 integers."""

from collections.abc import Iterator
from typing import Final, NamedTuple

PREAMBLE: Final = b"\0asm\x01\0\0\0"
"""The magic number and version."""

LEB128_MASK: Final = 0x7F
LEB128_CONTINUE: Final = 0x80
"""The payload mask and the continuation bit of a LEB128 byte."""


class Section(NamedTuple):
    kind: int
    raw: bytes
    """The encoded section, including its id and length."""
    body: bytes


def sections(wasm: bytes) -> Iterator[Section]:
    offset = len(PREAMBLE)
    while offset < len(wasm):
        length, start = decode_uleb128(wasm, offset + 1)
        end = start + length
        yield Section(wasm[offset], wasm[offset:end], wasm[start:end])
        offset = end


def section(kind: int, body: bytes) -> bytes:
    return bytes((kind,)) + encode_uleb128(len(body)) + body


def decode_uleb128(data: bytes, offset: int) -> tuple[int, int]:
    """Decode the unsigned LEB128 integer at `offset`; return it and its end offset."""
    number = shift = 0
    while True:
        byte = data[offset]
        number |= (byte & LEB128_MASK) << shift
        shift += 7
        offset += 1
        if byte < LEB128_CONTINUE:
            return number, offset


def encode_uleb128(number: int) -> bytes:
    groups = bytearray()
    while number >= LEB128_CONTINUE:
        groups.append(number & LEB128_MASK | LEB128_CONTINUE)
        number >>= 7
    groups.append(number)
    return bytes(groups)
