"""Adaptation of the supported CPython build: deep recursion, and additions to its library.

The result is an ordinary module, so every release of the executor runs it alike.
"""

import io
import marshal
import struct
import zipfile
from pathlib import Path
from typing import Final

from zerostate.execution._wasmtime.sections import encode_uleb128
from zerostate.execution._wasmtime.snapshot import initial_memory, with_stack

C_RECURSION_LIMIT: Final = 1500
"""CPython's budget for nested C calls, as in 3.12.1 on Linux. A Python call takes two or three.

A higher one would exhaust the engine's stack, which a manifest limits to 1 MiB.
"""

C_STACK_BYTES: Final = 16 << 20
"""Size of the stack in linear memory, which the build limits to 512 KiB.

It has no guard page, so `C_RECURSION_LIMIT` must be reached first. The evaluation loop has
a frame of 8 kB, and takes two units of that budget.
"""

_BUILT_RECURSION_LIMIT: Final = 500

_LIBRARY_ENTRY: Final = 4_764_180
"""Location of the size and the address of ``python312.zip`` in the embedded file system."""

_ADDED_MODULES: Final = ("sitecustomize", "_unavailable")


def fingerprint() -> bytes:
    """Return a value that changes with the adaptation."""
    return repr((C_RECURSION_LIMIT, C_STACK_BYTES, _added_sources())).encode()


def adapt(wasm: bytes) -> bytes:
    """Return the module that runs scripts, given the supported build."""
    memory = initial_memory(wasm)
    _extend_library(memory)
    wasm = wasm.replace(
        _store_limit(_BUILT_RECURSION_LIMIT), _store_limit(C_RECURSION_LIMIT)
    )
    return with_stack(wasm, bytes(memory), C_STACK_BYTES)


def runtime_of(wasm: bytes) -> tuple[bool, bool]:
    """Return whether a module is adapted, and whether it is an image of this release."""
    is_adapted = all(f"{name}.pyc".encode() in wasm for name in _ADDED_MODULES)
    # The source is an argument of the interpreter, so a snapshot contains it.
    return is_adapted, Path(__file__).with_name("guest.py").read_bytes() in wasm


def _store_limit(limit: int) -> bytes:
    """Encode the assignment to a new thread's ``c_recursion_remaining``, from 128 to 8,191."""
    return b"\x28\x02\x0c\x41" + encode_uleb128(limit) + b"\x36\x02\x18"


def _added_sources() -> dict[str, bytes]:
    directory = Path(__file__).with_name("library")
    return {name: (directory / f"{name}.py").read_bytes() for name in _ADDED_MODULES}


def _extend_library(memory: bytearray) -> None:
    """Move the library's archive to the end of `memory`, and add our modules to it."""
    size_bytes, start = struct.unpack_from("<II", memory, _LIBRARY_ENTRY)
    end = start + size_bytes
    library = io.BytesIO(memory[start:end])
    with zipfile.ZipFile(library, "a") as archive:
        for name, source in _added_sources().items():
            archive.writestr(zipfile.ZipInfo(f"{name}.pyc"), _as_bytecode(name, source))
    memory[start:end] = bytes(size_bytes)
    struct.pack_into(
        "<II", memory, _LIBRARY_ENTRY, len(library.getvalue()), len(memory)
    )
    memory += library.getvalue()


def _as_bytecode(name: str, source: bytes) -> bytes:
    """Return a ``.pyc`` file of CPython 3.12 that passes `source` to `exec`.

    Importing a ``.py`` file calls `compile`, whose first use adds a fifth to the fuel of
    Python's start. This process may run another version, so it cannot compile the source.
    """

    def dump(*values: bytes | str | tuple[bytes | str, ...]) -> bytes:
        return b"".join(marshal.dumps(value, 2) for value in values)  # no references

    # RESUME, PUSH_NULL, LOAD_NAME 0, LOAD_CONST 0, CALL 1 and its cache, RETURN_VALUE
    code = bytes.fromhex("9700 0200 6500 6400 ab01 000000000000 5300")
    no_locations = b"\xff\xf8"  # for eight code units, and one
    return b"".join(
        (
            b"\xcb\x0d\r\n" + bytes(12),  # the magic number, and no timestamp
            b"c" + struct.pack("<5I", 0, 0, 0, 3, 0),  # no arguments; a stack of three
            dump(code, (source,), ("exec",), (), b"", name, "<module>", "<module>"),
            struct.pack("<I", 1),  # the first line
            dump(no_locations, b""),
        )
    )
