"""One task's story, as its requester lives it: request → execute → receipt → pay.

Read `Requester.run` from top to bottom; the other side of the wire is
`zerostate.node.task.executor`.
"""

import logging
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final, final

import trio

from zerostate.errors import ExecutionError, TaskInterruptedError, ZeroStateError
from zerostate.guild import Membership
from zerostate.ids import TaskId, new_task_id
from zerostate.node.outputs import save_output
from zerostate.node.progress import Progress
from zerostate.node.storage.archive import WITNESS_NAME
from zerostate.node.storage.disk import INPUT_NAME, MODULE_NAME
from zerostate.node.storage.pending_tasks import Begun
from zerostate.node.submission import TaskFiles, TaskSubmission, read_files
from zerostate.node.task.assignment import Assignment, Assignments
from zerostate.node.task.context import Parts
from zerostate.node.task.executor_selection import Hired, Hiring, Task
from zerostate.node.task.late_results import LateResults
from zerostate.node.task.proof import TaskProofs, ask_witnesses
from zerostate.node.task.report import PaymentReport, TaskReport, ending_of, went_away
from zerostate.node.tracing import TaskNotes
from zerostate.telemetry import TraceCarrier

UNPAID_YET: Final = (
    "done, and not paid yet; the node continues to try (see /health, payments.debts)"
)
"""How the message begins of what kept a task that went well from being paid immediately."""

_UNPAID_HINT: Final = (
    "nothing is lost: receipt and output are in tasks/ of the node's data directory,"
    " and zerostate task result ID shows when it is paid"
)

MAX_EXECUTORS: Final = 3
"""Executors that run one task, one after the other, if each goes away: a module that
brings them down must not go round all."""

RETURN_S: Final = 60.0
"""How long after a start, in seconds, a task also waits for executors that are not here yet:
they come back one by one."""

Keep = Callable[[TaskReport], Awaitable[bool]]
"""Makes durable what came of a task; returns whether it could."""

_logger: Final = logging.getLogger("zerostate.node")


async def _nobody_asks(_report: TaskReport) -> bool:
    return True


@final
class Requester:
    """Submits tasks and waits for them. Made once for a node.

    Attributes:
        late: Takes the results that nobody waits for any more.
    """

    def __init__(self, parts: Parts) -> None:
        self._parts: Final = parts
        self._proofs = TaskProofs(parts.archive, parts.debts)
        self.late: Final = LateResults(
            parts.begun, parts.archive, self._proofs, parts.debts
        )
        self._assignments = Assignments(parts, self.late.take)
        self._hiring = Hiring(parts, self._assignments)
        self.queue: Final = self._hiring.queue

    async def run(
        self,
        submission: TaskSubmission,
        progress: Progress,
        report: TaskReport | None = None,
        keep: Keep = _nobody_asks,
    ) -> TaskReport:
        """Run one task to its end, well or badly.

        Never raises an error of ours: what went wrong stands in the report, beside
        all that is known by then. The whole is one trace with the root ``task.run``.

        Args:
            submission: The task.
            progress: Notified of each stage.
            report: Of a new task; None makes one.
            keep: Called at the end. Until it has kept the report, a restart finds the
                task among those that have not ended.
        """
        report = report or TaskReport(new_task_id())

        async def begin() -> tuple[TaskSubmission, TaskFiles]:
            # Before anybody knows its id: they may change or delete the files then.
            files = await read_files(submission)
            carrier = TraceCarrier.inject()
            begun = Begun(
                self._parts.clock.wall_ns(), report.trace_id, carrier.traceparent
            )
            await self._parts.begun.keep(report.task_id, begun, (submission, files))
            ids = {"trace_id": report.trace_id, "task_id": report.task_id}
            await progress("task.started", f"{report.task_id} has begun", ids)
            return submission, files

        await self._run_whole(begin, progress, report, keep)
        return report

    async def run_again(
        self, progress: Progress, report: TaskReport, keep: Keep
    ) -> None:
        """Run a task that no executor had when the node ended, as `run` does.

        Its trace continues: below the span that the node had for it.
        """
        begun = self._parts.begun.get(report.task_id)

        async def take_up() -> tuple[TaskSubmission, TaskFiles]:
            submitted = await self._parts.begun.submission(report.task_id)
            if submitted is None:
                raise TaskInterruptedError(
                    "the node ended before anybody was asked to run the task; it costs"
                    " nothing, and can be submitted again"
                )
            await progress("task.resumed", "the node was started again; in the queue")
            return submitted

        within = None if begun is None else TraceCarrier(begun.traceparent)
        await self._run_whole(
            take_up, progress, report, keep, within=within, patience_s=RETURN_S
        )

    async def _run_whole(
        self,
        begin: Callable[[], Awaitable[tuple[TaskSubmission, TaskFiles]]],
        progress: Progress,
        report: TaskReport,
        keep: Keep,
        *,
        within: TraceCarrier | None = None,
        patience_s: float = 0.0,
    ) -> None:
        try:
            with self._parts.tracer.trace_task(report.task_id, within=within) as span:
                trace_id = TraceCarrier.inject().trace_id
                self._parts.traces.pin(
                    self._parts.peers.peer_id, report.task_id, trace_id
                )
                report.trace_id = trace_id or "0" * 32
                notes = TaskNotes(span)
                report.is_recorded = notes.are_recorded
                submission, files = await begin()
                report.program = files.manifest.name
                task = Task(submission, files, progress, report, notes, patience_s)
                with self.queue.holding(files.size_bytes):
                    await self._run(task)
        except ZeroStateError as exc:
            report.fail(exc)
        if await keep(report) and not report.is_outstanding:
            await self._parts.begun.end(report.task_id)

    def cancel(self, task_id: TaskId) -> None:
        """Take no result of a task any more."""
        self._parts.begun.cancel(task_id)

    async def forget(self, task_id: TaskId) -> None:
        """Forget a task that was cancelled, once that is kept."""
        await self._parts.begun.end(task_id)

    def transfer(self, task_id: TaskId) -> str | None:
        """Return how far a task's input or output is on its way, if that takes long."""
        return self._assignments.transfer(task_id)

    async def _run(self, task: Task) -> None:
        """See that the task is done and paid, by another executor if one goes away."""
        hired = await self._hiring.find(task)
        for left in reversed(range(MAX_EXECUTORS)):
            try:
                with self._hiring.at_work(hired, task):
                    await self._run_by(hired, task)
            except ZeroStateError as exc:
                if not hired.assignment.is_lost or not left:
                    raise
                hired = await self._hiring.find_another(task, hired, exc)
            else:
                return

    async def _run_by(self, hired: Hired, task: Task) -> None:
        progress, assignment = task.progress, hired.assignment
        try:
            await self._result(assignment, task)
        except ExecutionError:
            await self._pay_for_failure(task)
            await self._have_witnessed(hired.guild, task)
            raise
        finally:
            # The executor of this task may take the next one.
            self.queue.call()
        await progress("receipt.verified", "the receipt proves the task")
        try:
            await self._pay(task)
        finally:
            # Neither has to wait for the other to go well: the work is done.
            await self._save_output(task.submission, task.report)
        await self._have_witnessed(hired.guild, task)

    async def _result(self, assignment: Assignment, task: Task) -> None:
        """Wait for a good result with its proof, and remember how the executor did."""
        report, executor = task.report, assignment.executor
        within = TraceCarrier.inject()
        try:
            with self._parts.tracer.trace_result(report.task_id, executor=executor):
                report.is_outstanding = True
                result = await self._assignments.wait_for_result(
                    assignment, task.submission.deadline_s
                )
                report.is_outstanding = False
                files = assignment.files
                again = {MODULE_NAME: files.module, INPUT_NAME: files.input}
                try:
                    await self._proofs.take(
                        result, assignment.asked, report, within=within, again=again
                    )
                finally:
                    is_kept = report.kept_in is not None or not result.receipt
                    assignment.is_kept = is_kept
                    report.is_outstanding = not is_kept
                    assignment.taken.set()
        except ZeroStateError as exc:
            assignment.is_lost = went_away(exc)
            ending = ending_of(exc, is_proved=report.receipt_verified)
            self._parts.history.note(executor, ending)
            raise
        self._parts.history.note(executor, ending_of(None, is_proved=True))

    async def _save_output(
        self, submission: TaskSubmission, report: TaskReport
    ) -> None:
        path, directory = submission.output_path, submission.output_dir
        if path is None and directory is None:
            return
        save = partial(
            save_output, has_files=report.has_files, path=path, directory=directory
        )
        await trio.to_thread.run_sync(save, report.output or b"")

    async def _pay_for_failure(self, task: Task) -> None:
        """Pay what a failed task costs by its terms; that it failed counts for more."""
        if task.report.owed is None:
            return
        await task.progress("receipt.verified", "the receipt proves how it failed")
        try:
            await self._pay(task)
        except ZeroStateError as exc:
            _logger.warning("%s failed, and is not paid: %s", task.report.task_id, exc)

    async def _pay(self, task: Task) -> None:
        """Pay for a task by its verified receipt; nothing if it is free."""
        owed = task.report.owed
        if owed is None or not owed.due:
            return

        def report_payment(payment: PaymentReport) -> None:
            task.report.payment = payment

        try:
            await self._parts.debts.pay(owed, report_payment)
        except ZeroStateError as exc:
            later = self._parts.debts.has_one_for(owed.task_id)
            text = "not paid yet, and tried again" if later else "not paid"
            await task.progress("payment.failed", f"{text}: {exc}")
            if task.report.outcome == "ok":
                # Only the message: code, type and what else it carries say what failed.
                exc.args = (f"{UNPAID_YET if later else 'done, and not paid'}: {exc}",)
                if later:
                    exc.hint = _UNPAID_HINT
            raise
        await task.progress("payment.done", f"paid {owed.due}")

    async def _have_witnessed(self, guild: Membership, task: Task) -> None:
        """Keep a witness's signature of the receipt, if there is a witness that signs."""
        report = task.report
        if report.owed is None:
            return
        seen = await ask_witnesses(
            self._parts.peers, guild, report.owed.receipt, report.owed.said
        )
        if seen is None:
            return
        statement, found = seen
        report.witness = found.witness
        await self._parts.archive.add(report.task_id, WITNESS_NAME, statement)
        await task.progress("receipt.witnessed", f"{found.witness} saw the receipt")
