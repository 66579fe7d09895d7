"""Handling of results that arrive after the requester has stopped waiting.

The requester may restart, lose the connection or time out after the executor has done
the work. Such results are still stored and paid, unless they need a spot check.
"""

import logging
import math
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Final, final

import trio

from zerostate.errors import (
    EvidenceError,
    NotAMemberError,
    StoreUnavailableError,
    WireError,
    ZeroStateError,
)
from zerostate.evidence.receipt import open_receipt
from zerostate.ids import PeerId, TaskId, parse_task_id
from zerostate.node import messages_pb2 as pb
from zerostate.node.storage.archive import (
    MAX_BYTES,
    OUTPUT_NAME,
    RECEIPT_NAME,
    SPOT_CHECK_NAME,
    STDERR_NAME,
    STDOUT_NAME,
    TaskArchive,
)
from zerostate.node.storage.pending_tasks import (
    ExpectedTask,
    PendingTask,
    PendingTaskStore,
)
from zerostate.node.task.check_records import load_checks
from zerostate.node.task.payment import Debts
from zerostate.node.task.proof import TaskProofs, verify_result
from zerostate.node.task.report import TaskReport
from zerostate.node.task.transfer import PROBE_INTERVAL_S, OutputAssembler
from zerostate.node.tracing import NodeTracer, record_received_receipt
from zerostate.telemetry import TraceCarrier

MAX_BUFFERED_OUTPUTS: Final = 4
"""Maximum number of chunked outputs buffered in memory concurrently.

The oldest is evicted, and its executor resends it from the start.
"""

LateResultCallback = Callable[[TaskReport], Awaitable[bool]]
"""Callback for the report of a late result; returns whether the report was persisted."""

_logger: Final = logging.getLogger("zerostate.node")


async def _ignore_report(_report: TaskReport) -> bool:
    return True


@final
class LateResults:
    """Verifies, archives and schedules payment for a requester's late results.

    Attributes:
        on_late_result: Called with each task's report, before payment.
        on_probe: Called when the executor of a pending task reports that it has it.
    """

    def __init__(
        self,
        pending: PendingTaskStore,
        archive: TaskArchive,
        proofs: TaskProofs,
        debts: Debts,
        is_suspect: Callable[[PeerId], bool] = lambda _executor: False,
        *,
        tracer: NodeTracer | None = None,
    ) -> None:
        self._tracer: Final = tracer or NodeTracer()
        self.on_late_result: LateResultCallback = _ignore_report
        self.on_probe: Callable[[TaskId, PeerId], Awaitable[None]] | None = None
        self._pending: Final = pending
        self._archive: Final = archive
        self._proofs: Final = proofs
        self._debts: Final = debts
        self._is_suspect: Final = is_suspect
        self._heard_s: Final[dict[TaskId, float]] = {}
        self._lock: Final = trio.Lock()
        self._pieces: Final[dict[TaskId, OutputAssembler]] = {}

    async def take(self, result: pb.TaskResult, author: PeerId) -> bool:
        """Persist a late result and schedule its payment.

        Returns:
            Whether the result is new. A duplicate changes nothing.

        Raises:
            WireError: An output chunk is missing.
            NotAMemberError: `author` is not the task's current executor, or the task
                was cancelled. The result will not be paid.
            StoreUnavailableError: The result was not persisted and may be resent.
        """
        task_id = TaskId(result.task_id)
        is_new = await self._take(task_id, result, author)
        if is_new and result.is_piece and not result.output and self.on_probe:
            await self.on_probe(task_id, author)
        return is_new

    async def _take(
        self, task_id: TaskId, result: pb.TaskResult, author: PeerId
    ) -> bool:
        async with self._lock:
            pending = self._pending.get(task_id)
            expected = pending.expected if pending else None
            if pending is None and await self._has_receipt(task_id, author):
                return False
            if pending is None or expected is None or expected.executor != author:
                raise NotAMemberError(
                    f"{author} is not the executor of {task_id[:80]!r}"
                )
            if self._pending.has_submission(task_id):
                raise StoreUnavailableError("the task is being resumed; resend it")
            if pending.is_checked or self._is_suspect(author):
                raise NotAMemberError("a late result cannot be spot-checked")
            if result.is_piece:
                self._add_piece(task_id, result)
                return True
            self._pieces.pop(task_id, OutputAssembler()).complete(result)
            if await self._recover(task_id, pending):
                return False
            report = _report_of(task_id, pending)
            within = TraceCarrier(pending.traceparent)
            with self._taking(report, expected, within):
                await self._proofs.take(result, expected, report, within=within)
            if result.receipt and report.kept_in is None:
                raise StoreUnavailableError("failed to store the result; resend it")
            _logger.info("received a late result for %s: %s", task_id, report.outcome)
            await self._end(report)
            return True

    @contextmanager
    def _taking(
        self, report: TaskReport, expected: ExpectedTask, within: TraceCarrier
    ) -> Iterator[None]:
        """Record the block in the task's trace, and its failure in `report`."""
        task_id, executor = expected.task_id, expected.executor
        notes = None
        try:
            with self._tracer.trace_late_result(task_id, executor, within) as notes:
                try:
                    yield
                finally:
                    notes.outcome(executor, report.owed and report.owed.due)
                    notes.check_cost([check.receipt.price for check in report.checks])
        except ZeroStateError as exc:
            report.fail(exc)
        report.is_recorded |= notes is not None and notes.is_recorded

    def is_running(self, task_id: TaskId) -> bool:
        """Return whether the task's executor has recently reported that it still has it."""
        since_s = trio.current_time() - 3 * PROBE_INTERVAL_S
        return self._heard_s.get(task_id, -math.inf) >= since_s

    def _add_piece(self, task_id: TaskId, piece: pb.TaskResult) -> None:
        for silent in [t for t in self._heard_s if not self.is_running(t)]:
            del self._heard_s[silent]
        self._heard_s[task_id] = trio.current_time()
        if not piece.output:
            return  # a probe
        if task_id not in self._pieces and len(self._pieces) == MAX_BUFFERED_OUTPUTS:
            del self._pieces[next(iter(self._pieces))]
        self._pieces.setdefault(task_id, OutputAssembler()).add(piece)

    async def _has_receipt(self, task_id: TaskId, author: PeerId) -> bool:
        """Return whether the archive has a receipt from `author` for the task."""
        try:
            receipt = await self._archive.read(parse_task_id(task_id), RECEIPT_NAME)
            return receipt is not None and open_receipt(receipt).executor == author
        except (ValueError, EvidenceError, WireError):
            return False

    async def find(self, task_id: TaskId) -> bool:
        """Recover a result archived before the node stopped; return whether one exists.

        Raises:
            StoreError: The archived result is unreadable.
        """
        async with self._lock:
            pending = self._pending.get(task_id)
            return pending is not None and await self._recover(task_id, pending)

    async def abandon(self, task_id: TaskId) -> None:
        """Reject any future result of a failed task, so that a retry is not paid as well.

        A result that has already been archived is recovered instead.

        Raises:
            StoreError: The archived result is unreadable.
        """
        async with self._lock:
            pending = self._pending.get(task_id)
            if pending is not None and not await self._recover(task_id, pending):
                await self._pending.end(task_id)

    async def _recover(self, task_id: TaskId, pending: PendingTask) -> bool:
        receipt = await self._archive.read(task_id, RECEIPT_NAME)
        if pending.expected is None or receipt is None:
            return False
        report = _report_of(task_id, pending)
        report.kept_in = self._archive.directory_of(task_id)
        verdict = await self._read_archived(task_id, SPOT_CHECK_NAME)
        report.spot_check = verdict.decode(errors="replace") or None
        await load_checks(self._archive, report)
        result = pb.TaskResult(
            task_id=task_id,
            outcome=open_receipt(receipt).outcome,
            output=await self._read_archived(task_id, OUTPUT_NAME),
            receipt=receipt,
            stderr=await self._read_archived(task_id, STDERR_NAME),
            stdout=await self._read_archived(task_id, STDOUT_NAME),
        )
        within = TraceCarrier(pending.traceparent)
        with self._taking(report, pending.expected, within):
            record_received_receipt(receipt)
            verify_result(result, pending.expected, report)
        if report.owed is not None:
            # If it was already paid, the payment attempt detects that.
            await self._debts.renew(report.owed, within)
        await self._end(report)
        return True

    async def _read_archived(self, task_id: TaskId, name: str) -> bytes:
        return await self._archive.read(task_id, name, max_bytes=MAX_BYTES) or b""

    async def _end(self, report: TaskReport) -> None:
        # The sender may time out. Once the task has ended, its next attempt counts as a
        # duplicate, so the debt would remain unpaid until a restart.
        with trio.CancelScope(shield=True):
            if await self.on_late_result(report):
                await self._pending.end(report.task_id)
            await self._debts.schedule_payment(report.task_id)


def _report_of(task_id: TaskId, pending: PendingTask) -> TaskReport:
    executor = pending.expected.executor if pending.expected else None
    return TaskReport(
        task_id, pending.trace_id, is_recorded=pending.is_recorded, executor=executor
    )
