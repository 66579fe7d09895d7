"""The outputs of a job that may be wrong, because their executor failed a spot check."""

from collections.abc import Iterable, Sequence

from zerostate.errors import SpotCheckError
from zerostate.semconv import attributes as attr
from zerostate.stack.task_network.job_spans import JobSpan, JobTask


def suspect_tasks(
    tasks: Sequence[JobTask], runs: Sequence[JobSpan], rows: Iterable[JobSpan]
) -> set[int]:
    """Return the `id` of each task whose output is unchecked and from such an executor.

    The client names the executors that were exposed outside the job's trace.
    """
    executors = {peer for run in runs for peer in run.text(attr.JOB_SUSPECTS).split()}
    executors.update(
        execution.executor
        for task in tasks
        for execution in task.executions
        if execution.span.text(attr.ERROR_TYPE) == SpotCheckError.code
    )
    confirmed = {
        row.text(attr.TASK_ID)
        for row in rows
        # An executor could return a span that confirms its own result.
        if row.text(attr.RERUN_VERDICT) == "confirmed"
        and row.requester["peerId"] not in executors
    }
    return {
        id(task)
        for task in tasks
        if task.executor in executors
        and task.state in {"completed", "unpaid"}
        and not task.is_superseded
        and task.run.text(attr.TASK_ID) not in confirmed
    }
