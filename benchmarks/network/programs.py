"""CPU time of example programs as tasks, compared with plain wasmtime.

    python -m benchmarks.network.programs [NAME ...]

NAME selects programs in examples/programs, such as ``words`` or ``words.go``. Both
sides run
the same module with the same wasmtime package, in alternation. Plain wasmtime has no
fuel or
deadline, and uses files for input and output. Figures exclude compilation. Takes several
minutes; the Go modules are built first.
"""

import json
import random
import sys
import tempfile
import time
from pathlib import Path

import trio
import wasmtime
from tools.builders import build_programs

from zerostate.clock import SystemClock
from zerostate.evidence.identity import Identity
from zerostate.execution.config import ExecutionConfig
from zerostate.execution.runner import open_runner
from zerostate.execution.tracing import ExecutionTracer
from zerostate.node.submission import manifest_of

ROUNDS = 7
MAX_RATIO = 1.5
LANGUAGES = (".c", ".go", ".rs", ".zig")


def words(rng):
    vocabulary = [f"w{rng.randrange(10**6)}" for _ in range(40_000)]
    return " ".join(rng.choice(vocabulary) for _ in range(600_000)).encode(), ()


def csv_totals(rng):
    rows = (
        f"{i},region {rng.randrange(9999)},{rng.random():.2f}" for i in range(200_000)
    )
    return "\n".join(["day,region,amount", *rows]).encode(), ("region", "amount")


def json_filter(rng):
    rows = ({"id": i, "level": rng.choice(["error", "info"])} for i in range(50_000))
    return "\n".join(map(json.dumps, rows)).encode(), ("level", "error")


def compress(rng):
    parts = [rng.randbytes(rng.randrange(4, 40)) for _ in range(500)]
    return b"".join(rng.choice(parts) for _ in range(150_000)), ()


def orbits(rng):
    bodies = ([rng.uniform(-9, 9) for _ in range(5)] for _ in range(100))
    return "\n".join(" ".join(map(str, body)) for body in bodies).encode(), ("1000",)


class PlainWasmtime:
    """A module run directly by wasmtime."""

    def __init__(
        self, module: bytes, task_input: bytes, args, directory: Path, *, fuel: int = 0
    ) -> None:
        config = wasmtime.Config()
        config.consume_fuel = bool(fuel)
        self._fuel = fuel
        self._engine = wasmtime.Engine(config)
        self._module = wasmtime.Module(self._engine, module)
        self._linker = wasmtime.Linker(self._engine)
        self._linker.define_wasi()
        self._args = args
        self._input, self._output = directory / "input", directory / "output"
        self._input.write_bytes(task_input)

    def run(self) -> int:
        """Run the module and return its CPU time in nanoseconds."""
        wasi = wasmtime.WasiConfig()
        wasi.argv = ["program", *self._args]
        wasi.stdin_file = str(self._input)
        wasi.stdout_file = str(self._output)
        started_ns = time.process_time_ns()
        store = wasmtime.Store(self._engine)
        store.set_wasi(wasi)
        if self._fuel:
            store.set_fuel(self._fuel)
        instance = self._linker.instantiate(store, self._module)
        try:
            instance.exports(store)["_start"](store)
        except wasmtime.ExitTrap as exc:
            if exc.code != 0:
                raise
        elapsed_ns = time.process_time_ns() - started_ns
        store.close()
        return elapsed_ns

    @property
    def output(self) -> bytes:
        return self._output.read_bytes()


async def compare(runner, name: str, module: bytes, task_input: bytes, args) -> float:
    """Print and return the ratio of the task's CPU time to plain wasmtime's."""
    settings = {"args": list(args), "limits": {"output_bytes": 8 << 20}}
    manifest = manifest_of(settings, module, path=Path(name))
    with tempfile.TemporaryDirectory() as directory:
        plain = PlainWasmtime(module, task_input, args, Path(directory))
        plain_ns, task_ns = [], []
        # The first round compiles the task's module.
        for _ in range(ROUNDS + 1):
            plain_ns.append(plain.run())
            result = await runner.run_again(manifest, module, task_input)
            task_ns.append(result.usage.cpu_time_ns)
            assert result.failure is None, result.failure
            assert result.output == plain.output
    best_plain_ns, best_task_ns = min(plain_ns[1:]), min(task_ns[1:])
    ratio = best_task_ns / best_plain_ns
    print(
        f"  {name:<18}{best_plain_ns / 1e6:>8.1f} ms {best_task_ns / 1e6:>8.1f} ms"
        f"{ratio:>8.2f}{'  too slow' if ratio > MAX_RATIO else ''}",
        flush=True,
    )
    return ratio


def load_module(name: str) -> bytes | None:
    """Return a program's module, building it if necessary."""
    path = build_programs.MODULES / f"{name}.wasm"
    if not path.exists():
        if reason := build_programs.missing(Path(name).suffix):
            print(f"  {name}: skipped; {reason}")
            return None
        build_programs.build(build_programs.PROGRAMS / name, path)
    return path.read_bytes()


async def main(selected: list[str]) -> None:
    print(f"  {'best of ' + str(ROUNDS):<18}{'wasmtime':>11} {'task':>11}{'ratio':>8}")
    ratios = []
    async with open_runner(
        ExecutionConfig(compile_timeout_s=300),
        Identity.generate(),
        tracer=ExecutionTracer(),
        clock=SystemClock(),
    ) as runner:
        for program in (words, csv_totals, json_filter, compress, orbits):
            task_input, args = program(random.Random(1))
            for name in (program.__name__ + language for language in LANGUAGES):
                if selected and not {name, program.__name__} & set(selected):
                    continue
                if module := load_module(name):
                    ratios.append(await compare(runner, name, module, task_input, args))
    fast = sum(ratio <= MAX_RATIO for ratio in ratios)
    print(f"  {fast} of {len(ratios)} within {MAX_RATIO} times plain wasmtime")


if __name__ == "__main__":
    trio.run(main, sys.argv[1:])
