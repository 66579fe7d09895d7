"""Requeueing of pending tasks after a restart."""

from dataclasses import replace
from types import SimpleNamespace

import trio.testing

from kit.node.pending_tasks import PENDING
from zerostate.ids import new_task_id
from zerostate.node.control.recovery import TaskRecovery
from zerostate.node.storage.pending_tasks import PendingTaskStore
from zerostate.p2p.background import Supervisor
from zerostate.testing import FakeClock


class Queue:
    """Fake task commands that record the order in which tasks are requeued."""

    def __init__(self):
        self.line = []

    async def resume(self, _task_id, _begun):
        return True

    async def run_again(self, task_id, _begun):
        await trio.testing.wait_all_tasks_blocked()
        self.line.append(task_id)


async def test_unassigned_tasks_are_requeued_in_submission_order(tmp_path):
    pending, queue = PendingTaskStore(tmp_path), Queue()
    clock = FakeClock()
    ids = [new_task_id() for _ in range(5)]
    for age_ns, task_id in enumerate(ids):
        since_unix_ns = clock.wall_ns() - age_ns
        await pending.save(task_id, replace(PENDING, since_unix_ns=since_unix_ns))

    layers = SimpleNamespace(
        pending=PendingTaskStore(tmp_path),
        clock=clock,
        upkeep=Supervisor(),
        requester=SimpleNamespace(late=SimpleNamespace()),
    )
    recovery = TaskRecovery(layers, queue)
    await recovery.restore()
    await recovery.run()

    assert queue.line == ids[::-1]
