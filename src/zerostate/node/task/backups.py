"""Backup executions, so that a slow executor does not hold up the end of a job.

A backup is a second assignment of the same task id, which can be archived and paid only
once. `Assignment.claim` decides which of the two may deliver its result.
"""

import logging
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from dataclasses import dataclass, field, replace
from statistics import median
from typing import Final, final

import trio
from cachetools import FIFOCache

from zerostate.errors import TaskInterruptedError, ZeroStateError
from zerostate.ids import PeerId
from zerostate.node.progress import BufferedProgress
from zerostate.node.task.assignment_state import AcceptedTask
from zerostate.node.task.context import RequesterContext
from zerostate.node.task.executor_selection import ExecutorSelector, Task
from zerostate.node.task.results import ANNOUNCE_AFTER_S

MIN_DELAY_S: Final = ANNOUNCE_AFTER_S + 1.0
"""Run time before which a task has no backup, because its result may come unannounced."""

SLOWDOWN_RATIO: Final = 2
"""Multiple of an idle executor's median run time after which it receives a backup."""

POLL_INTERVAL_S: Final = 0.5

MAX_OFFERS: Final = 3
"""Maximum number of executors that are offered a backup of one execution, in turn."""

MAX_JOBS: Final = 64
MAX_RUN_TIMES: Final = 15
"""Numbers of jobs, and of each executor's latest tasks in them, whose run times are stored."""

Execute = Callable[[AcceptedTask, Task], Awaitable[None]]
"""Waits for the result of an accepted task, and pays for it."""

_RunTimes = dict[PeerId, deque[float]]

_logger: Final = logging.getLogger("zerostate.node")


@final
@dataclass(slots=True)
class _Race:
    task: Task
    original: AcceptedTask
    run_times_s: _RunTimes
    outcome: tuple[AcceptedTask, ZeroStateError | None] | None = None
    """That of the last execution to end without being overtaken."""
    original_ended: trio.Event = field(default_factory=trio.Event)


@final
class Backups:
    def __init__(
        self, parts: RequesterContext, selector: ExecutorSelector, execute: Execute
    ) -> None:
        self._parts: Final = parts
        self._selector: Final = selector
        self._execute: Final = execute
        self._jobs: Final = FIFOCache[tuple[str, str], _RunTimes](MAX_JOBS)

    async def run(
        self, accepted: AcceptedTask, task: Task
    ) -> tuple[AcceptedTask, ZeroStateError | None]:
        """Complete an accepted task; return the deciding execution and its failure, if any."""
        race, job = _Race(task, accepted, {}), task.submission.job
        if job is None:
            await self._contend(race, accepted)
        else:
            key = job.job_id, task.files.manifest.module_sha256
            race.run_times_s = self._jobs[key] = self._jobs.get(key, {})
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._back_up, race)
                await self._contend(race, accepted)
                race.original_ended.set()
        return race.outcome or (accepted, TaskInterruptedError("its backup was lost"))

    async def _contend(self, race: _Race, accepted: AcceptedTask) -> None:
        assignment, checks = accepted.assignment, self._parts.checks
        executor, started_s, failure = assignment.executor, trio.current_time(), None
        with (
            assignment.scope,
            self._selector.at_work(accepted, race.task),
            checks.using(executor) if checks else nullcontext(),
        ):
            try:
                await trio.lowlevel.checkpoint_if_cancelled()
                await self._execute(accepted, race.task)
            except ZeroStateError as exc:
                failure = exc
        if not assignment.scope.cancel_called:
            race.outcome = accepted, failure
        elif not assignment.is_backup:
            race.run_times_s.pop(executor, None)  # it is slower than they suggest
        if failure is None and assignment.claimed_s is not None:
            times_s = race.run_times_s.setdefault(executor, deque(maxlen=MAX_RUN_TIMES))
            times_s.append(max(0.0, assignment.claimed_s - started_s))

    async def _back_up(self, race: _Race) -> None:
        """Run one backup at a time, on workers that no queued task needs."""
        original, started_s = race.original.assignment, trio.current_time()
        offered: set[PeerId] = set()
        while len(offered) < MAX_OFFERS:
            due_s = max(started_s + MIN_DELAY_S, trio.current_time() + POLL_INTERVAL_S)
            with trio.move_on_at(due_s):
                await race.original_ended.wait()
            is_decided = original.claimed_s is not None or not original.is_contending
            if is_decided or race.original_ended.is_set():
                return
            faster = self._faster(race, trio.current_time() - started_s) - offered
            if faster and self._selector.queue.is_empty:
                await self._offer(race, faster, offered)

    def _faster(self, race: _Race, elapsed_s: float) -> set[PeerId]:
        """Return the eligible executors that usually need far less than `elapsed_s`."""
        task = race.task
        return {
            executor
            for executor, times_s in race.run_times_s.items()
            if SLOWDOWN_RATIO * median(times_s) < elapsed_s
        }.difference(
            [race.original.assignment.executor],
            task.submission.failed_on,
            task.ballot.excluded if task.ballot else (),
            self._parts.history.suspects(),
        )

    async def _offer(
        self, race: _Race, among: set[PeerId], offered: set[PeerId]
    ) -> None:
        task = race.task
        # The task's own report names the original executor until the backup wins.
        report = replace(task.report, executor=None)
        copy = replace(task, report=report, progress=BufferedProgress())
        try:
            backup = await self._selector.find_backup(copy, among)
        except ZeroStateError as exc:
            _logger.info("no backup for %s: %s", report.task_id, exc)
            backup = None
        if report.executor is not None:
            offered.add(report.executor)
        if backup is not None:
            _logger.info("%s runs a backup of %s", report.executor, report.task_id)
            await self._contend(race, backup)
