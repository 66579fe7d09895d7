"""Spot checks: re-execution of a result before it is stored and paid."""

import logging
import secrets
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from dataclasses import replace
from typing import Final, final

import trio

from zerostate.errors import (
    DeadlineError,
    EvidenceError,
    ExecutionError,
    NotReproducedError,
    SpotCheckDisputeError,
    SpotCheckError,
    StoreUnavailableError,
    WireError,
    ZeroStateError,
)
from zerostate.evidence.receipt import Receipt, open_receipt
from zerostate.execution.rerun import (
    HOST_FAULTS,
    RerunVerdict,
    verify_by_rerun,
    why_undecidable,
)
from zerostate.execution.runner import TaskRunner
from zerostate.execution.tracing import record_rerun
from zerostate.node import messages_pb2 as pb
from zerostate.node.storage.archive import (
    MANIFEST_NAME,
    OUTPUT_NAME,
    RECEIPT_NAME,
)
from zerostate.node.submission import SpotCheckBy, TaskSubmission
from zerostate.node.task.assignment_state import Assignment
from zerostate.node.task.context import RequesterContext
from zerostate.node.task.cross_checks import (
    MAX_CHECKED_TASKS,
    CrossChecker,
    Finding,
    RunCheck,
    repetition,
)
from zerostate.node.task.executor_selection import Task
from zerostate.node.task.proof import check_receipt
from zerostate.node.task.report import Mismatch
from zerostate.node.tracing import record_received_receipt
from zerostate.p2p.background import start_clean

REJECTED_PREFIX: Final = "rejected-"
"""Prefix of the archived receipt, manifest and output of a task's last mismatch."""

OpenRunner = Callable[[], AbstractAsyncContextManager[TaskRunner]]

_logger: Final = logging.getLogger("zerostate.node")


@final
class SpotChecker:
    """Re-executes tasks on other executors, or in a sandbox that is started on first use.

    Args:
        open_runner: Opens the sandbox, which then runs until `nursery` is cancelled.
        workers: Maximum number of concurrent local checks.
        min_ratio: Minimum share of the tasks that are checked.
        default_by: Where tasks are checked, unless they specify it.
    """

    def __init__(
        self,
        parts: RequesterContext,
        open_runner: OpenRunner,
        nursery: trio.Nursery,
        *,
        workers: int,
        min_ratio: float = 0.0,
        default_by: SpotCheckBy = "local",
    ) -> None:
        self._min_ratio: Final = min_ratio
        self._default_by: Final = default_by
        self._cross: Final = CrossChecker(parts)
        self._cross_slots: Final = trio.Semaphore(MAX_CHECKED_TASKS)
        self._open_runner: Final = open_runner
        self._nursery: Final = nursery
        self._parts: Final = parts
        self._slots: Final = trio.Semaphore(workers)
        self._runner: TaskRunner | None = None
        self._starting: trio.Event | None = None
        self._start_error = ""

    def sample(self, submission: TaskSubmission) -> bool:
        """Decide whether to check a new task, unpredictably for executors."""
        ratio = max(self._min_ratio, submission.spot_check_ratio)
        return ratio > 0 and secrets.SystemRandom().random() < ratio

    @asynccontextmanager
    async def prepare(self, task: Task) -> AsyncIterator[None]:
        """Ensure that a sampled task can be checked, before it is offered to an executor.

        Raises:
            SpotCheckError: The sandbox cannot be started.
        """
        pending = self._parts.pending.get(task.report.task_id)
        if pending is None or not pending.is_checked or task.ballot is not None:
            yield
        elif self._is_local(task):
            await self.start()
            yield
        else:
            async with self._cross_slots:
                yield

    def _is_local(self, task: Task) -> bool:
        return (task.submission.spot_check_by or self._default_by) == "local"

    async def start(self) -> TaskRunner:
        """Start the sandbox if necessary, or raise `SpotCheckError`."""
        if self._runner is None:
            if self._starting is None or self._starting.is_set():
                self._starting = trio.Event()
                start_clean(self._nursery, self._serve, self._starting)
            await self._starting.wait()
        if self._runner is None:
            raise SpotCheckError(
                f"cannot start the sandbox for spot checks: {self._start_error}"
            )
        return self._runner

    async def _serve(self, started: trio.Event) -> None:
        try:
            async with self._open_runner() as self._runner:
                started.set()
                await trio.sleep_forever()
        except (OSError, ZeroStateError) as exc:
            self._start_error = str(exc)
        finally:
            self._runner = None
            started.set()

    async def check(
        self, assignment: Assignment, result: pb.TaskResult, task: Task, run: RunCheck
    ) -> None:
        """Re-execute a task if it was sampled or its executor is suspect.

        Call this before the result is archived or acknowledged. A crash then leaves no
        debt, and the executor resends the result.

        Raises:
            SpotCheckError: The result differs. Its evidence is archived without a debt.
            NotReproducedError: The same, but an honest executor may have caused it.
            SpotCheckDisputeError: The same, but it is unknown which result is wrong.
        """
        report, executor = task.report, assignment.executor
        pending = self._parts.pending.get(report.task_id)
        is_due = pending is not None and pending.is_checked
        if not result.receipt or not (
            is_due or self._parts.history.is_suspect(executor)
        ):
            return
        assignment.is_persisted = False
        with task.notes.as_parent():
            rerun = await self._rerun(assignment, result, task, run)
        report.spot_check, reason = rerun.verdict, "; ".join(rerun.reasons)
        report.spot_check_reason = reason
        if rerun.verdict in {"confirmed", "undecided"}:
            details = f" ({reason})" if reason else ""
            await task.progress("task.checked", f"spot check {rerun.verdict}{details}")
            return
        assignment.is_rejected = True
        error: ZeroStateError
        if rerun.verdict == "disputed":
            error = SpotCheckDisputeError(
                f"the result of {executor} differs from another executor's, and neither"
                f" is paid ({reason})"
            )
        elif rerun.may_be_honest:
            report.unreproduced.append(Mismatch(executor, reason))
            # Exclusion limits the work for which an honest executor goes unpaid. A free
            # timeout costs it nothing, and the next task may have a higher limit.
            if _is_free_timeout(open_receipt(result.receipt)):
                task.crashed.add(executor)
                self._parts.history.record_unreproduced(executor)
            else:
                self._parts.history.quarantine(executor)
            error = NotReproducedError(
                f"a spot check did not reproduce the result of {executor}, which is not"
                f" paid ({reason})"
            )
        else:
            report.mismatches.append(Mismatch(executor, reason))
            error = SpotCheckError(
                f"{executor} failed a spot check and is not paid ({reason})"
            )
        _logger.warning("%s", error)
        record_received_receipt(result.receipt)
        if pending is not None:
            unassigned = replace(pending, expected=None, is_checked=True)
            self._parts.pending.cancel(report.task_id)
            with suppress(StoreUnavailableError):  # a restart repeats the check
                await self._parts.pending.save(report.task_id, unassigned)
        for name, data in (
            (RECEIPT_NAME, result.receipt),
            (MANIFEST_NAME, assignment.manifest),
            (OUTPUT_NAME, result.output),
        ):
            await self._parts.archive.add(report.task_id, REJECTED_PREFIX + name, data)
        raise error

    async def _rerun(
        self, assignment: Assignment, result: pb.TaskResult, task: Task, run: RunCheck
    ) -> RerunVerdict | Finding:
        try:
            receipt = check_receipt(
                result.receipt,
                assignment.expected,
                outcome=result.outcome,
                output=result.output,
            )
        except (EvidenceError, WireError) as exc:
            return RerunVerdict("contradicted", (str(exc),), None)
        # A job and a ballot try a timeout on another executor anyway.
        is_retried = task.submission.job is not None or task.ballot is not None
        if receipt.outcome in HOST_FAULTS or (is_retried and _is_free_timeout(receipt)):
            reason = why_undecidable(receipt.outcome, receipt.trap)
            with self._parts.tracer.trace_rerun(receipt.task_id) as span:
                record_rerun(span, "undecided")
            return Finding("undecided", (reason,))
        if not self._is_local(task):
            terms, again = assignment.files.manifest.price, repetition(task, assignment)
            return await self._cross.check(receipt, terms, again, run)
        try:
            async with self._slots:
                return await verify_by_rerun(
                    await self.start(),
                    result.receipt,
                    manifest=assignment.manifest,
                    module=assignment.files.module,
                    task_input=assignment.files.input,
                    is_strict=True,
                )
        except (ExecutionError, SpotCheckError) as exc:
            return RerunVerdict("undecided", (str(exc),), None)


def _is_free_timeout(receipt: Receipt) -> bool:
    return receipt.outcome == DeadlineError.code and not receipt.price
