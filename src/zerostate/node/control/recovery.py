"""After a restart: what became of the tasks that had not ended."""

import logging
from functools import partial
from typing import Final, final

import trio

from zerostate.errors import StoreError, TaskInterruptedError
from zerostate.ids import TaskId
from zerostate.node.control.tasks import TaskCommands
from zerostate.node.layers import Layers
from zerostate.node.storage.earnings import MAX_AGE_S
from zerostate.node.storage.pending_tasks import Begun, ExpectedTask
from zerostate.node.task.proof import manifest_of
from zerostate.node.task.report import TaskReport
from zerostate.node.task.transfer import reach
from zerostate.units import NS_PER_S

ANSWER_S: Final = 30.0
"""How long an executor that is connected has for sending a result, in seconds; it looks
for results that were not taken every few seconds."""

MAX_CONCURRENT: Final = 8
"""Executors that are searched for at the same time."""

_logger: Final = logging.getLogger("zerostate.node")


@final
class Resumption:
    """Finds out what became of each task, and says so if it cannot be known."""

    def __init__(self, layers: Layers, tasks: TaskCommands) -> None:
        self._layers: Final = layers
        self._tasks: Final = tasks
        self._left: Final[dict[TaskId, Begun]] = {}
        self._limiter: Final = trio.CapacityLimiter(MAX_CONCURRENT)

    async def take_up(self) -> None:
        """Let all tasks that were begun before the start be known again."""
        since_ns = self._layers.clock.wall_ns() - round(MAX_AGE_S * NS_PER_S)
        for task_id, begun in self._layers.begun.all().items():
            may_come = await self._tasks.resume(task_id, begun)
            if may_come and begun.since_unix_ns >= since_ns:
                self._left[task_id] = begun
            else:
                await self._layers.begun.end(task_id)

    async def run(self) -> None:
        """Find out what became of each of them; then return.

        Those that no executor had are in the queue again, in their order.
        """
        async with trio.open_nursery() as nursery:
            for task_id, begun in self._left.items():
                if begun.asked is None:
                    await self._tasks.run_again(task_id, begun)
                else:
                    find_out = partial(self._resume, task_id, begun.asked, begun)
                    nursery.start_soon(self._layers.upkeep.run, task_id, find_out)

    async def _resume(self, task_id: TaskId, asked: ExpectedTask, begun: Begun) -> None:
        async with self._limiter:
            try:
                if await self._layers.requester.late.find(task_id):
                    return
            except StoreError as exc:
                _logger.warning("what was kept of %s: %s", task_id, exc)
            await reach(self._layers.peers, asked.executor)
        if await self._tasks.has_ended(task_id, ANSWER_S):
            return
        report = TaskReport(
            task_id,
            begun.trace_id,
            executor=asked.executor,
            program=manifest_of(asked).name,
            is_outstanding=True,
        )
        report.fail(
            TaskInterruptedError(
                f"the node ended while {asked.executor} had the task, and that has not"
                " sent a result since; if it does, it is kept and paid"
            )
        )
        await self._tasks.keep(report)
