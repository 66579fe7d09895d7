"""Overhead of running a task, compared with bare wasmtime.

    python -m benchmarks.network.execution

Takes about 30 s. The task computes the SHA-256 of 1 KiB on a warm worker. Phase durations
come from spans, so they include the round trip to the worker process. Compare medians:
other load on the machine inflates every figure.
"""

import hashlib
import os
import statistics
import tempfile
import time
from collections import defaultdict
from pathlib import Path

import trio
import wasmtime

from zerostate.clock import SystemClock
from zerostate.evidence.identity import Identity
from zerostate.evidence.receipt import open_receipt
from zerostate.execution.config import ExecutionConfig
from zerostate.execution.examples import sha256_module
from zerostate.execution.manifest import Manifest, PriceTerms
from zerostate.execution.runner import TaskOrder, open_runner
from zerostate.execution.tracing import ExecutionTracer
from zerostate.ids import TraceIdHex, new_guild_id, new_task_id
from zerostate.testing import SpanRecorder

TASKS = 60
VERIFICATIONS = 500
RATE_SECONDS = 2.0
WORKERS = (1, 2, 4)
COMPILATIONS = 3
BAR_CHARS = 36
INPUT = bytes(1024)
EXECUTOR = Identity.generate()
REQUESTER = Identity.generate()
JAVASCRIPT = (
    Path(__file__).parents[2] / "examples" / "tasks" / "javascript.wasm"
).read_bytes()


def make_order(module: bytes, task_input: bytes = INPUT) -> TaskOrder:
    manifest = Manifest(
        name="bench",
        version="1",
        module_sha256=hashlib.sha256(module).hexdigest(),
        price=PriceTerms(base=1, per_gigafuel=1, max_total=100),
    )
    return TaskOrder(
        task_id=new_task_id(),
        guild_id=new_guild_id(),
        requester=REQUESTER.peer_id,
        manifest=manifest.canonical_bytes(),
        module=module,
        input=task_input,
        trace_id=TraceIdHex("1" * 32),
    )


def runner_with(provider=None, **settings):
    return open_runner(
        ExecutionConfig(**settings),
        EXECUTOR,
        tracer=ExecutionTracer(provider),
        clock=SystemClock(),
    )


def print_heading(title: str) -> None:
    print(f"\n{title}")


def print_bars(values: dict[str, float], unit: str) -> None:
    """Print a bar chart scaled to the largest value."""
    largest = max(values.values())
    for name, value in values.items():
        bar = "#" * max(1, round(BAR_CHARS * value / largest))
        print(f"  {name:<34}{value:>12,.0f} {unit:<8}{bar}")


def median_us(durations_ns: list[int]) -> float:
    return statistics.median(durations_ns) / 1e3


def bare_wasmtime() -> list[int]:
    """Time the task in-process, with a precompiled module and wasmtime's own WASI."""
    config = wasmtime.Config()
    config.consume_fuel = True
    engine = wasmtime.Engine(config)
    module = wasmtime.Module(engine, sha256_module())
    linker = wasmtime.Linker(engine)
    linker.define_wasi()
    durations_ns = []
    with tempfile.TemporaryDirectory() as directory:
        input_path, output_path = Path(directory) / "input", Path(directory) / "output"
        input_path.write_bytes(INPUT)
        for _ in range(TASKS):
            started_ns = time.perf_counter_ns()
            store = wasmtime.Store(engine)
            store.set_fuel(10**10)
            wasi = wasmtime.WasiConfig()
            wasi.stdin_file = str(input_path)
            wasi.stdout_file = str(output_path)
            store.set_wasi(wasi)
            instance = linker.instantiate(store, module)
            instance.exports(store)["_start"](store)
            store.close()
            durations_ns.append(time.perf_counter_ns() - started_ns)
        assert output_path.read_text() == hashlib.sha256(INPUT).hexdigest()
    return durations_ns


async def timed(runner, order: TaskOrder, count: int) -> list[int]:
    durations_ns = []
    for _ in range(count):
        started_ns = time.perf_counter_ns()
        await runner.execute(order)
        durations_ns.append(time.perf_counter_ns() - started_ns)
    return durations_ns


async def overhead() -> bytes:
    """Compare a warm task with bare wasmtime; return a receipt."""
    order = make_order(sha256_module())
    async with runner_with() as runner:
        result = await runner.execute(order)
        plain_ns = await timed(runner, order, TASKS)
    recorder = SpanRecorder()
    async with runner_with(recorder.provider) as runner:
        await runner.execute(order)
        recorder.clear()
        traced_ns = await timed(runner, order, TASKS)
    bare_ns = bare_wasmtime()
    bare_us = median_us(bare_ns)
    print_heading("A warm task, sha256 of 1 KiB (median)")
    print_bars(
        {
            "bare wasmtime, this process": bare_us,
            "task with receipt": median_us(plain_ns),
            "task with receipt and spans": median_us(traced_ns),
        },
        "us",
    )
    best_us = (min(plain_ns) - min(bare_ns)) / 1e3
    print(
        f"  overhead of a task: {median_us(plain_ns) - bare_us:,.0f} us (median),"
        f" {best_us:,.0f} us (best of {TASKS})"
    )
    durations_us = defaultdict(list)
    for span in recorder.spans:
        durations_us[span.name].append((span.end_time - span.start_time) / 1e3)
    print_heading("Phases (median)")
    print_bars(
        {
            name: statistics.median(values)
            for name, values in reversed(durations_us.items())
        },
        "us",
    )
    return result.receipt


async def rates() -> None:
    print_heading(f"Tasks per second, {os.cpu_count()} cores")
    order = make_order(sha256_module())
    rates_per_s = {}
    for workers in WORKERS:
        async with runner_with(workers=workers) as runner:
            await runner.execute(order)
            rates_per_s[f"workers: {workers}"] = await rate(runner, order, workers)
    print_bars(rates_per_s, "/s")


async def rate(runner, order: TaskOrder, workers: int) -> float:
    completed = 0

    async def keep_busy() -> None:
        nonlocal completed
        while True:
            await runner.execute(order)
            completed += 1

    started = time.perf_counter()
    with trio.move_on_after(RATE_SECONDS):
        async with trio.open_nursery() as nursery:
            for _ in range(workers):
                nursery.start_soon(keep_busy)
    return completed / (time.perf_counter() - started)


async def compile_cache() -> None:
    recorder = SpanRecorder()
    order = make_order(JAVASCRIPT, b"print(1)")
    for _ in range(COMPILATIONS):
        with tempfile.TemporaryDirectory() as directory:
            cache_dir = Path(directory) / "modules"
            for _ in range(2):
                async with runner_with(
                    recorder.provider, cache_dir=cache_dir
                ) as runner:
                    await runner.execute(order)
                    await runner.execute(order)
    durations_us = defaultdict(list)
    for span in recorder.spans:
        if span.name == "execution.wasm.compile":
            origin = span.attributes["wasm.code.origin"]
            durations_us[origin].append((span.end_time - span.start_time) / 1e3)
    print_heading(
        f"execution.wasm.compile of {len(JAVASCRIPT) >> 10} KiB (best of {COMPILATIONS})"
    )
    labels = {
        "compiled": "miss: compiled",
        "kept": "hit: from disk, MAC checked",
        "held": "hit: in worker memory",
    }
    print_bars(
        {label: min(durations_us[origin]) for origin, label in labels.items()}, "us"
    )


async def start() -> None:
    started = time.perf_counter()
    async with runner_with():
        elapsed_us = (time.perf_counter() - started) * 1e6
    print_heading("One-time costs")
    print_bars({"start of a runner, one worker": elapsed_us}, "us")


def verification(receipt: bytes) -> None:
    durations_ns = []
    for _ in range(VERIFICATIONS):
        started_ns = time.perf_counter_ns()
        open_receipt(receipt)
        durations_ns.append(time.perf_counter_ns() - started_ns)
    print_bars({"verify a receipt": median_us(durations_ns)}, "us")
    print(f"  {len(receipt)} bytes; fuel {open_receipt(receipt).fuel_used:,}")


async def main() -> None:
    receipt = await overhead()
    await rates()
    await compile_cache()
    await start()
    verification(receipt)


if __name__ == "__main__":
    trio.run(main)
