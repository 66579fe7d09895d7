"""Enforcement of the wall-clock limit."""

import pytest

from zerostate.errors import DeadlineError

WASI = "wasi_snapshot_preview1"
PRELUDE = f"""(import "{WASI}" "fd_write"
    (func $write (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 160)
  (data (i32.const 0) "\\08\\00\\00\\00\\04\\00\\00\\00busy")"""
BUSY = """(module {} (func (export "_start")
  (drop (call $write (i32.const 2) (i32.const 0) (i32.const 1) (i32.const 16)))
  (loop $again {} (br $again))))"""
WORK = {
    "uses memory": "(i32.store (i32.const 64) (i32.load (i32.const 68)))",
    "grows memory": "(drop (memory.grow (i32.const 1))) (i32.store8 (i32.const 64)"
    " (i32.const 1))",
    "calls into Python": "(drop (call $stat (i32.const 0) (i32.const 64)))",
}
STAT = f'(import "{WASI}" "fd_filestat_get" (func $stat (param i32 i32) (result i32)))'
LIMITS = {"fuel": 10**13, "wall_s": 0.2}


@pytest.mark.parametrize("work", WORK)
async def test_deadline_preserves_worker_and_stderr(bench, runner, worker_pids, work):
    pids = worker_pids(runner)
    module = BUSY.format(STAT + PRELUDE, WORK[work])

    with pytest.raises(DeadlineError, match=r"0\.2 s") as caught:
        await runner.execute(bench.order(module, **LIMITS))

    assert caught.value.stderr == b"busy"
    assert worker_pids(runner) == pids


async def test_deadline_stops_endless_memory_copy(bench, runner):
    copies = """(memory.copy (i32.const 64) (i32.const 5000000) (i32.const 5000000))"""
    module = BUSY.format(PRELUDE, copies)

    with pytest.raises(DeadlineError, match=r"0\.2 s"):
        await runner.execute(bench.order(module, **LIMITS))

    done = await runner.execute(bench.order("word_count", stdin=b"a b"))
    assert done.output == b"0 2 3\n"
