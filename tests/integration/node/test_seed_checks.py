"""Checks by a second executor of a task that draws random bytes, across seed versions."""

import pytest
import trio
from wasmtime import wat2wasm

from integration.node.test_cross_checks import THREE, corrupt, history_of
from integration.node.test_interrupted_tasks import (
    CrashAfter,
    ignore_progress,
    recovered_commands,
    submission,
)
from integration.node.test_lost_executors import FIRST
from kit.node.task_world import open_world
from zerostate.cli.task.client import Request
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


@pytest.mark.parametrize(
    ("settings", "manifest", "warns"),
    [
        (RELEASED, {"args": ["1"]}, True),
        pytest.param(RELEASED, {}, False, marks=pytest.mark.slow),
        pytest.param({}, {"args": ["1"]}, False, marks=pytest.mark.slow),
    ],
)
async def test_report_warns_if_the_seed_ignores_arguments(
    tmp_path, settings, manifest, warns
):
    async with open_world(tmp_path, executor=settings) as world:
        report = await world.run(DRAWS, manifest=manifest)

    assert report.outcome == "ok"
    lines = Request(None, as_json=False).lines(report.as_json())
    assert any("seed-2" in text for text, _ in lines) == warns


@pytest.mark.slow
async def test_task_keeps_the_seed_of_its_checks_after_a_restart(tmp_path):
    settings = THREE | {"executor": THREE["executor"] | RELEASED}
    async with open_world(tmp_path, **settings) as world:
        corrupt(world, "executor")
        layers = world.layers["requester"]
        selector = layers.requester._selector
        find = selector.find
        crash = CrashAfter(trio.lowlevel, "checkpoint")

        async def find_until_reassignment(task, *, is_first=False):
            if is_first:
                await crash()
            return await find(task)

        selector.find = find_until_reassignment
        (tmp_path / "draws").write_bytes(DRAWS)
        params = {
            "module_path": str(tmp_path / "draws"),
            "members": 3,
            "manifest": {"args": ["1"]},
        }
        async with recovered_commands(layers) as tasks:
            ids = await tasks.submit(submission(tmp_path) | params, ignore_progress)
            await crash.dead.wait()
        del selector.find
        async with recovered_commands(layers) as tasks:
            result = await tasks.result(ids, ignore_progress)

        assert result["spot_check"]["verdict"] == "confirmed"
        assert history_of(world).suspects() == {FIRST}
