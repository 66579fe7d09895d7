"""The outputs of a job that a spot check confirmed, and those that may be wrong."""

from collections.abc import Container, Iterable, Sequence

from zerostate.errors import SpotCheckError
from zerostate.semconv import attributes as attr
from zerostate.stack.task_network.job_spans import JobSpan, JobTask


def checked_tasks(tasks: Iterable[JobTask], rows: Iterable[JobSpan]) -> set[int]:
    """Return the `id` of each task whose output a spot check has confirmed."""
    # Only the requester's spans count, or an executor could confirm its own result.
    confirmed = {
        (row.text(attr.TASK_ID), row.requester["peerId"])
        for row in rows
        if row.text(attr.RERUN_VERDICT) == "confirmed"
    }
    return {
        id(task)
        for task in tasks
        if (task.run.text(attr.TASK_ID), task.run.requester["peerId"]) in confirmed
        and task.has_output
    }


def suspect_tasks(
    tasks: Sequence[JobTask], runs: Sequence[JobSpan], checked: Container[int]
) -> set[int]:
    """Return the `id` of each task whose output is unchecked, and whose executor failed a check.

    The client names the executors that were exposed outside the job's trace.
    """
    executors = {peer for run in runs for peer in run.text(attr.JOB_SUSPECTS).split()}
    executors.update(
        execution.executor
        for task in tasks
        for execution in task.executions
        if execution.span.text(attr.ERROR_TYPE) == SpotCheckError.code
    )
    return {
        id(task)
        for task in tasks
        if task.executor in executors and task.has_output and id(task) not in checked
    }
