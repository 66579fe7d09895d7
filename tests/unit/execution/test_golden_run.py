"""A golden run that pins output and fuel, which other executors must reproduce."""

import hashlib
from pathlib import Path

from zerostate.execution._wasmtime.engine import CompiledModule, compile_module
from zerostate.execution._wasmtime.guest import RunInputs
from zerostate.execution._wasmtime.run import Run, RunLimits
from zerostate.execution._wasmtime.settings import (
    HOST_FUNCTIONS_VERSION,
    engine_version,
)
from zerostate.execution.bundle import pack

MODULE = Path(__file__).parents[3] / "examples" / "tasks" / "sort_lines.wasm"
STACK_BYTES = 512 << 10
LIMITS = RunLimits(fuel=10**9, memory_bytes=1 << 24, wall_s=60.0, output_bytes=10_000)
INPUTS = RunInputs(
    arguments=["sort_lines"],
    environment={"LANG": "C"},
    data=pack(b"", {"a": b"2\n3\n1\n" * 99, "b": b"x"}),
    has_files=True,
    seed=bytes(32),
)


def test_output_and_fuel_match_golden_values():
    code = compile_module(MODULE.read_bytes(), stack_bytes=STACK_BYTES)
    run = Run(CompiledModule(code, stack_bytes=STACK_BYTES), LIMITS, INPUTS)
    run.instantiate("_start")

    assert run.execute().outcome == "ok"

    # If only the figures changed, increment HOST_FUNCTIONS_VERSION and update them
    # here.
    output_sha256 = hashlib.sha256(run.output).hexdigest()
    assert (
        engine_version(),
        HOST_FUNCTIONS_VERSION,
        run.measure().fuel_used,
        output_sha256,
    ) == (
        "wasmtime 51.0.0",
        7,
        642_961,
        "efb7fea26653fa3f5ce4a13d76e2f8fb72b4ce5241dc33d756e516accecf2fd6",
    )
