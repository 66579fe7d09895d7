"""Compilation of WebAssembly to native code, and loading of that code.

Compilation and execution happen in different processes, because cached code must come
from a process that has never run untrusted code.
"""

from typing import Final, final

from wasmtime import Module, WasmtimeError

from zerostate import errors
from zerostate.execution._wasmtime.format_detection import describe_format
from zerostate.execution._wasmtime.host import Host
from zerostate.execution._wasmtime.imported_memory import import_memory
from zerostate.execution._wasmtime.linking import LinkedModule
from zerostate.execution._wasmtime.sections import PREAMBLE
from zerostate.execution._wasmtime.segments import merge_segments
from zerostate.execution.frames import MAX_BODY_BYTES

MAX_TEXT_CHARS: Final = 400


class NotRunnableError(Exception):
    """The module cannot be compiled or linked. `code` is a `zerostate.errors` code."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code = code


@final
class CompiledModule:
    """A compiled module and its engine.

    Args:
        artefact: The output of `compile_module` for the same engine and `stack_bytes`.
            It is executed as native code without validation, so it must be trusted.

    Raises:
        WasmtimeError: The artefact was compiled by another engine or for another CPU.
    """

    def __init__(self, artefact: bytes, *, stack_bytes: int) -> None:
        host = Host(stack_bytes)
        self.engine: Final = host.engine
        self.size_bytes: Final = len(artefact)
        self.stack_bytes: Final = stack_bytes
        self.module: Final = Module.deserialize(host.engine, artefact)
        self.links: Final = LinkedModule(host, self.module)


def compile_module(wasm: bytes, *, stack_bytes: int) -> bytes:
    """Compile `wasm` to native code for `CompiledModule`.

    Raises:
        NotRunnableError: It is not a valid WebAssembly module, or compiles to more
            than `MAX_BODY_BYTES`.
    """
    # Check the preamble, because wasmtime would also accept the text format.
    if not wasm.startswith(PREAMBLE):
        raise NotRunnableError(
            errors.ModuleError.code,
            f"not a WebAssembly module: {describe_format(wasm)}",
        )
    strict = Host(stack_bytes, is_strict=True).engine
    try:
        Module.validate(strict, wasm)
        rewritten = import_memory(merge_segments(strict, wasm))
        artefact = bytes(Module(Host(stack_bytes).engine, rewritten).serialize())
    except WasmtimeError as exc:
        raise NotRunnableError(
            errors.ModuleError.code, f"not a valid module: {error_summary(exc)}"
        ) from exc
    if len(artefact) > MAX_BODY_BYTES:
        raise NotRunnableError(
            errors.ModuleError.code,
            f"compiles to {len(artefact):,} bytes of native code; the limit is {MAX_BODY_BYTES:,}",
        )
    return artefact


def error_summary(exc: WasmtimeError) -> str:
    """Return an engine error as one line, truncated to `MAX_TEXT_CHARS`."""
    return " ".join(str(exc).split())[:MAX_TEXT_CHARS]
