"""Requester side of a task: request → execute → receipt → pay.

Start reading at `Requester.run`. The other side is `zerostate.node.task.executor`.
"""

from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from dataclasses import replace
from functools import partial
from typing import Final, final

import trio

from zerostate.errors import (
    DeadlineError,
    ExecutionError,
    PeerLostError,
    SpotCheckDisputeError,
    StoreUnavailableError,
    TaskDeadlineError,
    TaskInterruptedError,
    WorkerLostError,
    ZeroStateError,
)
from zerostate.evidence.receipt import OUTCOME_OK
from zerostate.execution.rerun import DETERMINISTIC
from zerostate.ids import TaskId, new_task_id
from zerostate.node import messages_pb2 as pb
from zerostate.node.progress import BufferedProgress, Progress
from zerostate.node.storage.disk import STDIN_NAME
from zerostate.node.storage.pending_tasks import PendingTask, split_files
from zerostate.node.submission import (
    JobPart,
    StoredFiles,
    TaskFiles,
    TaskSubmission,
    read_files,
)
from zerostate.node.task.assignment import Assignments
from zerostate.node.task.assignment_state import AcceptedTask, Assignment
from zerostate.node.task.backups import Backups
from zerostate.node.task.check_records import Ballot, load_checks
from zerostate.node.task.completion import TaskCompletion
from zerostate.node.task.context import RequesterContext
from zerostate.node.task.executor_selection import ExecutorSelector, Task
from zerostate.node.task.failover import find_another
from zerostate.node.task.late_results import LateResults
from zerostate.node.task.proof import TaskProofs
from zerostate.node.task.report import (
    TaskReport,
    classify_outcome,
    failure_of,
    is_disconnect,
)
from zerostate.node.task.reported_failures import ReportedFailures, Work
from zerostate.node.task.spot_checks import SpotChecker
from zerostate.node.tracing import RerunSpan, TaskSpanRecorder, link_check
from zerostate.telemetry import TraceCarrier
from zerostate.units import NS_PER_S

MAX_EXECUTORS: Final = 3
"""Maximum number of executors tried in turn, so that a module cannot crash them all."""

MAX_EXECUTORS_IN_JOB: Final = 2
"""The same for a job's task. Its client retries under a new id, which executors that have
already signed a receipt for this one can accept."""

MAX_ATTEMPTS: Final = 32
"""Maximum number of waits for a result, including those for a reconnected executor."""

RESULT_WAIT_S: Final = 30.0
"""How long an executor has to report back after a restart; it tries every few seconds."""

RECONNECT_GRACE_S: Final = 60.0
"""Grace period after a restart in which resumed tasks wait for executors to reconnect."""

MAX_LOADING: Final = 2
"""Maximum number of submissions whose files are in memory while they are being stored."""

MAX_UNSAVED_BYTES: Final = 1 << 20
"""Maximum input size of a job's task that is queued in memory rather than on disk.

After a restart, the job's client submits it again. All tasks share the module in memory.
"""

_Load = Callable[[], Awaitable[tuple[TaskSubmission, TaskFiles | StoredFiles]]]

SaveReport = Callable[[TaskReport], Awaitable[bool]]
"""Persists a task's final report; returns whether it succeeded."""


async def _ignore_report(_report: TaskReport) -> bool:
    return True


@final
class Requester:
    """Submits tasks and drives them to completion. A node has one instance.

    Attributes:
        late: Handler for results that arrive after their task has stopped waiting.
        offers_payment: Returns whether new tasks offer a price; otherwise they are free.
    """

    def __init__(
        self, parts: RequesterContext, checker: SpotChecker | None = None
    ) -> None:
        self._checker: Final = checker
        self._parts: Final = parts
        parts.archive.link_from(parts.pending.shared_directory)
        self._failures: Final = ReportedFailures(parts.history)
        self._completion: Final = TaskCompletion(parts)
        self._proofs = TaskProofs(parts.archive, parts.debts)
        self.late: Final = LateResults(
            parts.pending,
            parts.archive,
            self._proofs,
            parts.debts,
            parts.history.is_suspect,
            tracer=parts.tracer,
        )
        self._assignments = Assignments(parts, self.late.take)
        self._selector = ExecutorSelector(parts, self._assignments)
        self._backups = Backups(parts, self._selector, self._run_by)
        self.queue: Final = self._selector.queue
        self.suspects: Final = parts.history.suspects
        self.offers_payment: Callable[[], bool] = lambda: True
        self._loading: Final = trio.Semaphore(MAX_LOADING)

    async def run(
        self,
        submission: TaskSubmission,
        progress: Progress,
        report: TaskReport | None = None,
        keep: SaveReport = _ignore_report,
    ) -> TaskReport:
        """Run one task to completion, in a ``task.run`` span.

        Never raises `ZeroStateError`: a failure is recorded in the report, along with
        any partial results.

        Args:
            submission: The task to run.
            progress: Called for each stage.
            report: Report to fill in; by default a new one is created.
            keep: Called to persist the final report. Until it succeeds, the task stays
                pending and is recovered after a restart.
        """
        report = report or TaskReport(new_task_id())
        if not self.offers_payment():
            free = {"base": 0, "per_gigafuel": 0, "max_total": 0}
            manifest = {**submission.manifest, "price": free}
            submission = replace(submission, manifest=manifest)

        async def load() -> tuple[TaskSubmission, TaskFiles]:
            # Read the files before publishing the id; the client may then modify them.
            files = await read_files(submission)
            await self._parts.archive.reclaim_space()
            carrier = TraceCarrier.inject()
            pending = PendingTask(
                self._parts.clock.wall_ns(),
                report.trace_id,
                carrier.traceparent,
                is_checked=self._checker is not None
                and self._checker.sample(submission),
            )
            # A result can be checked after a restart only if its input is stored.
            is_small = len(files.input) <= MAX_UNSAVED_BYTES
            if submission.job and is_small and not pending.is_checked:
                self._parts.pending.add_unsaved(report.task_id, pending)
            else:
                submitted = (submission, files)
                await self._parts.pending.save(report.task_id, pending, submitted)
            ids = {"trace_id": report.trace_id, "task_id": report.task_id}
            await progress("task.started", f"{report.task_id} started", ids)
            return submission, files

        within = TraceCarrier.from_headers(submission.trace_headers)
        await self._run_traced(
            load, progress, report, keep, within=within, part=submission.job
        )
        return report

    async def run_again(
        self, progress: Progress, report: TaskReport, keep: SaveReport
    ) -> None:
        """Resume a task from its stored submission after a restart; see `run`.

        The new spans are children of the task's original root span.
        """
        pending = self._parts.pending.get(report.task_id)

        async def resume() -> tuple[TaskSubmission, TaskFiles]:
            self._parts.tracer.keep_task(report.task_id)
            await load_checks(self._parts.archive, report)
            submitted = await self._parts.pending.submission(report.task_id)
            if submitted is None:
                charged = "only its checks were" if report.checks else "nothing was"
                raise TaskInterruptedError(
                    f"the node stopped before the task was assigned; {charged} charged,"
                    " and the task can be submitted again"
                )
            await progress("task.resumed", "node restarted; task resumed")
            return replace(submitted[0], waits_for_absent=True), submitted[1]

        within = None if pending is None else TraceCarrier(pending.traceparent)
        await self._run_traced(
            resume, progress, report, keep, within=within, grace_s=RECONNECT_GRACE_S
        )

    async def _run_check(
        self,
        accepted: AcceptedTask,
        task: Task,
        report: TaskReport,
        ballot: Ballot,
        rerun: RerunSpan,
    ) -> None:
        """Run a task again as a check, in a new trace; see `RunCheck`."""
        # The executor's worker may be the only one that another task's check can use.
        self._selector.free_worker(accepted, task)

        async def load() -> tuple[TaskSubmission, TaskFiles | StoredFiles]:
            link_check(rerun, ballot.checked.task_id)
            now_ns, parent = (
                self._parts.clock.wall_ns(),
                TraceCarrier.inject().traceparent,
            )
            pending = PendingTask(now_ns, report.trace_id, parent, is_checked=True)
            self._parts.pending.add_unsaved(report.task_id, pending)
            return task.submission, task.files

        # Like a late result, a check has no client that records its outcome.
        keep = self.late.on_late_result
        progress = BufferedProgress()
        try:
            await self._run_traced(load, progress, report, keep, ballot=ballot)
        except BaseException:  # a cancellation, possibly in an exception group
            if report.kept_in is not None:  # too late to cancel: the result is paid
                with trio.CancelScope(shield=True):
                    await keep(report)
            raise

    async def _run_traced(
        self,
        load: _Load,
        progress: Progress,
        report: TaskReport,
        keep: SaveReport,
        *,
        within: TraceCarrier | None = None,
        part: JobPart | None = None,
        grace_s: float = 0.0,
        ballot: Ballot | None = None,
    ) -> None:
        notes = None
        try:
            with self._parts.tracer.trace_task(
                report.task_id, within=within, part=part
            ) as span:
                trace_id = TraceCarrier.inject().trace_id
                self._parts.traces.pin(
                    self._parts.peers.peer_id, report.task_id, trace_id
                )
                report.trace_id = trace_id or "0" * 32
                notes = TaskSpanRecorder(span)
                report.is_recorded = notes.is_recorded
                submission, files = await self._load(report.task_id, load)
                report.program = files.manifest.name
                notes.program(report.program)
                notes.job(None if ballot else submission.job)
                task = Task(submission, files, progress, report, notes, grace_s, ballot)
                checker = self._checker
                try:
                    with self.queue.holding(_held_bytes(task)):
                        async with checker.prepare(task) if checker else nullcontext():
                            await self._run(task)
                finally:
                    notes.outcome(report.executor, report.owed and report.owed.due)
                    notes.check_cost([check.receipt.price for check in report.checks])
                    refuted = (*report.mismatches, *report.unreproduced)
                    notes.unreproduced([each.executor for each in refuted])
        except ZeroStateError as exc:
            limit = report.executor and self._parts.peers.relay_limit(report.executor)
            if limit and not isinstance(exc, ExecutionError):
                exc.args = (f"{exc}; {limit}",)
                exc.hint = "raise that limit on the relay, or connect directly"
            report.fail(exc)
        finally:
            report.is_recorded = notes is not None and notes.is_recorded
        if report.is_outstanding:
            await self._parts.pending.drop_submission(report.task_id)
        if await keep(report) and not report.is_outstanding:
            await self._parts.pending.end(report.task_id)

    async def _load(
        self, task_id: TaskId, load: _Load
    ) -> tuple[TaskSubmission, TaskFiles | StoredFiles]:
        """Call `load`, and replace the files by a reference to their stored copy, if any."""
        async with self._loading:
            submission, files = await load()
        if not self._parts.pending.has_submission(task_id):
            return submission, files
        read = partial(self._read_stored, task_id)
        return submission, StoredFiles(files.manifest, read)

    async def _read_stored(self, task_id: TaskId) -> TaskFiles:
        submitted = await self._parts.pending.submission(task_id)
        if submitted is None:
            raise TaskInterruptedError(
                "the task's stored module and input no longer exist; nothing was charged,"
                " and the task can be submitted again"
            )
        return submitted[1]

    def cancel(self, task_id: TaskId) -> None:
        """Stop accepting results for a task."""
        self._parts.pending.cancel(task_id)

    async def forget(self, task_id: TaskId) -> None:
        """Remove a cancelled task from the pending store, after its report is persisted."""
        await self._parts.pending.end(task_id)

    def transfer(self, task_id: TaskId) -> str | None:
        return self._assignments.transfer(task_id)

    async def _run(self, task: Task) -> None:
        """Execute and pay for a task, reassigning it if its executor fails."""
        pending = self._parts.pending.get(task.report.task_id)
        reassign = partial(find_another, self._selector, self._assignments, task)
        if pending is None or pending.expected is None:
            accepted = await self._selector.find(task)
        else:
            task.report.executor = pending.expected.executor
            task.report.is_outstanding = True
            age_ns = max(0, self._parts.clock.wall_ns() - pending.since_unix_ns)
            offered_s = trio.current_time() - age_ns / NS_PER_S
            earlier = Assignment(await task.files.load(), pending.expected, offered_s)
            cause = PeerLostError(f"the node restarted while {earlier.executor} had it")
            accepted = await reassign(
                AcceptedTask(None, earlier), cause, delay_s=RESULT_WAIT_S
            )
        executors_left = MAX_EXECUTORS_IN_JOB if task.submission.job else MAX_EXECUTORS
        if task.ballot is not None:
            executors_left = 1  # the ballot starts another check if necessary
        for attempts_left in reversed(range(MAX_ATTEMPTS)):
            executors_left -= not accepted.assignment.returned.is_set()
            accepted.assignment.may_retry = executors_left > 0 and attempts_left > 0
            accepted, failure = await self._backups.run(accepted, task)
            if failure is None:
                return
            assignment = accepted.assignment
            task.report.executor = assignment.executor
            if not (assignment.needs_replacement and assignment.may_retry):
                raise failure
            try:
                accepted = await reassign(accepted, failure)
            except ZeroStateError:
                is_crash = assignment.executor in task.crashed
                if assignment.result and is_crash and not assignment.is_rejected:
                    # It is the outcome after all, so archive and raise it.
                    within = TraceCarrier.inject()
                    await self._take(assignment.result, assignment, task.report, within)
                raise

    async def _run_by(self, accepted: AcceptedTask, task: Task) -> None:
        try:
            await self._receive_result(accepted, task)
        except ExecutionError:
            await self._completion.pay_for_failure(task)
            await self._completion.obtain_witness(accepted.guild, task)
            raise
        finally:
            self._selector.free_worker(accepted, task)
        await task.progress("receipt.verified", "receipt verified")
        try:
            await self._completion.pay(task)
        finally:
            # The work is done, so save the output even if the payment failed.
            await self._completion.save_output(task.submission, task.report)
        await self._completion.obtain_witness(accepted.guild, task)

    async def _receive_result(self, accepted: AcceptedTask, task: Task) -> None:
        """Wait for the result, verify it, and update the executor's history."""
        assignment, peers = accepted.assignment, self._parts.peers
        report, executor = task.report, assignment.executor
        work = Work(assignment.files, task.submission.deadline_s)
        within = TraceCarrier.inject()
        try:
            with self._parts.tracer.trace_result(report.task_id, executor=executor):
                report.is_outstanding = True
                result = await self._assignments.wait_for_result(
                    assignment, task.submission.deadline_s
                )
                report.is_outstanding = False
                await self._persist_winner(assignment)
                # The client of a job retries this itself, under a new task id.
                is_crash = _is_executors_fault(result) and not task.submission.job
                if is_crash and assignment.may_retry and len(peers.connected()) > 1:
                    task.crashed.add(executor)
                    raise failure_of(result)
                if self._checker is not None:
                    run = partial(self._run_check, accepted)
                    await self._checker.check(assignment, result, task, run)
                await self._take(result, assignment, report, within)
        except SpotCheckDisputeError:
            raise  # either executor may be honest, so their histories do not change
        except TaskInterruptedError:  # this node was absent, not the executor
            assignment.needs_replacement = True
            raise
        except ZeroStateError as exc:
            # The client of a job retries a timeout itself.
            is_late = isinstance(exc, TaskDeadlineError) and not task.submission.job
            is_void = assignment.is_rejected or executor in task.crashed
            assignment.needs_replacement = is_disconnect(exc) or is_late or is_void
            ending = classify_outcome(exc, is_proved=report.receipt_verified)
            assignment.has_failed = ending != "completed"
            self._parts.history.record(executor, ending)
            if not (report.receipt_verified and report.spot_check == "confirmed"):
                self._failures.add(work, executor, exc)
            raise
        self._parts.history.record(executor, classify_outcome(None, is_proved=True))
        if report.spot_check != "undecided":
            report.unreproduced += self._failures.refute(work, executor)

    async def _persist_winner(self, assignment: Assignment) -> None:
        """Record whose receipt a restart must expect, if the task has had a backup."""
        store, expected = self._parts.pending, assignment.expected
        pending = store.get(expected.task_id)
        if pending is not None and pending.expected != expected:
            assignment.is_persisted = False
            await store.save(expected.task_id, replace(pending, expected=expected))

    async def _take(
        self,
        result: pb.TaskResult,
        assignment: Assignment,
        report: TaskReport,
        within: TraceCarrier,
    ) -> None:
        report.executor = assignment.executor
        again = split_files(assignment.files, STDIN_NAME)
        try:
            await self._proofs.take(
                result, assignment.expected, report, within=within, again=again
            )
        finally:
            assignment.is_persisted = report.kept_in is not None or not result.receipt
            report.is_outstanding = not assignment.is_persisted
            assignment.taken.set()


def _is_executors_fault(result: pb.TaskResult) -> bool:
    """Return whether a failure says nothing about the module.

    An honest executor signs every failure of a module, and only a receipt can be checked.
    """
    if result.outcome in (WorkerLostError.code, StoreUnavailableError.code):
        return True
    blames_module = result.outcome in {*DETERMINISTIC, DeadlineError.code} - {
        OUTCOME_OK
    }
    return blames_module and not result.receipt


def _held_bytes(task: Task) -> int:
    if isinstance(task.files, StoredFiles):
        return 0
    return len(task.files.input) if task.submission.job else task.files.size_bytes
