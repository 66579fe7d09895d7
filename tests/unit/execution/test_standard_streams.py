"""Capture and limits of a module's standard output and standard error."""

import pytest
from wasmtime import wat2wasm

from zerostate.execution._wasmtime.engine import CompiledModule, compile_module
from zerostate.execution._wasmtime.guest import RunInputs
from zerostate.execution._wasmtime.run import Run, RunLimits
from zerostate.execution.frames import MAX_STDERR_BYTES

STACK_BYTES = 64 << 10
LIMITS = RunLimits(fuel=10_000_000, memory_bytes=1 << 20, wall_s=20.0, output_bytes=10)

PRINTS = """(module
  (import "wasi_snapshot_preview1" "fd_write"
    (func $write (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 2)
  (data (i32.const 0) "{vectors}")
  (data (i32.const 100) "0123456789abcdef")
  (func (export "_start") (local $left i32)
    (local.set $left (i32.const {times}))
    (loop $again
      (drop (call $write (i32.const {stream}) (i32.const 0) (i32.const 2)
                         (i32.const 96)))
      (local.set $left (i32.sub (local.get $left) (i32.const 1)))
      (br_if $again (local.get $left)))
    {ending}))"""


def run_of(*vectors, stream, times=1, ending=""):
    """Run a module that writes two buffers, each an address and a length."""
    numbers = b"".join(
        value.to_bytes(4, "little") for pair in vectors for value in pair
    )
    text = "".join(f"\\{byte:02x}" for byte in numbers)
    module = PRINTS.format(vectors=text, stream=stream, times=times, ending=ending)
    artefact = compile_module(bytes(wat2wasm(module)), stack_bytes=STACK_BYTES)
    inputs = RunInputs(arguments=["test"], seed=b"seed")
    run = Run(CompiledModule(artefact, stack_bytes=STACK_BYTES), LIMITS, inputs)
    run.instantiate("_start")
    return run, run.execute()


def test_stderr_is_separate_and_exempt_from_output_limit():
    run, result = run_of((100, 10), (100, 16), stream=2)

    assert result.outcome == "ok"
    assert run.stderr == b"01234567890123456789abcdef"
    assert (run.stdout, run.output, run.measure().output_bytes) == (b"", b"", 0)


@pytest.mark.parametrize("times", [1, 3])
def test_only_tail_of_stderr_is_retained(times):
    run, result = run_of(
        (200, MAX_STDERR_BYTES), (100, 16), stream=2, times=times, ending="unreachable"
    )

    assert result.trap == "unreachable"
    assert run.stderr == bytes(MAX_STDERR_BYTES - 16) + b"0123456789abcdef"


def test_stdout_is_retained_up_to_output_limit():
    run, result = run_of((100, 2), (101, 3), stream=1, times=3)

    assert result.outcome == "output_limit"
    assert run.stdout == b"01123" * 2
