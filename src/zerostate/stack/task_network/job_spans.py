"""Reconstruction of a job's tasks and their executions from its spans."""

from bisect import bisect_left, insort
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Final

from zerostate.errors import (
    DeadlineError,
    ExecutorBusyError,
    NotReproducedError,
    OutOfFuelError,
    SpotCheckError,
    TaskInterruptedError,
    WorkerLostError,
)
from zerostate.semconv import attributes as attr
from zerostate.semconv import spans
from zerostate.stack.otlp import AnyValue, StatusCode
from zerostate.stack.store import StoredSpan
from zerostate.stack.task_network.job_time import Interval, split
from zerostate.stack.task_network.schemas import (
    JobTaskState,
    Peer,
    Phase,
    RunState,
    TaskMove,
)
from zerostate.trace_analysis.reading.span_state import STATE_ATTRIBUTE, SpanState


@dataclass(frozen=True, slots=True)
class JobSpan:
    """One of the spans from which a job is summarised."""

    name: str
    trace_id: bytes
    start_ns: int
    duration_ns: int
    state: RunState
    attributes: Mapping[str, AnyValue]
    error_message: str
    requester: Peer
    """The peer that recorded the span."""
    span_id: bytes = b""
    parent_span_id: bytes = b""

    @classmethod
    def of(cls, row: StoredSpan) -> "JobSpan":
        span, attributes = row.span, dict(row.span.attributes)
        state: RunState = "completed"
        is_interrupted = attributes.get(attr.ERROR_TYPE) == TaskInterruptedError.code
        if is_interrupted or attributes.get(STATE_ATTRIBUTE) == SpanState.ABANDONED:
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
            span.span_id,
            span.parent_span_id,
        )

    @property
    def end_ns(self) -> int:
        return self.start_ns + self.duration_ns

    def text(self, key: str) -> str:
        return str(self.attributes.get(key) or "")

    def count(self, key: str) -> int | None:
        return count_of(self.attributes.get(key))


def is_over_budget(attributes: Mapping[str, object]) -> bool:
    """Return whether a ``task.run`` ran out of fuel because its job's budget lowered the limit."""
    is_limited = attributes.get(attr.TASK_IS_BUDGET_LIMITED) in (True, "true")
    return is_limited and attributes.get(attr.ERROR_TYPE) == OutOfFuelError.code


def count_of(value: object) -> int | None:
    # ClickHouse may return an attribute as a string.
    text = str(value)
    return int(text) if text.isdecimal() and len(text) < 20 else None  # noqa: PLR2004  # digits of an int64


PHASES: Final[Mapping[str, Phase]] = {
    spans.TASK_RERUN.name: "checking",
    spans.EXECUTION_COMPILE.name: "compiling",
    spans.TASK_TRANSFER_INPUT.name: "transferring",
    spans.TASK_TRANSFER_OUTPUT.name: "transferring",
}
"""The spans that account for a part of an execution, in order of precedence."""

MAX_COMPILATIONS: Final = 64
"""Number of an executor's latest compilation spans that an execution is compared with."""

_EXECUTOR_FAULTS: Final = frozenset(
    {
        ExecutorBusyError.code,
        NotReproducedError.code,
        SpotCheckError.code,
        WorkerLostError.code,
    }
)
"""Failures that have a receipt, but were not caused by the program."""

_RETRIED_LIMITS: Final = frozenset({DeadlineError.code, OutOfFuelError.code})
"""Failures of the program after which a client may retry with more fuel, or elsewhere."""

PAYMENT_NAMES: Final = (
    spans.PAYMENT_FLOW.name,
    spans.PAYMENT_TRANSACTION.name,
    spans.PAYMENT_VERIFY.name,
)
"""The spans whose success shows a task as paid. After a lost response, the payee or the
next task completes the payment, long before the task has another ``payment.flow``."""


@dataclass(slots=True)
class Execution:
    span: JobSpan
    """The ``task.result`` span."""
    intervals: list[Interval]
    is_resumed: bool
    """Whether the span covers only the end of an execution, after an interruption."""

    @property
    def executor(self) -> str:
        return self.span.text(attr.PEER_ID)

    @property
    def state(self) -> RunState:
        """The outcome for the executor, which has completed a program that failed."""
        span = self.span
        is_programs = span.text(attr.RECEIPT_SHA256) and (
            span.text(attr.ERROR_TYPE) not in _EXECUTOR_FAULTS
        )
        return "completed" if span.state == "failed" and is_programs else span.state

    @property
    def decided_ns(self) -> int:
        """The sort key that puts the winner last if a backup overlaps an execution."""
        has_outcome = self.span.state in {"completed", "failed"}
        return self.span.end_ns if has_outcome else self.span.start_ns

    @property
    def run_ns(self) -> int:
        return (
            self.span.duration_ns - self.time_ns("compiling") - self.time_ns("checking")
        )

    def time_ns(self, phase: Phase) -> int:
        return sum(
            i.end_ns - i.start_ns for i in self.intervals if i.activity[0] == phase
        )


@dataclass(slots=True)
class JobTask:
    first: JobSpan
    """The first ``task.run``, which has the task's place in the job."""
    runs: list[JobSpan] = field(default_factory=list)
    """A restart of the node, or a late result, adds a ``task.run`` with the same task id."""
    executions: list[Execution] = field(default_factory=list)
    payments: list[JobSpan] = field(default_factory=list)
    is_superseded: bool = False
    failure_state: JobTaskState = "failed"
    """The state of the task if it has failed and has no later attempt."""

    @property
    def run(self) -> JobSpan:
        return self.runs[-1]

    @property
    def state(self) -> JobTaskState:
        run = self.run
        has_result = self.executions and self.executions[-1].span.state == "completed"
        if has_result and self.price:
            return "unpaid" if self.unpaid else "completed"
        if run.state == "failed":
            if self.is_superseded:
                return "retried"
            return (
                "over_budget" if is_over_budget(run.attributes) else self.failure_state
            )
        is_queued = run.state == "running" and (
            not self.executions or self.executions[-1].state == "failed"
        )
        if any(execution.state == "running" for execution in self.executions):
            is_queued = False  # only its backup has failed
        return "queued" if is_queued else run.state

    @property
    def unpaid(self) -> int:
        """The price, unless the executor has countersigned its payment."""
        # A late result has no job id, and is paid after its span has ended.
        has_paid_itself = self.run.state == "completed" and self.run.text(attr.JOB_ID)
        if has_paid_itself or any(span.state == "completed" for span in self.payments):
            return 0
        return self.price

    @property
    def moves(self) -> list[TaskMove]:
        """The reassignments to another executor; a backup, which overlaps, is not one."""
        moves: list[TaskMove] = []
        ordered = sorted(self.executions, key=lambda each: each.span.start_ns)
        for index, execution in enumerate(ordered[1:], 1):
            last = max(ordered[:index], key=lambda each: each.span.end_ns)
            is_over = last.span.end_ns <= execution.span.start_ns
            if is_over and last.executor != execution.executor:
                moves.append(
                    {
                        "fromExecutor": last.executor,
                        "toExecutor": execution.executor,
                        "reason": last.span.text(attr.ERROR_TYPE),
                    }
                )
        return moves

    @property
    def has_output(self) -> bool:
        return self.state in {"completed", "unpaid"} and not self.is_superseded

    @property
    def has_final_outcome(self) -> bool:
        """Whether the program ended in a way that no client retries."""
        has_receipt = any(e.state == "completed" for e in self.executions[-1:])
        return has_receipt and self.run.text(attr.ERROR_TYPE) not in _RETRIED_LIMITS

    @property
    def wait_ns(self) -> int:
        """The time before the first execution, and between a failed one and the next."""
        if not self.executions:
            return max(0, self.run.end_ns - self.first.start_ns)
        total_ns, since_ns, is_waiting = 0, self.first.start_ns, True
        for execution in sorted(self.executions, key=lambda each: each.span.start_ns):
            if is_waiting:
                total_ns += max(0, execution.span.start_ns - since_ns)
            if execution.span.end_ns >= since_ns:
                since_ns = execution.span.end_ns
                is_waiting = execution.state == "failed"
        return total_ns

    @property
    def run_ns(self) -> int:
        """The time in which any execution ran; a backup overlaps another one."""
        intervals = (each for e in self.executions for each in e.intervals)
        total_ns = reached_ns = 0
        for (phase, _), start_ns, end_ns in sorted(intervals, key=lambda i: i.start_ns):
            if phase not in {"compiling", "checking"} and end_ns > reached_ns:
                total_ns += end_ns - max(start_ns, reached_ns)
                reached_ns = end_ns
        return total_ns

    @property
    def executor(self) -> str:
        # An execution continues after its backup has failed.
        running = [each for each in self.executions if each.state == "running"]
        executions = running if running and self.state == "running" else self.executions
        last = executions[-1].executor if executions else ""
        return last or self.run.text(attr.TASK_EXECUTOR)

    @property
    def price(self) -> int:
        return self.run.count(attr.TASK_PRICE) or 0


def tasks_of(own: Iterable[JobSpan], ordered: Sequence[JobSpan]) -> list[JobTask]:
    """Return the tasks of a job's `own` spans, with their parts among all spans, `ordered` by start."""
    tasks: dict[str, JobTask] = {}
    for span in own:
        if span.name == spans.TASK_RUN.name:
            tasks.setdefault(span.text(attr.TASK_ID), JobTask(span))
    # All tasks of a job have the same module, so they wait for the same compilation.
    parts: defaultdict[str, list[JobSpan]] = defaultdict(list)
    for span in ordered:
        if span.name in PHASES:
            parts[span.text(attr.TASK_ID) or span.requester["peerId"]].append(span)
    for span in ordered:
        task_id = span.text(attr.TASK_ID)
        if (task := tasks.get(task_id)) is None:
            continue
        if span.name == spans.TASK_RUN.name:
            task.runs.append(span)
        elif span.name in PAYMENT_NAMES:
            task.payments.append(span)
        elif span.name == spans.TASK_RESULT.name:
            executor = span.text(attr.PEER_ID)
            is_resumed = any(e.executor == executor for e in task.executions)
            last = bisect_left(
                parts[executor], span.end_ns, key=lambda part: part.start_ns
            )
            compilations = parts[executor][max(0, last - MAX_COMPILATIONS) : last]
            intervals = _phases(span, [*parts[task_id], *compilations])
            execution = Execution(span, intervals, is_resumed)
            insort(task.executions, execution, key=lambda each: each.decided_ns)
    _mark_retries(tasks.values())
    return list(tasks.values())


def limit_failures(tasks: Iterable[JobTask], failed: int, *, is_running: bool) -> None:
    """Show only the `failed` inputs that the client has given up on as failed.

    The retry of any other waits behind the remaining inputs, or for the job's next run.
    """
    likeliest = sorted(
        (task for task in tasks if task.state == "failed"),
        key=lambda task: (
            task.has_final_outcome,
            task.first.count(attr.TASK_ATTEMPT) or 1,
        ),
        reverse=True,
    )
    for task in likeliest[failed:]:
        if not task.has_final_outcome:
            task.failure_state = "retried" if is_running else "unfinished"


def _phases(result: JobSpan, parts: Iterable[JobSpan]) -> list[Interval]:
    executor = result.text(attr.PEER_ID)
    overlapping = [
        p for p in parts if p.start_ns < result.end_ns and p.end_ns > result.start_ns
    ]
    intervals = [
        Interval(
            (phase, "" if phase == "checking" else executor), part.start_ns, part.end_ns
        )
        for name, phase in PHASES.items()
        for part in overlapping
        # A backup overlaps the transfers of another executor.
        if part.name == name
        and (phase == "checking" or part.requester["peerId"] in (executor, ""))
    ]
    whole = Interval(("executing", executor), result.start_ns, result.end_ns)
    return list(split(whole, intervals))


def _mark_retries(tasks: Iterable[JobTask]) -> None:
    """Mark one task as superseded for each task with its label and the next attempt number.

    Labels need not be unique: the Python client's inputs may repeat, or have no name.
    """
    attempts: defaultdict[tuple[str, int], list[JobTask]] = defaultdict(list)
    for task in tasks:
        number = task.first.count(attr.TASK_ATTEMPT) or 1
        attempts[task.first.text(attr.TASK_LABEL), number].append(task)
    for earlier, later in pairwise(sorted(attempts)):
        if earlier[0] == later[0]:
            candidates = sorted(attempts[earlier], key=_retry_order)
            for task in candidates[: len(attempts[later])]:
                task.is_superseded = True


def _retry_order(task: JobTask) -> tuple[int, bool]:
    """Return a sort key that puts the task first that is likeliest to have been retried."""
    run, states = (
        task.run,
        ("unfinished", "failed", "cancelled", "running", "completed"),
    )
    has_used_own_fuel = run.text(
        attr.ERROR_TYPE
    ) == OutOfFuelError.code and not is_over_budget(run.attributes)
    return states.index(run.state), task.has_final_outcome or has_used_own_fuel
