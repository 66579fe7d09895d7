"""Adaptation of the supported CPython build: deep recursion, and additions to its library.

The result is an ordinary module, so every release of the executor runs it alike. It starts
with the same amount of memory as the build, so that a script's memory limit keeps its meaning.
"""

import io
import marshal
import struct
import zipfile
from pathlib import Path
from typing import Final

from zerostate.execution._wasmtime.optimiser import optimise
from zerostate.execution._wasmtime.overflow_stack import (
    MIN_CHECKED_BYTES,
    RESERVE_BYTES,
    with_overflow_stack,
)
from zerostate.execution._wasmtime.sections import encode_uleb128
from zerostate.execution._wasmtime.snapshot import initial_memory, with_memory

C_RECURSION_LIMIT: Final = 1500
"""CPython's budget for nested C calls, as in 3.12.1 on Linux. A Python call takes two or three.

A higher one would exhaust the engine's stack, which a manifest limits to 1 MiB.
"""

C_STACK_BYTES: Final = 16 << 20
"""Size of the stack that a script allocates in linear memory when the build's 512 KiB are full.

It has no guard page, so `C_RECURSION_LIMIT` must be reached first. The evaluation loop has
a frame of 8 kB, and takes two units of that budget.
"""

_BUILT_RECURSION_LIMIT: Final = 500

_LIBRARY_ENTRY: Final = 4_764_180
"""Location of the size and the address of ``python312.zip`` in the embedded file system."""

_ADDED_MODULES: Final = ("sitecustomize", "_unavailable")

_REMOVED_FILE: Final = "importlib/_bootstrap_external.pyc"
"""It makes room for the added modules. The interpreter always uses its frozen copy."""

_STACK_TOP_ADDRESS: Final = 8_407_996
"""The last word of the archive's space, which the new archive leaves free."""


def fingerprint() -> bytes:
    """Return a value that changes with the adaptation."""
    stack = C_STACK_BYTES, MIN_CHECKED_BYTES, RESERVE_BYTES, _STACK_TOP_ADDRESS
    return repr((C_RECURSION_LIMIT, stack, _REMOVED_FILE, _added_sources())).encode()


def adapt(wasm: bytes, *, optimises: bool = False) -> bytes:
    """Return the module that runs scripts, given the supported build."""
    memory = initial_memory(wasm)
    _extend_library(memory)
    wasm = wasm.replace(
        _store_limit(_BUILT_RECURSION_LIMIT), _store_limit(C_RECURSION_LIMIT)
    )
    wasm = with_memory(wasm, bytes(memory))
    if optimises:
        # This comes first, because a check would hide the prologue of its function.
        wasm = optimise(wasm)
    return with_overflow_stack(wasm, C_STACK_BYTES, _STACK_TOP_ADDRESS)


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
    """Add our modules to the library's archive, within its space in `memory`."""
    size_bytes, start = struct.unpack_from("<II", memory, _LIBRARY_ENTRY)
    end = start + size_bytes
    library = _extended_archive(bytes(memory[start:end]))
    if start + len(library) > _STACK_TOP_ADDRESS:
        raise ValueError(f"the added modules are larger than {_REMOVED_FILE}")
    memory[start:end] = library.ljust(size_bytes, b"\0")
    struct.pack_into("<I", memory, _LIBRARY_ENTRY, len(library))


def _extended_archive(original: bytes) -> bytes:
    # Files are copied as they are, because compression would depend on the host's zlib.
    with zipfile.ZipFile(io.BytesIO(original)) as archive:
        files = archive.infolist()
        ends = [*(file.header_offset for file in files[1:]), archive.start_dir]
    result, kept = io.BytesIO(), []
    for file, end in zip(files, ends, strict=True):
        if file.filename != _REMOVED_FILE:
            record = original[file.header_offset : end]
            file.header_offset = result.tell()
            result.write(record)
            kept.append(file)
    with zipfile.ZipFile(result, "w") as archive:
        archive.filelist.extend(kept)
        for name, source in _added_sources().items():
            archive.writestr(zipfile.ZipInfo(f"{name}.pyc"), _as_bytecode(name, source))
    return result.getvalue()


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
