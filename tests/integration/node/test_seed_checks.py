"""Checks by a second executor of a task that draws random bytes, across seed versions."""

import pytest
from wasmtime import wat2wasm

from integration.node.test_cross_checks import THREE
from kit.node.task_world import open_world
from zerostate.node.submission import JobPart

DRAWS = bytes(
    wat2wasm(r"""(module
  (import "wasi_snapshot_preview1" "random_get" (func $random (param i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "fd_write"
    (func $write (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 1)
  (data (i32.const 0) "\10\00\00\00\08\00\00\00")
  (func (export "_start")
    (drop (call $random (i32.const 16) (i32.const 8)))
    (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 8)))))""")
)

# A full list has no room for the seed capability, so the peer joins like a released one.
RELEASED = {"capabilities": ("wasm", *(f"other-{number}" for number in range(15)))}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("released", "job"),
    [("executor", None), ("member", None), ("member", JobPart("job"))],
)
async def test_honest_executors_of_different_releases_agree(tmp_path, released, job):
    settings = THREE | {released: THREE[released] | RELEASED}
    async with open_world(tmp_path, **settings) as world:
        report = await world.run(
            DRAWS, manifest={"args": ["1"]}, job=job, members=1 if job else 3
        )

    assert (report.spot_check, report.mismatches) == ("confirmed", [])
    assert len(report.checks) == 1
