"""Spot checks: a false result is not paid, and its task is rerun elsewhere."""

from dataclasses import replace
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
from zerostate.errors import DeadlineError, ExitCodeError
from zerostate.execution.examples import sha256_module
from zerostate.execution.proof import ProofFiles, verify
from zerostate.execution.runner import TaskRunner
from zerostate.node.control.tasks import TaskCommands
from zerostate.node.submission import JobPart

# The first executor is cheaper, and so receives the task.
EXECUTORS = {
    "executor": {"price_base": 10, "price_per_gigafuel": 10**5},
    "member": {
        "capabilities": ("wasm",),
        "price_base": 11,
        "price_per_gigafuel": 10**6,
    },
}


def corrupt(world, **fault):
    runner = world.layers["executor"].executing._runner
    runner._run = MethodType(falsifying(**fault), runner)


@pytest.mark.parametrize(
    ("fault", "field", "is_other_engine"),
    [
        ({"claims_all_fuel": False}, "output_sha256", False),
        pytest.param({"output": None}, "fuel_used", True, marks=pytest.mark.slow),
        pytest.param({"output": None}, "fuel_used", False, marks=pytest.mark.slow),
        pytest.param(
            {"claims_all_fuel": False}, "output_sha256", True, marks=pytest.mark.slow
        ),
    ],
)
@pytest.mark.threat("false-result")
async def test_false_result_is_not_paid_and_is_rerun_elsewhere(
    tmp_path, monkeypatch, fault, field, is_other_engine
):
    if is_other_engine:
        monkeypatch.setattr("zerostate.execution.rerun.engine_version", lambda: "other")
    async with open_world(tmp_path, **EXECUTORS) as world:
        corrupt(world, **fault)
        report = await world.run(sha256_module(), spot_check_ratio=1)

        assert (report.error_code, report.executor) == (None, SECOND)
        assert await paid_by(world) == {SECOND: report.receipt.price}
        (mismatch,) = report.mismatches
        assert (mismatch.executor, mismatch.reason.split(":")[0]) == (FIRST, field)
        assert (report.kept_in / "rejected-receipt").exists()
        assert not (report.kept_in / "debt").exists()
        # The rejected receipt is consistent with its own manifest and output.
        rejected = ProofFiles(receipt=report.kept_in / "rejected-receipt")
        assert verify(rejected, rerun=False).reasons == ()
        recording = recording_of(world, report)
        root = world.recorders["requester"].named("task.run")
        reruns = [s for s in world.spans(report.trace_id) if s.name == "task.rerun"]
        assert [
            (span.parent.span_id, span.attributes["task.rerun.verdict"])
            for span in reruns
        ] == [(root.context.span_id, v) for v in ("contradicted", "confirmed")]

        # The cheaper executor is now quarantined, and honest ones need not be checked.
        later = await world.run(sha256_module(), spot_check_ratio=0)
        assert (later.executor, later.spot_check) == (SECOND, None)
    verdict = recording.verify().result
    assert (verdict.verdict, verdict.reasons) == ("verified", ())
    assert verdict.rerun == "replaced"


@pytest.mark.parametrize("is_signed", [True, False], ids=["timeout", "unsigned"])
async def test_single_task_fails_over_after_a_failure_that_proves_nothing(
    tmp_path, is_signed
):
    async with open_world(tmp_path, **EXECUTORS) as world:
        runner = world.layers["executor"].executing._runner
        honest = runner._run

        async def fail(*arguments):
            if not is_signed:
                raise ExitCodeError("exit code 1")
            run = await honest(*arguments)
            return replace(run, output=b"", failure=DeadlineError("too slow"))

        runner._run = fail
        report = await world.run(sha256_module(), spot_check_ratio=int(is_signed))

        assert (report.error_code, report.executor) == (None, SECOND)
        assert [each.executor for each in report.unreproduced] == [FIRST]
        assert await paid_by(world) == {SECOND: report.receipt.price}
        history = world.layers["requester"].requester._parts.history
        assert history.quarantined() == history.suspects() == set()


@pytest.mark.slow
async def test_archived_tasks_share_their_files_and_remain_verifiable(tmp_path):
    (tmp_path / "table").write_bytes(bytes(100_000))
    async with open_world(tmp_path) as world:
        files = {"table": tmp_path / "table"}
        reports = [
            await world.run(sha256_module(), task_input=text, files=files)
            for text in (b"a", b"b")
        ]

    paths = (path for report in reports for path in report.kept_in.iterdir())
    sizes = {path.stat().st_ino: path.stat().st_size for path in paths}
    assert sum(100_000 < size < 101_000 for size in sizes.values()) == 1
    for report in reports:
        verdict = verify(ProofFiles(receipt=report.kept_in), rerun=False)
        assert (verdict.verdict, "input" in verdict.beside) == ("confirmed", True)


@pytest.mark.threat("repeat-offender")
async def test_suspect_executor_is_checked_after_its_quarantine(tmp_path, monkeypatch):
    monkeypatch.setattr("zerostate.node.storage.history.QUARANTINE_S", 0)
    monkeypatch.setattr("zerostate.node.task.requester.MAX_EXECUTORS_IN_JOB", 1)
    async with open_world(tmp_path) as world:
        corrupt(world)
        world.layers["requester"].requester._parts.history.record(FIRST, "contradicted")
        report = await world.run(sha256_module(), job=JobPart("job"))

        assert (report.error_code, report.output) == ("spot_check", None)
        assert await paid_by(world) == {}
    verdict = recording_of(world, report).verify().result
    assert (verdict.verdict, verdict.rerun) == ("differs", "contradicted")


@pytest.mark.slow
@pytest.mark.threat("evaded-check")
async def test_crash_during_a_check_does_not_pay_the_false_result(
    tmp_path, monkeypatch
):
    checking = trio.Event()

    async def hang(*_arguments):
        checking.set()
        await trio.sleep_forever()

    monkeypatch.setattr("zerostate.node.task.requester.RESULT_WAIT_S", 0)
    async with open_world(tmp_path, **EXECUTORS) as world:
        corrupt(world)
        layers = world.layers["requester"]
        params = {**submission(tmp_path), "manifest": {}, "spot_check_ratio": 1}
        with monkeypatch.context() as crash:
            crash.setattr(TaskRunner, "run_again", hang)
            async with recovered_commands(layers) as tasks:
                ids = await tasks.submit(params, ignore_progress)
                await checking.wait()
        async with recovered_commands(layers) as tasks:
            result = await tasks.result(ids, ignore_progress)

        assert result["task"]["output_preview"] == "0 2 9\n"
        assert result["spot_check"]["verdict"] == "confirmed"
        assert list(await paid_by(world)) == [SECOND]


@pytest.mark.slow
async def test_verdict_survives_a_crash_before_the_report_is_saved(tmp_path):
    async with open_world(tmp_path) as world:
        layers = world.layers["requester"]
        crash = layers.archive.save = CrashAfter(layers.archive, "save")
        async with recovered_commands(layers) as tasks:
            params = {**submission(tmp_path), "spot_check_ratio": 1}
            ids = await tasks.submit(params, ignore_progress)
            await crash.dead.wait()
        async with recovered_commands(layers) as tasks:
            result = await tasks.result(ids, ignore_progress)

    assert result["spot_check"]["verdict"] == "confirmed"


async def test_task_list_selects_the_unchecked_results_of_a_suspect(tmp_path):
    (tmp_path / "module").write_bytes(sha256_module())
    params = {"module_path": str(tmp_path / "module"), "members": 2}
    async with (
        open_world(tmp_path, **EXECUTORS) as world,
        trio.open_nursery() as nursery,
    ):
        tasks = TaskCommands(world.layers["requester"], nursery)
        await tasks.run({**params, "spot_check_ratio": 1}, ignore_progress)
        corrupt(world)
        unchecked = await tasks.run({**params, "spot_check_ratio": 0}, ignore_progress)
        await tasks.run({**params, "spot_check_ratio": 1}, ignore_progress)

        listed = await tasks.list_newest({"suspect": True}, ignore_progress)

    assert [task["task_id"] for task in listed["tasks"]] == [unchecked["task"]["id"]]
