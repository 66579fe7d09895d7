"""Rewriting of a WASI command so that it starts from a snapshot of its memory."""

import re
from collections.abc import Iterable, Sequence
from typing import Final

from zerostate.execution._wasmtime.sections import (
    PREAMBLE,
    decode_uleb128,
    encode_uleb128,
    section,
    sections,
)
from zerostate.execution._wasmtime.segments import (
    Segment,
    data_section,
    encode_address,
    parse_segments,
)

PAGE_BYTES: Final = 64 << 10

LIVE_STACK_BYTES: Final = 16 << 10
"""Top part of the C stack that is skipped, because the snapshot's frames are in it."""

_CUSTOM, _MEMORIES, _CODE, _DATA = 0, 5, 10, 11
_CALL, _CALL_INDIRECT, _DROP, _END = b"\x10", b"\x11", b"\x1a", b"\x0b"
_GET_STACK, _SET_STACK, _CONST, _SUBTRACT = b"\x23\0", b"\x24\0", b"\x41", b"\x6b"

_GAP: Final = re.compile(b"(" + bytes(1024) + b"+)")
"""A run of zeros that is worth omitting, although every segment slows compilation."""


def call(function_index: int, arguments: Sequence[int]) -> bytes:
    """Encode a call whose result is discarded."""
    return _push(arguments) + _CALL + encode_uleb128(function_index) + _DROP


def call_pointer(pointer: int, type_index: int, arguments: Sequence[int]) -> bytes:
    """Encode a call through a C function pointer, whose result is discarded."""
    instruction = _CALL_INDIRECT + encode_uleb128(type_index) + b"\0"
    return _push([*arguments, pointer]) + instruction + _DROP


def with_snapshot(wasm: bytes, memory: bytes, calls: Iterable[bytes]) -> bytes:
    """Return a module that starts with `memory` and makes `calls`, without debug sections.

    The first function of `wasm` must be ``_start``, and its only global the stack pointer.
    """
    skip_frames = _GET_STACK + _push([LIVE_STACK_BYTES]) + _SUBTRACT + _SET_STACK
    no_locals = encode_uleb128(0)
    start = b"".join((no_locals, skip_frames, *calls, _END))
    code = next(part.body for part in sections(wasm) if part.kind == _CODE)
    return _rewrite(wasm, memory, {_CODE: _replace_first_function(code, start)})


def initial_memory(wasm: bytes) -> bytearray:
    """Return the memory with which a module starts. Its segments must have constant offsets."""
    bodies = {part.kind: part.body for part in sections(wasm)}
    pages, _ = decode_uleb128(bodies[_MEMORIES], 2)  # after the count and the flags
    memory = bytearray(pages * PAGE_BYTES)
    for start, data in parse_segments(bodies[_DATA]):
        memory[start : start + len(data)] = data
    return memory


def with_memory(wasm: bytes, memory: bytes) -> bytes:
    """Return a module that starts with `memory`, without debug sections."""
    return _rewrite(wasm, memory, {})


def _rewrite(wasm: bytes, memory: bytes, bodies: dict[int, bytes]) -> bytes:
    parts = [PREAMBLE]
    for part in sections(wasm):
        if part.kind == _MEMORIES:
            pages = encode_uleb128(len(memory) // PAGE_BYTES)
            parts.append(section(_MEMORIES, b"\x01\0" + pages))  # one, with no maximum
        elif part.kind in bodies:
            parts.append(section(part.kind, bodies[part.kind]))
        elif part.kind == _DATA:
            parts.append(data_section(_segments(memory)))
        elif part.kind != _CUSTOM:
            parts.append(part.raw)
    return b"".join(parts)


def _push(values: Sequence[int]) -> bytes:
    return b"".join(_CONST + encode_address(value) for value in values)


def _replace_first_function(code: bytes, body: bytes) -> bytes:
    _, first = decode_uleb128(code, 0)
    size, start = decode_uleb128(code, first)
    return code[:first] + encode_uleb128(len(body)) + body + code[start + size :]


def _segments(memory: bytes) -> Iterable[Segment]:
    address = 0
    for data in _GAP.split(memory):
        if data.count(0) < len(data):
            yield Segment(address, data)
        address += len(data)
