"""CPU time of a Python loop in the sandbox, and the share of fuel metering in it.

    python -m benchmarks.network.python_loop [python.wasm]

The loop runs in plain wasmtime, in plain wasmtime with fuel metering, and in the sandbox,
in alternation. The default interpreter is that of ``zerostate task python``. Figures exclude
compiling it three times, which takes most of the run.
"""

import sys
import tempfile
import time
from pathlib import Path
from statistics import median

from benchmarks.network.programs import PlainWasmtime
from zerostate.execution._wasmtime.engine import CompiledModule, compile_module
from zerostate.execution._wasmtime.guest import RunInputs
from zerostate.execution._wasmtime.run import Run, RunLimits
from zerostate.jobs.scripts import installed_interpreter

ROUNDS = 9
STACK_BYTES = 1 << 20
LIMITS = RunLimits(fuel=10**12, memory_bytes=256 << 20, wall_s=600, output_bytes=100)
LOOP = """
def f(n):
    t = 0
    for i in range(n):
        t += i * i % 7
    return t
print(f(1_000_000))
"""


def run_in_sandbox(compiled: CompiledModule, expected: bytes) -> int:
    started_ns = time.process_time_ns()
    run = Run(compiled, LIMITS, RunInputs(arguments=["program", "-c", LOOP], seed=b""))
    run.instantiate("_start")
    run.execute()
    elapsed_ns = time.process_time_ns() - started_ns
    assert run.output == expected, run.stderr
    run.close()
    return elapsed_ns


def main(path: Path) -> None:
    module = path.read_bytes()
    code = compile_module(module, stack_bytes=STACK_BYTES)
    compiled = CompiledModule(code, stack_bytes=STACK_BYTES)
    with tempfile.TemporaryDirectory() as directory:
        plain, metered = (
            PlainWasmtime(module, b"", ("-c", LOOP), Path(directory), fuel=fuel)
            for fuel in (0, LIMITS.fuel)
        )
        rounds = [
            (plain.run(), metered.run(), run_in_sandbox(compiled, plain.output))
            for _ in range(ROUNDS)
        ]
    print(f"  median of {ROUNDS} rounds")
    for column, name in enumerate(("wasmtime", "with metering", "sandbox")):
        time_ms = median(times_ns[column] for times_ns in rounds) / 1e6
        ratio = median(times_ns[column] / times_ns[0] for times_ns in rounds)
        print(f"  {name:<16}{time_ms:>8.0f} ms{ratio:>8.2f}")


if __name__ == "__main__":
    main(Path(sys.argv[1]) if len(sys.argv) > 1 else installed_interpreter())
