"""Pays, and finishes payments that were interrupted."""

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
    WireError,
)
from zerostate.evidence.channel import decode_state
from zerostate.evidence.channel_update import OPENING, ChannelUpdate, TaskPayment
from zerostate.ids import ChannelId, TaskId
from zerostate.payment import wire
from zerostate.payment.channel.context import Parts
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
    """Proposes states and collects the payee's signatures.

    A proposal is on disk before it is sent. From then on, no other state has its nonce,
    and the same bytes are sent again until the payee has signed.
    """

    def __init__(self, parts: Parts) -> None:
        self._parts: Final = parts
        self._party: Final = parts.party
        self._ledger: Final = parts.ledger
        self.queue: Final = PaymentQueue()

    async def pay(
        self, channel_id: ChannelId, due: TaskPayment, *, interim: bool = False
    ) -> Payment:
        """Pay until a task has been paid the amount of `due` in total.

        Args:
            channel_id: Where to pay, if nothing was paid for the task yet.
            due: Names the task's receipt, or its manifest while it is running.
            interim: The task is still running, and more may be paid for it.

        Raises:
            As `ChannelManager.pay`.
        """
        task_id = due.task_id
        locks = self._ledger.locks
        async with locks.hold(task_id):
            # Before the store: another payment may be taking this one along and saving
            # it now.
            taken_on = self.queue.taken_on(task_id)
            begun = await self._ledger.store.payment(task_id)
            begun_on = begun.channel_id if begun else taken_on
            channel_id = begun_on or channel_id
            if begun_on is None and not interim and due.amount > 0:
                return await self._pay_shared(channel_id, due)
            async with locks.hold(channel_id):
                return await self._pay_held(channel_id, due, interim=interim)

    async def _pay_shared(self, channel_id: ChannelId, due: TaskPayment) -> Payment:
        """Pay for a new task, together with others that wait for the channel."""
        tracer = self._party.tracer
        with tracer.trace_payment(channel_id, due.amount, None, due.task_id) as span:
            mine = QueuedPayment(due, tracer.traceparent_of(span))
            self.queue.join(channel_id, mine)
            try:
                await self.queue.turn(mine)
                payment = mine.paid
                if payment is None:
                    async with self._ledger.locks.hold(channel_id):
                        payment = await self._pay_held(channel_id, due, mine, span)
            finally:
                self.queue.leave(channel_id, mine)
            tracer.record_nonce(span, payment.nonce)
            tracer.record_state(span, payment.state, payment.nonce)
            return payment

    async def _pay_held(
        self,
        channel_id: ChannelId,
        due: TaskPayment,
        mine: QueuedPayment | None = None,
        span: PaymentSpan | None = None,
        *,
        interim: bool = False,
    ) -> Payment:
        """Pay while the channel is locked; with `mine`, take waiting payments along."""
        task_id, amount = due.task_id, due.amount
        state = await self._ledger.load(channel_id, Role.PAYER)
        state = await self._without_overtaken(state)
        state = await self._not_ending(state)
        # Another task's payment may have finished this one in the meantime.
        begun = await self._ledger.store.payment(task_id)
        if begun is not None:
            done = await self._finish(state, begun, due, span)
            if done is not None:
                return done
            begun = await self._ledger.store.payment(task_id)
            state = await self._ledger.load(channel_id, Role.PAYER)
        if state.proposed is not None:
            state = await self._finish_earlier(state, state.proposed.update)
        self._check_time(state)
        paid = _paid_before(begun)
        taken: tuple[QueuedPayment, ...] = ()
        if mine is not None and begun is None:
            left = Minor(state.balance_payer - amount)
            taken = self.queue.take(channel_id, mine, left)
        try:
            others = await self._never_paid(taken)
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
            self.queue.wake(channel_id, taken)
        return self._payment(state, task_id)

    async def _never_paid(
        self, taken: Sequence[QueuedPayment]
    ) -> Sequence[QueuedPayment]:
        """Return those whose tasks were not paid in the meantime."""
        store = self._ledger.store
        return [
            one for one in taken if await store.payment(one.payment.task_id) is None
        ]

    async def _without_overtaken(self, state: ChannelState) -> ChannelState:
        """Drop the update in flight if a confirmed withdrawal has taken its nonce.

        Until the withdrawal is confirmed, the payee could still sign the update and use
        it.
        """
        proposed, life = state.proposed, state.life
        if proposed is None or life is None or proposed.update.nonce > life.base_nonce:
            return state
        found = await self._parts.contract_state(state.channel_id, confirmed=True)
        if found.nonce < proposed.update.nonce:
            raise NotConfirmedError(
                f"{state.channel_id} takes no payment before its withdrawal is "
                "confirmed; pay again then"
            )
        state = apply(state, Supersede(found.nonce))
        await self._ledger.keep(state, Role.PAYER)
        return state

    async def _not_ending(self, state: ChannelState) -> ChannelState:
        """Return the channel without an update in flight if it is closing or closed.

        Nothing is sent for signing any more: the payee might sign it too late to use it
        on the chain. But it may have signed earlier.
        """
        if state.proposed is None or is_signing(state):
            return state
        state, _ = await compare(self._parts, state)
        if state.proposed is not None:
            raise ChannelFrozenError(
                f"{state.channel_id} is closing with a payment in flight; if it is settled "
                "without it, the next call pays on another channel"
            )
        return state

    async def finish_in_flight(self, state: ChannelState) -> None:
        """Try to have the update in flight countersigned. The channel must be locked."""
        if state.proposed is None or state.proposed.update.task_id is None:
            return
        try:
            if is_signing(state):
                await self._finish_earlier(state, state.proposed.update)
            else:
                await compare(self._parts, state)
        except (EvidenceError, P2PError, PaymentError, WireError) as exc:
            _log.info(
                "%s: the update in flight stays unsigned: %s", state.channel_id, exc
            )

    async def _finish(
        self,
        state: ChannelState,
        begun: PaymentRow,
        due: TaskPayment,
        span: PaymentSpan | None,
    ) -> Payment | None:
        """Finish an interrupted payment and return it; None if another must follow."""
        update = decode_state(begun.state).update
        paid = update.payment_of(begun.task_id)
        same = paid == due
        in_flight = state.proposed is not None and state.proposed.update == update
        if not (same or begun.interim):
            raise PriceError(
                f"{_already_paid(begun.task_id, paid)}; nothing was paid again"
            )
        if begun.status is PaymentStatus.AGREED:
            return self._signed_before(begun, due.amount, span) if same else None
        if not in_flight:
            return None  # a withdrawal has ended it: it is worth nothing any more
        if same:
            done = await self._transact(
                state,
                update,
                paid=begun.paid,
                interim=begun.interim,
                about=begun.task_id,
                span=span,
            )
            return self._payment(done, begun.task_id)
        await self._finish_earlier(state, update)
        return None

    def _signed_before(
        self, begun: PaymentRow, amount: Minor, span: PaymentSpan | None
    ) -> Payment:
        """Return a payment that both parties signed, and record it in the task's trace.

        It is not recorded there if the payment of another task in the same state
        finished it.
        """
        tracer = self._party.tracer
        if span is None and decode_state(begun.state).update.others:
            with tracer.trace_payment(
                begun.channel_id, amount, begun.nonce, begun.task_id
            ) as own:
                tracer.record_state(own, begun.state, begun.nonce)
        return Payment(
            begun.channel_id, amount, begun.nonce, begun.task_id, begun.state
        )

    async def _finish_earlier(
        self, state: ChannelState, update: ChannelUpdate
    ) -> ChannelState:
        if update.task_id is None:
            raise PaymentError(f"{state.channel_id} is not open yet")
        row = await self._ledger.store.payment(update.task_id)
        interim, paid = (row.interim, row.paid) if row else (False, Minor(0))
        try:
            return await self._transact(state, update, paid=paid, interim=interim)
        except RemoteError as exc:
            raise PaymentError(
                f"{state.channel_id} cannot be used before the payee signs nonce "
                f"{update.nonce} ({update.task_id}), which it refuses: {exc}; open "
                "another channel"
            ) from exc

    async def _transact(
        self,
        state: ChannelState,
        update: ChannelUpdate,
        *,
        paid: Minor,
        interim: bool,
        others: Sequence[QueuedPayment] = (),
        about: TaskId | None = None,
        span: PaymentSpan | None = None,
    ) -> ChannelState:
        """Have `update` countersigned.

        Args:
            state: The channel.
            update: The next update, or the one in flight.
            paid: What earlier states have paid for its first task.
            interim: Whether that task is still running.
            others: The waiting payments of its other tasks; empty if it is sent again.
            about: The task that it is sent for; by default the first.
            span: The span of that task's payment, in which the caller records the
                result. By default, there is a new one.
        """
        tracer = self._party.tracer
        sent_for = update.payment_of(about) if about else next(iter(update.payments))
        if sent_for is None:
            raise ValueError(f"nonce {update.nonce} does not pay for {about}")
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
            answer = decode_state(wire.decode_payment_accepted(body))
            state = counter_signed(state, answer)
            await self._ledger.save(state, Role.PAYER, paid=paid, interim=interim)
            if span is None:
                tracer.record_state(own, self._ledger.agreed(state), update.nonce)
        return state

    async def _contexts(
        self, update: ChannelUpdate, others: Sequence[QueuedPayment]
    ) -> dict[TaskId, str | None]:
        """Return the trace context of each task's payment in `update`."""
        if not update.others or others:
            return {one.payment.task_id: one.trace_context for one in others}
        rows = [
            await self._ledger.store.payment(one.task_id) for one in update.payments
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
            contexts.get(one.task_id) or ""
            for one in (state.proposed.update.payments if state.proposed else ())
        ]
        # A single payment's context is in the message itself.
        body = wire.encode_payment_update(
            saved, traceparents if len(traceparents) > 1 else ()
        )
        try:
            # The message is in the trace of the first task, whichever task it is sent
            # for.
            with self._party.tracer.told_within(TraceCarrier(*traceparents[:1])):
                return await self._parts.request(
                    state.terms.payee, wire.PAYMENT_UPDATE, body
                )
        except RemoteError:
            await self._ledger.refuse(state, interim=interim, paid=paid)
            raise

    def _check_time(self, state: ChannelState) -> None:
        life = state.life
        if life is not None and self._parts.now_unix_s() >= life.expires_unix_s:
            raise ChannelFrozenError(
                f"{state.channel_id} has expired; open another channel"
            )

    def _payment(self, state: ChannelState, task_id: TaskId) -> Payment:
        """Return what the newest co-signed state pays for a task."""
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
        return f"{task_id} is being paid already"
    return (
        f"{task_id} is being paid already, with {paid.amount} for receipt "
        f"{paid.receipt_sha256[:16]}…"
    )


def _paid_before(begun: PaymentRow | None) -> Minor:
    """Return what was paid so far for a task without an update in flight."""
    if begun is None:
        return Minor(0)
    if begun.status is PaymentStatus.AGREED:
        paid = decode_state(begun.state).update.payment_of(begun.task_id)
        return paid.amount if paid else begun.paid
    return begun.paid
