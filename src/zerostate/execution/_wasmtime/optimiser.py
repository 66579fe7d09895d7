"""Two optimisations for a module that was compiled from C without any.

Such code keeps every variable in a stack frame in linear memory, and calls even the
smallest helper. The module must be trusted, use only WebAssembly 1.0 with sign extension,
and have the stack pointer as its only global.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from zerostate.execution._wasmtime.sections import (
    PREAMBLE,
    decode_uleb128,
    encode_uleb128,
    section,
    sections,
)

MAX_INLINED_INSTRUCTIONS: Final = 40
"""Size of the largest inlined function, enough for reference counting and type checks."""

INLINING_ROUNDS: Final = 2
"""The second round inlines helpers whose own calls the first has removed."""

_TYPES, _IMPORTS, _FUNCTIONS, _CODE = 1, 2, 3, 10
_BLOCK, _LOOP, _IF, _ELSE, _END = 0x02, 0x03, 0x04, 0x05, 0x0B
_BR_TABLE, _RETURN, _CALL, _CALL_INDIRECT = 0x0E, 0x0F, 0x10, 0x11
_GET, _SET, _TEE, _LOAD, _STORE = 0x20, 0x21, 0x22, 0x28, 0x36
_I32, _NO_RESULT = b"\x7f", b"\x40"
_ZERO, _ADD, _SUBTRACT = b"\x41\0", b"\x6a", b"\x6b"
_GET_STACK, _SET_STACK = b"\x23\0", b"\x24\0"

_INTEGER: Final = rb"(?:[\x80-\xff]*[\x00-\x7f])"
_INSTRUCTION: Final = re.compile(
    rb"[\x02-\x04\x0c-\x0e\x10\x20-\x24\x3f-\x42]%b|[\x11\x28-\x3e]%b{2}|\x43.{4}|\x44.{8}|."
    % (_INTEGER, _INTEGER),
    re.DOTALL,
)
"""An opcode with its immediates, except for the labels of ``br_table``."""

_EFFECTS: Final = {
    opcode: effect
    for opcodes, effect in (
        (rb"[\x00-\x0f]", (0, 0)),
        (rb"[\x45-\xa6]", (2, 1)),  # numeric; the next line overrides the unary ones
        (
            rb"[\x22\x28-\x35\x40\x45\x50\x67-\x69\x79-\x7b\x8b-\x91\x99-\x9f\xa7-\xc4]",
            (1, 1),
        ),
        (rb"[\x04\x0d\x0e\x1a\x21\x24]", (1, 0)),  # conditions, drop and assignments
        (rb"[\x20\x23\x3f\x41-\x44]", (0, 1)),  # variables and constants
        (rb"[\x36-\x3e]", (2, 0)),  # stores
        (rb"\x1b", (3, 1)),  # select
    )
    for (opcode,) in re.findall(opcodes, bytes(range(256)))
}
"""The numbers of operands and results of each opcode other than a call."""


@dataclass(frozen=True, slots=True)
class _Signature:
    parameters: bytes
    results: bytes


@dataclass(slots=True)
class _Function:
    signature: _Signature
    variables: bytes
    """The type of each local variable, starting with the parameters."""

    code: list[bytes]


def optimise(wasm: bytes) -> bytes:
    """Return an equivalent module with the same function indices. It uses different fuel."""
    bodies = {part.kind: _Reader(part.body) for part in sections(wasm)}
    types = [reader.signature() for reader in bodies[_TYPES].entries()]
    imported = [types[reader.import_type()] for reader in bodies[_IMPORTS].entries()]
    defined = [types[reader.integer()] for reader in bodies[_FUNCTIONS].entries()]
    functions = [
        _Reader(reader.string()).function(signature)
        for signature, reader in zip(defined, bodies[_CODE].entries(), strict=True)
    ]
    callees = {_CALL: imported + defined, _CALL_INDIRECT: types}
    for function in functions:
        _remove_frame(function, callees)
    for _ in range(INLINING_ROUNDS):
        small = {
            _instruction(_CALL, index): function
            for index, function in enumerate(functions, len(imported))
            if _can_inline(function)
        }
        functions = [_inline(function, small) for function in functions]
    code = _vector([_encode(function) for function in functions])
    return PREAMBLE + b"".join(
        section(_CODE, code) if part.kind == _CODE else part.raw
        for part in sections(wasm)
    )


def _remove_frame(function: _Function, callees: dict[int, list[_Signature]]) -> None:
    """Replace the frame by local variables, if its only use is to load and store words."""
    code = function.code
    if code[:4:2] != [_GET_STACK, _SUBTRACT] or code[3][0] != _TEE:
        return
    get, *assignments = (
        _instruction(op, _immediate(code[3])) for op in (_GET, _SET, _TEE)
    )
    epilogue = [get, code[1], _ADD, _SET_STACK]
    # A function that makes no calls does not move the stack pointer.
    code = code[5:] if code[4] == _SET_STACK else [get, *code[4:]]
    for index in reversed(range(len(code))):
        if code[index] == get and code[index : index + len(epilogue)] == epilogue:
            del code[index : index + len(epilogue)]
    if not {*assignments, _SET_STACK}.isdisjoint(code):
        return
    slots: dict[int, int] = {}
    for source, access in list(_word_accesses(code, callees)):
        offset, _ = decode_uleb128(code[access], 2)
        if code[source] == get and offset % 4 == 0:
            variable = slots.setdefault(offset, len(function.variables) + len(slots))
            opcode = _GET if code[access][0] == _LOAD else _SET
            code[source], code[access] = b"", _instruction(opcode, variable)
    if get not in code:
        function.code = [instruction for instruction in code if instruction]
        function.variables += _I32 * len(slots)


def _word_accesses(
    code: list[bytes], callees: dict[int, list[_Signature]]
) -> Iterator[tuple[int, int]]:
    """Yield, for each i32 load and store, the index of its address's instruction and its own."""
    stacks: list[list[int]] = [[]]  # one per open block
    for index, instruction in enumerate(code):
        opcode, stack = instruction[0], stacks[-1]
        if opcode in callees:
            callee = callees[opcode][_immediate(instruction)]
            operands = len(callee.parameters) + (opcode == _CALL_INDIRECT)
            results = len(callee.results)
        else:
            operands, results = _EFFECTS[opcode]
        if opcode in (_LOAD, _STORE):
            yield stack[-operands], index
        stack[len(stack) - operands :] = [index] * results
        if opcode in (_BLOCK, _LOOP, _IF):
            if instruction[1:] != _NO_RESULT:
                stack.append(index)
            stacks.append([])
        elif opcode == _ELSE:
            stack.clear()
        elif opcode == _END:
            stacks.pop()


def _can_inline(function: _Function) -> bool:
    return (
        len(function.code) <= MAX_INLINED_INSTRUCTIONS
        and set(function.variables) <= set(_I32)
        and not any(
            code[0] in (_RETURN, _CALL, _CALL_INDIRECT) for code in function.code
        )
    )


def _inline(function: _Function, callees: dict[bytes, _Function]) -> _Function:
    """Replace calls by the callees' code. All of them share the added variables."""
    code, first, added = [], len(function.variables), 0
    for call in function.code:
        callee = callees.get(call)
        if callee is None:
            code.append(call)
            continue
        added = max(added, len(callee.variables))
        for variable in reversed(range(len(callee.variables))):
            if variable >= len(callee.signature.parameters):
                code.append(_ZERO)
            code.append(_instruction(_SET, first + variable))
        # The callee's final `end` closes this block.
        code.append(bytes([_BLOCK]) + (callee.signature.results or _NO_RESULT))
        for instruction in callee.code:
            if instruction[0] in (_GET, _SET, _TEE):
                code.append(
                    _instruction(instruction[0], first + _immediate(instruction))
                )
            else:
                code.append(instruction)
    return _Function(function.signature, function.variables + _I32 * added, code)


def _instruction(opcode: int, immediate: int) -> bytes:
    return bytes([opcode]) + encode_uleb128(immediate)


def _immediate(instruction: bytes) -> int:
    return decode_uleb128(instruction, 1)[0]


def _vector(entries: Sequence[bytes]) -> bytes:
    return encode_uleb128(len(entries)) + b"".join(entries)


def _encode(function: _Function) -> bytes:
    declared = function.variables[len(function.signature.parameters) :]
    body = _vector([bytes([1, kind]) for kind in declared]) + b"".join(function.code)
    return encode_uleb128(len(body)) + body


class _Reader:
    def __init__(self, data: bytes) -> None:
        self._data, self._offset = data, 0

    def integer(self) -> int:
        number, self._offset = decode_uleb128(self._data, self._offset)
        return number

    def string(self) -> bytes:
        size = self.integer()
        self._offset += size
        return self._data[self._offset - size : self._offset]

    def entries(self) -> list["_Reader"]:
        """Read the length of a vector, and return this reader once for each entry."""
        return [self] * self.integer()

    def signature(self) -> _Signature:
        _form = self.integer()
        return _Signature(self.string(), self.string())

    def import_type(self) -> int:
        _module, _name, _kind = self.string(), self.string(), self.integer()
        return self.integer()

    def function(self, signature: _Signature) -> _Function:
        variables, code = signature.parameters, []
        for _ in self.entries():
            variables += self.integer() * bytes([self.integer()])
        while match := _INSTRUCTION.match(self._data, self._offset):
            start, self._offset = match.span()
            if self._data[start] == _BR_TABLE:
                for _ in range(_immediate(match[0]) + 1):
                    self.integer()
            code.append(self._data[start : self._offset])
        return _Function(signature, variables, code)
