"""The instructions that can run between two points at which CPython yields the GIL.

The interpreter honours a request for the GIL only at a *check*: on entering a Python
function, at a backward jump, and after a call of a C function.
"""

import dis
from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator
from types import CodeType
from typing import Final, final

MAX_CODE_BYTES: Final = 64 << 10
"""Larger code is not analysed; disassembling this much takes about 0.1 s."""

MAX_CACHED_BYTES: Final = 256 << 10
"""Bytecode whose analysis is cached, which takes about 50 times as much memory."""

_CALLS: Final = frozenset({"CALL", "CALL_KW", "CALL_FUNCTION_EX"})
_NAME_LOADS: Final = ("LOAD_GLOBAL", "LOAD_NAME", "LOAD_FAST", "LOAD_DEREF")
_ATTRIBUTE_LOADS: Final = ("LOAD_ATTR", "LOAD_METHOD")
_NO_FALL_THROUGH: Final = ("JUMP_FORWARD", "JUMP_BACKWARD", "RAISE_VARARGS", "RERAISE")
_RETURNS: Final = frozenset({"RETURN_VALUE", "RETURN_CONST"})

_CALLS_WITHOUT_CHECK: Final = frozenset({"append", "isinstance", "len", "type"})
"""C functions that the interpreter inlines."""


@final
class Bytecode:
    """The instructions of a code object. Methods identify them by their index."""

    def __init__(self, code: CodeType) -> None:
        self.code: Final = code
        # Python 3.11 splits a call in two, and either half may make it.
        self.instructions: Final = [
            item for item in dis.get_instructions(code) if item.opname != "PRECALL"
        ]
        self._offsets = [item.offset for item in self.instructions]
        self._jumps_to: dict[int, list[int]] = {}
        self._loop_starts: set[int] = set()
        self.callees: Final[dict[int, list[dis.Instruction]]] = {}
        """The loads that name the function of each call, such as `time`, `sleep`."""
        self.variables: Final[dict[int, list[dis.Instruction]]] = {}
        """The loads and stores of variables and attributes, by line."""
        loads: dict[object, list[dis.Instruction]] = {}
        for index, item in enumerate(self.instructions):
            # A call starts at the same column as the expression that names its function.
            line, _, column, _ = item.positions or dis.Positions()
            if item.opname.replace("STORE", "LOAD").startswith(
                _NAME_LOADS + _ATTRIBUTE_LOADS
            ):
                self.variables.setdefault(line or 0, []).append(item)
                if column is not None and item.opname.startswith("LOAD"):
                    loads.setdefault((line, column), []).append(item)
            elif item.opname in _CALLS:
                self.callees[index] = loads.get((line, column), [])[:]
            elif self.is_loop_check(index):
                self._loop_starts.add(item.argval)
            elif item.opcode in dis.hasjrel:
                self._jumps_to.setdefault(item.argval, []).append(index)

    def index_at(self, offset: int) -> int:
        """Return the instruction that a frame with this ``f_lasti`` is executing."""
        if dis.opname[self.code.co_code[offset]] == "PRECALL":
            return bisect_right(self._offsets, offset)
        return bisect_right(self._offsets, offset) - 1

    def line(self, index: int) -> int:
        positions = self.instructions[index].positions
        return (positions and positions.lineno) or 0

    def callee_name(self, index: int) -> str:
        loads = self.callees.get(index)
        return str(loads[-1].argval) if loads else ""

    def is_loop_check(self, index: int) -> bool:
        name = self.instructions[index].opname
        return "JUMP_BACKWARD" in name and not name.endswith("NO_INTERRUPT")

    def returns(self) -> list[int]:
        return [
            i for i, item in enumerate(self.instructions) if item.opname in _RETURNS
        ]

    def is_for_numbers(self, index: int) -> bool:
        """Return whether the interpreter has specialised an operator for small numbers."""
        # `dis` could tell, but only by disassembling all of the code again.
        adaptive = getattr(self.code, "_co_code_adaptive", self.code.co_code)
        name = getattr(dis, "_all_opname", dis.opname)[adaptive[self._offsets[index]]]
        return "_FLOAT" in name or ("_INT" in name and "MULTIPLY" not in name)

    def since(self, ends: Iterable[int], stops: Callable[[int], bool]) -> Iterator[int]:
        """Yield the instructions that lead to one of `ends` without a backward jump.

        Each path starts with the function, or with an instruction for which `stops`.
        """
        pending, seen = list(ends), set()
        while pending:
            for index in self._predecessors(pending.pop()):
                if index not in seen and self.instructions[index].opname != "RESUME":
                    seen.add(index)
                    yield index
                    if not stops(index):
                        pending.append(index)

    def starts_loop(self, index: int) -> bool:
        return self._offsets[index] in self._loop_starts

    def _predecessors(self, index: int) -> list[int]:
        jumps = self._jumps_to.get(self._offsets[index], [])
        name = self.instructions[index - 1].opname
        if index == 0 or name in _RETURNS or name.startswith(_NO_FALL_THROUGH):
            return jumps
        return [index - 1, *jumps]

    def has_check(self, index: int) -> bool:
        return (
            index in self.callees
            and self.callee_name(index) not in _CALLS_WITHOUT_CHECK
            and not self.is_awaited(index)
        )

    def ends_pass(self, index: int) -> bool:
        """Return whether a check precedes or follows `index` in every pass of a loop."""
        return self.has_check(index) or self.starts_loop(index)

    def is_awaited(self, index: int) -> bool:
        """Return whether a call only creates the coroutine that is awaited next."""
        return self.instructions[index + 1].opname == "GET_AWAITABLE"


_cache: Final[dict[int, Bytecode]] = {}


def bytecode_of(code: CodeType) -> Bytecode | None:
    # By id, because hashing a code object is slow. The value keeps it alive.
    bytecode = _cache.get(id(code))
    if bytecode is None and len(code.co_code) <= MAX_CODE_BYTES:
        if sum(len(b.code.co_code) for b in [*_cache.values()]) > MAX_CACHED_BYTES:
            _cache.clear()
        bytecode = _cache[id(code)] = Bytecode(code)
    return bytecode
