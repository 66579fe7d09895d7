"""Requeueing of pending tasks after a restart."""

from dataclasses import replace
from types import SimpleNamespace

import trio.testing

from kit.node.begun_tasks import BEGUN
from zerostate.ids import new_task_id
from zerostate.node.control.recovery import Resumption
from zerostate.node.storage.pending_tasks import BegunTasks
from zerostate.p2p.background import Upkeep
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
    begun, queue = BegunTasks(tmp_path), Queue()
    clock = FakeClock()
    ids = [new_task_id() for _ in range(5)]
    for age_ns, task_id in enumerate(ids):
        since_unix_ns = clock.wall_ns() - age_ns
        await begun.keep(task_id, replace(BEGUN, since_unix_ns=since_unix_ns))

    layers = SimpleNamespace(begun=BegunTasks(tmp_path), clock=clock, upkeep=Upkeep())
    recovery = Resumption(layers, queue)
    await recovery.take_up()
    await recovery.run()

    assert queue.line == ids[::-1]
