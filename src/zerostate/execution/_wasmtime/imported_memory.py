"""Rewriting of a module to import its memory instead of defining it.

The memory must exist first, because the host functions in ``host.wat`` import it and
the module imports those functions.
"""

from typing import Final

from zerostate.execution._wasmtime.sections import (
    PREAMBLE,
    decode_uleb128,
    encode_uleb128,
    section,
    sections,
)

INTERNAL_MODULE: Final = "zerostate"
"""Name of the internal import module, which tasks may not use."""

TASK_MEMORY: Final = "task"

_EXPORTS: Final = 7
_TYPES: Final = 1
_IMPORTS: Final = 2
_MEMORIES: Final = 5
_CUSTOM: Final = 0
_MEMORY: Final = b"\x02"


def memory_module(minimum: int, maximum: int | None) -> bytes:
    """Return a module that only defines and exports a memory with these page limits.

    Memories created outside a module bypass
    `~zerostate.execution._wasmtime.memory.MemoryCreator`.
    """
    limits = encode_uleb128(minimum) + (
        b"" if maximum is None else encode_uleb128(maximum)
    )
    memories = bytes((1, maximum is not None)) + limits
    exports = b"\x01" + _name(TASK_MEMORY) + _MEMORY + b"\0"
    return PREAMBLE + section(_MEMORIES, memories) + section(_EXPORTS, exports)


def import_memory(wasm: bytes) -> bytes:
    """Rewrite the valid module `wasm` to import its memory.

    Behaviour is unchanged, because the imported memory has the same index. A module
    without a memory is returned as is.
    """
    parsed = list(sections(wasm))
    defined = next((part.body for part in parsed if part.kind == _MEMORIES), b"\0")
    count, start = decode_uleb128(defined, 0)
    if not count:
        return wasm
    memory = _name(INTERNAL_MODULE) + _name(TASK_MEMORY) + _MEMORY + defined[start:]
    imports = next((part.body for part in parsed if part.kind == _IMPORTS), b"\0")
    count, start = decode_uleb128(imports, 0)
    imports = section(_IMPORTS, encode_uleb128(count + 1) + imports[start:] + memory)
    types = b"".join(part.raw for part in parsed if part.kind == _TYPES)
    rest = (
        part.raw
        for part in parsed
        if part.kind not in (_CUSTOM, _TYPES, _IMPORTS, _MEMORIES)
    )
    return PREAMBLE + types + imports + b"".join(rest)


def _name(text: str) -> bytes:
    return encode_uleb128(len(text)) + text.encode()
