"""Rewriting of a C program so that it allocates a second stack when its first is nearly full.

A program that never needs the second stack keeps all of its memory limit for the heap.

A function addresses its frame through a local variable, from which it also restores the stack
pointer. A callee can therefore move the pointer to the second stack, and the pointer returns
to the first with the caller. The second stack is empty whenever the pointer is on the first.
"""

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from zerostate.execution._wasmtime.call_graph import recursion_points
from zerostate.execution._wasmtime.sections import (
    PREAMBLE,
    decode_uleb128,
    encode_uleb128,
    section,
    sections,
)
from zerostate.execution._wasmtime.segments import encode_address
from zerostate.execution._wasmtime.snapshot import PAGE_BYTES

MIN_CHECKED_BYTES: Final = 512
"""A check costs fuel, so a function with a smaller frame has one only if recursion needs it."""

RESERVE_BYTES: Final = 32 << 10
"""The end of the first stack, which is left to the functions without a check."""

_IMPORTS, _FUNCTIONS, _CODE = 2, 3, 10
_IF, _END, _RETURN_IF, _CALL = b"\x04\x40", b"\x0b", b"\x0d\x01", b"\x10"
_GET_STACK, _SET_STACK, _LOAD, _STORE = b"\x23\0", b"\x24\0", b"\x28\2\0", b"\x36\2\0"
_MEMORY_SIZE, _MEMORY_GROW, _CONST = b"\x3f\0", b"\x40\0", b"\x41"
_IS_ZERO, _IS_LESS, _MULTIPLY = b"\x45", b"\x48", b"\x6c"

_PROLOGUE: Final = re.compile(rb"\x23\0\x41([\x80-\xff]*[\x00-\x3f])\x6b")
"""The subtraction of a frame's size from the stack pointer. The reserve covers other forms."""


class _Function(NamedTuple):
    variables: bytes
    code: bytes


def with_overflow_stack(wasm: bytes, stack_bytes: int, top_address: int) -> bytes:
    """Return a module with the same function indices that has a second stack on demand.

    If the memory cannot grow, the first stack overflows and traps, as in `wasm`.

    Args:
        wasm: A trusted module whose stack ends at address 0. It imports only functions, its
            first function is ``_start``, and its only global is the stack pointer.
        stack_bytes: The size of the second stack, in whole pages.
        top_address: An unused word of memory that is zero. It records the second stack, so
            that a snapshot of the memory keeps it.
    """
    bodies = {part.kind: part.body for part in sections(wasm)}
    imported, _ = decode_uleb128(bodies.get(_IMPORTS, b"\0"), 0)
    defined, offset = decode_uleb128(bodies[_FUNCTIONS], 0)
    types = bodies[_FUNCTIONS][offset:]
    start_type, _ = decode_uleb128(types, 0)
    originals = dict(enumerate(_functions(bodies[_CODE]), imported))
    recursive = recursion_points({n: each.code for n, each in originals.items()})
    functions = []
    for index, (variables, code) in originals.items():
        frame_bytes, check = _frame_bytes(code), b""
        if index in recursive or frame_bytes >= MIN_CHECKED_BYTES:
            check = _check(frame_bytes, imported + defined)
        functions.append(variables + check + code)
    functions.append(_switch_function(stack_bytes, top_address))
    entries = {
        _FUNCTIONS: types + encode_uleb128(start_type),
        _CODE: b"".join(encode_uleb128(len(each)) + each for each in functions),
    }
    count = encode_uleb128(len(functions))
    return PREAMBLE + b"".join(
        section(part.kind, count + entries[part.kind])
        if part.kind in entries
        else part.raw
        for part in sections(wasm)
    )


def _functions(body: bytes) -> Iterator[_Function]:
    count, end = decode_uleb128(body, 0)
    for _ in range(count):
        size_bytes, start = decode_uleb128(body, end)
        end = start + size_bytes
        variable_groups, offset = decode_uleb128(body, start)
        for _ in range(variable_groups):
            _, type_offset = decode_uleb128(body, offset)
            offset = type_offset + 1
        yield _Function(body[start:offset], body[offset:end])


def _frame_bytes(code: bytes) -> int:
    prologue = _PROLOGUE.match(code)
    return decode_uleb128(prologue[1], 0)[0] if prologue else 0


def _check(frame_bytes: int, switch_index: int) -> bytes:
    """Encode a switch of stacks, if a frame would reach into the reserve."""
    is_full = _GET_STACK + _constant(RESERVE_BYTES + frame_bytes) + _IS_LESS
    return is_full + _IF + _CALL + encode_uleb128(switch_index) + _END


def _switch_function(stack_bytes: int, top_address: int) -> bytes:
    no_variables = encode_uleb128(0)
    top = _constant(top_address) + _LOAD
    memory_end = _MEMORY_SIZE + _constant(PAGE_BYTES) + _MULTIPLY
    allocate = b"".join(
        (
            _constant(stack_bytes // PAGE_BYTES) + _MEMORY_GROW,
            _constant(0) + _IS_LESS + _RETURN_IF,
            _constant(top_address) + memory_end + _STORE,
        )
    )
    allocate_once = top + _IS_ZERO + _IF + allocate + _END
    return no_variables + allocate_once + top + _SET_STACK + _END


def _constant(value: int) -> bytes:
    return _CONST + encode_address(value)
