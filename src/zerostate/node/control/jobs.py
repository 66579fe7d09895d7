"""Control API methods for jobs.

The client drives a job: it submits the tasks, retries them and enforces the budget. The
node records the job's span and makes submission and retry safe to repeat.
"""

from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import cached_property
from typing import Final, final

import trio

from zerostate.errors import InvalidQueryError, TaskNotFoundError
from zerostate.evidence.receipt import receipt_sha256
from zerostate.execution.manifest import MAX_AMOUNT
from zerostate.ids import TaskId, parse_task_id
from zerostate.node.control.calls import CallSpans
from zerostate.node.control.record import TaskRecord, result_or_raise
from zerostate.node.control.server import (
    Method,
    Params,
    flag,
    identifier,
    integer,
    text,
)
from zerostate.node.control.task_request import submission_of, trace_headers
from zerostate.node.control.tasks import STATUS_INTERVAL_S, TaskCommands
from zerostate.node.layers import Layers
from zerostate.node.progress import Progress
from zerostate.node.storage.archive import RECEIPT_NAME
from zerostate.node.submission import JobPart, TaskSubmission
from zerostate.node.task.assignment_state import COMPILING
from zerostate.node.tracing import JOB_COUNTS, NodeTracer, RecordJobTotals
from zerostate.semconv import spans
from zerostate.semconv.task_phases import PHASES
from zerostate.telemetry import TraceCarrier

MAX_NAME_CHARS: Final = 255
"""Length at which job ids, names and labels are truncated: that of a file name."""


@final
class JobCommands:
    def __init__(
        self,
        layers: Layers,
        tasks: TaskCommands,
        tracer: NodeTracer,
        trace_url: Callable[[str], str | None],
    ) -> None:
        self._layers: Final = layers
        self._tasks: Final = tasks
        self._tracer: Final = tracer
        self._trace_url: Final = trace_url
        self._running: Final[dict[str, tuple[RecordJobTotals, trio.Event]]] = {}
        self._starting: Final[set[TaskId]] = set()

    @cached_property
    def _calls(self) -> CallSpans:
        return CallSpans(self._tracer, self._tasks.nursery)

    def methods(self) -> dict[str, Method]:
        return {
            "job_run": self.run,
            "job_update": self.update,
            "job_end": self.end,
            "job_submit": self.submit,
            "call_end": self.end_call,
            "task_is_paid": self.is_paid,
            "task_abandon": self.abandon,
        }

    async def run(self, params: Params, progress: Progress) -> Mapping[str, object]:
        """Hold a ``job.run`` span open until ``job_end``, or until the client disconnects.

        The stage ``job.started`` has the span's ``trace_headers``, for the job's tasks.
        """
        job_id, ended = _name(params, "job_id"), trio.Event()
        within = TraceCarrier.from_headers(trace_headers(params))
        name, limits = _name(params, "name"), {"failed": 0, **_counts(params)}
        with self._tracer.trace_job(job_id, name, within, limits) as record:
            carrier = TraceCarrier.inject()
            is_recorded = carrier.span_context().trace_flags.sampled
            started = {
                "trace_headers": carrier.headers(),
                "trace_id": carrier.trace_id,
                "is_recorded": is_recorded,
                "trace_url": self._trace_url(carrier.trace_id) if is_recorded else None,
            }
            run = self._running[job_id] = record, ended
            try:
                await progress("job.started", f"{job_id} started", started)
                await ended.wait()
            finally:
                if self._running.get(job_id) is run:
                    del self._running[job_id]
        return {"job_id": job_id}

    async def update(self, params: Params, _progress: Progress) -> Mapping[str, object]:
        """Record how many inputs have ``failed`` so far. Only the client knows what it retries."""
        job_id = _name(params, "job_id")
        record, _ = self._run_of(job_id)
        record(_counts(params), None, "")
        return {"job_id": job_id}

    async def end(self, params: Params, _progress: Progress) -> Mapping[str, object]:
        """End a job's span, with the totals ``completed``, ``failed`` and ``cost``.

        The span fails if any input failed, or if ``error`` has the code that stopped the run.
        ``suspect_outputs`` and ``suspects`` are recorded as the attributes of those names.
        """
        job_id = _name(params, "job_id")
        record, ended = self._run_of(job_id)
        error_code = _name(params, "error") if params.get("error") else ""
        suspects = text(params, "suspects") if params.get("suspects") else ""
        record(_counts(params), error_code, suspects)
        ended.set()
        return {"job_id": job_id}

    def _run_of(self, job_id: str) -> tuple[RecordJobTotals, trio.Event]:
        if job_id not in self._running:
            raise InvalidQueryError(f"job_id: {job_id} is not running")
        return self._running[job_id]

    async def submit(self, params: Params, progress: Progress) -> Mapping[str, object]:
        """Start a job's task under the client's ``task_id`` unless it exists, and wait for it.

        The parameters are ``job_id``, ``label``, ``attempt``, ``is_budget_limited``,
        ``replaces`` (the id of the preceding attempt) and those of `submission_of`.
        The stages are ``task.submitted``, whose ``is_new`` is false
        for an existing task, ``task.accepted``, and ``task.now`` with the phase of a long
        task. ``task.submitted`` is repeated with ``waiting`` when the reason for waiting changes.
        A task that loses its executor reports ``task.queued`` with ``waiting``, until the
        next ``task.accepted``.
        The response is that of ``task_result``. If the client disconnects, the task is
        cancelled unless an executor has accepted it.

        The attempts with one ``call_id`` share a ``task.call`` span until ``call_end``.
        The stage ``task.submitted`` then has that span's ``trace_headers``.

        Raises:
            TaskNotFoundError: The id was used by a paid task whose record has expired.
        """
        if not params.get("call_id"):
            return await self._submit(params, progress, {})
        call_id, within = _name(params, "call_id"), trace_headers(params)
        async with self._calls.attempt(call_id, within) as headers:
            call = {"trace_headers": headers}
            return await self._submit({**params, **call}, progress, call)

    async def end_call(
        self, params: Params, _progress: Progress
    ) -> Mapping[str, object]:
        """End the span of ``call_id``, as failed if ``error`` has a code."""
        error_code = _name(params, "error") if params.get("error") else ""
        self._calls.end(_name(params, "call_id"), error_code)
        return {}

    async def _submit(
        self, params: Params, progress: Progress, call: Mapping[str, object]
    ) -> Mapping[str, object]:
        task_id = identifier(params, "task_id", parse_task_id)
        part = JobPart(
            _name(params, "job_id"),
            _name(params, "label") if params.get("label") else "",
            integer(params, "attempt", 1, MAX_AMOUNT),
            flag(params, "is_budget_limited"),
        )
        submission = replace(submission_of(params), job=part)
        if task_id in self._starting:
            raise InvalidQueryError(f"task_id: {task_id} is already being submitted")
        self._starting.add(task_id)
        try:
            if params.get("replaces"):
                earlier = identifier(params, "replaces", parse_task_id)
                await self._tasks.mark_retried(earlier, task_id)
            existing = await self._tasks.find(task_id)
            task = existing or await self._start(submission, task_id)
        finally:
            self._starting.remove(task_id)
        queue, waiting = self._layers.requester.queue, ""
        try:
            submitted = {"is_new": existing is None, **call}
            await progress("task.submitted", task_id, submitted)
            while task.result is None and not _is_accepted(task):
                with trio.move_on_after(STATUS_INTERVAL_S):
                    await task.changed.wait()
                if (reason := queue.wait_reason(task_id)) != waiting:
                    # Clients take any other stage to mean that the wait is over.
                    await progress("task.submitted", task_id, {"waiting": reason})
                    waiting = reason
        finally:
            # A node that stops cancels the task itself, which then stays pending.
            if task.result is None and not _is_accepted(task):
                self._tasks.cancel_soon(task_id)
        if _is_accepted(task):
            await progress("task.accepted", task_id)
        reported: tuple[object, str | None] = None, None
        while not await self._tasks.has_ended(task_id, STATUS_INTERVAL_S):
            phase = self._phase(task_id)
            why = queue.wait_reason(task_id) if _is_requeued(task) else None
            if why is None and reported[1] is not None:
                await progress("task.accepted", task_id)
            if (phase, why) != reported:
                stage = "task.now" if why is None else "task.queued"
                await progress(stage, str(phase or "waiting"), {"waiting": why})
                reported = phase, why
        await task.wait_ended()
        return result_or_raise(task)

    def _phase(self, task_id: TaskId) -> object:
        # An executor reports its compilation even if it returns no spans.
        if self._layers.requester.transfer(task_id) == COMPILING:
            return PHASES[spans.EXECUTION_COMPILE.name]
        return (self._tasks.remote_progress(task_id) or {}).get("phase")

    async def _start(self, submission: TaskSubmission, task_id: TaskId) -> TaskRecord:
        if await self._layers.payments.channels.begun_on(task_id) is not None:
            raise TaskNotFoundError(f"{task_id} was paid, but its record has expired")
        return (await self._tasks.start(submission, task_id))[1]

    async def is_paid(
        self, params: Params, _progress: Progress
    ) -> Mapping[str, object]:
        """Return whether the executor has countersigned the payment for ``task_id``."""
        task_id = identifier(params, "task_id", parse_task_id)
        receipt = await self._layers.archive.read(task_id, RECEIPT_NAME)
        channels = self._layers.payments.channels
        digest = None if receipt is None else receipt_sha256(receipt)
        return {"is_paid": await channels.is_paid(task_id, digest)}

    async def abandon(
        self, params: Params, _progress: Progress
    ) -> Mapping[str, object]:
        """Reject any late result of a failed task, which makes its outcome final.

        ``has_receipt`` in the response is true if a result arrived first.
        """
        task_id = identifier(params, "task_id", parse_task_id)
        task = await self._tasks.find(task_id)
        if task is not None and task.result is None:
            raise InvalidQueryError(f"task_id: {task_id} is running; cancel it instead")
        await self._layers.requester.late.abandon(task_id)
        task = await self._tasks.find(task_id)
        has_receipt = task is not None and (task.result or {}).get("receipt")
        return {"task_id": task_id, "has_receipt": bool(has_receipt)}


def _is_accepted(task: TaskRecord) -> bool:
    return any(stage.stage == "task.accepted" for stage in task.stages)


def _is_requeued(task: TaskRecord) -> bool:
    """Return whether the task has lost its executor, and has no other yet."""
    for stage in reversed(task.stages):
        if stage.stage in {"task.accepted", "task.returned"}:
            return False
        if stage.stage in {"task.lost", "task.rejected"}:
            return True
    return False


def _name(params: Params, name: str) -> str:
    # File names may contain surrogates, which OTLP cannot encode.
    return text(params, name)[:MAX_NAME_CHARS].encode(errors="replace").decode()


def _counts(params: Params) -> dict[str, int]:
    return {
        name: integer(params, name, 0, MAX_AMOUNT, minimum=0)
        for name in JOB_COUNTS
        if params.get(name) is not None
    }
