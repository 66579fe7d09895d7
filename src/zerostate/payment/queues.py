"""Serialisation of channel operations: keyed locks and the payment batching queue."""

from collections.abc import Collection, Iterable
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from types import TracebackType
from typing import Final, final

import trio
from typing_extensions import override

from zerostate.errors import PaymentError
from zerostate.evidence.channel_update import MAX_BATCH_TASKS, TaskPayment
from zerostate.ids import ChannelId, TaskId
from zerostate.payment.model import Payment
from zerostate.units import Minor

MAX_WAITING: Final = 256
"""Maximum waiters per key. Each holds the lock for at most one request timeout, which bounds the wait.
"""


@final
class KeyedLocks:
    """FIFO locks by key, allocated only while in use."""

    def __init__(self) -> None:
        self._held: dict[str, trio.lowlevel.ParkingLot | None] = {}

    def hold(self, key: str, *, urgent: bool = False) -> "_Hold":
        """Return a context manager that locks `key`.

        `urgent` bypasses the waiter limit; reserve it for the few calls that prevent a
        loss of funds.

        Raises:
            PaymentError: `MAX_WAITING` tasks are already waiting for the key.
        """
        return _Hold(self._held, key, None if urgent else MAX_WAITING)


@final
class _Hold(AbstractAsyncContextManager[None]):
    """Key lock whose uncontended path needs no lock object or checkpoint.

    Most keys are uncontended, and each payment locks two.
    """

    __slots__ = ("_held", "_key", "_max_waiters")

    def __init__(
        self,
        held: dict[str, trio.lowlevel.ParkingLot | None],
        key: str,
        max_waiters: int | None,
    ) -> None:
        self._held = held
        self._key = key
        self._max_waiters = max_waiters

    @override
    async def __aenter__(self) -> None:
        held, key = self._held, self._key
        if key not in held:
            held[key] = None
            return
        waiting = held[key]
        if waiting is None:
            waiting = held[key] = trio.lowlevel.ParkingLot()
        if self._max_waiters is not None and len(waiting) >= self._max_waiters:
            raise PaymentError(
                f"too many operations ({len(waiting)}) are waiting for {key}; retry later"
            )
        # The holder hands the lock directly to the first waiter.
        await waiting.park()

    @override
    async def __aexit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        waiting = self._held[self._key]
        if waiting:
            waiting.unpark()
        else:
            del self._held[self._key]


@dataclass(slots=True, eq=False)
class QueuedPayment:
    payment: TaskPayment
    trace_context: str | None
    """W3C ``traceparent`` of the payment's span."""

    paid: Payment | None = None
    """The completed payment, if another call included it in a batch."""

    awake: trio.Event = field(default_factory=trio.Event)
    """Set when this payment is first in the queue, or another call has handled it."""


@final
class PaymentQueue:
    """Per-channel queues for batching payments.

    A channel has one state in flight at a time, and each state costs two commits, a
    request and four signatures. Payments that arrive in the meantime are therefore
    batched into the next state. Only the head of the queue waits for the channel lock.
    """

    def __init__(self) -> None:
        self._waiting: Final[dict[ChannelId, list[QueuedPayment]]] = {}
        self._batched_on: Final[dict[TaskId, ChannelId]] = {}
        self._batch_total: Final[dict[ChannelId, Minor]] = {}
        """Total of the current batch, until it is reflected in the channel's state."""

    def batched_on(self, task_id: TaskId) -> ChannelId | None:
        """Return the channel whose current batch includes this task, if any.

        A task stays in the batch even if its own call is cancelled.
        """
        return self._batched_on.get(task_id)

    def join(self, channel_id: ChannelId, waiting: QueuedPayment) -> None:
        """Enqueue `waiting`, making it available for batching.

        Raises:
            PaymentError: `MAX_WAITING` payments are waiting for the channel.
        """
        queue = self._waiting.setdefault(channel_id, [])
        if len(queue) >= MAX_WAITING:
            raise PaymentError(
                f"too many payments ({len(queue)}) are waiting for {channel_id}; retry later"
            )
        queue.append(waiting)
        queue[0].awake.set()

    def leave(self, channel_id: ChannelId, waiting: QueuedPayment) -> None:
        if waiting in self._waiting.get(channel_id, ()):
            self._leave(channel_id, (waiting,))

    async def turn(self, waiting: QueuedPayment) -> None:
        """Wait until this payment is first in the queue, or was made by another call."""
        await waiting.awake.wait()
        if waiting.paid is None:
            # Let concurrently woken payments join the queue first.
            await trio.lowlevel.checkpoint()

    def take(
        self, channel_id: ChannelId, leader: QueuedPayment, balance: Minor
    ) -> tuple[QueuedPayment, ...]:
        """Dequeue `leader`, and return the other payments that fit in its batch within `balance`.

        The caller must pass them to `wake`, even after an error.
        """
        batch: list[QueuedPayment] = []
        for queued in self._waiting.get(channel_id, ()):
            if len(batch) == MAX_BATCH_TASKS - 1:
                break
            if queued is not leader and queued.payment.amount <= balance:
                balance = Minor(balance - queued.payment.amount)
                batch.append(queued)
                self._batched_on[queued.payment.task_id] = channel_id
        self._leave(channel_id, (leader, *batch))
        self._batch_total[channel_id] = _sum((leader, *batch))
        return tuple(batch)

    def reserved(self, channel_id: ChannelId, *, in_flight: bool) -> Minor:
        """Return the amount queued on a channel but not yet reflected in its state.

        `in_flight` indicates whether the state already includes an in-flight update.
        """
        waiting = _sum(self._waiting.get(channel_id, ()))
        if in_flight:
            return waiting
        return Minor(waiting + self._batch_total.get(channel_id, 0))

    def state_saved(self, channel_id: ChannelId) -> None:
        """Record that the channel's state now includes the current batch."""
        self._batch_total.pop(channel_id, None)

    def wake(self, channel_id: ChannelId, batch: Collection[QueuedPayment]) -> None:
        """Wake the callers whose payments were in the batch."""
        self.state_saved(channel_id)
        for queued in batch:
            self._batched_on.pop(queued.payment.task_id, None)
            queued.awake.set()

    def _leave(self, channel_id: ChannelId, leaving: Collection[QueuedPayment]) -> None:
        queue = self._waiting.pop(channel_id, [])
        if remaining := [queued for queued in queue if queued not in leaving]:
            self._waiting[channel_id] = remaining
            remaining[0].awake.set()


def _sum(waiting: Iterable[QueuedPayment]) -> Minor:
    return Minor(sum(queued.payment.amount for queued in waiting))
