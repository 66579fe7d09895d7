"""Payment for completed tasks, with persistent debts and retries."""

import json
import logging
import math
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, Self, final

import trio

from zerostate._base.backoff import Backoff
from zerostate.clock import Clock
from zerostate.errors import (
    ChannelFrozenError,
    EvidenceError,
    InsufficientBalanceError,
    ManifestError,
    PriceError,
    SignatureError,
    StoreCorruptError,
    ZeroStateError,
)
from zerostate.evidence.ethereum import EthAddress
from zerostate.execution.manifest import Manifest
from zerostate.execution.signed_manifest import open_manifest
from zerostate.ids import ChannelId, PeerId, TaskId
from zerostate.node.channels import close_used_up
from zerostate.node.storage.archive import (
    DEBT_NAME,
    MANIFEST_NAME,
    RECEIPT_NAME,
    TaskArchive,
)
from zerostate.node.storage.disk import load_json
from zerostate.node.storage.earnings import MAX_AGE_S
from zerostate.node.task.report import AmountDue, PaymentReport
from zerostate.node.task.transfer import try_connect
from zerostate.p2p import PeerNode
from zerostate.payment import ChannelManager, Payment, PaymentTracer
from zerostate.telemetry import TraceCarrier
from zerostate.units import NS_PER_S, Minor

POLL_INTERVAL_S: Final = 5.0

INITIAL_BACKOFF_S: Final = 15.0
"""Initial backoff after a failed payment; it doubles with each attempt."""

MAX_BACKOFF_S: Final = 900.0

MAX_CONCURRENT: Final = 4
"""Maximum number of concurrent retries.

One unreachable executor does not block the others, and a restart causes no burst of
lookups.
"""

MAX_CHANNELS_TRIED: Final = 3
"""Channels to try for one payment; another payment or a close may take the chosen one."""

PERMANENT_ERRORS: Final = (EvidenceError, ManifestError, PriceError, SignatureError)
"""Errors that are not retried."""

COUNTER_NAMES: Final = ("debts.failed", "debts.given_up", "debts.paid_later")

_VERSION: Final = 1

_logger: Final = logging.getLogger("zerostate.node")

DeferredPaymentCallback = Callable[[TaskId, PaymentReport], Awaitable[None]]
"""Callback for a deferred payment.

If it raises, the debt is retained and the callback is retried; the task is not paid twice.
"""


@final
class TaskPayments:
    def __init__(
        self, channels: ChannelManager, *, tracer: PaymentTracer, deposit: Minor
    ) -> None:
        """New channels are funded with `deposit`.

        A single price above it is paid through a channel of exactly that amount.
        """
        self._channels: Final = channels
        self._tracer: Final = tracer
        self._deposit: Final = deposit

    @property
    def address(self) -> EthAddress:
        """The account from which new channels are funded."""
        return self._channels.address

    async def require_means(self, executor: PeerId, manifest: Manifest) -> None:
        """Check that sufficient funds are available to pay `executor` before it starts.

        Raises:
            PaymentError: Funds or channel capacity are insufficient, or the chain is unreachable.
        """
        if most := manifest.price.price(manifest.limits.fuel):
            await self._channels.require_means(executor, self._deposit, needed=most)

    async def pay(
        self,
        owed: AmountDue,
        on_paid: Callable[[PaymentReport], None],
        *,
        within: TraceCarrier | None = None,
    ) -> None:
        """Pay for a task. Idempotent.

        Args:
            owed: The task and the amount due.
            on_paid: Called with the payment, even if it then fails verification.
            within: Parent trace context; defaults to the current one.

        Raises:
            PaymentError: No channel is available, or the executor rejected the payment.
            P2PError: There was no response; the payment may have been accepted.
            SignatureError: The payment does not match the receipt.
        """
        with self._tracer.trace_payment_flow(
            owed.task_id, owed.executor, within=within
        ):
            payment = await self._transfer(owed)
            verdict = await self._channels.verify_payment(
                payment,
                receipt=owed.receipt,
                said=owed.parsed_receipt,
                max_total=owed.max_total,
                price=owed.due,
            )
            verified = verdict.receipt_verified and verdict.payment_verified
            # A streaming payment that started on another channel is completed there.
            paid_on = payment.channel_id
            on_paid(PaymentReport(paid_on, owed.due, payment.nonce, verified))
            if not verified:
                raise SignatureError("; ".join(verdict.problems))
            await close_used_up(self._channels, owed.executor)

    async def _transfer(self, owed: AmountDue) -> Payment:
        if begun_on := await self._channels.begun_on(owed.task_id):
            return await self._pay_on(begun_on, owed)
        for _ in range(MAX_CHANNELS_TRIED - 1):
            channel_id = await self._channel_for(owed)
            # Nothing was signed after either error.
            with suppress(ChannelFrozenError, InsufficientBalanceError):
                return await self._pay_on(channel_id, owed)
        return await self._pay_on(await self._channel_for(owed), owed)

    async def _channel_for(self, owed: AmountDue) -> ChannelId:
        return await self._channels.open_channel(
            owed.executor, max(self._deposit, owed.due), needed=owed.due
        )

    async def _pay_on(self, channel_id: ChannelId, owed: AmountDue) -> Payment:
        return await self._channels.pay(
            channel_id, owed.due, task_id=owed.task_id, receipt=owed.receipt
        )


async def _ignore_payment(_task_id: TaskId, _payment: PaymentReport) -> None:
    pass


@final
@dataclass(frozen=True, slots=True)
class Debt:
    """Marker for an unpaid task, archived next to its receipt and manifest."""

    since_unix_ns: int
    traceparent: str
    """The task's trace context; empty if there is none."""

    def as_bytes(self) -> bytes:
        document = {
            "version": _VERSION,
            "since_unix_ns": self.since_unix_ns,
            "traceparent": self.traceparent,
        }
        return json.dumps(document).encode()

    @classmethod
    def from_bytes(cls, data: bytes) -> Self:
        match load_json(data, "debt record"):
            case {
                "version": 1,
                "since_unix_ns": int(since_unix_ns),
                "traceparent": str(traceparent),
            }:
                return cls(since_unix_ns, traceparent)
        raise StoreCorruptError("corrupt debt record: expected a version 1 document")


@dataclass(slots=True)
class _RetryState:
    at_s: float = 0.0
    """Time of the next attempt on the trio clock; infinite while one is in progress."""

    failures: int = 0


@final
class Debts:
    """A requester's outstanding payments.

    A debt is persisted atomically with its receipt, and removed when it is paid.

    Attributes:
        on_deferred_payment: Called for each payment that `run` makes.
    """

    def __init__(
        self,
        payments: TaskPayments,
        archive: TaskArchive,
        peers: PeerNode,
        clock: Clock,
    ) -> None:
        self.on_deferred_payment: DeferredPaymentCallback = _ignore_payment
        self._payments: Final = payments
        self._archive: Final = archive
        self._peers: Final = peers
        self._clock: Final = clock
        self._waiting: dict[TaskId, _RetryState] = {}
        self._is_due = trio.Event()
        self._counts = Counter(dict.fromkeys(COUNTER_NAMES, 0))

    def stats(self) -> Mapping[str, int]:
        return self._counts

    def __len__(self) -> int:
        return len(self._waiting)

    def is_retrying(self, task_id: TaskId) -> bool:
        return task_id in self._waiting

    def file_for(self, owed: AmountDue, within: TraceCarrier) -> Mapping[str, bytes]:
        """Return the archive file that records a debt, or no files if the task is free.

        It must be archived atomically with the receipt, or a crash could lose the debt.
        `within` is the trace context for the payment.
        """
        if not owed.due:
            return {}
        debt = Debt(self._clock.wall_ns(), within.traceparent)
        return {DEBT_NAME: debt.as_bytes()}

    async def pay(
        self, owed: AmountDue, on_paid: Callable[[PaymentReport], None]
    ) -> None:
        """Pay a debt that was archived with `file_for`; see `TaskPayments.pay`.

        Raises:
            ZeroStateError: The payment failed. `run` retries it unless the error is
                permanent.
        """
        try:
            await self._payments.pay(owed, on_paid)
        except PERMANENT_ERRORS:
            await self._forget(owed.task_id)
            raise
        except ZeroStateError:
            at_s = trio.current_time() + INITIAL_BACKOFF_S
            self._waiting[owed.task_id] = _RetryState(at_s)
            raise
        await self._forget(owed.task_id)

    async def renew(self, owed: AmountDue, within: TraceCarrier) -> None:
        """Recreate the debt file of a task whose receipt is archived."""
        for name, data in self.file_for(owed, within).items():
            await self._archive.add(owed.task_id, name, data)

    async def schedule_payment(self, task_id: TaskId) -> None:
        """Schedule an immediate payment attempt, if the task has an archived debt."""
        if await self._archive.read(task_id, DEBT_NAME) is not None:
            self._waiting.setdefault(task_id, _RetryState())
            self._is_due.set()

    def retry_now(self) -> None:
        """End the backoff of all debts, because the cause of their failure may be gone."""
        for attempts in self._waiting.values():
            if attempts.at_s != math.inf:
                attempts.at_s, attempts.failures = 0.0, 0
        self._is_due.set()

    async def run(self) -> None:
        """Retry outstanding payments with exponential backoff, until cancelled."""
        for task_id in await self._archive.tasks_with_file(DEBT_NAME):
            self._waiting.setdefault(task_id, _RetryState())
        limiter = trio.CapacityLimiter(MAX_CONCURRENT)
        async with trio.open_nursery() as nursery:
            while True:
                now_s = trio.current_time()
                for task_id, attempts in self._waiting.items():
                    if attempts.at_s <= now_s:
                        attempts.at_s = math.inf
                        nursery.start_soon(self._retry, task_id, attempts, limiter)
                with trio.move_on_after(POLL_INTERVAL_S):
                    await self._is_due.wait()
                self._is_due = trio.Event()

    async def _retry(
        self, task_id: TaskId, attempts: _RetryState, limiter: trio.CapacityLimiter
    ) -> None:
        backoff_s = Backoff(INITIAL_BACKOFF_S, MAX_BACKOFF_S).delay_s(attempts.failures)
        async with limiter:
            if self._waiting.get(task_id) is attempts:
                await self._attempt(task_id, backoff_s)
        attempts.at_s = trio.current_time() + backoff_s
        attempts.failures += 1

    async def _attempt(self, task_id: TaskId, backoff_s: float) -> None:
        try:
            await self._pay_later(task_id)
            self._counts["debts.paid_later"] += 1
            await self._forget(task_id)
        except (*PERMANENT_ERRORS, StoreCorruptError) as exc:
            self._counts["debts.given_up"] += 1
            _logger.warning("abandoning the payment for %s: %s", task_id, exc)
            await self._forget(task_id)
        except ZeroStateError as exc:
            self._counts["debts.failed"] += 1
            _logger.warning(
                "payment for %s failed, retrying in %.0f s: %s",
                task_id,
                backoff_s,
                exc,
            )
        except Exception:  # a background failure must not stop the node
            self._counts["debts.failed"] += 1
            _logger.exception("unexpected error while paying for %s", task_id)

    async def _pay_later(self, task_id: TaskId) -> None:
        contents = [
            await self._archive.read(task_id, name)
            for name in (DEBT_NAME, RECEIPT_NAME, MANIFEST_NAME)
        ]
        data, receipt, sealed = contents
        if data is None or receipt is None or sealed is None:
            raise StoreCorruptError("the task's evidence was evicted from the archive")
        debt = Debt.from_bytes(data)
        manifest = open_manifest(sealed, requester=self._peers.peer_id)
        owed = AmountDue.by(receipt, manifest.price)
        age_s = (self._clock.wall_ns() - debt.since_unix_ns) / NS_PER_S
        if age_s > MAX_AGE_S:
            raise PriceError(f"{owed.due} to {owed.executor} could not be paid in time")
        await try_connect(self._peers, owed.executor)
        payments: list[PaymentReport] = []
        within = TraceCarrier(debt.traceparent)
        await self._payments.pay(owed, payments.append, within=within)
        await self.on_deferred_payment(task_id, *payments)
        _logger.info("deferred payment for %s succeeded", task_id)

    async def _forget(self, task_id: TaskId) -> None:
        self._waiting.pop(task_id, None)
        await self._archive.remove(task_id, DEBT_NAME)
