"""Recovery of tasks that were pending when the node stopped."""

import logging
from contextlib import suppress
from functools import partial
from typing import Final, final

import trio

from zerostate.errors import StoreError, TaskInterruptedError
from zerostate.ids import PeerId, TaskId
from zerostate.node.control.tasks import TaskCommands
from zerostate.node.layers import Layers
from zerostate.node.storage.earnings import MAX_AGE_S
from zerostate.node.storage.pending_tasks import ExpectedTask, PendingTask
from zerostate.node.task.cancellation import cancel_task
from zerostate.node.task.check_records import load_checks
from zerostate.node.task.proof import manifest_of
from zerostate.node.task.report import TaskReport
from zerostate.node.task.requester import RESULT_WAIT_S
from zerostate.node.task.transfer import try_connect
from zerostate.units import NS_PER_S

MAX_CONCURRENT: Final = 8
"""Maximum number of concurrent executor lookups."""

_logger: Final = logging.getLogger("zerostate.node")


@final
class TaskRecovery:
    """Resolves the outcome of each pending task, or fails the task as interrupted."""

    def __init__(self, layers: Layers, tasks: TaskCommands) -> None:
        self._layers: Final = layers
        self._tasks: Final = tasks
        self._unresolved: Final[dict[TaskId, PendingTask]] = {}
        self._limiter: Final = trio.CapacityLimiter(MAX_CONCURRENT)

    async def restore(self) -> None:
        """Restore the records of tasks that were pending before the restart."""
        since_ns = self._layers.clock.wall_ns() - round(MAX_AGE_S * NS_PER_S)
        for task_id, pending in self._layers.pending.all().items():
            is_result_expected = await self._tasks.resume(task_id, pending)
            if is_result_expected and pending.since_unix_ns >= since_ns:
                self._unresolved[task_id] = pending
            else:
                await self._layers.pending.end(task_id)
        self._layers.requester.late.on_probe = self._stop_if_failed

    async def _stop_if_failed(self, task_id: TaskId, executor: PeerId) -> None:
        """Free the worker of an executor that was absent when its task failed.

        Rejecting the probe would also reject a finished result, which is still paid.
        """
        if await self._tasks.has_ended(task_id, 0):
            await cancel_task(self._layers.peers, task_id, executor)

    async def run(self) -> None:
        """Resolve all restored tasks, then return.

        Unassigned tasks are requeued in their original order.
        """
        async with trio.open_nursery() as nursery:
            for task_id, pending in self._unresolved.items():
                if pending.expected is None:
                    await self._tasks.run_again(task_id, pending)
                else:
                    resume = partial(self._resume, task_id, pending.expected, pending)
                    nursery.start_soon(self._layers.upkeep.run, task_id, resume)

    async def _resume(
        self, task_id: TaskId, expected: ExpectedTask, pending: PendingTask
    ) -> None:
        late, store = self._layers.requester.late, self._layers.pending
        async with self._limiter:
            try:
                if await late.find(task_id):
                    return
            except StoreError as exc:
                _logger.warning("cannot read the stored result of %s: %s", task_id, exc)
            is_resumable = store.has_submission(task_id)
            if is_resumable and await self._tasks.has_ended(task_id, 0):
                await store.drop_submission(task_id)
            elif is_resumable:
                await self._tasks.run_again(task_id, pending)
            await try_connect(self._layers.peers, expected.executor)
        if is_resumable:
            return
        manifest = manifest_of(expected)
        until_s = trio.current_time() + manifest.limits.wall_s + RESULT_WAIT_S
        while not await self._tasks.has_ended(task_id, RESULT_WAIT_S):
            if not late.is_running(task_id) or trio.current_time() >= until_s:
                await self._interrupt(expected, pending)
                return

    async def _interrupt(self, expected: ExpectedTask, pending: PendingTask) -> None:
        report = TaskReport(
            expected.task_id,
            pending.trace_id,
            executor=expected.executor,
            program=manifest_of(expected).name,
            is_outstanding=True,
        )
        late = "a late result will still be stored and paid"
        if pending.is_checked:
            late = "a late result cannot be spot-checked, and will not be paid"
        report.fail(
            TaskInterruptedError(
                f"the node stopped while {expected.executor} was running the task, and no result"
                f" has arrived since; {late}"
            )
        )
        with suppress(StoreError):
            await load_checks(self._layers.archive, report)
        await self._tasks.save(report)
