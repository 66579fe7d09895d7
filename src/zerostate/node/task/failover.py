"""Reassignment of a task whose executor disconnected, timed out, crashed or was contradicted."""

from dataclasses import replace

import trio

from zerostate.errors import (
    ExecutionError,
    PeerLostError,
    SpotCheckError,
    TaskDeadlineError,
    TaskInterruptedError,
    ZeroStateError,
)
from zerostate.node.task.assignment import Assignments
from zerostate.node.task.assignment_state import AcceptedTask
from zerostate.node.task.executor_selection import ExecutorSelector, Task


async def find_another(
    selector: ExecutorSelector,
    assignments: Assignments,
    task: Task,
    failed: AcceptedTask,
    cause: ZeroStateError,
    *,
    delay_s: float = 0.0,
) -> AcceptedTask:
    """Requeue a task at the head of the queue after `delay_s`, and return its executor.

    Unless it failed a spot check, the original executor keeps the task if it reports
    back before another one accepts. After that, its result is rejected and not paid.

    Raises:
        ZeroStateError: No replacement was found. The message includes `cause`.
    """
    executor = failed.assignment.executor
    # Exclude the creator and the failed executor.
    members = 1 if failed.guild is None else max(1, len(failed.guild.members) - 2)
    failed_on = task.submission.failed_on
    if failed.assignment.has_failed:
        failed_on = failed_on | {executor}
    submission = replace(
        task.submission, members=members, waits_for_absent=True, failed_on=failed_on
    )
    retry = replace(task, submission=submission)
    assignment = assignments.allow_late_result(failed.assignment)
    if isinstance(cause, SpotCheckError):
        assignments.stop_expecting(assignment)
    replacement: AcceptedTask | None = None
    failure: ZeroStateError | None = None
    try:
        await task.progress(*_stage(cause, executor))
        async with trio.open_nursery() as nursery:

            async def wait_for_return() -> None:
                await assignment.returned.wait()
                nursery.cancel_scope.cancel()

            nursery.start_soon(wait_for_return)
            await trio.sleep(delay_s)
            try:
                replacement = await selector.find(retry, is_first=True)
            except ZeroStateError as exc:
                failure = exc
            nursery.cancel_scope.cancel()
    except BaseException:
        assignments.release(task.report.task_id, assignment.expected.guild_id)
        raise
    finally:
        assignments.stop_expecting(assignment)
    if assignment.returned.is_set():
        task.report.executor = executor
        await task.progress("task.returned", f"{executor} reconnected with the task")
        return AcceptedTask(failed.guild, assignment)
    if replacement is not None:
        if replacement.assignment.executor != executor:
            task.report.moves.append((executor, replacement.assignment.executor))
        return replacement
    is_specific = isinstance(
        cause, SpotCheckError | TaskDeadlineError | TaskInterruptedError
    )
    kind = type(cause) if is_specific else PeerLostError
    raise kind(f"{cause}, and no other executor accepted it: {failure}")


def _stage(cause: ZeroStateError, executor: str) -> tuple[str, str]:
    if isinstance(cause, SpotCheckError):
        return "task.rejected", f"{cause}; searching for another executor"
    if isinstance(cause, TaskDeadlineError):
        return "task.lost", f"{executor} timed out; task requeued"
    if isinstance(cause, TaskInterruptedError | ExecutionError):
        return "task.lost", f"{cause}; task requeued"
    return "task.lost", f"{executor} disconnected; searching for another executor"
