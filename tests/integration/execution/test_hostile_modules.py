"""Hostile modules fail with the expected outcome and do not affect the next task."""

import gc
import os
import random
import time
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
import trio

from kit.node.hostile_modules import HOSTILE, TRAPS, slow_to_compile
from zerostate.errors import ExecutionError, ManifestError
from zerostate.evidence.receipt import open_receipt
from zerostate.node.process import GC_THRESHOLD

NEXT_TASK_S = 1.0
"""Maximum latency of a task that follows a hostile one, on an idle machine."""

ATTEMPTS = 5
"""Maximum number of measurements. The minimum counts, because load only adds latency."""


async def failure_of(runner, order):
    try:
        await runner.execute(order)
    except ExecutionError as exc:
        return exc
    return None


async def time_next_task(bench, runner):
    """Run a small task and return its duration in seconds."""
    order = bench.order("word_count", stdin=b"a b")
    started = time.perf_counter()
    done = await runner.execute(order)
    assert done.output == b"0 2 3\n"
    return time.perf_counter() - started


@pytest.mark.parametrize("name", HOSTILE)
async def test_hostile_module_fails_without_delaying_next_task(bench, runner, name):
    hostile = HOSTILE[name]
    waits_s = []
    async with AsyncExitStack() as stack:
        if hostile.settings:
            runner = await stack.enter_async_context(bench.open(**hostile.settings))
        await runner.execute(bench.order("word_count"))
        for _ in range(ATTEMPTS):
            failure = await failure_of(
                runner, bench.order(hostile.module, **hostile.limits)
            )
            assert failure.code == hostile.outcome
            waits_s.append(await time_next_task(bench, runner))
            if waits_s[-1] < NEXT_TASK_S:
                break
    assert min(waits_s) < NEXT_TASK_S
    if isinstance(failure, ManifestError):
        assert failure.receipt is None
    else:
        receipt = open_receipt(failure.receipt)
        assert (receipt.outcome, receipt.price) == (hostile.outcome, 0)


async def test_slow_compilation_does_not_delay_next_task(bench, compiler_pid):
    slow = bench.order(slow_to_compile(8_000_000))
    waits_s = []
    async with bench.open() as runner:
        await runner.execute(bench.order("word_count"))
        for _ in range(ATTEMPTS):
            compiler = compiler_pid(runner)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(failure_of, runner, slow)
                await wait_until_busy(compiler)
                waits_s.append(await time_next_task(bench, runner))
                # The compilation is still running, so it overlapped the entire task.
                assert runner._modules._compile_lock.locked()
                nursery.cancel_scope.cancel()
            if waits_s[-1] < NEXT_TASK_S:
                break
    assert min(waits_s) < NEXT_TASK_S


async def wait_until_busy(pid):
    """Wait until a process has used more CPU time."""
    before = cpu_ticks(pid)
    with trio.fail_after(10):
        while cpu_ticks(pid) < before + 5:
            await trio.lowlevel.checkpoint()


def cpu_ticks(pid):
    """Return the CPU time of a process, in hundredths of a second (proc(5))."""
    after_name = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return int(after_name[11]) + int(after_name[12])


@pytest.mark.parametrize("trap", TRAPS)
async def test_trap_kind_is_recorded_on_span_and_receipt(bench, runner, trap):
    failure = await failure_of(runner, bench.order(TRAPS[trap]))

    assert failure.code == "trap"
    assert trap.replace("_", " ") in str(failure)
    receipt = open_receipt(failure.receipt)
    assert (receipt.trap, receipt.exit_code) == (trap, 0)
    assert receipt.fuel_used == 50_000_000
    span = bench.recorder.named("execution.wasm.execute")
    assert span.attributes["wasm.trap"] == trap
    assert "process.exit.code" not in span.attributes


FUZZED = 60
"""Modules in `make test`; ten times as many in `make test-slow`."""


@pytest.mark.parametrize(
    "count", [FUZZED, pytest.param(10 * FUZZED, marks=pytest.mark.slow)]
)
async def test_malformed_modules_do_not_crash_worker(bench, runner, seed, count):
    good = bench.order("word_count").module
    rng = random.Random(seed)
    outcomes = set()
    replaced = runner._pool.replaced
    for _ in range(count):
        bad = bytearray(good[: rng.randrange(8, len(good))])
        for _ in range(rng.randrange(1, 8)):
            bad[rng.randrange(8, len(bad))] = rng.randrange(256)
        order = bench.order(bytes(bad), fuel=1_000_000, wall_s=1.0)
        failure = await failure_of(runner, order)
        outcomes.add(failure.code if failure else "ok")

    assert "invalid_module" in outcomes
    assert not outcomes & {"worker_lost", "executor_busy", "manifest"}
    assert runner._pool.replaced == replaced
    assert await time_next_task(bench, runner) > 0


ROUND = [
    "infinite loop, by fuel",
    "memory bomb",
    "deep recursion",
    "waiting in a host call",
    "output flood",
    "opening a file",
    "a host function that is not there",
]
LEAK_BYTES = 16 << 20
"""Maximum growth of a process. Leaking a linear memory would cost 64 KiB to 64 MiB per task."""


@pytest.fixture
def collected_as_in_a_node():
    before = gc.get_threshold()
    gc.set_threshold(GC_THRESHOLD)
    yield
    gc.set_threshold(*before)


@pytest.mark.usefixtures("collected_as_in_a_node")
@pytest.mark.parametrize("runs", [100, pytest.param(1000, marks=pytest.mark.slow)])
async def test_repeated_hostile_runs_leak_no_resources(bench, worker_pids, runs):
    async with bench.open() as runner:
        (pid,) = worker_pids(runner)
        # Warm up first, so that one-time allocations do not count as leaks.
        for number in range(2 * len(ROUND)):
            await run_one(bench, runner, number)
        before = resource_usage(pid)
        for number in range(runs):
            await run_one(bench, runner, number)
        after = resource_usage(pid)

        assert worker_pids(runner) == [pid]
        assert after["descriptors"] == before["descriptors"]
        assert after["children"] == before["children"]
        assert after["node_bytes"] - before["node_bytes"] < LEAK_BYTES
        assert after["worker_bytes"] - before["worker_bytes"] < LEAK_BYTES
        assert after["mappings"] - before["mappings"] < 20


async def run_one(bench, runner, number):
    hostile = HOSTILE[ROUND[number % len(ROUND)]]
    failure = await failure_of(
        runner, bench.order(hostile.module, **{"fuel": 1_000_000} | hostile.limits)
    )
    assert failure.code in {hostile.outcome, "out_of_fuel"}
    bench.recorder.clear()


async def test_lost_workers_leak_no_descriptors_or_processes(bench):
    async with bench.open(compile_timeout_s=1.0) as runner:
        await runner.execute(bench.order("word_count"))
        before = resource_usage(os.getpid())
        for _ in range(3):
            failure = await failure_of(
                runner, bench.order(HOSTILE["slow compile"].module)
            )
            assert failure.code == "deadline"
        # Let the last replacement start.
        await time_next_task(bench, runner)
        after = resource_usage(os.getpid())

    assert after["descriptors"] == before["descriptors"]
    assert after["children"] == before["children"]


def resource_usage(pid):
    """Return the resources held by this process and by its worker `pid`."""
    me = Path("/proc/self")
    worker = Path(f"/proc/{pid}")
    children = me / "task" / str(os.getpid()) / "children"
    return {
        "descriptors": len(list((me / "fd").iterdir())),
        "children": len(children.read_text().split()),
        "node_bytes": resident_bytes(me),
        "worker_bytes": resident_bytes(worker),
        "mappings": worker.joinpath("maps").read_text().count("\n"),
    }


def resident_bytes(proc):
    pages = int(proc.joinpath("statm").read_text().split()[1])
    return pages * os.sysconf("SC_PAGE_SIZE")
