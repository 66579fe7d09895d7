"""Control API methods for tasks.

Submitted tasks are owned by the node, and continue after the client disconnects.
"""

import logging
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from functools import partial
from typing import Final, final

import trio

from zerostate.errors import (
    InternalError,
    NoExecutorError,
    StoreUnavailableError,
    TaskDeadlineError,
    TaskEndedError,
    TaskNotFoundError,
)
from zerostate.ids import TaskId, new_task_id, parse_task_id
from zerostate.node.control.record import (
    CANCELLED,
    MAX_CACHED_RECORDS,
    RETRIED_STAGE,
    ROUTINE_STAGES,
    Stage,
    TaskRecord,
    TaskRecords,
    result_or_raise,
)
from zerostate.node.control.server import (
    CommandError,
    Method,
    Params,
    identifier,
    integer,
    number,
)
from zerostate.node.control.task_progress import remote_progress
from zerostate.node.control.task_request import MAX_DEADLINE_S, submission_of
from zerostate.node.layers import Layers
from zerostate.node.progress import Progress
from zerostate.node.storage.pending_tasks import PendingTask
from zerostate.node.submission import TaskSubmission
from zerostate.node.task.queue import format_position
from zerostate.node.task.report import PaymentReport, TaskReport
from zerostate.node.task.requester import SaveReport
from zerostate.p2p.background import start_clean
from zerostate.semconv import attributes as attr

MAX_IN_PROGRESS: Final = 1_000
"""Maximum number of running and queued tasks; further submissions are rejected."""

DEFAULT_LISTED: Final = 20

STATUS_INTERVAL_S: Final = 1.0
"""Interval for reporting a task's queue position or progress to the client."""

Run = Callable[[Progress, TaskReport, SaveReport], Awaitable[object]]
"""Runs a task to completion."""

_logger: Final = logging.getLogger("zerostate.node")


@final
@dataclass(slots=True)
class _RunningTask:
    report: TaskReport
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    accepted_ns: int | None = None
    """Monotonic time at which the current executor accepted the task."""


@final
class TaskCommands:
    def __init__(
        self,
        layers: Layers,
        nursery: trio.Nursery,
        *,
        trace_url: Callable[[str], str | None] = lambda _: None,
        max_cached: int = MAX_CACHED_RECORDS,
    ) -> None:
        """Run tasks in `nursery`, and persist their outcomes in the archive.

        `trace_url` maps a trace id to its URL in the web UI, if one is configured.
        """
        self._records = TaskRecords(layers.archive, max_cached)
        self._layers = layers
        self._requester = layers.requester
        self.nursery = nursery
        self._clock = layers.clock
        self._trace_url = trace_url
        self._running: dict[TaskId, _RunningTask] = {}
        self._crashed = 0

    def methods(self) -> dict[str, Method]:
        return {
            "task_submit": self.submit,
            "task_list": self.list_newest,
            "task_status": self.status,
            "task_result": self.result,
            "task_cancel": self.cancel,
        }

    def stats(self) -> dict[str, int]:
        """Return the numbers of tasks in progress and of tasks aborted by internal errors."""
        return {
            "tasks.under_way": self._records.count_in_progress(),
            "tasks.crashed": self._crashed,
        }

    async def submit(self, params: Params, _progress: Progress) -> Mapping[str, object]:
        """Start a task and return its ids; see `submission_of` for the parameters."""
        report, _ = await self.start(submission_of(params), new_task_id())
        return {"task_id": report.task_id, **self._trace_of(report)}

    async def find(self, task_id: TaskId) -> TaskRecord | None:
        """Return a task's record, if any; raise `TaskNotFoundError` if it is unreadable."""
        return await self._records.find(task_id)

    async def start(
        self, submission: TaskSubmission, task_id: TaskId
    ) -> tuple[TaskReport, TaskRecord]:
        """Start a task under an unused id, and return once its files have been read."""
        if self._records.count_in_progress() >= MAX_IN_PROGRESS:
            raise NoExecutorError(
                f"limit of {MAX_IN_PROGRESS} running or queued tasks reached; retry later"
            )
        report = TaskReport(task_id, is_in_job=submission.job is not None)
        task = self._records.start(report.task_id)
        run = partial(self._requester.run, submission)
        start_clean(self.nursery, self._run, run, report, task)
        await task.wait_stage()
        if not task.stages and task.error is not None:
            # The task failed before it was persisted, so its id would not survive a
            # restart.
            self._records.forget(report.task_id)
            raise CommandError(*task.error, task.result or {}, task.hint)
        return report, task

    async def run(self, params: Params, progress: Progress) -> Mapping[str, object]:
        """Start a task, stream its stages and return its report; see `submission_of`."""
        started = await self.submit(params, progress)
        task_id = TaskId(str(started["task_id"]))
        task = self._records[task_id]
        await self._follow(task_id, task, progress)
        return result_or_raise(task)

    async def status(self, params: Params, _progress: Progress) -> Mapping[str, object]:
        """Return a task's status.

        ``state`` is ``queued``, ``running``, ``done``, ``failed`` or ``cancelled``.
        ``tasks_ahead`` is the task's position in this node's queue, ``waiting`` is why
        that queue has no executor, and ``transfer`` is the progress of a large input or
        output. While an executor has the task, ``progress`` has its ``executor``,
        ``phase``, ``elapsed_ns`` and ``stderr``.
        """
        task_id, task = await self._find(params)
        ahead = self._requester.queue.queue_position(task_id)
        error = None
        if task.error is not None:
            error = {"code": task.error[0], "message": task.error[1]}
        return {
            "task_id": task_id,
            "state": task.state if ahead is None else "queued",
            "tasks_ahead": ahead,
            "waiting": self._requester.queue.wait_reason(task_id),
            "transfer": self._requester.transfer(task_id),
            "progress": self.remote_progress(task_id),
            "stages": [
                {
                    "stage": stage.stage,
                    "text": stage.text,
                    "at_unix_ns": stage.at_unix_ns,
                }
                for stage in task.stages
            ],
            "error": error,
        }

    async def list_newest(
        self, params: Params, _progress: Progress
    ) -> Mapping[str, object]:
        """Return the latest ``limit`` tasks, newest first, including those from earlier runs.

        ``executing`` lists the tasks that this node is running for other peers, and
        ``executed`` the latest that it has finished. ``waiting`` lists why tasks are queued.
        ``suspect`` selects the unchecked results of executors that failed a spot check.
        A ``state`` is as in `status`, or ``retried`` for a failed task with a later attempt.
        """
        limit = integer(params, "limit", DEFAULT_LISTED, MAX_CACHED_RECORDS)
        suspects = self._requester.suspects() if params.get("suspect") else None
        newest = await self._records.newest(limit, suspects)
        executing = self._layers.executing
        return {
            "tasks": [self._summary(*item) for item in newest],
            "waiting": self._requester.queue.wait_reasons(),
            "executing": [] if executing is None else list(executing.summaries()),
            "executed": [] if executing is None else list(executing.finished)[:limit],
        }

    def remote_progress(self, task_id: TaskId) -> dict[str, object] | None:
        running = self._running.get(task_id)
        if running is None or running.accepted_ns is None:
            return None
        report = running.report
        if report.executor is None or not report.is_outstanding:
            return None
        elapsed_ns = self._clock.monotonic_ns() - running.accepted_ns
        spans = self._layers.spans.running(task_id)
        return remote_progress(report.executor, spans, elapsed_ns)

    def _summary(self, task_id: TaskId, task: TaskRecord) -> Mapping[str, object]:
        running = self._running.get(task_id)
        is_queued = self._requester.queue.queue_position(task_id) is not None
        state = "retried" if task.is_retried else task.state
        return {
            "task_id": task_id,
            "state": "queued" if is_queued else state,
            **(running.report if running else task).summary(),
            "begun_unix_ns": task.stages[0].at_unix_ns,
        }

    async def result(self, params: Params, progress: Progress) -> Mapping[str, object]:
        """Stream a task's stages for up to ``wait_s``, and return its report when it finishes.

        Each stage includes ``at_unix_ns``. The report of a failed task is attached to
        the error.
        """
        task_id, task = await self._find(params)
        wait_s = number(params, "wait_s", 60.0, MAX_DEADLINE_S)
        with trio.move_on_after(wait_s):
            await self._follow(task_id, task, progress)
        if task.result is None:
            raise TaskDeadlineError(
                f"{task_id} did not finish within {wait_s:g} s and is still running"
            )
        result = result_or_raise(task)
        warning = "; ".join(self._layers.account.warnings())
        return {**result, "warning": warning} if warning else result

    async def resume(self, task_id: TaskId, pending: PendingTask) -> bool:
        """Restore the record of a pending task; return whether a result may still arrive.

        The task is reported as running unless it had already failed.
        """
        with suppress(TaskNotFoundError):
            stored = await self._records.find(task_id)
            if stored is not None and stored.result is not None:
                has_receipt = stored.result.get("receipt") is not None
                return not has_receipt and pending.expected is not None
        task = self._records.start(task_id)
        ids = {"trace_id": pending.trace_id, "task_id": task_id}
        text = f"{task_id} started"
        task.add_stage(Stage("task.started", text, ids, pending.since_unix_ns))
        if pending.expected is not None:
            text = "node restarted; waiting for the result"
            task.add_stage(Stage("task.resumed", text, None, self._clock.wall_ns()))
        return True

    async def has_ended(self, task_id: TaskId, wait_s: float) -> bool:
        """Wait up to `wait_s` for a task to finish; return whether it did."""
        task = self._records.get(task_id)
        if task is None:
            return True
        with trio.move_on_after(wait_s):
            await task.wait_ended()
        return task.result is not None

    async def cancel(self, params: Params, _progress: Progress) -> Mapping[str, object]:
        """Cancel a task free of charge, stop its executor, and return the new state.

        Raises:
            TaskEndedError: The task has already finished.
        """
        task_id, task = await self._find(params)
        if self.cancel_soon(task_id):
            await task.wait_ended()
        if task.state != CANCELLED:
            outcome = "failed" if task.error else "completed"
            raise TaskEndedError(f"cannot cancel {task_id}: it has already {outcome}")
        return {"task_id": task_id, "state": task.state}

    def cancel_soon(self, task_id: TaskId) -> bool:
        """Begin to cancel a task; return False if it already has an outcome."""
        running = self._running.get(task_id)
        if running is None or running.report.outcome is not None:
            return False
        running.scope.cancel()
        return True

    async def on_deferred_payment(
        self, task_id: TaskId, payment: PaymentReport
    ) -> None:
        """Record a deferred payment, and clear the payment error of a successful task.

        Raises:
            StoreUnavailableError: The update was not persisted; the caller must retry.
        """
        try:
            task = await self._records.find(task_id)
        except TaskNotFoundError as exc:
            _logger.warning("cannot record a deferred payment: %s", exc)
            return
        if task_id in self._running:
            raise StoreUnavailableError(
                "the task is paid, but its record is still being written"
            )
        if task is None or task.result is None:
            return  # interrupted by a crash: there is a receipt but no report
        if all(stage.stage != "payment.done" for stage in task.stages):
            text = f"paid {payment.amount}"
            task.add_stage(Stage("payment.done", text, None, self._clock.wall_ns()))
        result = {**task.result, "payment": asdict(payment)}
        match result:
            case {"task": {"outcome": "ok"}}:
                error = None
            case _:
                error = task.error
        if not await self._records.end(task_id, task, result, error):
            raise StoreUnavailableError(
                "the task is paid, but its record cannot be written"
            )

    async def mark_retried(self, task_id: TaskId, retry_id: TaskId) -> None:
        """Record that another attempt replaces a task, if that has failed; best effort."""
        with suppress(TaskNotFoundError):
            task = await self._records.find(task_id)
            if task and task.result and task.state == "failed" and not task.is_retried:
                text = f"retried as {retry_id}"
                task.add_stage(Stage(RETRIED_STAGE, text, None, self._clock.wall_ns()))
                await self._records.end(task_id, task, task.result, task.error)

    async def run_again(self, task_id: TaskId, pending: PendingTask) -> None:
        """Continue a task that was pending when the node stopped; see `resume`.

        Returns once the task is queued or has failed.
        """
        task = self._records[task_id]
        stages = len(task.stages)
        report = TaskReport(task_id, pending.trace_id)
        start_clean(self.nursery, self._run, self._requester.run_again, report, task)
        await task.wait_stage(after=stages)

    async def _run(self, run: Run, report: TaskReport, task: TaskRecord) -> None:
        async def progress(
            stage: str, text: str, data: Mapping[str, object] | None = None, /
        ) -> None:
            is_routine = report.is_in_job and stage in ROUTINE_STAGES
            level = logging.DEBUG if is_routine else logging.INFO
            _logger.log(level, "%s", text, extra={attr.TASK_ID: report.task_id})
            if stage in {"task.accepted", "task.returned"}:
                running.accepted_ns = self._clock.monotonic_ns()
            elif stage == "task.lost":
                running.accepted_ns = None
            task.add_stage(Stage(stage, text, data, self._clock.wall_ns()))

        running = self._running[report.task_id] = _RunningTask(report)
        try:
            with running.scope as scope:
                await run(progress, report, self.save)
            if scope.cancelled_caught:
                self._requester.cancel(report.task_id)
                report.error_code = CANCELLED
                report.error_message = "cancelled by its requester"
                if await self.save(report):
                    await self._requester.forget(report.task_id)
        except Exception as exc:  # a failing task must not stop the node
            _logger.exception("%s aborted by an internal error", report.task_id)
            self._crashed += 1
            report.fail(InternalError(str(exc)))
            await self.save(report)
        finally:
            del self._running[report.task_id]

    async def on_late_result(self, report: TaskReport) -> bool:
        task = self._records.get(report.task_id)
        if task is not None:
            text = "late result received"
            task.add_stage(Stage("result.late", text, None, self._clock.wall_ns()))
        return await self.save(report)

    async def save(self, report: TaskReport) -> bool:
        """Record a task's outcome, replacing any earlier one; return whether it was persisted."""
        task = None
        with suppress(TaskNotFoundError):
            task = await self._records.find(report.task_id)
        result, error = {**report.as_json(), **self._trace_of(report)}, None
        if report.error_code is not None:
            error = (report.error_code, report.error_message)
        task = task or TaskRecord()
        if report.checked_task is not None and not task.stages:
            text = f"spot check of {report.checked_task}"
            task.add_stage(Stage("task.started", text, None, self._clock.wall_ns()))
        task.hint = report.error_hint
        is_persisted = await self._records.end(report.task_id, task, result, error)
        if is_persisted and report.is_in_job:
            # Its client already holds the record; others read it from the archive.
            self._records.forget(report.task_id)
        return is_persisted

    async def _follow(
        self, task_id: TaskId, task: TaskRecord, progress: Progress
    ) -> None:
        """Stream a task's past and future stages until it finishes.

        Between stages, ``task.now`` reports the queue position, the progress of a
        transfer or else the ``progress`` of `status`.
        """
        reported, last = 0, None
        while True:
            changed = task.changed
            while reported < len(task.stages):
                stage = task.stages[reported]
                # Include the timestamp, because a late client receives past stages in a
                # burst.
                data = {**(stage.data or {}), "at_unix_ns": stage.at_unix_ns}
                await progress(stage.stage, stage.text, data)
                reported += 1
            if task.result is not None:
                return
            ahead = self._requester.queue.queue_position(task_id)
            status = self._requester.transfer(task_id)
            reason = self._requester.queue.wait_reason(task_id)
            if ahead is not None:
                status = format_position(ahead, reason)
            if status not in (None, last):
                data = {"tasks_ahead": ahead, "waiting": reason}
                await progress("task.now", status, data)
            elif status is None and (remote := self.remote_progress(task_id)):
                await progress("task.now", str(remote["phase"]), {"progress": remote})
            last = status
            with trio.move_on_after(STATUS_INTERVAL_S):
                await changed.wait()

    def _trace_of(self, report: TaskReport) -> dict[str, object]:
        url = self._trace_url(report.trace_id) if report.is_recorded else None
        return {"trace_id": report.trace_id, "trace_url": url}

    async def _find(self, params: Params) -> tuple[TaskId, TaskRecord]:
        task_id = identifier(params, "task_id", parse_task_id)
        task = await self._records.find(task_id)
        if task is None:
            raise TaskNotFoundError(f"task {task_id} not found on this node")
        return task_id, task
