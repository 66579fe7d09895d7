"""The failed tasks of a job, grouped by cause."""

from collections import defaultdict
from collections.abc import Iterable

from zerostate.semconv import attributes as attr
from zerostate.stack.task_network.job_spans import JobTask
from zerostate.stack.task_network.schemas import TaskError
from zerostate.trace_analysis.error_groups.program_errors import (
    failure_key,
    message_lines,
)


def group_failures(
    tasks: Iterable[JobTask],
) -> tuple[list[TaskError], dict[int, int]]:
    """Return an example of each cause, most frequent first, and each failed task's cause.

    The second value maps the `id` of a task to an index into the first.
    """
    by_key: defaultdict[str, list[JobTask]] = defaultdict(list)
    for task in tasks:
        if task.state == "failed":
            code, label = (
                task.run.text(attr.ERROR_TYPE),
                task.first.text(attr.TASK_LABEL),
            )
            by_key[failure_key(code, label, _stderr(task))].append(task)
    groups = sorted(by_key.values(), key=len, reverse=True)
    examples: list[TaskError] = [
        {
            "type": first.run.text(attr.ERROR_TYPE),
            "message": first.run.error_message,
            "stderr": "\n".join(message_lines(_stderr(first))),
        }
        for first, *_ in groups
    ]
    return examples, {id(t): index for index, group in enumerate(groups) for t in group}


def _stderr(task: JobTask) -> str:
    return task.executions[-1].span.text(attr.STDERR) if task.executions else ""
