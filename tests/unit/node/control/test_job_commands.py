"""The stages that ``job_submit`` reports while a task waits for an executor."""

from types import SimpleNamespace

import trio

from zerostate.ids import new_task_id
from zerostate.node.control.jobs import JobCommands
from zerostate.node.control.record import TaskRecord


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
