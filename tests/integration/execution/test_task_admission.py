"""Order validation, admission control and concurrent tasks."""

import dataclasses
import json

import pytest
import trio

from zerostate.errors import ExecutorBusyError, ManifestError
from zerostate.semconv import spans
from zerostate.telemetry import LayerTracer
from zerostate.testing import assert_trace


async def problems_of(runner, order):
    with pytest.raises(ManifestError) as caught:
        await runner.execute(order)
    assert caught.value.receipt is None
    return caught.value.problems


async def test_module_hash_mismatch_is_rejected(bench, runner):
    order = dataclasses.replace(bench.order("trap"), module=b"\0asm\x01\0\0\0")

    (problem,) = await problems_of(runner, order)

    assert problem.startswith("module_sha256: the received module has hash ")
    assert_trace(
        bench.recorder.spans,
        """
        execution.task ERROR=manifest
          execution.manifest.validate ERROR=manifest
        """,
    )


async def test_all_exceeded_executor_limits_are_reported_together(bench):
    order = bench.order("sha256", stdin=b"12345", wall_s=5.5, memory_bytes=65537)
    manifest = json.loads(order.manifest) | {"capabilities": ["wasm", "gpu"]}
    order = dataclasses.replace(order, manifest=json.dumps(manifest).encode())

    async with bench.open(
        max_module_bytes=100,
        max_input_bytes=4,
        max_task_wall_s=5.0,
        max_task_memory_bytes=65536,
    ) as runner:
        problems = await problems_of(runner, order)

    assert problems == (
        f"module: {len(order.module):,} bytes; this executor's max_module_bytes is 100",
        "input: 5 bytes; this executor's max_input_bytes is 4",
        "limits.wall_s: 5.5; this executor's max_task_wall_s is 5.0",
        "limits.memory_bytes: 65,537; this executor's max_task_memory_bytes is 65,536",
        "capabilities: this executor does not offer 'gpu'",
    )


async def test_task_is_rejected_when_queue_is_full(bench):
    endless = bench.order("loop", fuel=10**13, wall_s=60.0)
    running = bench.when_ended("execution.wasm.instantiate")

    async with bench.open(max_waiting=0) as runner:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(runner.execute, endless)
            await running.wait()
            with pytest.raises(ExecutorBusyError, match="try again"):
                await runner.execute(bench.order("sha256"))
            nursery.cancel_scope.cancel()


async def test_compiling_task_counts_towards_queue_limit(bench, compiling):
    async with bench.open(max_waiting=0) as runner:
        await runner.execute(bench.order("word_count"))
        async with compiling(runner, bench.order("sha256")):
            with pytest.raises(ExecutorBusyError, match="try again"):
                await runner.execute(bench.order("word_count"))
        done = await runner.execute(bench.order("word_count", stdin=b"a"))

    assert done.output == b"0 1 1\n"


async def test_concurrent_tasks_have_separate_traces(bench):
    tracer = LayerTracer("test", bench.recorder.provider)

    async def run(runner, word):
        with tracer.span(spans.GUILD_RECEIVE_MESSAGE, {"word": word}):
            order = bench.order("word_count", stdin=word.encode(), name=word)
            await runner.execute(order)

    async with bench.open(workers=2) as runner:
        async with trio.open_nursery() as nursery:
            for word in ("a", "b", "c"):
                nursery.start_soon(run, runner, word)

    recorded = bench.recorder.spans
    assert len({span.context.trace_id for span in recorded}) == 3
    for root in (span for span in recorded if span.parent is None):
        mine = [s for s in recorded if s.context.trace_id == root.context.trace_id]
        names = {s.attributes.get("manifest.name") for s in mine} - {None}
        assert names == {root.attributes["word"]}
        assert_trace(
            mine,
            """
            guild.receive_message
              execution.task
                execution.manifest.validate
                execution.wasm.compile
                execution.wasm.instantiate
                execution.wasm.execute
                execution.resources.measure
                execution.receipt.generate
            """,
        )
