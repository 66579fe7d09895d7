"""The behaviour of ``job_submit`` while a task waits for an executor."""

from types import SimpleNamespace

import pytest
import trio

from kit.node.task_commands import TASK, open_commands
from kit.node.task_world import open_world
from kit.payment.parties import PAYEE, open_pair
from zerostate.errors import PeerLostError
from zerostate.execution.examples import sha256_module
from zerostate.ids import new_task_id
from zerostate.node.control.jobs import JobCommands
from zerostate.node.control.record import Stage, TaskRecord
from zerostate.node.control.server import CommandError
from zerostate.node.storage.archive import TaskArchive
from zerostate.node.task.assignment_state import COMPILING
from zerostate.node.tracing import NodeTracer
from zerostate.testing import SpanRecorder


async def test_submit_reports_each_new_reason_for_waiting(autojump_clock, tmp_path):
    reasons, reported = iter(["", "busy", "busy", "disk"]), []

    async def find(_task_id):
        return TaskRecord()

    async def progress(stage, _text, data):
        reported.append((stage, data.get("waiting")))
        if data.get("waiting") == "disk":
            scope.cancel()

    queue = SimpleNamespace(wait_reason=lambda _task_id: next(reasons, "disk"))
    layers = SimpleNamespace(requester=SimpleNamespace(queue=queue))
    commands = JobCommands(
        layers, SimpleNamespace(find=find, cancel_soon=[].append), None, None
    )
    params = {"task_id": new_task_id(), "job_id": "j", "module_path": str(tmp_path)}
    with trio.fail_after(10), trio.CancelScope() as scope:
        await commands.submit(params, progress)

    # Released clients take any other stage to mean that the wait is over.
    assert reported == [("task.submitted", why) for why in (None, "busy", "disk")]


@pytest.mark.parametrize("loss", ["task.lost", "task.rejected"])
async def test_submit_reports_a_requeued_task_until_it_is_accepted(tmp_path, loss):
    task, reported = TaskRecord(), []
    task.add_stage(Stage("task.accepted", "", None, 0))
    stages = [loss, "task.queued", "task.accepted"]

    async def find(_task_id):
        return task

    async def has_ended(_task_id, _wait_s):
        if stages:
            task.add_stage(Stage(stages.pop(0), "", None, 0))
        else:
            task.end({}, None)
        return task.result is not None

    async def progress(stage, text, data=None):
        assert stage != "task.now" or text == "compiling"
        reported.append((stage, (data or {}).get("waiting")))

    queue = SimpleNamespace(wait_reason=lambda _task_id: "busy")
    requester = SimpleNamespace(queue=queue, transfer=lambda _task_id: COMPILING)
    layers = SimpleNamespace(requester=requester)
    tasks = SimpleNamespace(find=find, has_ended=has_ended, remote_progress={}.get)
    params = {"task_id": new_task_id(), "job_id": "j", "module_path": str(tmp_path)}
    await JobCommands(layers, tasks, None, None).submit(params, progress)

    assert reported[2:4] == [("task.queued", "busy"), ("task.accepted", None)]


@pytest.mark.parametrize(
    ("is_accepted", "state"), [(False, "cancelled"), (True, "done")]
)
async def test_disconnect_cancels_only_a_task_without_executor(
    autojump_clock, is_accepted, state
):
    async with open_commands() as harness:
        task_id = await harness.submit()
        task = await harness.commands.find(task_id)
        if is_accepted:
            task.add_stage(Stage("task.accepted", "", None, 0))
        await submit_and_disconnect(harness, task_id)
        await task.wait_ended()

        assert task.state == state


async def test_shutdown_does_not_record_a_queued_task_as_cancelled(autojump_clock):
    with trio.CancelScope() as node:
        async with open_commands() as harness:
            await submit_and_disconnect(harness, await harness.submit(), node)

    assert not harness.archive.records


async def test_update_records_failed_inputs_without_failing_the_job():
    recorder = SpanRecorder()
    commands = JobCommands(None, None, NodeTracer(recorder.provider), str)

    async def progress(*_stage):
        await commands.update({"job_id": "j", "failed": 2}, None)
        request.cancel()

    with trio.CancelScope() as request:
        await commands.run({"job_id": "j", "name": "sum"}, progress)

    span = recorder.named("job.run")
    assert (span.attributes["job.failed"], span.status.is_ok) == (2, True)


async def test_is_paid_is_true_only_for_a_countersigned_task(tmp_path):
    async with open_world(tmp_path) as world:
        report = await world.run(sha256_module())
        commands = JobCommands(world.layers["requester"], None, None, None)

        for task_id, is_paid in ((report.task_id, True), (new_task_id(), False)):
            response = await commands.is_paid({"task_id": task_id}, None)
            assert response == {"is_paid": is_paid}


async def test_is_paid_needs_a_countersignature_after_the_receipt_is_evicted(tmp_path):
    async def lose_request():
        raise PeerLostError("disconnected")

    async with open_pair(tmp_path) as pair:
        layers = SimpleNamespace(
            archive=TaskArchive(tmp_path / "archive"),
            payments=SimpleNamespace(channels=pair.payer),
        )
        commands = JobCommands(layers, None, None, None)
        channel_id = await pair.payer.open_channel(PAYEE.peer_id, 1000)
        paid_id, receipt = pair.issue(3)
        await pair.payer.pay(channel_id, 3, task_id=paid_id, receipt=receipt)
        pair.network.before = lose_request
        lost_id, receipt = pair.issue(3)
        with pytest.raises(PeerLostError):
            await pair.payer.pay(channel_id, 3, task_id=lost_id, receipt=receipt)

        for task_id, is_paid in ((paid_id, True), (lost_id, False)):
            response = await commands.is_paid({"task_id": task_id}, None)
            assert response == {"is_paid": is_paid}


async def submit_and_disconnect(harness, task_id, node=None):
    """Follow an existing task, and cancel the request and `node`, if any, at its first stage."""

    async def progress(*_stage):
        if node is not None:
            node.cancel()
        request.cancel()
        await trio.lowlevel.checkpoint()

    commands = JobCommands(harness, harness.commands, None, None)
    with trio.CancelScope() as request:
        await commands.submit({**TASK, "task_id": task_id, "job_id": "j"}, progress)


async def test_failed_attempt_is_listed_as_retried_once_it_is_replaced(autojump_clock):
    async def begun_on(_task_id): ...

    async def ignore(*_arguments): ...

    first, second = new_task_id(), new_task_id()
    async with open_commands() as harness:
        harness.payments = SimpleNamespace(channels=SimpleNamespace(begun_on=begun_on))
        harness.requester.ending = ("worker_lost", "killed")
        commands = JobCommands(harness, harness.commands, None, None)
        for ids in ({"task_id": first}, {"task_id": second, "replaces": first}):
            with pytest.raises(CommandError):
                await commands.submit({**TASK, "job_id": "j", **ids}, ignore)
        harness.restart()
        tasks = (await harness.call("task_list"))["tasks"]

    states = {task["task_id"]: task["state"] for task in tasks}
    assert states == {first: "retried", second: "failed"}
