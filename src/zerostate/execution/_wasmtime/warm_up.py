"""Warm-up runs that a worker performs before seccomp forbids opening files.

They trigger everything that Python and the engine load lazily: the host functions, trap
handling and the watchdog thread.
"""

from typing import Final

from wasmtime import wat2wasm

from zerostate.execution._wasmtime.engine import CompiledModule, compile_module
from zerostate.execution._wasmtime.guest import RunInputs
from zerostate.execution._wasmtime.run import Run, RunLimits

STACK_BYTES: Final = 64 << 10
"""The engine's stack size; the warm-up module needs no stack."""

_LIMITS: Final = RunLimits(
    fuel=10_000, memory_bytes=64 << 10, wall_s=5.0, output_bytes=16
)
_MODULE: Final = """(module
  (import "wasi_snapshot_preview1" "fd_write"
    (func $write (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "random_get"
    (func $random (param i32 i32) (result i32)))
  (memory (export "memory") 1)
  (data (i32.const 0) "\\10\\00\\00\\00\\08\\00\\00\\00")
  (func (export "_start")
    (drop (call $random (i32.const 16) (i32.const 8)))
    (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 8)))
    (drop (memory.grow (i32.const 1)))
    unreachable))
"""


def prepare() -> bytes:
    """Compile the warm-up module and the host functions for all future workers.

    Runs nothing and starts no thread, so that the process can be forked.

    Returns:
        The module's native code.
    """
    artefact = warm_up_compiler()
    CompiledModule(artefact, stack_bytes=STACK_BYTES)
    return artefact


def warm_up_compiler() -> bytes:
    """Compile the warm-up module and return its native code."""
    return compile_module(bytes(wat2wasm(_MODULE)), stack_bytes=STACK_BYTES)


def warm_up_runtime(artefact: bytes) -> None:
    """Run the warm-up module to its trap; raise `RuntimeError` on any other result."""
    compiled = CompiledModule(artefact, stack_bytes=STACK_BYTES)
    run = Run(compiled, _LIMITS, RunInputs(arguments=("warm-up",), seed=b""))
    started = run.instantiate("_start")
    ended = run.execute()
    if (started.outcome, ended.trap) != ("ok", "unreachable"):
        raise RuntimeError(f"unexpected warm-up result: {started}, {ended}")
    run.measure()
    run.close()
