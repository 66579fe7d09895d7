"""An executor's record of its finished tasks."""

import pytest

from kit.node.executor_world import manifest, open_executor
from zerostate.cli.task.text import list_lines
from zerostate.errors import StoreUnavailableError, TrapError
from zerostate.ids import new_task_id
from zerostate.node import messages_pb2 as pb
from zerostate.node.task.executing import DURATION_BOUNDS_S


async def test_finished_tasks_are_listed_and_counted_by_outcome(autojump_clock):
    async with open_executor() as harness:
        harness.runner.takes_s = 2
        await harness.send(manifest=manifest())
        harness.runner.failure = TrapError("unreachable")
        await harness.send(task_id=new_task_id())
        executing = harness.executor.executing

    lines = list(list_lines({"tasks": [], "executed": list(executing.finished)}))
    assert lines[0] == "Finished for other peers:"
    assert [line.split()[1:4] for line in lines[2:]] == [
        ["trap", "-", "2"],
        ["ok", "task", "2"],
    ]
    assert executing.durations.keys() == {"ok", "trap"}
    assert executing.durations["ok"].counts[DURATION_BOUNDS_S.index(5.0)] == 1
    assert executing.durations["ok"].sum == pytest.approx(2)


async def test_task_that_its_requester_stops_is_recorded_as_cancelled(autojump_clock):
    async with open_executor() as harness:
        harness.runner.takes_s = 1000
        await harness.send()
        body = pb.TaskCancel(task_id=harness.task_id).SerializeToString()
        await harness.requester.node.request(harness.peers.peer_id, "task_cancel", body)
        await harness.offer()

        assert harness.executor.executing.durations.keys() == {"cancelled"}


async def test_result_that_cannot_be_stored_is_not_recorded_as_ok(autojump_clock):
    async def fail(_result):
        raise StoreUnavailableError("I/O error")

    async with open_executor() as harness:
        harness.outbox.save = fail
        await harness.send()

        assert harness.executor.executing.durations.keys() == {"store_unavailable"}
