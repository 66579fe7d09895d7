"""Paying for a task what its receipt asks for: immediately, or as soon as it is possible."""

import json
import logging
import math
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import Final, Self, final

import trio

from zerostate.clock import Clock
from zerostate.errors import (
    EvidenceError,
    ManifestError,
    PriceError,
    SignatureError,
    StoreCorruptError,
    ZeroStateError,
)
from zerostate.execution.manifest import PriceTerms
from zerostate.execution.signed_manifest import open_manifest
from zerostate.ids import PeerId, TaskId
from zerostate.node.storage.archive import (
    DEBT_NAME,
    MANIFEST_NAME,
    RECEIPT_NAME,
    TaskArchive,
)
from zerostate.node.storage.disk import load_json
from zerostate.node.storage.earnings import MAX_AGE_S
from zerostate.node.task.report import Owed, PaymentReport
from zerostate.node.task.transfer import reach
from zerostate.p2p import PeerNode
from zerostate.payment import ChannelManager, PaymentTracer
from zerostate.telemetry import TraceCarrier
from zerostate.units import NS_PER_S, Minor

LOOK_S: Final = 5.0
"""Between two looks for a debt whose time has come, in seconds."""

FIRST_PAUSE_S: Final = 15.0
"""From a payment that failed to the next attempt, in seconds; it doubles each time."""

MAX_PAUSE_S: Final = 900.0
"""Longest pause between two attempts, in seconds."""

MAX_CONCURRENT: Final = 4
"""Debts that are tried at the same time: an executor that is searched for in vain holds up
none of the others, and a node that comes back does not search for all of them concurrently."""

FINAL: Final = (EvidenceError, ManifestError, PriceError, SignatureError)
"""What does not get better by waiting."""

COUNTED: Final = ("debts.failed", "debts.given_up", "debts.paid_later")
"""What became of attempts to pay later."""

_VERSION: Final = 1

_logger: Final = logging.getLogger("zerostate.node")

PaidLater = Callable[[TaskId, PaymentReport], Awaitable[None]]
"""Is notified of a payment that was made after its task had ended. If it raises, the debt
is kept, and it is notified again; the task is not paid twice."""


@final
class TaskPayments:
    """The payments of one requester. Made once for a node."""

    def __init__(
        self, channels: ChannelManager, *, tracer: PaymentTracer, deposit: Minor
    ) -> None:
        """Channels are opened with `deposit`, or more where a task may cost more."""
        self._channels: Final = channels
        self._tracer: Final = tracer
        self._deposit: Final = deposit

    async def require_means(self, executor: PeerId, terms: PriceTerms) -> None:
        """Check that `executor` could be paid, before it begins to work.

        Raises:
            PaymentError: There is no money, no room or no chain for a channel.
        """
        max_total = Minor(terms.max_total)
        if max_total:
            await self._channels.require_means(
                executor, max(self._deposit, max_total), needed=max_total
            )

    async def pay(
        self,
        owed: Owed,
        on_paid: Callable[[PaymentReport], None],
        *,
        within: TraceCarrier | None = None,
    ) -> None:
        """Pay what is owed.

        Safe to call again: what is paid is not paid twice.

        Args:
            owed: For which task, and how much.
            on_paid: Called with the payment, also with one that is then found wrong.
            within: The trace that it belongs to; None: the current one.

        Raises:
            PaymentError: No channel, or the executor does not take the payment.
            P2PError: No answer; it may or may not have been accepted.
            SignatureError: Payment and receipt do not fit together.
        """
        with self._tracer.trace_payment_flow(
            owed.task_id, owed.executor, within=within
        ):
            begun_on = await self._channels.begun_on(owed.task_id)
            channel_id = begun_on or await self._channels.open_channel(
                owed.executor,
                max(self._deposit, owed.max_total),
                needed=owed.max_total,
            )
            payment = await self._channels.pay(
                channel_id, owed.due, task_id=owed.task_id, receipt=owed.receipt
            )
            verdict = await self._channels.verify_payment(
                payment,
                receipt=owed.receipt,
                said=owed.said,
                max_total=owed.max_total,
                price=owed.due,
            )
            verified = verdict.receipt_verified and verdict.payment_verified
            # What was begun on another channel, unit by unit, is finished there.
            paid_on = payment.channel_id
            on_paid(PaymentReport(paid_on, owed.due, payment.nonce, verified))
            if not verified:
                raise SignatureError("; ".join(verdict.problems))


async def _nobody_asks(_task_id: TaskId, _payment: PaymentReport) -> None:
    pass


@final
@dataclass(frozen=True, slots=True)
class Debt:
    """That a task is to be paid, beside its receipt and its manifest."""

    since_unix_ns: int
    traceparent: str
    """Of the task's trace; empty if it has none."""

    def as_bytes(self) -> bytes:
        """Return it as JSON."""
        document = {
            "version": _VERSION,
            "since_unix_ns": self.since_unix_ns,
            "traceparent": self.traceparent,
        }
        return json.dumps(document).encode()

    @classmethod
    def from_bytes(cls, data: bytes) -> Self:
        """Return what `as_bytes` has written.

        Raises:
            StoreCorruptError: It has not written that.
        """
        match load_json(data, "a task's debt"):
            case {
                "version": 1,
                "since_unix_ns": int(since_unix_ns),
                "traceparent": str(traceparent),
            }:
                return cls(since_unix_ns, traceparent)
        raise StoreCorruptError("not a task's debt, or not of version 1")


@dataclass(slots=True)
class _Attempts:
    at_s: float = 0.0
    """When the next one is, in trio's time; infinite while one is under way."""

    pause_s: float = FIRST_PAUSE_S


@final
class Debts:
    """What one requester still has to pay. Made once for a node.

    A debt comes to the disk together with its receipt, and stays until it is paid.

    Attributes:
        paid_later: Called with each payment that `run` has made.
    """

    def __init__(
        self,
        payments: TaskPayments,
        archive: TaskArchive,
        peers: PeerNode,
        clock: Clock,
    ) -> None:
        self.paid_later: PaidLater = _nobody_asks
        self._payments: Final = payments
        self._archive: Final = archive
        self._peers: Final = peers
        self._clock: Final = clock
        self._waiting: dict[TaskId, _Attempts] = {}
        self._is_due = trio.Event()
        self._counts = Counter(dict.fromkeys(COUNTED, 0))

    def stats(self) -> Mapping[str, int]:
        """Return what became of debts since the start."""
        return self._counts

    def __len__(self) -> int:
        """Return how many tasks are still to be paid."""
        return len(self._waiting)

    def has_one_for(self, task_id: TaskId) -> bool:
        """Whether a task's payment is tried again."""
        return task_id in self._waiting

    def file_for(self, owed: Owed, within: TraceCarrier) -> Mapping[str, bytes]:
        """Return what says that a task is to be paid; nothing if it costs nothing.

        To be kept in one step with the receipt: in between, a crash would leave a task
        that nobody knows to be unpaid.

        Args:
            owed: What it costs.
            within: The trace that the payment belongs to.
        """
        if not owed.due:
            return {}
        debt = Debt(self._clock.wall_ns(), within.traceparent)
        return {DEBT_NAME: debt.as_bytes()}

    async def pay(self, owed: Owed, on_paid: Callable[[PaymentReport], None]) -> None:
        """Pay what `file_for` was kept for, or have it paid later.

        Args:
            owed: What is to be paid.
            on_paid: As for `TaskPayments.pay`.

        Raises:
            ZeroStateError: It was not paid. `run` tries again, unless that is useless.
        """
        try:
            await self._payments.pay(owed, on_paid)
        except FINAL:
            await self._forget(owed.task_id)
            raise
        except ZeroStateError:
            at_s = trio.current_time() + FIRST_PAUSE_S
            self._waiting[owed.task_id] = _Attempts(at_s)
            raise
        await self._forget(owed.task_id)

    async def renew(self, owed: Owed, within: TraceCarrier) -> None:
        """Note again that a task is to be paid whose receipt is kept."""
        for name, data in self.file_for(owed, within).items():
            await self._archive.add(owed.task_id, name, data)

    async def pay_soon(self, task_id: TaskId) -> None:
        """Have `run` pay a task, if its debt was kept."""
        if await self._archive.read(task_id, DEBT_NAME) is not None:
            self._waiting.setdefault(task_id, _Attempts())
            self._is_due.set()

    async def run(self) -> None:
        """Pay what could not be paid before, until cancelled."""
        for task_id in await self._archive.having(DEBT_NAME):
            self._waiting.setdefault(task_id, _Attempts())
        limiter = trio.CapacityLimiter(MAX_CONCURRENT)
        async with trio.open_nursery() as nursery:
            while True:
                now_s = trio.current_time()
                for task_id, attempts in self._waiting.items():
                    if attempts.at_s <= now_s:
                        attempts.at_s = math.inf
                        nursery.start_soon(self._try, task_id, attempts, limiter)
                with trio.move_on_after(LOOK_S):
                    await self._is_due.wait()
                self._is_due = trio.Event()

    async def _try(
        self, task_id: TaskId, attempts: _Attempts, limiter: trio.CapacityLimiter
    ) -> None:
        async with limiter:
            if self._waiting.get(task_id) is attempts:
                await self._try_now(task_id, attempts.pause_s)
        attempts.at_s = trio.current_time() + attempts.pause_s
        attempts.pause_s = min(2 * attempts.pause_s, MAX_PAUSE_S)

    async def _try_now(self, task_id: TaskId, pause_s: float) -> None:
        try:
            await self._pay_later(task_id)
            self._counts["debts.paid_later"] += 1
            await self._forget(task_id)
        except (*FINAL, StoreCorruptError) as exc:
            self._counts["debts.given_up"] += 1
            _logger.warning("%s will not be paid: %s", task_id, exc)
            await self._forget(task_id)
        except ZeroStateError as exc:
            self._counts["debts.failed"] += 1
            _logger.warning(
                "the payment of %s is tried again in %.0f s: %s",
                task_id,
                pause_s,
                exc,
            )
        except Exception:  # the top of a background task; the node stays up
            self._counts["debts.failed"] += 1
            _logger.exception("%s is not paid yet", task_id)

    async def _pay_later(self, task_id: TaskId) -> None:
        found = [
            await self._archive.read(task_id, name)
            for name in (DEBT_NAME, RECEIPT_NAME, MANIFEST_NAME)
        ]
        data, receipt, sealed = found
        if data is None or receipt is None or sealed is None:
            raise StoreCorruptError("its proof has made room for newer tasks")
        debt = Debt.from_bytes(data)
        manifest = open_manifest(sealed, requester=self._peers.peer_id)
        owed = Owed.by(receipt, manifest.price)
        age_s = (self._clock.wall_ns() - debt.since_unix_ns) / NS_PER_S
        if age_s > MAX_AGE_S:
            raise PriceError(f"{owed.due} to {owed.executor} could not be paid in time")
        await reach(self._peers, owed.executor)
        made: list[PaymentReport] = []
        within = TraceCarrier(debt.traceparent)
        await self._payments.pay(owed, made.append, within=within)
        await self.paid_later(task_id, *made)
        _logger.info("%s is paid now", task_id)

    async def _forget(self, task_id: TaskId) -> None:
        self._waiting.pop(task_id, None)
        await self._archive.remove(task_id, DEBT_NAME)
