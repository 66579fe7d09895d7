"""Warning events for tasks that approach a limit."""

import pytest

from zerostate.errors import ExecutionError

# MEMORY grows to 60 of 64 pages, WRITES writes 82 bytes, and COUNTS loops 1000 times.
MEMORY = """(module
  (memory (export "memory") 1)
  (func (export "_start") (drop (memory.grow (i32.const 59)))))
"""
WRITES = """(module
  (import "wasi_snapshot_preview1" "fd_write"
    (func $write (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 1)
  (data (i32.const 0) "\\40\\00\\00\\00\\52\\00\\00\\00")
  (func (export "_start")
    (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 8)))))
"""
COUNTS = """(module
  (memory (export "memory") 1)
  (func (export "_start") (local $n i32)
    (local.set $n (i32.const 1000))
    (loop $again
      (br_if $again
        (local.tee $n (i32.sub (local.get $n) (i32.const 1)))))))
"""


def warning_events(bench):
    """Return the name and usage ratio of each warning event."""
    span = bench.recorder.named("execution.wasm.execute")
    return [
        (event.name, event.attributes["limit.used_ratio"])
        for event in span.events
        if event.name != "exception"
    ]


async def test_small_task_records_no_warning(bench, runner):
    await runner.execute(bench.order("word_count", stdin=b"a b c"))

    assert warning_events(bench) == []


async def test_high_memory_usage_records_one_event(bench, runner):
    await runner.execute(bench.order(MEMORY, memory_bytes=64 << 16))

    assert warning_events(bench) == [("high_memory_usage", 60 / 64)]


async def test_high_output_usage_records_one_event(bench, runner):
    await runner.execute(bench.order(WRITES, output_bytes=100))

    assert warning_events(bench) == [("approaching_output_limit", 0.82)]


async def test_high_fuel_usage_records_one_event(bench, runner):
    used = (await runner.execute(bench.order(COUNTS))).usage.fuel_used
    bench.recorder.clear()

    await runner.execute(bench.order(COUNTS, fuel=used + used // 10))

    ((name, ratio),) = warning_events(bench)
    assert name == "approaching_fuel_limit"
    assert 0.9 < ratio < 0.92


async def test_approaching_timeout_is_recorded_during_run(bench, runner):
    with pytest.raises(ExecutionError) as caught:
        await runner.execute(bench.order("loop", fuel=10**13, wall_s=0.5))

    assert caught.value.code == "deadline"
    ((name, ratio),) = warning_events(bench)
    assert name == "approaching_timeout"
    assert ratio >= 0.8
    span = bench.recorder.named("execution.wasm.execute")
    event = span.events[0]
    assert span.start_time < event.timestamp < span.end_time


async def test_trap_records_no_fuel_warning(bench, runner):
    with pytest.raises(ExecutionError):
        await runner.execute(bench.order("trap", fuel=100))

    assert warning_events(bench) == []
