"""Spot checks by other executors: who is paid, who is blamed, and what it costs."""

from types import MethodType

import pytest
import trio

from integration.node.test_interrupted_tasks import (
    CrashAfter,
    ignore_progress,
    recovered_commands,
    submission,
)
from integration.node.test_lost_executors import FIRST, SECOND, paid_by
from kit.node.dishonest import falsifying
from kit.node.task_world import open_world
from kit.stack.recorded_task import recording_of
from zerostate.execution.examples import sha256_module
from zerostate.ids import new_task_id
from zerostate.node.control.server import CommandError
from zerostate.node.storage.pending_tasks import ExpectedTask, PendingTask
from zerostate.node.submission import JobPart, TaskSubmission
from zerostate.node.task import cross_checks
from zerostate.node.task.check_records import CHECKS_NAME, record_check
from zerostate.node.task.spot_checks import SpotChecker

TIMEOUT = "zerostate.node.task.executor_selection.FORMATION_TIMEOUT_S"
REQUESTER = {"requester": {"spot_check_ratio": 1, "spot_check_by": "executor"}}
TWO = {
    **REQUESTER,
    "executor": {"price_base": 10, "price_per_gigafuel": 0},
    "member": {"capabilities": ("wasm",), "price_base": 20, "price_per_gigafuel": 0},
}
THREE = {**TWO, "extra": {"price_base": 40, "price_per_gigafuel": 0}}


@pytest.fixture(autouse=True)
def _no_local_sandbox(monkeypatch):
    monkeypatch.setattr(SpotChecker, "start", None)


def corrupt(world, name):
    runner = world.layers[name].executing._runner
    runner._run = MethodType(falsifying(claims_all_fuel=False), runner)


def history_of(world):
    return world.layers["requester"].requester._parts.history


def cost_of(report):
    return report.receipt.price + sum(c.receipt.price for c in report.checks)


@pytest.mark.slow
async def test_matching_results_are_both_paid_and_their_traces_linked(tmp_path):
    async with open_world(tmp_path, **TWO) as world:
        report = await world.run(sha256_module())
        assert await paid_by(world) == {FIRST: 10, SECOND: 20}

    (check,) = report.as_json()["spot_check"]["checks"]
    assert (report.spot_check, check["price"]) == ("confirmed", 20)
    own, other = (
        {span.name: span for span in world.spans(trace_id)}
        for trace_id in (report.trace_id, check["trace_id"])
    )
    assert own["task.run"].attributes["task.rerun.cost"] == 20
    assert other["task.run"].attributes["task.rerun.of"] == report.task_id
    (link,) = own["task.rerun"].links
    assert link.context.span_id == other["task.run"].context.span_id
    for task in (report, report.checks[0].receipt):
        verdict = recording_of(world, task).verify().result
        assert (verdict.verdict, verdict.rerun) == ("verified", "confirmed")


@pytest.mark.parametrize(
    ("name", "liar", "job", "executions"),
    [
        ("executor", FIRST, None, 3),
        pytest.param("executor", FIRST, JobPart("job"), None, marks=pytest.mark.slow),
        pytest.param("member", SECOND, JobPart("job"), None, marks=pytest.mark.slow),
    ],
    ids=["first result", "job, cheapest", "job, second cheapest"],
)
@pytest.mark.threat("false-check")
async def test_executor_in_the_minority_is_blamed_and_not_paid(
    tmp_path, name, liar, job, executions
):
    async with open_world(tmp_path, **THREE) as world:
        corrupt(world, name)
        reports = []
        # The first task of a job goes to whichever executors join first.
        while not history_of(world).suspects() and len(reports) < 4:
            reports.append(await world.run(sha256_module(), members=3, job=job))
        paid = await paid_by(world)

        assert history_of(world).suspects() == {liar}
    report = reports[-1]
    assert (report.error_code, report.spot_check) == (None, "confirmed")
    assert report.output != b"wrong\n"
    assert [mismatch.executor for mismatch in report.mismatches] == [liar]
    assert liar not in paid
    assert sum(paid.values()) == sum(map(cost_of, reports))
    assert executions in (None, 1 + len(report.checks))
    for task in (report, *(check.receipt for check in report.checks)):
        assert recording_of(world, task).verify().result.reasons == ()


@pytest.mark.threat("false-check")
async def test_mismatch_without_a_third_executor_blames_and_pays_neither(
    tmp_path, monkeypatch
):
    async with open_world(tmp_path, **TWO) as world:
        corrupt(world, "member")

        async def shorten_third_search(archive, task_id, check_id):
            if await archive.read(task_id, CHECKS_NAME):
                monkeypatch.setattr(TIMEOUT, 0.2)
            await record_check(archive, task_id, check_id)

        monkeypatch.setattr(cross_checks, "record_check", shorten_third_search)
        report = await world.run(sha256_module())

        assert (report.error_code, report.output) == ("spot_check_dispute", None)
        assert await paid_by(world) == {}
        assert (report.mismatches, len(history_of(world))) == ([], 0)
        assert len(world.layers["requester"].pending) == 0
    assert recording_of(world, report).verify().result.rerun == "disputed"


@pytest.mark.slow
async def test_result_of_the_only_executor_is_undecided(tmp_path, monkeypatch):
    async with open_world(tmp_path, **REQUESTER) as world:

        async def progress(stage, _text, _data=None):
            if stage == "task.checking":
                monkeypatch.setattr(TIMEOUT, 0.2)

        world.progress = progress
        report = await world.run(sha256_module(), waits_for_absent=True)

        assert (report.error_code, report.spot_check) == (None, "undecided")
        assert "no other executor" in report.spot_check_reason
        assert await paid_by(world) == {FIRST: report.receipt.price}


@pytest.mark.slow
async def test_executors_with_one_worker_check_each_other(tmp_path):
    async with open_world(tmp_path, **TWO) as world:
        reports = []
        (tmp_path / "module").write_bytes(sha256_module())
        task = TaskSubmission(tmp_path / "module", None, {}, 1, 20, job=JobPart("job"))

        async def run():
            requester = world.layers["requester"].requester
            reports.append(await requester.run(task, world.progress))

        with trio.fail_after(60):
            async with trio.open_nursery() as nursery:
                for _ in range(20):
                    nursery.start_soon(run)

        assert [report.spot_check for report in reports] == ["confirmed"] * 20
        assert await paid_by(world) == {FIRST: 20 * 10, SECOND: 20 * 20}


@pytest.mark.slow
async def test_check_is_paid_once_and_reported_after_a_crash(tmp_path, monkeypatch):
    monkeypatch.setattr("zerostate.node.task.requester.RESULT_WAIT_S", 0)
    async with open_world(tmp_path, **TWO) as world:
        layers = world.layers["requester"]
        crash = layers.debts.pay = CrashAfter(layers.debts, "pay")
        async with recovered_commands(layers) as tasks:
            params = {**submission(tmp_path), "manifest": {}}
            ids = await tasks.submit(params, ignore_progress)
            await crash.dead.wait()
        del layers.debts.pay
        async with recovered_commands(layers) as tasks:
            result = await tasks.result(ids, ignore_progress)

        (check,) = result["spot_check"]["checks"]
        assert result["spot_check"]["verdict"] == "confirmed"
        paid = sum((await paid_by(world)).values())
        assert paid == result["receipt"]["price"] + check["price"]


async def test_check_of_a_cancelled_task_is_paid_once_and_has_a_record(tmp_path):
    async with open_world(tmp_path, **TWO) as world:
        layers = world.layers["requester"]
        stall = layers.debts.pay = CrashAfter(layers.debts, "pay")
        async with recovered_commands(layers) as tasks:
            params = {**submission(tmp_path), "manifest": {}}
            ids = await tasks.submit(params, ignore_progress)
            await stall.dead.wait()
            await tasks.cancel(ids, ignore_progress)

            cancelled = await tasks.find(ids["task_id"])
            (check,) = cancelled.result["spot_check"]["checks"]
            result = await tasks.result(check, ignore_progress)

        assert result["spot_check"]["checked_task"] == ids["task_id"]
        assert await paid_by(world) == {SECOND: result["receipt"]["price"]}
        assert len(layers.pending) == 0


@pytest.mark.slow
async def test_check_is_counted_after_the_archive_has_evicted_its_task(tmp_path):
    async with open_world(tmp_path, **TWO) as world:
        archive = world.layers["requester"].archive

        async def progress(stage, _text, _data=None):
            if stage == "task.checking":  # as after many shorter tasks
                archive._evict(next(iter(archive._recent)))

        world.progress = progress
        report = await world.run(sha256_module())

        assert sum((await paid_by(world)).values()) == cost_of(report) == 30
        assert await archive.read(report.task_id, CHECKS_NAME)


@pytest.mark.slow
async def test_check_interrupted_by_a_crash_promises_no_payment(tmp_path, monkeypatch):
    monkeypatch.setattr("zerostate.node.control.recovery.RESULT_WAIT_S", 0)
    async with open_world(tmp_path, **TWO) as world:
        layers = world.layers["requester"]
        report = await world.run(sha256_module())
        expected = ExpectedTask(
            new_task_id(),
            report.trace_id,
            report.receipt.guild_id,
            report.receipt.requester,
            SECOND,
            await layers.archive.read(report.task_id, "manifest"),
            report.receipt.input_sha256,
        )
        now_ns = layers.clock.wall_ns()
        pending = PendingTask(now_ns, report.trace_id, "", expected, is_checked=True)
        await layers.pending.save(expected.task_id, pending)
        async with recovered_commands(layers) as tasks:
            with pytest.raises(CommandError, match="will not be paid"):
                await tasks.result({"task_id": expected.task_id}, ignore_progress)
