"""Payments queued on one channel in a known order, each in its own trace."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Any

import trio
import trio.testing

from kit.payment.parties import Pair
from zerostate.errors import ZeroStateError
from zerostate.ids import ChannelId, TaskId
from zerostate.payment import Payment
from zerostate.units import Minor

TIMEOUT_S = 30
"""Timeout for the whole queue."""


@dataclass
class QueuedPayments:
    """Payments queued behind an in-flight payment of 1."""

    pair: Pair
    channel_id: ChannelId
    nursery: trio.Nursery
    arrived: trio.Event = field(default_factory=trio.Event)
    gate: trio.Event = field(default_factory=trio.Event)
    receipts: dict[TaskId, bytes] = field(default_factory=dict)
    scopes: dict[TaskId, trio.CancelScope] = field(default_factory=dict)
    payments: dict[TaskId, Payment] = field(default_factory=dict)
    """Completed payments, in order of completion."""

    errors: dict[TaskId, ZeroStateError] = field(default_factory=dict)
    next_request: Callable[[], Awaitable[None]] | None = None
    """Hook called before the first queued request is delivered."""

    next_reply: Callable[[], Awaitable[None]] | None = None
    """Hook called before the response to that request is returned."""

    replies: int = 0
    watched: Any = None
    """Object whose `task` attribute receives the trio task of the next payment."""

    async def join(
        self, price: int, *, channel_id: ChannelId | None = None, issued: bool = True
    ) -> TaskId:
        """Queue a payment for a new task; unless `issued`, the payee lacks its receipt."""
        task_id, receipt = self.pair.issue(price)
        if not issued:
            del self.pair.issued[task_id]
        self.receipts[task_id] = receipt
        await self.begin(task_id, price, channel_id=channel_id)
        return task_id

    async def begin(
        self, task_id: TaskId, price: int, *, channel_id: ChannelId | None = None
    ) -> None:
        """Start or retry a task's payment, and wait until it blocks."""
        self.scopes[task_id] = trio.CancelScope()
        self.nursery.start_soon(self._pay, task_id, price, channel_id)
        await trio.testing.wait_all_tasks_blocked()

    async def cancel(self, task_id: TaskId) -> None:
        self.scopes[task_id].cancel()
        await trio.testing.wait_all_tasks_blocked()

    async def _pay(
        self, task_id: TaskId, price: int, channel_id: ChannelId | None
    ) -> None:
        if self.watched is not None:
            self.watched.task, self.watched = trio.lowlevel.current_task(), None
        tracer = self.pair.spans.provider.get_tracer("test")
        try:
            with self.scopes[task_id], tracer.start_as_current_span("test.task"):
                self.payments[task_id] = await self.pair.payer.pay(
                    channel_id or self.channel_id,
                    Minor(price),
                    task_id=task_id,
                    receipt=self.receipts[task_id],
                )
        except ZeroStateError as exc:
            self.errors[task_id] = exc

    async def on_request(self) -> None:
        """Block the first request until the gate opens."""
        if not self.arrived.is_set():
            self.arrived.set()
            await self.gate.wait()
        elif self.next_request is not None:
            hook, self.next_request = self.next_request, None
            await hook()

    async def on_reply(self) -> None:
        self.replies += 1
        if self.replies > 1 and self.next_reply is not None:
            hook, self.next_reply = self.next_reply, None
            await hook()

    def trace(self, task_id: TaskId):
        """Return the spans in the trace of a task's payment."""
        spans = self.pair.spans.spans
        (trace_id,) = {
            span.context.trace_id
            for span in spans
            if span.name == "payment.transaction"
            and span.attributes["task.id"] == task_id
        }
        return [span for span in spans if span.context.trace_id == trace_id]


@asynccontextmanager
async def queued_payments(
    pair: Pair, channel_id: ChannelId
) -> AsyncIterator[QueuedPayments]:
    """Queue the payments started in the block; on exit, release and await them."""
    with trio.fail_after(TIMEOUT_S):
        async with trio.open_nursery() as nursery:
            queued = QueuedPayments(pair, channel_id, nursery)
            pair.network.before, pair.network.after = queued.on_request, queued.on_reply
            pair.network.sent.clear()
            await queued.join(1)
            await queued.arrived.wait()
            yield queued
            queued.gate.set()
    pair.network.before = pair.network.after = None
