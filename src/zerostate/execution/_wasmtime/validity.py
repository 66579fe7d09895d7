"""Static validation of a module."""

from typing import Final

from wasmtime import WasmtimeError

from zerostate import errors
from zerostate.execution._wasmtime.engine import (
    CompiledModule,
    NotRunnableError,
    compile_module,
    error_summary,
)
from zerostate.execution._wasmtime.entry import check_command

_STACK_BYTES: Final = 512 << 10
"""The engine's stack size; unused, because nothing runs."""


def check_validity(wasm: bytes) -> None:
    """Check that `wasm` compiles, has only supported imports and is a WASI command.

    Raises:
        NotRunnableError: The same error that a worker would report.
    """
    artefact = compile_module(wasm, stack_bytes=_STACK_BYTES)
    compiled = CompiledModule(artefact, stack_bytes=_STACK_BYTES)
    try:
        compiled.links.check()
    except WasmtimeError as exc:
        raise NotRunnableError(errors.ModuleError.code, error_summary(exc)) from exc
    check_command(compiled.module)
