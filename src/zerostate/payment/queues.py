"""The order of operations on one channel: locks by key, and a queue of payments."""

from collections.abc import Collection, Iterable
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from types import TracebackType
from typing import Final, final

import trio
from typing_extensions import override

from zerostate.errors import PaymentError
from zerostate.evidence.channel_update import MAX_SHARED, TaskPayment
from zerostate.ids import ChannelId, TaskId
from zerostate.payment.model import Payment
from zerostate.units import Minor

MAX_WAITING: Final = 256
"""Tasks that may wait for one key. Each of them holds it for a request timeout at most,
so this limits the wait too."""


@final
class KeyedLocks:
    """Locks by key, in the order of the calls. They exist only while they are used."""

    def __init__(self) -> None:
        self._held: dict[str, trio.lowlevel.ParkingLot | None] = {}

    def hold(self, key: str, *, urgent: bool = False) -> "_Hold":
        """Lock `key` for a block.

        Args:
            key: What to lock.
            urgent: Ignore the limit of waiting tasks. Only for a few calls that prevent
                a loss of money.

        Raises:
            PaymentError: `MAX_WAITING` tasks are waiting for it.
        """
        return _Hold(self._held, key, None if urgent else MAX_WAITING)


@final
class _Hold(AbstractAsyncContextManager[None]):
    """Locks a key, without a lock object or a checkpoint if it is free.

    Most keys are free, and each payment locks two.
    """

    __slots__ = ("_held", "_key", "_most")

    def __init__(
        self,
        held: dict[str, trio.lowlevel.ParkingLot | None],
        key: str,
        most: int | None,
    ) -> None:
        self._held = held
        self._key = key
        self._most = most

    @override
    async def __aenter__(self) -> None:
        held, key = self._held, self._key
        if key not in held:
            held[key] = None
            return
        waiting = held[key]
        if waiting is None:
            waiting = held[key] = trio.lowlevel.ParkingLot()
        if self._most is not None and len(waiting) >= self._most:
            raise PaymentError(f"{len(waiting)} operations wait for {key}; retry later")
        # The holder passes the lock to the first waiting task: it is never free in
        # between.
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
    """A payment that waits for its channel, for a task that was never paid before."""

    payment: TaskPayment
    trace_context: str | None
    """W3C ``traceparent`` of its span."""

    paid: Payment | None = None
    """The finished payment, if another call made it."""

    awake: trio.Event = field(default_factory=trio.Event)
    """Set when this payment is first in the queue, or another call has handled it."""


@final
class PaymentQueue:
    """Payments that wait for their channel, which the next one takes along.

    A channel has one state in flight at a time. Each state takes two commits, a request
    and four signatures. So the payments that wait while one is in flight share the next
    state. Only the first in the queue waits for the channel's lock.
    """

    def __init__(self) -> None:
        self._waiting: Final[dict[ChannelId, list[QueuedPayment]]] = {}
        self._taken_on: Final[dict[TaskId, ChannelId]] = {}
        self._being_paid: Final[dict[ChannelId, Minor]] = {}
        """What the current payment and those with it pay, until the channel's state
        shows it."""

    def taken_on(self, task_id: TaskId) -> ChannelId | None:
        """Return the channel on which another payment takes this task's along, if any.

        That may be so although the call for the task was cancelled.
        """
        return self._taken_on.get(task_id)

    def join(self, channel_id: ChannelId, waiting: QueuedPayment) -> None:
        """Add `waiting` to the queue, from which others may take it along.

        Raises:
            PaymentError: `MAX_WAITING` payments are waiting for the channel.
        """
        queue = self._waiting.setdefault(channel_id, [])
        if len(queue) >= MAX_WAITING:
            raise PaymentError(
                f"{len(queue)} payments wait for {channel_id}; retry later"
            )
        queue.append(waiting)
        queue[0].awake.set()

    def leave(self, channel_id: ChannelId, waiting: QueuedPayment) -> None:
        """Remove `waiting` from the queue, if it is still there."""
        if waiting in self._waiting.get(channel_id, ()):
            self._leave(channel_id, (waiting,))

    async def turn(self, waiting: QueuedPayment) -> None:
        """Wait until this payment is first in the queue, or was made by another call."""
        await waiting.awake.wait()
        if waiting.paid is None:
            # Payments that are woken at the same time join the queue first.
            await trio.lowlevel.checkpoint()

    def take(
        self, channel_id: ChannelId, mine: QueuedPayment, left: Minor
    ) -> tuple[QueuedPayment, ...]:
        """Take `mine` and others that `left` covers off the queue; return the others.

        The caller must pass them to `wake`, even after an error.
        """
        taken: list[QueuedPayment] = []
        for one in self._waiting.get(channel_id, ()):
            if len(taken) == MAX_SHARED - 1:
                break
            if one is not mine and one.payment.amount <= left:
                left = Minor(left - one.payment.amount)
                taken.append(one)
                self._taken_on[one.payment.task_id] = channel_id
        self._leave(channel_id, (mine, *taken))
        self._being_paid[channel_id] = _sum((mine, *taken))
        return tuple(taken)

    def reserved(self, channel_id: ChannelId, *, in_flight: bool) -> Minor:
        """Return what will be paid on a channel, beyond what its state shows.

        Args:
            channel_id: The channel.
            in_flight: Whether its state shows an update in flight.
        """
        waiting = _sum(self._waiting.get(channel_id, ()))
        if in_flight:
            return waiting
        return Minor(waiting + self._being_paid.get(channel_id, 0))

    def state_saved(self, channel_id: ChannelId) -> None:
        """Note that the channel's state shows what the current payment pays."""
        self._being_paid.pop(channel_id, None)

    def wake(self, channel_id: ChannelId, taken: Collection[QueuedPayment]) -> None:
        """Wake the calls whose payments were taken along."""
        self.state_saved(channel_id)
        for one in taken:
            self._taken_on.pop(one.payment.task_id, None)
            one.awake.set()

    def _leave(self, channel_id: ChannelId, leaving: Collection[QueuedPayment]) -> None:
        queue = self._waiting.pop(channel_id, [])
        if left := [one for one in queue if one not in leaving]:
            self._waiting[channel_id] = left
            left[0].awake.set()


def _sum(waiting: Iterable[QueuedPayment]) -> Minor:
    return Minor(sum(one.payment.amount for one in waiting))
