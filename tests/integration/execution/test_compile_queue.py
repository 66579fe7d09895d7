"""Compilation does not block tasks whose modules are already compiled."""

import os
import signal
import time

import pytest
import trio

from zerostate.errors import DeadlineError, ModuleError
from zerostate.execution.modules import SUFFIX

LOOP_S = 1.0
"""How long the worker is kept busy."""


@pytest.fixture
def runner(own_runner):
    return own_runner


async def run_and_get_origin(bench, runner):
    """Run a task and return the origin of its native code."""
    with trio.fail_after(10):
        done = await runner.execute(bench.order("word_count", stdin=b"a"))
    assert done.output == b"0 1 1\n"
    # The stalled tasks have not ended their compile spans.
    return bench.recorder.named("execution.wasm.compile").attributes["wasm.code.origin"]


@pytest.mark.parametrize("others", [["sha256"], ["sha256", "trap", "sha256"]])
async def test_task_queued_for_compilation_holds_no_worker(
    bench, runner, compiling, others
):
    await runner.execute(bench.order("word_count"))
    bench.recorder.clear()

    async with compiling(runner, *map(bench.order, others)):
        assert await run_and_get_origin(bench, runner) == "held"


async def test_cached_module_loads_during_another_compilation(
    bench, tmp_path, compiling
):
    async with bench.open(cache_dir=tmp_path / "modules") as runner:
        await runner.execute(bench.order("word_count"))
    bench.recorder.clear()

    async with (
        bench.open(cache_dir=tmp_path / "modules") as runner,
        compiling(runner, bench.order("sha256")),
    ):
        assert await run_and_get_origin(bench, runner) == "kept"


async def test_module_loaded_in_worker_is_not_recompiled(bench, compiling):
    async with bench.open(max_cache_entries=0) as runner:
        await runner.execute(bench.order("word_count"))
        bench.recorder.clear()

        async with compiling(runner, bench.order("sha256")):
            assert await run_and_get_origin(bench, runner) == "held"


async def test_task_with_corrupt_cache_entry_releases_its_worker(
    bench, tmp_path, compiling, compiler_pid
):
    directory = tmp_path / "modules"
    async with bench.open(cache_dir=directory) as runner:
        await runner.execute(bench.order("sha256"))
    (entry,) = directory.glob(f"*{SUFFIX}")
    entry.write_bytes(bytes(1000))

    async with bench.open(cache_dir=directory) as runner:
        await runner.execute(bench.order("word_count"))
        bench.recorder.clear()
        async with compiling(runner, bench.order("sha256")):
            assert runner.cache_counts.refused == 1
            assert await run_and_get_origin(bench, runner) == "held"
        os.kill(compiler_pid(runner), signal.SIGCONT)
        assert (await runner.execute(bench.order("sha256"))).output


async def test_queued_tasks_share_one_compilation(bench, runner, compiling):
    orders = [bench.order("sha256", stdin=bytes([index])) for index in range(3)]
    await runner.execute(bench.order("word_count"))
    bench.recorder.clear()
    finished = []

    async def run(order):
        await runner.execute(order)
        finished.append(order)

    async with trio.open_nursery() as nursery:
        async with compiling(runner, bench.order("trap")):
            for order in orders:
                nursery.start_soon(run, order)
            await trio.testing.wait_all_tasks_blocked(0.01)
            assert finished == []

    assert len(finished) == 3
    origins = [
        span.attributes.get("wasm.code.origin")
        for span in bench.recorder.spans
        if span.name == "execution.wasm.compile"
    ]
    assert origins.count("compiled") == 1


async def test_compilation_of_cancelled_task_serves_next_task(
    bench, runner, compiling, compiler_pid
):
    pid = compiler_pid(runner)
    async with compiling(runner, bench.order("sha256")):
        pass
    os.kill(pid, signal.SIGCONT)

    assert (await runner.execute(bench.order("sha256"))).output
    assert compiler_pid(runner) == pid


async def test_compilation_of_cancelled_task_yields_to_another_module(
    bench, runner, compiling
):
    async with compiling(runner, bench.order("sha256")):
        pass
    bench.recorder.clear()

    assert await run_and_get_origin(bench, runner) == "compiled"
    assert (await runner.execute(bench.order("sha256"))).output


async def test_module_compiles_while_all_workers_are_busy(bench, tmp_path):
    busy = bench.when_ended("execution.wasm.instantiate")
    directory = tmp_path / "modules"
    async with (
        bench.open(cache_dir=directory) as runner,
        trio.open_nursery() as nursery,
    ):
        endless = bench.order("loop", fuel=10**13, wall_s=60.0)
        nursery.start_soon(runner.execute, endless)
        await busy.wait()
        nursery.start_soon(runner.execute, bench.order("sha256"))
        with trio.fail_after(10):
            while len(list(directory.glob(f"*{SUFFIX}"))) < 2:
                await trio.lowlevel.checkpoint()
        nursery.cancel_scope.cancel()


async def test_wall_time_excludes_wait_for_worker_after_compilation(bench, runner):
    busy = bench.when_ended("execution.wasm.instantiate")
    done = []

    async def loop():
        with pytest.raises(DeadlineError):
            await runner.execute(bench.order("loop", fuel=10**13, wall_s=LOOP_S))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(loop)
        await busy.wait()
        started = time.perf_counter()
        done.append(await runner.execute(bench.order("sha256")))
        took_s = time.perf_counter() - started

    assert took_s > LOOP_S / 2
    assert done[0].usage.wall_time_ns / 1e9 < took_s - LOOP_S / 2


async def test_compile_failure_bills_no_fuel_or_memory(bench, runner):
    with pytest.raises(ModuleError):
        await runner.execute(bench.order(b"no module"))

    usage = bench.recorder.named("execution.resources.measure").attributes
    assert usage["wasm.fuel.used"] == usage["wasm.memory.peak"] == 0


async def test_cached_compile_failure_is_raised_without_queueing(
    bench, runner, compiling
):
    with pytest.raises(ModuleError) as first:
        await runner.execute(bench.order(b"no module"))

    async with compiling(runner, bench.order("sha256")):
        with trio.fail_after(10), pytest.raises(ModuleError) as second:
            await runner.execute(bench.order(b"no module"))

    assert str(second.value) == str(first.value)
    assert second.value.receipt != first.value.receipt
