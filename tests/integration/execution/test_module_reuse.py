"""Reuse of native code through the disk cache and the workers' memory."""

import os
import signal

import pytest
import trio

from zerostate.errors import WorkerLostError
from zerostate.execution.frames import encode_frame
from zerostate.execution.modules import LARGE_MODULE_BYTES, SUFFIX

COMPILE = "execution.wasm.compile"


@pytest.fixture
def runner(own_runner):
    return own_runner


def origins(recorder):
    return [
        span.attributes["wasm.code.origin"]
        for span in recorder.spans
        if span.name == COMPILE
    ]


async def kill(pid):
    """Kill the process and wait until it has ended."""
    pidfd = os.pidfd_open(pid)
    try:
        os.kill(pid, signal.SIGKILL)
        with trio.fail_after(5):
            await trio.lowlevel.wait_readable(pidfd)
    finally:
        os.close(pidfd)


async def test_module_is_compiled_once_across_tasks_and_workers(bench, worker_pids):
    async with bench.open(workers=1) as runner:
        await runner.execute(bench.order("word_count"))
        await runner.execute(bench.order("word_count"))
        await kill(*worker_pids(runner))
        await runner.execute(bench.order("word_count"))

        assert origins(bench.recorder) == ["compiled", "held", "kept"]
        assert (runner.cache_counts.hits, runner.cache_counts.misses) == (1, 1)


async def test_cache_survives_restart(bench, tmp_path):
    directory = tmp_path / "modules"
    for _ in range(2):
        async with bench.open(cache_dir=directory) as runner:
            done = await runner.execute(bench.order("word_count", stdin=b"a"))
            assert done.output == b"0 1 1\n"

    assert origins(bench.recorder) == ["compiled", "kept"]


async def test_corrupt_cache_entry_is_recompiled(bench, tmp_path):
    directory = tmp_path / "modules"
    async with bench.open(cache_dir=directory) as runner:
        await runner.execute(bench.order("word_count"))
    (entry,) = directory.glob(f"*{SUFFIX}")
    data = bytearray(entry.read_bytes())
    data[len(data) // 2] ^= 1
    entry.write_bytes(data)

    async with bench.open(cache_dir=directory) as runner:
        done = await runner.execute(bench.order("word_count", stdin=b"a"))

        assert done.output == b"0 1 1\n"
        assert runner.cache_counts.refused == 1
    assert origins(bench.recorder) == ["compiled", "compiled"]


async def test_different_stack_size_requires_recompilation(bench, runner):
    await runner.execute(bench.order("word_count", stack_bytes=1 << 17))
    await runner.execute(bench.order("word_count", stack_bytes=1 << 18))

    assert origins(bench.recorder) == ["compiled", "compiled"]


async def test_concurrent_tasks_compile_module_once(bench):
    async with bench.open(workers=2) as runner:
        async with trio.open_nursery() as nursery:
            for _ in range(2):
                nursery.start_soon(runner.execute, bench.order("sha256"))

    assert sorted(origins(bench.recorder)) == ["compiled", "kept"]


async def test_dead_compiler_is_replaced(bench, runner, compiler_pid):
    await runner.execute(bench.order("word_count"))
    (compiler,) = runner._modules._compilers._workers
    order = bench.order("sha256")
    os.kill(compiler.pid, signal.SIGSTOP)
    failures = []

    async def run():
        try:
            await runner.execute(order)
        except WorkerLostError as exc:
            failures.append(exc)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(run)
        while compiler.is_idle:
            await trio.lowlevel.checkpoint()
        os.kill(compiler.pid, signal.SIGKILL)

    assert "SIGKILL" in str(failures[0])
    assert len((await runner.execute(order)).output) == 64
    assert compiler_pid(runner) != compiler.pid


async def test_compiler_exits_after_large_module(bench, runner, compiler_of):
    data = "a" * LARGE_MODULE_BYTES
    large = f'(module (memory (export "memory") 1) (data "{data}") (func (export "_start")))'
    compiler = compiler_of(runner)

    await runner.execute(bench.order("word_count"))
    assert compiler.is_running
    await runner.execute(bench.order(large))

    assert not compiler.is_running
    assert len((await runner.execute(bench.order("sha256"))).output) == 64


async def test_compile_time_is_billed_as_cpu_time(bench, runner):
    compiled = await runner.execute(bench.order("sha256"))
    held = await runner.execute(bench.order("sha256"))

    assert compiled.usage.cpu_time_ns > 2 * held.usage.cpu_time_ns > 0


async def test_each_phase_records_worker_busy_time(bench, runner):
    await runner.execute(bench.order("sha256", stdin=bytes(100_000)))

    for phase in ("compile", "instantiate", "execute"):
        span = bench.recorder.named(f"execution.wasm.{phase}")
        busy_ns = span.attributes["worker.busy_time_ns"]
        assert 0 < busy_ns <= span.end_time - span.start_time


async def test_worker_crash_message_includes_traceparent(runner):
    (worker,) = runner._pool._workers

    with pytest.raises(WorkerLostError, match=r"in nonsense, trace 00-of-this-span$"):
        await worker.request({"command": "nonsense", "traceparent": "00-of-this-span"})


async def test_stale_reply_marks_worker_as_lost(runner):
    (worker,) = runner._pool._workers
    before = {"command": "measure", "traceparent": "00-of-another-span"}
    await worker._to_worker.send_all(b"".join(encode_frame(before)))

    with pytest.raises(WorkerLostError, match="does not match the command"):
        await worker.request({**before, "traceparent": "00-of-this-span"})
