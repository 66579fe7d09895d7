"""What may be asked of a running node about its tasks, on its control socket.

Tasks submitted here belong to the node: they continue when the caller goes away.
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
    MAX_REMEMBERED,
    Stage,
    TaskRecord,
    TaskRecords,
)
from zerostate.node.control.server import (
    CommandError,
    Method,
    Params,
    identifier,
    number,
    whole_number,
)
from zerostate.node.control.task_request import MAX_DEADLINE_S, submission_of
from zerostate.node.layers import Layers
from zerostate.node.progress import Progress
from zerostate.node.storage.pending_tasks import Begun
from zerostate.node.task.queue import place_in_words
from zerostate.node.task.report import PaymentReport, TaskReport
from zerostate.node.task.requester import Keep
from zerostate.p2p.background import start_clean
from zerostate.semconv import attributes as attr

MAX_UNDER_WAY: Final = 1_000
"""Tasks that run or wait for an executor at the same time; one more is refused."""

DEFAULT_LISTED: Final = 20
"""Tasks that are listed unless the caller wants another number."""

NOW_S: Final = 1.0
"""How often a transfer and a task's place in the queue are reported to the caller, in
seconds."""

Run = Callable[[Progress, TaskReport, Keep], Awaitable[object]]
"""Runs a task to its end."""

_logger: Final = logging.getLogger("zerostate.node")


@final
@dataclass(slots=True)
class _Running:
    """A task that has not ended."""

    report: TaskReport
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)


@final
class TaskCommands:
    """The control methods for one node's tasks."""

    def __init__(
        self,
        layers: Layers,
        nursery: trio.Nursery,
        *,
        trace_url: Callable[[str], str | None] = lambda _: None,
        max_remembered: int = MAX_REMEMBERED,
    ) -> None:
        """Tasks run in `nursery`, and end with it; the archive keeps what came of them.

        `trace_url` returns where a trace can be seen, if that is known.
        """
        self._records = TaskRecords(layers.archive, max_remembered)
        self._requester = layers.requester
        self._nursery = nursery
        self._clock = layers.clock
        self._trace_url = trace_url
        self._running: dict[TaskId, _Running] = {}
        self._crashed = 0

    def methods(self) -> dict[str, Method]:
        """Return each method by its name."""
        return {
            "task_submit": self.submit,
            "task_list": self.list_newest,
            "task_status": self.status,
            "task_result": self.result,
            "task_cancel": self.cancel,
        }

    def stats(self) -> dict[str, int]:
        """Return how many tasks are under way, and how many a bug of ours has ended."""
        return {
            "tasks.under_way": self._records.under_way(),
            "tasks.crashed": self._crashed,
        }

    async def submit(self, params: Params, _progress: Progress) -> Mapping[str, object]:
        """Begin a task and return its ids; see `submission_of`."""
        submission = submission_of(params)
        if self._records.under_way() >= MAX_UNDER_WAY:
            raise NoExecutorError(
                f"{MAX_UNDER_WAY} tasks run or wait here, which is the limit; wait"
            )
        report = TaskReport(new_task_id())
        task = self._records.begin(report.task_id)
        run = partial(self._requester.run, submission)
        start_clean(self._nursery, self._run, run, report, task)
        await task.wait_stage()
        if not task.stages and task.error is not None:
            # It was not even begun, and no restart would know its id.
            self._records.forget(report.task_id)
            raise CommandError(*task.error, task.result or {}, task.hint)
        return {"task_id": report.task_id, **self._trace_of(report)}

    async def run(self, params: Params, progress: Progress) -> Mapping[str, object]:
        """Begin a task, report its stages and return its report; see `submission_of`."""
        begun = await self.submit(params, progress)
        task_id = TaskId(str(begun["task_id"]))
        task = self._records[task_id]
        await self._follow(task_id, task, progress)
        return _ended(task)

    async def status(self, params: Params, _progress: Progress) -> Mapping[str, object]:
        """Report how far a task is.

        Its state is ``queued``, ``running``, ``done``, ``failed`` or ``cancelled``. Of a
        queued task ``tasks_ahead`` says how many others of this node come first, and
        ``transfer`` how far a long input or output is on its way.
        """
        task_id, task = await self._find(params)
        ahead = self._requester.queue.ahead_of(task_id)
        error = None
        if task.error is not None:
            error = {"code": task.error[0], "message": task.error[1]}
        return {
            "task_id": task_id,
            "state": task.state if ahead is None else "queued",
            "tasks_ahead": ahead,
            "transfer": self._requester.transfer(task_id),
            "stages": [
                {
                    "stage": one.stage,
                    "text": one.text,
                    "at_unix_ns": one.at_unix_ns,
                }
                for one in task.stages
            ],
            "error": error,
        }

    async def list_newest(
        self, params: Params, _progress: Progress
    ) -> Mapping[str, object]:
        """Report the newest ``limit`` tasks, the newest first, also of earlier starts."""
        limit = whole_number(params, "limit", DEFAULT_LISTED, MAX_REMEMBERED)
        records = await self._records.all()
        newest = sorted(
            ((task_id, record) for task_id, record in records.items() if record.stages),
            key=lambda each: each[1].stages[0].at_unix_ns,
            reverse=True,
        )
        return {"tasks": [self._summary(*each) for each in newest[:limit]]}

    def _summary(self, task_id: TaskId, task: TaskRecord) -> Mapping[str, object]:
        running = self._running.get(task_id)
        result = task.result or {}
        known = {
            "program": _of(result, "task", "program"),
            "executor": _of(result, "task", "executor"),
            "price": _of(result, "receipt", "price"),
        }
        is_queued = self._requester.queue.ahead_of(task_id) is not None
        return {
            "task_id": task_id,
            "state": "queued" if is_queued else task.state,
            **(running.report.in_short() if running else known),
            "begun_unix_ns": task.stages[0].at_unix_ns,
        }

    async def result(self, params: Params, progress: Progress) -> Mapping[str, object]:
        """Wait at most ``wait_s`` for a task's end, reporting its stages; return its report.

        Each stage comes with its ``at_unix_ns``. A failed task's report comes with the error.
        """
        task_id, task = await self._find(params)
        wait_s = number(params, "wait_s", 60.0, MAX_DEADLINE_S)
        with trio.move_on_after(wait_s):
            await self._follow(task_id, task, progress)
        if task.result is None:
            raise TaskDeadlineError(
                f"{task_id} has not ended within {wait_s:g} s; it continues"
            )
        return _ended(task)

    async def resume(self, task_id: TaskId, begun: Begun) -> bool:
        """Report a task that may not have ended when the node did.

        Returns:
            Whether its result may still come. Unless it has failed before, it is reported
            to be running.
        """
        with suppress(TaskNotFoundError):
            known = await self._records.find(task_id)
            if known is not None and known.result is not None:
                is_over = known.result.get("receipt") is not None
                return not is_over and begun.asked is not None
        task = self._records.begin(task_id)
        ids = {"trace_id": begun.trace_id, "task_id": task_id}
        text = f"{task_id} has begun"
        task.reach(Stage("task.started", text, ids, begun.since_unix_ns))
        if begun.asked is not None:
            text = "the node was started again; looking for the result"
            task.reach(Stage("task.resumed", text, None, self._clock.wall_ns()))
        return True

    async def has_ended(self, task_id: TaskId, wait_s: float) -> bool:
        """Wait at most `wait_s` for the end of a task; return whether it has one."""
        task = self._records.get(task_id)
        if task is None:
            return True
        with trio.move_on_after(wait_s):
            await task.wait_ended()
        return task.result is not None

    async def cancel(self, params: Params, _progress: Progress) -> Mapping[str, object]:
        """Cancel a task; report its state, which is ``cancelled``.

        Its executor stops, and it costs nothing.

        Raises:
            TaskEndedError: Its result has come already.
        """
        task_id, task = await self._find(params)
        running = self._running.get(task_id)
        if running is not None and running.report.outcome is None:
            running.scope.cancel()
            await task.wait_ended()
        if task.state != CANCELLED:
            how = "it has failed" if task.error else "its result has come"
            raise TaskEndedError(f"{task_id} has ended; {how}")
        return {"task_id": task_id, "state": task.state}

    async def paid_later(self, task_id: TaskId, payment: PaymentReport) -> None:
        """Note that a task was paid after its end; it is done now, if it went well.

        Raises:
            StoreUnavailableError: That is not on disk; the caller must report it again.
        """
        try:
            task = await self._records.find(task_id)
        except TaskNotFoundError as exc:
            _logger.warning("%s; it is paid now", exc)
            return
        if task_id in self._running:
            raise StoreUnavailableError(
                "it is paid, but its record is still being written"
            )
        if task is None or task.result is None:
            return  # it was cut short by a crash: there is a receipt, and no report
        if all(one.stage != "payment.done" for one in task.stages):
            text = f"paid {payment.amount}"
            task.reach(Stage("payment.done", text, None, self._clock.wall_ns()))
        result = {**task.result, "payment": asdict(payment)}
        match result:
            case {"task": {"outcome": "ok"}}:
                error = None
            case _:
                error = task.error
        if not await self._records.end(task_id, task, result, error):
            raise StoreUnavailableError("it is paid, but its record cannot be written")

    async def run_again(self, task_id: TaskId, begun: Begun) -> None:
        """Run a task again that no executor had when the node ended; see `resume`.

        Returns when the task has its place in the queue, or has failed.
        """
        task = self._records[task_id]
        stages = len(task.stages)
        report = TaskReport(task_id, begun.trace_id)
        start_clean(self._nursery, self._run, self._requester.run_again, report, task)
        await task.wait_stage(after=stages)

    async def _run(self, run: Run, report: TaskReport, task: TaskRecord) -> None:
        async def progress(
            stage: str, text: str, data: Mapping[str, object] | None = None, /
        ) -> None:
            _logger.info("%s", text, extra={attr.TASK_ID: report.task_id})
            task.reach(Stage(stage, text, data, self._clock.wall_ns()))

        running = self._running[report.task_id] = _Running(report)
        try:
            with running.scope as scope:
                await run(progress, report, self.keep)
            if scope.cancelled_caught:
                self._requester.cancel(report.task_id)
                report.error_code = CANCELLED
                report.error_message = "cancelled by its requester"
                if await self.keep(report):
                    await self._requester.forget(report.task_id)
        except Exception as exc:  # top of a task: the node stays up
            _logger.exception("%s was ended by a bug", report.task_id)
            self._crashed += 1
            report.fail(InternalError(str(exc)))
            await self.keep(report)
        finally:
            del self._running[report.task_id]

    async def came(self, report: TaskReport) -> bool:
        """Note a result that nobody waited for any more; see `keep`."""
        task = self._records.get(report.task_id)
        if task is not None:
            text = "the result has come after all"
            task.reach(Stage("result.late", text, None, self._clock.wall_ns()))
        return await self.keep(report)

    async def keep(self, report: TaskReport) -> bool:
        """Note what came of a task, also of one that had failed before.

        Returns:
            Whether it is durable.
        """
        task = None
        with suppress(TaskNotFoundError):
            task = await self._records.find(report.task_id)
        result, error = {**report.as_json(), **self._trace_of(report)}, None
        if report.error_code is not None:
            error = (report.error_code, report.error_message)
        task = task or TaskRecord()
        task.hint = report.error_hint
        return await self._records.end(report.task_id, task, result, error)

    async def _follow(
        self, task_id: TaskId, task: TaskRecord, progress: Progress
    ) -> None:
        """Report a task's stages, also those that are over, until it has ended.

        ``task.now`` reports what happens meanwhile: how many tasks are ahead of it in the
        queue, or how much of its input and output has been transferred.
        """
        reported, last = 0, None
        while True:
            changed = task.changed
            while reported < len(task.stages):
                one = task.stages[reported]
                # A later caller gets all stages immediately.
                data = {**(one.data or {}), "at_unix_ns": one.at_unix_ns}
                await progress(one.stage, one.text, data)
                reported += 1
            if task.result is not None:
                return
            ahead = self._requester.queue.ahead_of(task_id)
            now = self._requester.transfer(task_id)
            if ahead is not None:
                now = place_in_words(ahead)
            if now not in (None, last):
                await progress("task.now", now, {"tasks_ahead": ahead})
            last = now
            with trio.move_on_after(NOW_S):
                await changed.wait()

    def _trace_of(self, report: TaskReport) -> dict[str, object]:
        url = self._trace_url(report.trace_id) if report.is_recorded else None
        return {"trace_id": report.trace_id, "trace_url": url}

    async def _find(self, params: Params) -> tuple[TaskId, TaskRecord]:
        task_id = identifier(params, "task_id", parse_task_id)
        task = await self._records.find(task_id)
        if task is None:
            raise TaskNotFoundError(f"no task {task_id} was submitted here recently")
        return task_id, task


def _ended(task: TaskRecord) -> Mapping[str, object]:
    """Return what came of a task that has ended.

    Raises:
        CommandError: It has failed.
    """
    result = task.result or {}
    if task.error is not None:
        raise CommandError(*task.error, result, task.hint)
    return result


def _of(result: Mapping[str, object], part: str, name: str) -> object:
    found = result.get(part)
    return found.get(name) if isinstance(found, dict) else None
