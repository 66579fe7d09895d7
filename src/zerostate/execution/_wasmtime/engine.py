"""Engines, and modules from WebAssembly to native code and back.

Compiling and running happen in different processes: what was compiled is kept for
later, so it must come from where no stranger's code has ever run.
"""

from typing import Final, final

from wasmtime import Module, WasmtimeError

from zerostate import errors
from zerostate.execution._wasmtime.format_detection import described
from zerostate.execution._wasmtime.host import Host
from zerostate.execution._wasmtime.imported_memory import import_memory
from zerostate.execution._wasmtime.linking import Links
from zerostate.execution._wasmtime.sections import PREAMBLE
from zerostate.execution._wasmtime.segments import merge_segments
from zerostate.execution.frames import MAX_BODY_BYTES

MAX_TEXT_CHARS: Final = 400
"""Longest part of an engine message that is passed on."""


class NotRunnableError(Exception):
    """The module cannot be compiled or linked.

    Args:
        code: Code of the `zerostate.errors` class for it.
        message: What is wrong, for people.
    """

    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code = code


@final
class Compiled:
    """A compiled module with the engine that it belongs to.

    Args:
        artefact: What `compile_module` returned for the same `stack_bytes` and engine;
            anything else would be run as native code all the same.
        stack_bytes: The engine's stack.

    Raises:
        WasmtimeError: It was compiled by another engine or for another machine.
    """

    def __init__(self, artefact: bytes, *, stack_bytes: int) -> None:
        host = Host(stack_bytes)
        self.engine: Final = host.engine
        self.size_bytes: Final = len(artefact)
        self.stack_bytes: Final = stack_bytes
        self.module: Final = Module.deserialize(host.engine, artefact)
        self.links: Final = Links(host, self.module)


def compile_module(wasm: bytes, *, stack_bytes: int) -> bytes:
    """Return `wasm` as native code, for `Compiled`.

    Raises:
        NotRunnableError: It is not a valid WebAssembly module, or compiles to more
            than `MAX_BODY_BYTES`.
    """
    # The wasmtime package would also take the text format.
    if not wasm.startswith(PREAMBLE):
        raise NotRunnableError(
            errors.ModuleError.code, f"not a WebAssembly module: {described(wasm)}"
        )
    strict = Host(stack_bytes, is_strict=True).engine
    try:
        Module.validate(strict, wasm)
        ready = import_memory(merge_segments(strict, wasm))
        artefact = bytes(Module(Host(stack_bytes).engine, ready).serialize())
    except WasmtimeError as exc:
        raise NotRunnableError(
            errors.ModuleError.code, f"not a valid module: {brief(exc)}"
        ) from exc
    if len(artefact) > MAX_BODY_BYTES:
        raise NotRunnableError(
            errors.ModuleError.code,
            f"compiles to {len(artefact):,} bytes of code, and may to {MAX_BODY_BYTES:,}",
        )
    return artefact


def brief(exc: WasmtimeError) -> str:
    """Return an engine's message on one line, cut to `MAX_TEXT_CHARS`."""
    return " ".join(str(exc).split())[:MAX_TEXT_CHARS]
