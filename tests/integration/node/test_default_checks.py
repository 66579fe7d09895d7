"""The spot checks that a requester runs without any option."""

from functools import partial

import trio

from integration.node.test_interrupted_tasks import ignore_progress, recovered_commands
from integration.node.test_lost_executors import FIRST, SECOND, paid_by
from integration.node.test_spot_checks import EXECUTORS, corrupt
from kit.node.task_world import open_world
from zerostate.execution.examples import sha256_module
from zerostate.execution.runner import TaskRunner
from zerostate.node.submission import JobPart
from zerostate.node.task import check_policy


async def test_executor_that_always_lies_has_no_result_accepted(tmp_path):
    settings = EXECUTORS | {"executor": EXECUTORS["executor"] | {"workers": 2}}
    reports = []

    async def run():
        reports.append(await world.run(sha256_module(), job=JobPart("job")))

    async with open_world(tmp_path, **settings) as world:
        corrupt(world, claims_all_fuel=False)
        async with trio.open_nursery() as nursery:
            for _ in range(4):
                nursery.start_soon(run)

        assert {(each.error_code, each.executor) for each in reports} == {
            (None, SECOND)
        }
        assert {m.executor for each in reports for m in each.mismatches} == {FIRST}
        assert FIRST not in await paid_by(world)


async def test_restart_during_a_check_resumes_the_check(tmp_path, monkeypatch):
    is_checking = trio.Event()

    async def hang(*_arguments):
        is_checking.set()
        await trio.sleep_forever()

    async with open_world(tmp_path, **EXECUTORS) as world:
        corrupt(world)
        layers = world.layers["requester"]
        with monkeypatch.context() as patch:
            patch.setattr(TaskRunner, "run_again", hang)
            async with trio.open_nursery() as nursery:
                job = JobPart("job")
                nursery.start_soon(partial(world.run, sha256_module(), job=job))
                await is_checking.wait()
                nursery.cancel_scope.cancel()
        (task_id,) = layers.pending.all()
        async with recovered_commands(layers) as commands:
            result = await commands.result({"task_id": task_id}, ignore_progress)

        assert result["task"]["executor"] == SECOND
        assert FIRST not in await paid_by(world)


async def test_inflated_price_of_a_confirmed_executor_is_not_paid(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(check_policy, "SAMPLE_RATIO", 0)
    limits = {"limits": {"fuel": 10**12}, "price": {"max_total": 10**10}}
    async with open_world(tmp_path, **EXECUTORS) as world:
        honest = [await world.run(sha256_module(), manifest=limits) for _ in range(2)]
        corrupt(world, output=None)
        report = await world.run(sha256_module(), manifest=limits)

        assert [each.spot_check for each in honest] == ["confirmed", None]
        assert [each.executor for each in report.mismatches] == [FIRST]
        assert (await paid_by(world))[FIRST] == 2 * honest[0].receipt.price


async def test_task_that_is_too_large_to_check_says_so(tmp_path, monkeypatch):
    monkeypatch.setattr(check_policy, "ALLOWANCE_S", 0)
    async with open_world(tmp_path) as world:
        report = await world.run(sha256_module())

    assert (report.error_code, report.spot_check) == (None, None)
    assert report.as_json()["unchecked"].startswith("too large")


async def test_ratio_of_zero_turns_the_checks_off(tmp_path):
    async with open_world(tmp_path) as world:
        corrupt(world)
        report = await world.run(sha256_module(), spot_check_ratio=0)

    assert (report.output, report.spot_check) == (b"wrong\n", None)
    assert "unchecked" not in report.as_json()
