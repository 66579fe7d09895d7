"""Summary of a job from its requester's spans: inputs, executors, stragglers and cost."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from statistics import median_low
from typing import Final, Literal

from zerostate.semconv import attributes as attr
from zerostate.semconv import spans
from zerostate.stack.otlp import AnyValue, StatusCode
from zerostate.stack.store import StoredSpan
from zerostate.trace_analysis.span_state import STATE_ATTRIBUTE, SpanState
from zerostate.units import NS_PER_S

STRAGGLER_RATIO: Final = 3
"""Multiple of the median run time above which a task is a straggler."""

MIN_STRAGGLER_EXCESS_NS: Final = NS_PER_S
"""Minimum excess over the median; less is scheduling noise."""

MIN_COMPLETED: Final = 3
"""Number of completed executions below which the median is not a usable baseline."""

IDLE_TIMEOUT_NS: Final = 60 * NS_PER_S
"""Inactivity after which a job without a ``job.run`` span is considered interrupted."""

State = Literal["running", "unfinished", "cancelled", "failed", "completed"]


@dataclass(frozen=True, slots=True)
class JobSpan:
    """A ``job.run``, ``task.run`` or ``task.result`` span."""

    name: str
    trace_id: bytes
    start_ns: int
    duration_ns: int
    state: State
    attributes: Mapping[str, AnyValue]
    error_message: str
    requester: Mapping[str, str]

    @classmethod
    def of(cls, row: StoredSpan) -> "JobSpan":
        span, attributes = row.span, dict(row.span.attributes)
        state: State = "completed"
        if attributes.get(STATE_ATTRIBUTE) == SpanState.ABANDONED:
            state = "unfinished"
        elif STATE_ATTRIBUTE in attributes:
            state = "running"
        elif attributes.get(attr.CANCELLED) in (True, "true"):
            state = "cancelled"
        elif span.status.code == StatusCode.ERROR:
            state = "failed"
        peer_id = dict(row.origin.resource.attributes).get(attr.PEER_ID, "")
        return cls(
            span.name,
            span.trace_id,
            span.start_ns,
            span.duration_ns,
            state,
            attributes,
            span.status.message,
            {"peerId": str(peer_id), "service": row.origin.service_name},
        )

    @property
    def end_ns(self) -> int:
        return self.start_ns + self.duration_ns

    def text(self, key: str) -> str:
        return str(self.attributes.get(key) or "")

    def count(self, key: str) -> int | None:
        # ClickHouse may return an attribute as a string.
        text = str(self.attributes.get(key))
        return int(text) if text.isdecimal() and len(text) < 20 else None  # noqa: PLR2004  # digits of an int64


@dataclass(slots=True)
class _Task:
    run: JobSpan
    """The latest ``task.run``; a restart of the node adds one with the same task id."""
    start_ns: int
    executions: list[JobSpan] = field(default_factory=list)
    """A ``task.result`` span for each executor that accepted the task."""
    is_retried: bool = False

    @property
    def state(self) -> str:
        if self.is_retried and self.run.state != "completed":
            return "retried"
        has_result = self.executions and self.executions[-1].state == "completed"
        if self.run.state == "failed" and has_result and self.price:
            return "unpaid"
        is_queued = self.run.state == "running" and not self.executions
        return "queued" if is_queued else self.run.state

    @property
    def executor(self) -> str:
        last = self.executions[-1].text(attr.PEER_ID) if self.executions else ""
        return last or self.run.text(attr.TASK_EXECUTOR)

    @property
    def price(self) -> int:
        return self.run.count(attr.TASK_PRICE) or 0


def job_summaries(runs: Iterable[JobSpan]) -> list[dict[str, object]]:
    """Return a list entry for each job of the ``job.run`` spans, newest first."""
    jobs: defaultdict[tuple[bytes, str], list[JobSpan]] = defaultdict(list)
    for run in sorted(runs, key=lambda run: run.start_ns):
        jobs[run.trace_id, run.text(attr.JOB_ID)].append(run)
    newest = sorted(jobs.values(), key=lambda job: -job[-1].start_ns)
    return [_summary(job) for job in newest]


def _summary(runs: Sequence[JobSpan]) -> dict[str, object]:
    """Summarise a job by its last run, whose totals include the earlier runs."""
    last = runs[-1]
    inputs, completed = last.count(attr.JOB_INPUTS), last.count(attr.JOB_COMPLETED)
    state = last.state
    if state == "completed" and (completed is None or completed < (inputs or 0)):
        state = "failed" if last.count(attr.JOB_FAILED) else "cancelled"
    return {
        "traceId": last.trace_id.hex(),
        "jobId": last.text(attr.JOB_ID),
        "name": last.text(attr.JOB_NAME),
        "state": state,
        "requester": last.requester,
        "runs": len(runs),
        "startTimeUnixNano": str(runs[0].start_ns),
        "durationNano": str(sum(run.duration_ns for run in runs)),
        "inputs": inputs,
        "completed": completed,
        "failed": last.count(attr.JOB_FAILED),
        "cost": _amount(last.count(attr.JOB_COST)),
        "budget": _amount(last.count(attr.JOB_BUDGET)),
    }


def job_details(
    rows: Iterable[JobSpan], job_id: str | None, now_ns: int
) -> dict[str, object] | None:
    """Return the tasks and executors of a job, by default the trace's first, or None.

    The totals of a finished job are those that its client reported. Until then they are
    computed from the tasks.
    """
    ordered = sorted(rows, key=lambda span: span.start_ns)
    job_ids = (span.text(attr.JOB_ID) for span in ordered)
    job_id = job_id or next(filter(None, job_ids), None)
    own = [span for span in ordered if span.text(attr.JOB_ID) == job_id]
    if not own:
        return None
    runs = [span for span in own if span.name == spans.JOB_RUN.name]
    tasks = _tasks(own, ordered)
    start_ns, end_ns = own[0].start_ns, max(span.end_ns for span in own)
    summary = _summary(runs) if runs else _without_runs(own, end_ns, now_ns)
    states = Counter(task.state for task in tasks if not task.is_retried)
    checks_cost = sum(task.run.count(attr.RERUN_COST) or 0 for task in tasks)
    cost = str(sum(task.price for task in tasks) + checks_cost)
    if summary["completed"] is None:
        completed = states["completed"] + states["unpaid"]
        summary |= {"completed": completed, "failed": states["failed"]}
    executions = [execution for task in tasks for execution in task.executions]
    median_ns = _median_ns(executions, MIN_COMPLETED)
    limit_ns = None
    if median_ns is not None:
        limit_ns = max(median_ns * STRAGGLER_RATIO, median_ns + MIN_STRAGGLER_EXCESS_NS)
    return {
        **summary,
        "cost": summary["cost"] or cost,
        "tasksCost": cost,
        "checksCost": str(checks_cost),
        "running": states["running"],
        "queued": states["queued"],
        "retried": sum(task.state == "retried" for task in tasks),
        "startTimeUnixNano": str(start_ns),
        "extentNano": end_ns - start_ns,
        "medianNano": median_ns,
        "stragglerNano": limit_ns,
        "executors": _executors(tasks, limit_ns),
        "tasks": [_task_entry(task, start_ns, limit_ns) for task in tasks],
    }


def _without_runs(
    tasks: Sequence[JobSpan], end_ns: int, now_ns: int
) -> dict[str, object]:
    """Summarise a job whose ``job.run`` has been neither exported nor reported."""
    return _summary(tasks[:1]) | {
        "name": tasks[0].text(attr.MANIFEST_NAME),
        "state": "running" if now_ns - end_ns < IDLE_TIMEOUT_NS else "unfinished",
        "durationNano": str(end_ns - tasks[0].start_ns),
    }


def _tasks(own: Iterable[JobSpan], ordered: Iterable[JobSpan]) -> list[_Task]:
    tasks: dict[str, _Task] = {}
    for span in own:
        if span.name == spans.TASK_RUN.name:
            task_id = span.text(attr.TASK_ID)
            tasks.setdefault(task_id, _Task(span, span.start_ns)).run = span
    for span in ordered:
        task = tasks.get(span.text(attr.TASK_ID))
        if task and span.name == spans.TASK_RESULT.name:
            task.executions.append(span)
    _mark_retries(tasks.values())
    return list(tasks.values())


def _mark_retries(tasks: Iterable[_Task]) -> None:
    """Mark one task as retried for each task with its label and the next attempt number.

    Labels need not be unique: the Python client's inputs may repeat, or have no name.
    """
    attempts: defaultdict[tuple[str, int], list[_Task]] = defaultdict(list)
    for task in tasks:
        number = task.run.count(attr.TASK_ATTEMPT) or 1
        attempts[task.run.text(attr.TASK_LABEL), number].append(task)
    for earlier, later in pairwise(sorted(attempts)):
        if earlier[0] == later[0]:
            candidates = sorted(attempts[earlier], key=_retry_order)
            for task in candidates[: len(attempts[later])]:
                task.is_retried = True


def _retry_order(task: _Task) -> int:
    return ("unfinished", "failed", "cancelled", "running", "completed").index(
        task.run.state
    )


def _executors(tasks: Iterable[_Task], limit_ns: int | None) -> list[dict[str, object]]:
    executions: defaultdict[str, list[JobSpan]] = defaultdict(list)
    costs = Counter[str]()
    for task in tasks:
        if task.executor:
            costs[task.executor] += task.price
        for execution in task.executions:
            executions[execution.text(attr.PEER_ID)].append(execution)
    entries: list[dict[str, object]] = []
    for peer_id in sorted(executions.keys() | costs.keys()):
        own = executions[peer_id]
        states = Counter(execution.state for execution in own)
        entries.append(
            {
                "peerId": peer_id,
                "completed": states["completed"],
                "failed": states["failed"],
                "running": states["running"],
                "stragglers": sum(_is_straggler(span, limit_ns) for span in own),
                "medianNano": _median_ns(own, 1),
                "cost": str(costs[peer_id]),
            }
        )
    return entries


def _task_entry(task: _Task, origin_ns: int, limit_ns: int | None) -> dict[str, object]:
    run = task.run
    accepted_ns = task.executions[0].start_ns if task.executions else run.end_ns
    error = {"type": run.text(attr.ERROR_TYPE), "message": run.error_message}
    return {
        "taskId": run.text(attr.TASK_ID),
        "label": run.text(attr.TASK_LABEL),
        "attempt": run.count(attr.TASK_ATTEMPT) or 1,
        "state": task.state,
        "error": error if run.state == "failed" else None,
        "executor": task.executor or None,
        "price": _amount(run.count(attr.TASK_PRICE)),
        "waitNano": max(0, accepted_ns - task.start_ns),
        "runNano": sum(span.duration_ns for span in task.executions) or None,
        "isStraggler": any(_is_straggler(span, limit_ns) for span in task.executions),
        "executions": [
            {
                "executor": span.text(attr.PEER_ID),
                "state": span.state,
                "offsetNano": span.start_ns - origin_ns,
                "durationNano": span.duration_ns,
                "isStraggler": _is_straggler(span, limit_ns),
            }
            for span in task.executions
        ],
    }


def _is_straggler(execution: JobSpan, limit_ns: int | None) -> bool:
    return limit_ns is not None and execution.duration_ns > limit_ns


def _median_ns(executions: Iterable[JobSpan], min_count: int) -> int | None:
    times_ns = [span.duration_ns for span in executions if span.state == "completed"]
    return median_low(times_ns) if len(times_ns) >= min_count else None


def _amount(amount: int | None) -> str | None:
    """Return an amount as a string, because JavaScript loses precision above 2^53."""
    return None if amount is None else str(amount)
