"""Payer side of the protocol: payments, batching and recovery of interrupted payments."""

import logging
from collections.abc import Sequence
from contextlib import nullcontext
from typing import Final, final

from zerostate.errors import (
    ChannelFrozenError,
    EvidenceError,
    NotConfirmedError,
    P2PError,
    PaymentError,
    PriceError,
    RemoteError,
    StaleStateError,
    WireError,
)
from zerostate.evidence.channel import decode_state
from zerostate.evidence.channel_update import OPENING, ChannelUpdate, TaskPayment
from zerostate.ids import ChannelId, TaskId
from zerostate.payment import wire
from zerostate.payment.channel.context import ChannelContext
from zerostate.payment.channel.ledger import TraceContexts
from zerostate.payment.channel.signatures import counter_signed, proposed
from zerostate.payment.channel.sync import compare, is_signing
from zerostate.payment.model import Payment
from zerostate.payment.queues import PaymentQueue, QueuedPayment
from zerostate.payment.state import ChannelState, Supersede, apply, payment_update
from zerostate.payment.store.rows import PaymentRow, PaymentStatus, Role
from zerostate.payment.tracing import PaymentSpan
from zerostate.telemetry import TraceCarrier
from zerostate.units import Minor

_log: Final = logging.getLogger(__name__)


@final
class Payer:
    """Payer role, which proposes channel states.

    A proposal is persisted before it is sent. Its nonce is never reused, and the same
    bytes are resent until the payee countersigns.
    """

    def __init__(self, ctx: ChannelContext) -> None:
        self._ctx: Final = ctx
        self._party: Final = ctx.party
        self._ledger: Final = ctx.ledger
        self.queue: Final = PaymentQueue()

    async def pay(
        self, channel_id: ChannelId, due: TaskPayment, *, interim: bool = False
    ) -> Payment:
        """Increase the total paid for a task to `due.amount`.

        Args:
            channel_id: The channel to use if the task has no earlier payment.
            due: References the task's receipt, or its manifest while it is running.
            interim: Whether the task is still running, so that more payments may
                follow.

        Raises:
            As `ChannelManager.pay`.
        """
        task_id = due.task_id
        locks = self._ledger.locks
        async with locks.hold(task_id):
            # Check the queue before the store, because another call may be batching and
            # saving this payment right now.
            batched_on = self.queue.batched_on(task_id)
            previous = await self._ledger.store.payment(task_id)
            previous_channel = previous.channel_id if previous else batched_on
            channel_id = previous_channel or channel_id
            if previous_channel is None and not interim and due.amount > 0:
                return await self._pay_batched(channel_id, due)
            async with locks.hold(channel_id):
                return await self._pay_locked(channel_id, due, interim=interim)

    async def _pay_batched(self, channel_id: ChannelId, due: TaskPayment) -> Payment:
        """Pay for a new task, batched with other payments queued on the channel."""
        tracer = self._party.tracer
        with tracer.trace_payment(channel_id, due.amount, None, due.task_id) as span:
            entry = QueuedPayment(due, tracer.traceparent_of(span))
            self.queue.join(channel_id, entry)
            try:
                await self.queue.turn(entry)
                payment = entry.paid
                if payment is None:
                    async with self._ledger.locks.hold(channel_id):
                        payment = await self._pay_locked(channel_id, due, entry, span)
            finally:
                self.queue.leave(channel_id, entry)
            tracer.record_nonce(span, payment.nonce)
            tracer.record_state(span, payment.state, payment.nonce)
            return payment

    async def _pay_locked(
        self,
        channel_id: ChannelId,
        due: TaskPayment,
        entry: QueuedPayment | None = None,
        span: PaymentSpan | None = None,
        *,
        interim: bool = False,
    ) -> Payment:
        """Pay while holding the channel lock; if `entry` is set, batch queued payments."""
        task_id, amount = due.task_id, due.amount
        state = await self._ledger.load(channel_id, Role.PAYER)
        state = await self._drop_superseded(state)
        state = await self._resolve_if_closing(state)
        # Another task's call may have completed this payment in the meantime.
        previous = await self._ledger.store.payment(task_id)
        if previous is not None:
            done = await self._finish(state, previous, due, span)
            if done is not None:
                return done
            previous = await self._ledger.store.payment(task_id)
            state = await self._ledger.load(channel_id, Role.PAYER)
        if state.proposed is not None:
            state = await self._resend_in_flight(state, state.proposed.update)
        self._check_expiry(state)
        paid = _paid_before(previous)
        batch: tuple[QueuedPayment, ...] = ()
        if entry is not None and previous is None:
            remaining = Minor(state.balance_payer - amount)
            batch = self.queue.take(channel_id, entry, remaining)
        try:
            others = await self._unpaid(batch)
            update = payment_update(
                state,
                amount,
                task_id=task_id,
                receipt_sha256=due.receipt_sha256,
                paid=paid,
                others=tuple(other.payment for other in others),
            )
            state = await self._transact(
                state, update, paid=paid, interim=interim, others=others, span=span
            )
            for other in others:
                other.paid = self._payment(state, other.payment.task_id)
        finally:
            self.queue.wake(channel_id, batch)
        return self._payment(state, task_id)

    async def _unpaid(self, batch: Sequence[QueuedPayment]) -> Sequence[QueuedPayment]:
        """Filter out payments whose tasks were paid in the meantime."""
        store = self._ledger.store
        return [
            queued
            for queued in batch
            if await store.payment(queued.payment.task_id) is None
        ]

    async def _drop_superseded(self, state: ChannelState) -> ChannelState:
        """Drop the in-flight update if a confirmed withdrawal has superseded its nonce.

        Until the withdrawal is confirmed, the payee could still countersign and use the
        update.
        """
        proposed, life = state.proposed, state.life
        if proposed is None or life is None or proposed.update.nonce > life.base_nonce:
            return state
        on_chain = await self._ctx.contract_state(state.channel_id, confirmed=True)
        if on_chain.nonce < proposed.update.nonce:
            raise NotConfirmedError(
                f"{state.channel_id} accepts no payments until its withdrawal is "
                "confirmed; retry later"
            )
        state = apply(state, Supersede(on_chain.nonce))
        await self._ledger.save_channel(state, Role.PAYER)
        return state

    async def _resolve_if_closing(self, state: ChannelState) -> ChannelState:
        """Resolve the in-flight update of a closing or closed channel by syncing.

        The update is not resent, because the payee might countersign it too late to use
        it on chain. It may already have done so, however.
        """
        if state.proposed is None or is_signing(state):
            return state
        state, _ = await compare(self._ctx, state)
        if state.proposed is not None:
            raise ChannelFrozenError(
                f"{state.channel_id} is closing with a payment in flight; if it settles "
                "without that payment, a retry uses another channel"
            )
        return state

    async def finish_in_flight(self, state: ChannelState) -> None:
        """Try to get the in-flight update countersigned. Requires the channel lock."""
        if state.proposed is None or state.proposed.update.task_id is None:
            return
        try:
            if is_signing(state):
                await self._resend_in_flight(state, state.proposed.update)
            else:
                await compare(self._ctx, state)
        except (EvidenceError, P2PError, PaymentError, WireError) as exc:
            _log.info(
                "%s: in-flight update was not countersigned: %s", state.channel_id, exc
            )

    async def _finish(
        self,
        state: ChannelState,
        previous: PaymentRow,
        due: TaskPayment,
        span: PaymentSpan | None,
    ) -> Payment | None:
        """Complete an interrupted payment, or return None if a new one is needed."""
        update = decode_state(previous.state).update
        paid = update.payment_of(previous.task_id)
        same = paid == due
        in_flight = state.proposed is not None and state.proposed.update == update
        if not (same or previous.interim):
            raise PriceError(
                f"{_already_paid(previous.task_id, paid)}; no new payment was made"
            )
        if previous.status is PaymentStatus.AGREED:
            return self._replay_payment(previous, due.amount, span) if same else None
        if not in_flight:
            return None  # superseded by a withdrawal
        if same:
            done = await self._transact(
                state,
                update,
                paid=previous.paid,
                interim=previous.interim,
                for_task=previous.task_id,
                span=span,
            )
            return self._payment(done, previous.task_id)
        await self._resend_in_flight(state, update)
        return None

    def _replay_payment(
        self, previous: PaymentRow, amount: Minor, span: PaymentSpan | None
    ) -> Payment:
        """Return a co-signed payment, and record it in the task's trace.

        The trace may lack it: another task, a resynchronisation or an earlier process
        may have completed the payment.
        """
        tracer = self._party.tracer
        if span is None:
            with tracer.trace_payment(
                previous.channel_id, amount, previous.nonce, previous.task_id
            ) as own:
                tracer.record_state(own, previous.state, previous.nonce)
        return Payment(
            previous.channel_id,
            amount,
            previous.nonce,
            previous.task_id,
            previous.state,
        )

    async def _resend_in_flight(
        self, state: ChannelState, update: ChannelUpdate
    ) -> ChannelState:
        if update.task_id is None:
            raise PaymentError(f"{state.channel_id} is not open yet")
        row = await self._ledger.store.payment(update.task_id)
        interim, paid = (row.interim, row.paid) if row else (False, Minor(0))
        try:
            # The span belongs to the update's task, not to the one that it is blocking.
            within = TraceCarrier((row and row.trace_context) or "")
            with self._party.tracer.told_within(within):
                return await self._transact(state, update, paid=paid, interim=interim)
        except RemoteError as exc:
            raise PaymentError(
                f"{state.channel_id} is blocked because the payee rejects nonce "
                f"{update.nonce} ({update.task_id}): {exc}; open another channel"
            ) from exc

    async def _transact(
        self,
        state: ChannelState,
        update: ChannelUpdate,
        *,
        paid: Minor,
        interim: bool,
        others: Sequence[QueuedPayment] = (),
        for_task: TaskId | None = None,
        span: PaymentSpan | None = None,
    ) -> ChannelState:
        """Send `update` to the payee, and return the countersigned state.

        Args:
            update: The next update, or the one in flight.
            paid: Amount that earlier states paid for its first task.
            interim: Whether that task is still running.
            others: Queued payments in the same batch; empty on a resend.
            for_task: The task on whose behalf it is sent; by default the first.
            span: That task's payment span, in which the caller records the result. By
                default a new span is started.
        """
        tracer = self._party.tracer
        sent_for = (
            update.payment_of(for_task) if for_task else next(iter(update.payments))
        )
        if sent_for is None:
            raise ValueError(f"nonce {update.nonce} does not pay for {for_task}")
        with (
            tracer.trace_payment(
                state.channel_id, sent_for.amount, update.nonce, sent_for.task_id
            )
            if span is None
            else nullcontext(span)
        ) as own:
            if span is not None:
                tracer.record_nonce(span, update.nonce)
            state = proposed(self._party, state, update, paid=paid)
            contexts = await self._contexts(update, others)
            contexts[sent_for.task_id] = TraceCarrier.inject().traceparent or None
            body = await self._send_update(state, contexts, paid=paid, interim=interim)
            response = decode_state(wire.decode_payment_accepted(body))
            state = counter_signed(state, response)
            await self._ledger.save(state, Role.PAYER, paid=paid, interim=interim)
            if span is None:
                tracer.record_state(own, self._ledger.agreed(state), update.nonce)
        return state

    async def _contexts(
        self, update: ChannelUpdate, others: Sequence[QueuedPayment]
    ) -> dict[TaskId, str | None]:
        """Return the trace context of each task's payment in `update`."""
        if not update.others or others:
            return {item.payment.task_id: item.trace_context for item in others}
        rows = [
            await self._ledger.store.payment(item.task_id) for item in update.payments
        ]
        return {row.task_id: row.trace_context for row in rows if row is not None}

    async def _send_update(
        self,
        state: ChannelState,
        contexts: TraceContexts,
        *,
        paid: Minor,
        interim: bool,
    ) -> bytes:
        saved = await self._ledger.save(
            state, Role.PAYER, interim=interim, paid=paid, trace_contexts=contexts
        )
        self.queue.state_saved(state.channel_id)
        traceparents = [
            contexts.get(payment.task_id) or ""
            for payment in (state.proposed.update.payments if state.proposed else ())
        ]
        # A single payment's context is in the message itself.
        body = wire.encode_payment_update(
            saved, traceparents if len(traceparents) > 1 else ()
        )
        try:
            # Send the message in the first task's trace, whichever task triggered it.
            with self._party.tracer.told_within(TraceCarrier(*traceparents[:1])):
                return await self._request_signature(state, body)
        except RemoteError:
            await self._ledger.mark_rejected(state, interim=interim, paid=paid)
            raise

    async def _request_signature(self, state: ChannelState, body: bytes) -> bytes:
        """Send an update, and again after a sync if the payee has an older state.

        A party that runs on a copy of its data directory does not know that it is behind.

        Raises:
            StaleStateError: This peer was behind, and has adopted the payee's state.
        """
        payee = state.terms.payee
        try:
            return await self._ctx.request(payee, wire.PAYMENT_UPDATE, body)
        except RemoteError as exc:
            if exc.remote_code != StaleStateError.code:
                raise
        synced, _ = await compare(self._ctx, state)
        if synced.agreed != state.agreed:
            raise StaleStateError(
                f"{payee} had a newer state of {state.channel_id}; retry the payment"
            )
        return await self._ctx.request(payee, wire.PAYMENT_UPDATE, body)

    def _check_expiry(self, state: ChannelState) -> None:
        life = state.life
        if life is not None and self._ctx.now_unix_s() >= life.expires_unix_s:
            raise ChannelFrozenError(
                f"{state.channel_id} has expired; open another channel"
            )

    def _payment(self, state: ChannelState, task_id: TaskId) -> Payment:
        """Return a task's payment in the latest co-signed state."""
        update = state.agreed.update if state.agreed else OPENING
        paid = update.payment_of(task_id)
        if paid is None:
            raise ValueError(f"{state.channel_id} does not pay for {task_id}")
        return Payment(
            state.channel_id,
            paid.amount,
            update.nonce,
            task_id,
            self._ledger.agreed(state),
        )


def _already_paid(task_id: TaskId, paid: TaskPayment | None) -> str:
    if paid is None:
        return f"{task_id} already has a payment"
    return (
        f"{task_id} already has a payment of {paid.amount} for receipt "
        f"{paid.receipt_sha256[:16]}…"
    )


def _paid_before(previous: PaymentRow | None) -> Minor:
    """Return the total paid so far for a task that has no in-flight update."""
    if previous is None:
        return Minor(0)
    if previous.status is PaymentStatus.AGREED:
        paid = decode_state(previous.state).update.payment_of(previous.task_id)
        return paid.amount if paid else previous.paid
    return previous.paid
