"""Spot checks: re-execution of a result before it is stored and paid."""

import logging
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from dataclasses import replace
from functools import partial
from typing import Final, final

import trio
from cachetools import FIFOCache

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
from zerostate.ids import PeerId
from zerostate.node import messages_pb2 as pb
from zerostate.node.storage.archive import (
    MANIFEST_NAME,
    OUTPUT_NAME,
    RECEIPT_NAME,
)
from zerostate.node.submission import SpotCheckBy, TaskSubmission
from zerostate.node.task.assignment_state import Assignment
from zerostate.node.task.check_policy import CheckPolicy, Result
from zerostate.node.task.context import RequesterContext
from zerostate.node.task.cross_checks import (
    MAX_CHECKED_TASKS,
    CrossChecker,
    Finding,
    RunCheck,
)
from zerostate.node.task.executor_selection import Task
from zerostate.node.task.proof import check_receipt
from zerostate.node.task.report import Mismatch
from zerostate.node.tracing import record_received_receipt
from zerostate.p2p.background import start_clean

REJECTED_PREFIX: Final = "rejected-"
"""Prefix of the archived receipt, manifest and output of a task's last mismatch."""

MAX_POLICIES: Final = 256
"""Jobs and modules whose checks are remembered. A forgotten one is checked like a new one."""

_TOO_LARGE: Final = "too large to rerun by default; --spot-check 1 checks it anyway"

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
        self._random: Final = secrets.SystemRandom().random
        self._policies: Final = FIFOCache[tuple[str, str], CheckPolicy](MAX_POLICIES)
        self._runner: TaskRunner | None = None
        self._starting: trio.Event | None = None
        self._start_error = ""

    def sample(self, submission: TaskSubmission) -> bool:
        """Decide whether a new task is in the share that the user wants checked, unpredictably for executors."""
        return self._random() < max(self._min_ratio, submission.spot_check_ratio or 0)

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
        """Re-execute a task if it was sampled, its executor is suspect, or its policy says so.

        Call this before the result is archived or acknowledged. A crash then leaves no
        debt, and the executor resends the result.

        Raises:
            SpotCheckError: The result differs. Its evidence is archived without a debt.
            NotReproducedError: The same, but an honest executor may have caused it.
            SpotCheckDisputeError: The same, but it is unknown which result is wrong.
        """
        if not result.receipt:
            return
        executor = assignment.executor
        check = partial(self._check, assignment, result, task, run)
        pending = self._parts.pending.get(task.report.task_id)
        is_sampled = pending is not None and pending.is_checked
        if is_sampled or self._parts.history.is_suspect(executor):
            await check()
        elif self._has_policy(task, executor):
            await self._check_if_selected(assignment, result, task, check)

    def _has_policy(self, task: Task, executor: PeerId) -> bool:
        is_own = executor == self._parts.peers.access.local_peer
        is_off = task.submission.spot_check_ratio == 0
        return self._is_local(task) and not (is_own or is_off)

    async def _check_if_selected(
        self,
        assignment: Assignment,
        result: pb.TaskResult,
        task: Task,
        check: Callable[[], Awaitable[None]],
    ) -> None:
        try:
            receipt = _verified_receipt(assignment, result)
        except (EvidenceError, WireError):
            return  # rejected in the next step
        # A slow host or another engine may explain it, and there is nothing to pay.
        if why_undecidable(receipt.outcome, receipt.trap) and not receipt.price:
            return
        executor, submission = assignment.executor, task.submission
        manifest = assignment.files.manifest
        key = (submission.job.job_id if submission.job else "", manifest.module_sha256)
        policy = self._policies.get(key) or CheckPolicy(self._random)
        self._policies[key] = policy
        observed_s = trio.current_time() - assignment.offered_s
        judged = Result(receipt, manifest.price, observed_s)
        assignment.is_persisted = False  # in case the wait is cancelled
        if policy.is_doubtful(executor):
            await self._store_submission(task)
        async with policy.turn(executor):
            if not policy.select(judged, samples=submission.spot_check_ratio is None):
                is_new = policy.is_new(executor)
                task.report.unchecked_reason = _TOO_LARGE if is_new else ""
                return
            await self._store_submission(task)
            try:
                await check()
            except SpotCheckError:
                policy.refute(executor)
                raise
            if task.report.spot_check == "confirmed":
                policy.confirm(judged)

    async def _store_submission(self, task: Task) -> None:
        """Let a restart resume the task, instead of accepting its result as a late one."""
        store, task_id = self._parts.pending, task.report.task_id
        if store.has_submission(task_id):
            return
        submitted = task.submission, await task.files.load()
        if (pending := store.get(task_id)) is not None:
            with suppress(StoreUnavailableError):  # the check needs no disk
                await store.save(task_id, pending, submitted)

    async def _check(
        self, assignment: Assignment, result: pb.TaskResult, task: Task, run: RunCheck
    ) -> None:
        report, executor = task.report, assignment.executor
        pending = self._parts.pending.get(report.task_id)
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
        # Each check is a trace of its own, and has succeeded.
        for check in report.checks:
            self._parts.tracer.keep_task(check.receipt.task_id)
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
            receipt = _verified_receipt(assignment, result)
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
            terms = assignment.files.manifest.price
            return await self._cross.check(receipt, terms, task, run)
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


def _verified_receipt(assignment: Assignment, result: pb.TaskResult) -> Receipt:
    return check_receipt(
        result.receipt,
        assignment.expected,
        outcome=result.outcome,
        output=result.output,
    )


def _is_free_timeout(receipt: Receipt) -> bool:
    return receipt.outcome == DeadlineError.code and not receipt.price
