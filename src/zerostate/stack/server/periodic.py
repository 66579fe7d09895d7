"""The runner of the stack's periodic work, which isolates failures and records each run."""

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Final, final

from zerostate.errors import ZeroStateError

_log: Final = logging.getLogger(__name__)


@dataclass(slots=True, eq=False)
class PeriodicTask:
    """The record of a task's runs.

    Attributes:
        success_s: The Unix time at which the last successful run ended, or the task began.
        duration_s: The duration of the last run.
        problem: Why the last run failed, or an empty string.
    """

    name: str
    success_s: float
    duration_s: float = 0
    runs: int = 0
    failures: int = 0
    problem: str = ""


@final
class PeriodicRunner:
    """Runs each task independently, so that a slow or failing one delays no other."""

    def __init__(self) -> None:
        self.tasks: Final[list[PeriodicTask]] = []

    async def repeat(
        self,
        name: str,
        work: Callable[[], Awaitable[float | None]],
        interval_s: float,
        *,
        delay_s: float = 0,
        wakeup: asyncio.Event | None = None,
        is_finished: Callable[[], bool] = lambda: False,
    ) -> None:
        """Run `work` after `delay_s`, and again `interval_s` after each run, until cancelled.

        `work` may return the time until its next run, and `wakeup` ends the wait early.
        It returns instead of starting a run if `is_finished` is true.
        """
        task = PeriodicTask(name, success_s=time.time())
        self.tasks.append(task)
        try:
            if delay_s:
                await _wait(delay_s, wakeup)
            while not is_finished():
                next_s = await _attempt(task, work)
                await _wait(interval_s if next_s is None else next_s, wakeup)
        finally:
            self.tasks.remove(task)


PERIODIC: Final = PeriodicRunner()
"""The runner of this process, which runs one stack."""


async def _attempt(
    task: PeriodicTask, work: Callable[[], Awaitable[float | None]]
) -> float | None:
    started_s, next_s, problem = time.monotonic(), None, ""
    try:
        next_s = await work()
    except Exception as error:  # noqa: BLE001  # task entry point: a bug must not stop the stack
        problem = str(error) or repr(error)
        task.failures += 1
        if problem != task.problem:
            is_bug = not isinstance(error, ZeroStateError)
            _log.error("task %s failed: %s", task.name, problem, exc_info=is_bug)
    else:
        task.success_s = time.time()
        if task.problem:
            _log.warning("task %s has recovered", task.name)
    task.runs += 1
    task.duration_s, task.problem = time.monotonic() - started_s, problem
    return next_s


async def _wait(length_s: float, wakeup: asyncio.Event | None) -> None:
    if wakeup is None:
        await asyncio.sleep(length_s)
        return
    try:
        async with asyncio.timeout(length_s):
            await wakeup.wait()
    except TimeoutError:
        return
    wakeup.clear()
