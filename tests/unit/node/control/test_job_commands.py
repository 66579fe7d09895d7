"""The stages that ``job_submit`` reports while a task waits for an executor."""

from types import SimpleNamespace

import pytest
import trio

from zerostate.ids import new_task_id
from zerostate.node.control.jobs import JobCommands
from zerostate.node.control.record import Stage, TaskRecord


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
    commands = JobCommands(layers, SimpleNamespace(find=find), None, None)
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

    async def progress(stage, _text, data=None):
        reported.append((stage, (data or {}).get("waiting")))

    queue = SimpleNamespace(wait_reason=lambda _task_id: "busy")
    layers = SimpleNamespace(requester=SimpleNamespace(queue=queue))
    tasks = SimpleNamespace(find=find, has_ended=has_ended, remote_progress={}.get)
    params = {"task_id": new_task_id(), "job_id": "j", "module_path": str(tmp_path)}
    await JobCommands(layers, tasks, None, None).submit(params, progress)

    assert reported[2:4] == [("task.queued", "busy"), ("task.accepted", None)]
