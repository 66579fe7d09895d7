"""Correction of skid: a sample sees a thread at the next check, not where it was.

Operators hold the GIL and contain no check (see `bytecode`), so their time would go to
the following call or to the end of the loop. The instructions since the previous check
are ranked by how slow they can be, and the lines of the highest rank share the sample.

A thread that is seen in a call such as ``sleep`` was really there if the sampler did
not wait for the GIL. Only Linux counts such waits. Elsewhere, only a delay of 20 ms
counts, and only if one thread is being sampled.

A computation of less than 5 ms before a wait is seen only in that wait. The sample then
goes to the computation that the span has been alternating with its waits, or else to
the code since the previous wait. If a longer computation follows instead, that one is
charged.
"""

import dis
import sys
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from enum import IntEnum
from inspect import CO_VARARGS
from types import FrameType, FunctionType, ModuleType
from typing import Any, Final

from zerostate.telemetry.profiling.bytecode import Bytecode, bytecode_of
from zerostate.telemetry.profiling.stacks import Site, Sites, site_at

LARGE_ITEMS: Final = 1000
"""Items, or 64-bit words of an integer, from which an operation takes microseconds."""

_MAX_RETURN_DEPTH: Final = 3


class GilWait(IntEnum):
    """How the sampler obtained the GIL."""

    NONE = 0
    RELEASED = 1
    """The holder released it within the switch interval, for example to wait for I/O."""
    FORCED = 2
    """The holder was asked to yield it, and did so at the next check."""
    STALLED = 3
    """Likewise, but it took several switch intervals to reach a check."""


class _Rank(IntEnum):
    NONE = 0
    SCALAR = 1
    """An operator on small values."""
    RETURN = 2
    """The end of a function that cannot be inspected, or a comparison."""
    OPERATOR = 3
    SEARCH = 4
    """``in``, ``**`` and ``@``, which are the operators that are slow most often."""
    PROVEN = 5
    """The C call at which the thread stopped, or an operator on a large value."""


_OPERATORS: Final = frozenset(
    """BINARY_OP BINARY_SLICE BUILD_SLICE COMPARE_OP CONTAINS_OP DELETE_SUBSCR DICT_MERGE
    DICT_UPDATE LIST_EXTEND SET_UPDATE STORE_SLICE UNPACK_EX""".split()  # noqa: SIM905  # shorter
)

_QUICK_CALLS: Final = frozenset(
    """abs add append bool enumerate float get getattr hasattr id int is_set isinstance
    items iter keys len monotonic monotonic_ns now perf_counter perf_counter_ns
    process_time process_time_ns random range round setdefault thread_time time time_ns
    type values zip""".split()  # noqa: SIM905  # shorter
)
"""Names of C functions that take constant time."""

_WAITING_CALLS: Final = frozenset(
    """acquire commit execute flush open print put read readline recv release select send
    sendall sleep wait write""".split()  # noqa: SIM905  # shorter
)
"""Names of C functions that release the GIL for as long as they take."""

_IMPLICIT_CALLEES: Final = frozenset(
    "__call__ __enter__ __exit__ __init__ __new__ <dictcomp> <listcomp> <setcomp>".split()  # noqa: SIM905  # shorter
)

# By id, because comparing types can run the code of a metaclass.
_HASHED: Final = frozenset(map(id, (set, frozenset, dict)))
_SIZED: Final = _HASHED.union(map(id, (list, tuple, str, bytes, bytearray, deque)))
_UNKNOWN: Final = object()

_Candidate = tuple[_Rank, Sites]


def corrected(sites: Sites, frames: Sequence[FrameType], wait: GilWait) -> list[Sites]:
    """Return the stacks that most plausibly ran when the sample was due.

    Args:
        frames: The frames from which `sites` were captured.
        wait: `GilWait.NONE` unless this thread may have been the holder.
    """
    if not sites or not frames or sites[-1].code is not frames[-1].f_code:
        return [sites]
    leaf = sites[-1]
    is_entry = dis.opname[leaf.code.co_code[leaf.offset]] == "RESUME"
    # On entering a function, the time was spent in its caller.
    stack = sites[:-1] if is_entry else sites
    if not stack or not stack[-1].is_application:
        return [sites]
    frame, bytecode = frames[-1 - is_entry], bytecode_of(stack[-1].code)
    if bytecode is None or bytecode.code is not frame.f_code:
        return [sites]
    index = bytecode.index_at(stack[-1].offset)
    name = bytecode.callee_name(index)
    candidates: list[_Candidate] = []
    if is_entry:
        is_check = _enters_once(bytecode, index, leaf, frame.f_globals)
    elif index in bytecode.callees:
        is_check = wait is not GilWait.NONE or name in _QUICK_CALLS
        if name not in _QUICK_CALLS and name not in _WAITING_CALLS:
            candidates.append((_Rank.PROVEN, stack[-1:]))
    else:
        is_check = bytecode.is_loop_check(index)
    if not is_check:  # such as a call or an operator that has released the GIL
        return [sites]
    # Before Python 3.13, reading `f_locals` would prolong the life of the values.
    local = frame.f_locals if sys.version_info >= (3, 13) else {}
    best = _Rank.NONE
    for region in _regions(bytecode, index, wait):
        candidates += _candidates(bytecode, region, frame.f_globals, local, 0)
        best = max((rank for rank, _ in candidates), default=_Rank.NONE)
        if best >= _Rank.OPERATOR:
            break
    by_line = {
        (id(tail[-1].code), tail[-1].line): stack[:-1] + tail
        for rank, tail in candidates
        if rank == best != _Rank.NONE
    }
    return [*by_line.values()] or [sites]


def _regions(bytecode: Bytecode, index: int, wait: GilWait) -> Iterator[Iterable[int]]:
    """Yield the instructions that may have run before `index`, the likeliest first."""

    def waits(other: int) -> bool:
        return bytecode.callee_name(other) in _WAITING_CALLS

    yield bytecode.since([index], bytecode.ends_pass)
    if wait is GilWait.STALLED:  # perhaps by the code before a loop, which runs once
        yield bytecode.since([index], bytecode.has_check)
    if waits(index):  # until it was asked for the GIL, the thread passed all checks
        yield bytecode.since([index], lambda i: waits(i) or bytecode.starts_loop(i))


def _enters_once(
    caller: Bytecode, index: int, callee: Site, names: Mapping[str, Any]
) -> bool:
    """Return False for a callback of C code or a resumed generator, which follow a check."""
    code = callee.code
    if code.co_code[callee.offset + 1] & 3:
        return False
    if index not in caller.callees:
        return caller.instructions[index].opname in {"SEND", "BEFORE_WITH"}
    return (
        code.co_name == caller.callee_name(index)
        or code.co_name in _IMPLICIT_CALLEES
        or bool(code.co_flags & CO_VARARGS)  # a decorator's wrapper
        or type(_callee(caller, index, names)) is FunctionType
    )


def _candidates(
    bytecode: Bytecode,
    region: Iterable[int],
    names: Mapping[str, Any],
    local: Mapping[str, Any],
    depth: int,
) -> Iterator[_Candidate]:
    for index in region:
        item, line = bytecode.instructions[index], bytecode.line(index)
        rank, tails = _Rank.NONE, []
        if item.opname in _OPERATORS and item.argrepr != "[]":
            rank = _operator_rank(bytecode, index, names, local)
        elif item.opname == "FOR_ITER":  # the iterator may be a generator or a search
            producers = (bytecode.callee_name(index - back) for back in (1, 2))
            if any(name and name not in _QUICK_CALLS for name in producers):
                rank = _Rank.RETURN
        elif index in bytecode.callees and not bytecode.is_awaited(index):
            function = _callee(bytecode, index, names)
            if type(function) is FunctionType:
                rank = _Rank.RETURN
                inner = _application_bytecode(function)
                if inner is not None and depth < _MAX_RETURN_DEPTH:
                    scope = function.__globals__
                    ending = inner.since(inner.returns(), inner.ends_pass)
                    tails = [*_candidates(inner, ending, scope, {}, depth + 1)]
                    rank = _Rank.SCALAR
            elif bytecode.callee_name(index) not in _QUICK_CALLS | _WAITING_CALLS:
                rank = _Rank.RETURN if function is _UNKNOWN else _Rank.SCALAR
        if rank and line:
            site = site_at(bytecode.code, item.offset, line, is_called=False)
            yield from [(r, (site, *tail)) for r, tail in tails] or [(rank, (site,))]


def _application_bytecode(function: FunctionType) -> Bytecode | None:
    code = function.__code__
    is_application = site_at(code, 0, code.co_firstlineno).is_application
    return bytecode_of(code) if is_application else None


def _callee(bytecode: Bytecode, index: int, names: Mapping[str, Any]) -> object:
    """Return the called object if dictionaries alone reveal it; no code is run."""
    if not bytecode.callees[index]:
        return _UNKNOWN
    first, *attributes = bytecode.callees[index]
    value = _value(first.opname, first.argval, names, {})
    for attribute in attributes:
        is_module = type(value) is ModuleType
        value = vars(value).get(attribute.argval, _UNKNOWN) if is_module else _UNKNOWN
    if value is _UNKNOWN and attributes:
        name = attributes[-1].argval
        classes = (v for v in [*names.values()] if type(v) is type)
        methods = [vars(kind)[name] for kind in classes if name in vars(kind)]
        if len(methods) == 1 and type(methods[0]) is FunctionType:
            return methods[0]
    return value


def _value(
    opname: str, name: str, names: Mapping[str, Any], local: Mapping[str, Any]
) -> object:
    if opname.endswith(("_GLOBAL", "_NAME")):
        return names.get(name, vars(sys.modules["builtins"]).get(name, _UNKNOWN))
    return (
        _UNKNOWN if opname.endswith(("_ATTR", "_METHOD")) else local.get(name, _UNKNOWN)
    )


def _operator_rank(
    bytecode: Bytecode, index: int, names: Mapping[str, Any], local: Mapping[str, Any]
) -> _Rank:
    item, right = bytecode.instructions[index], bytecode.instructions[index - 1]
    is_constant = right.opname in {"LOAD_CONST", "LOAD_SMALL_INT"}

    is_number = is_constant and type(right.argval) in {int, float}
    # Such as `count += 1` or `len(rows) > 0`, whatever else the line mentions.
    if bytecode.is_for_numbers(index) or (
        is_number and item.opname != "BUILD_SLICE" and abs(right.argval) < LARGE_ITEMS
    ):
        return _Rank.SCALAR

    def values(access: dis.Instruction) -> list[object]:
        # Since Python 3.13, one instruction can access two variables.
        variables = access.argval if type(access.argval) is tuple else [access.argval]
        return [_value(access.opname, name, names, local) for name in variables]

    accesses = bytecode.variables.get(bytecode.line(index), [])
    operands = [value for access in accesses for value in values(access)]
    if item.opname == "CONTAINS_OP":
        operands = values(right)[-1:] if right in accesses else [_UNKNOWN]
        if is_constant or id(type(operands[0])) in _HASHED:
            return _Rank.SCALAR
    is_search = item.opname == "CONTAINS_OP" or item.argrepr.startswith(("**", "@"))
    sizes = [_size(value) for value in operands]
    if any(size is not None and size >= LARGE_ITEMS for size in sizes):
        # In `total += rows[i]` or `i < len(rows)`, the large value is not an operand.
        is_indirect = any(
            bytecode.instructions[other].opname == "BINARY_SUBSCR"
            or bytecode.instructions[other].argrepr == "[]"
            or other in bytecode.callees
            for other in range(max(0, index - 3), index)
            if bytecode.line(other) == bytecode.line(index)
        )
        if item.opname == "CONTAINS_OP" or not is_indirect:
            return _Rank.PROVEN
    elif None not in sizes:
        return _Rank.SCALAR
    if item.opname == "COMPARE_OP":  # usually decided by the first items
        return _Rank.RETURN
    return _Rank.SEARCH if is_search else _Rank.OPERATOR


def _size(value: Any) -> int | None:  # noqa: ANN401  # any value of the program
    # Exact types only: the methods of a subclass are the program's code.
    kind = type(value)
    if id(kind) in _SIZED:
        return len(value)
    if kind is int:
        return int(value.bit_length() // 64)
    return 0 if kind is float or kind is bool or value is None else None
