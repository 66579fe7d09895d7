"""Results that nobody waits for any more: they are kept and paid all the same.

A requester may be restarted, lose the executor or give up at its deadline after the
executor has done the task. What is done is owed for.
"""

import logging
from collections.abc import Awaitable, Callable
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
    STDERR_NAME,
    STDOUT_NAME,
    TaskArchive,
)
from zerostate.node.storage.pending_tasks import Begun, BegunTasks
from zerostate.node.task.payment import Debts
from zerostate.node.task.proof import TaskProofs, judge
from zerostate.node.task.report import TaskReport
from zerostate.node.task.transfer import OutputPieces
from zerostate.telemetry import TraceCarrier

MAX_IN_PIECES: Final = 4
"""Long outputs that may come at the same time, in memory until they are whole. The oldest
makes room, and is sent again from its beginning."""

Came = Callable[[TaskReport], Awaitable[bool]]
"""Is notified of what came of a task after all; returns whether that is durable."""

_logger: Final = logging.getLogger("zerostate.node")


async def _nobody_asks(_report: TaskReport) -> bool:
    return True


@final
class LateResults:
    """Takes them for one requester. Made once for a node.

    Attributes:
        came: Called with what came of each such task, before its payment.
    """

    def __init__(
        self,
        begun: BegunTasks,
        archive: TaskArchive,
        proofs: TaskProofs,
        debts: Debts,
    ) -> None:
        self.came: Came = _nobody_asks
        self._begun: Final = begun
        self._archive: Final = archive
        self._proofs: Final = proofs
        self._debts: Final = debts
        self._one_at_a_time: Final = trio.Lock()
        self._pieces: Final[dict[TaskId, OutputPieces]] = {}

    async def take(self, result: pb.TaskResult, author: PeerId) -> bool:
        """Keep a result and have it paid; durable when this returns.

        Returns:
            Whether it is new; one that was taken before stays as it is.

        Raises:
            WireError: A piece of its output is missing.
            NotAMemberError: `author` was not asked for it, or another one was after it, or
                the task was cancelled: it will not be paid.
            StoreUnavailableError: It is not kept; it may be sent again.
        """
        task_id = TaskId(result.task_id)
        async with self._one_at_a_time:
            begun = self._begun.get(task_id)
            asked = begun.asked if begun else None
            if begun is None and await self._was_taken(task_id, author):
                return False
            if begun is None or asked is None or asked.executor != author:
                raise NotAMemberError(f"{author} does not execute {task_id[:80]!r}")
            if result.is_piece:
                if task_id not in self._pieces and len(self._pieces) == MAX_IN_PIECES:
                    del self._pieces[next(iter(self._pieces))]
                self._pieces.setdefault(task_id, OutputPieces()).add(result)
                return True
            self._pieces.pop(task_id, OutputPieces()).complete(result)
            if await self._find(task_id, begun):
                return False
            report = _report_of(task_id, begun)
            within = TraceCarrier(begun.traceparent)
            try:
                await self._proofs.take(result, asked, report, within=within)
            except ZeroStateError as exc:
                report.fail(exc)
            if result.receipt and report.kept_in is None:
                raise StoreUnavailableError(
                    "the result cannot be kept now; send it again"
                )
            _logger.info("%s has ended after all: %s", task_id, report.outcome)
            await self._end(report)
            return True

    async def _was_taken(self, task_id: TaskId, author: PeerId) -> bool:
        """Whether there is a receipt of `author` for a task that has ended."""
        try:
            receipt = await self._archive.read(parse_task_id(task_id), RECEIPT_NAME)
            return receipt is not None and open_receipt(receipt).executor == author
        except (ValueError, EvidenceError, WireError):
            return False

    async def find(self, task_id: TaskId) -> bool:
        """Take up a result that was kept when the node ended; return whether there is one.

        Raises:
            StoreError: What was kept cannot be read.
        """
        async with self._one_at_a_time:
            begun = self._begun.get(task_id)
            return begun is not None and await self._find(task_id, begun)

    async def _find(self, task_id: TaskId, begun: Begun) -> bool:
        receipt = await self._archive.read(task_id, RECEIPT_NAME)
        if begun.asked is None or receipt is None:
            return False
        report = _report_of(task_id, begun)
        report.kept_in = self._archive.place_of(task_id)
        result = pb.TaskResult(
            task_id=task_id,
            outcome=open_receipt(receipt).outcome,
            output=await self._kept(task_id, OUTPUT_NAME),
            receipt=receipt,
            stderr=await self._kept(task_id, STDERR_NAME),
            stdout=await self._kept(task_id, STDOUT_NAME),
        )
        try:
            judge(result, begun.asked, report)
        except ZeroStateError as exc:
            report.fail(exc)
        if report.owed is not None:
            # It may have been paid before: then this finds the payment.
            within = TraceCarrier(begun.traceparent)
            await self._debts.renew(report.owed, within)
        await self._end(report)
        return True

    async def _kept(self, task_id: TaskId, name: str) -> bytes:
        return await self._archive.read(task_id, name, max_bytes=MAX_BYTES) or b""

    async def _end(self, report: TaskReport) -> None:
        if await self.came(report):
            await self._begun.end(report.task_id)
        await self._debts.pay_soon(report.task_id)


def _report_of(task_id: TaskId, begun: Begun) -> TaskReport:
    executor = begun.asked.executor if begun.asked else None
    return TaskReport(
        task_id, begun.trace_id, is_recorded=begun.is_recorded, executor=executor
    )
