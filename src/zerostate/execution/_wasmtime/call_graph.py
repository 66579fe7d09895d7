"""The functions through which a trusted WebAssembly 1.0 module can recurse."""

import re
from collections.abc import Iterator, Mapping
from typing import Final

from zerostate.execution._wasmtime.sections import decode_uleb128

_BR_TABLE, _CALL = 0x0E, 0x10

_INTEGER: Final = rb"(?:[\x80-\xff]*[\x00-\x7f])"
_OTHER_INSTRUCTIONS: Final = re.compile(
    rb"(?:[\x02-\x04\x0c\x0d\x20-\x24\x3f-\x42]%b|[\x28-\x3e]%b{2}|\x43.{4}|\x44.{8}"
    rb"|[^\x0e\x10\x11])+" % (_INTEGER, _INTEGER),
    re.DOTALL,
)
"""A run of instructions without a call or a ``br_table``, whose length is not regular."""


def recursion_points(codes: Mapping[int, bytes]) -> set[int]:
    """Return at least one function of every cycle of calls, given the code at each index."""
    callees = {index: _callees(code) for index, code in codes.items()}
    direct = {index: own for index, own in callees.items() if own is not None}
    points = codes.keys() - direct.keys()
    unvisited = set(direct)
    # In a depth-first search, every cycle has a call to a function on the current path.
    path: dict[int | None, Iterator[int]] = {None: iter(direct)}
    while path:
        callee = next(next(reversed(path.values())), None)
        if callee is None:
            path.popitem()
        elif callee in path:
            points.add(callee)
        elif callee in unvisited:
            unvisited.remove(callee)
            path[callee] = iter(direct[callee])
    return points


def _callees(code: bytes) -> list[int] | None:
    """Return the functions that some code calls, or None if it calls through a pointer."""
    callees, offset = [], 0
    while offset < len(code):
        if others := _OTHER_INSTRUCTIONS.match(code, offset):
            offset = others.end()
        elif code[offset] == _CALL:
            callee, offset = decode_uleb128(code, offset + 1)
            callees.append(callee)
        elif code[offset] == _BR_TABLE:
            labels, offset = decode_uleb128(code, offset + 1)
            for _ in range(labels + 1):
                _, offset = decode_uleb128(code, offset)
        else:
            return None
    return callees
