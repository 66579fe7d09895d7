"""Payee side of the protocol: validation and countersigning of proposals.

`author` is the verified signer of a message; all other content is untrusted. A
countersigned state is persisted before the response is sent, and a repeated proposal
gets the same response.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from typing import Final, final

from zerostate.errors import (
    ChannelFrozenError,
    ExposureError,
    PaymentError,
    PriceError,
    SignatureError,
    StaleStateError,
)
from zerostate.evidence.channel import (
    ChannelTerms,
    SignedState,
    decode_state,
    open_terms,
    state_digest,
    with_payee,
)
from zerostate.evidence.channel_update import OPENING, ChannelUpdate, TaskPayment
from zerostate.evidence.ethereum import recover
from zerostate.ids import ChannelId, PeerId, TaskId
from zerostate.payment import wire
from zerostate.payment.channel.context import ChannelContext
from zerostate.payment.channel.funding import Funder
from zerostate.payment.channel.ledger import TraceContexts, agreed_bytes, load_row
from zerostate.payment.model import Expects, ExpectsStream
from zerostate.payment.state import (
    ChannelState,
    CounterSign,
    Propose,
    apply,
    check_next,
    new_channel,
)
from zerostate.payment.store.rows import Role
from zerostate.payment.tracing import PaymentSpan
from zerostate.telemetry import TraceCarrier
from zerostate.telemetry.propagation import TRACEPARENT
from zerostate.units import Minor

EXPIRY_GRACE_S: Final = 120
"""Time for which payments are accepted after expiry, to allow for clock skew."""

OnHighExposure = Callable[[ChannelId], None]
"""Callback for a channel that is approaching its exposure limit."""


def _expect_nothing(_task_id: TaskId) -> None:
    """Default hook that expects no payment for any task."""


@final
class Payee:
    expects: Expects
    expects_stream: ExpectsStream

    def __init__(
        self, ctx: ChannelContext, funder: Funder, on_high_exposure: OnHighExposure
    ) -> None:
        self.expects = _expect_nothing
        self.expects_stream = _expect_nothing
        self.on_high_exposure = on_high_exposure
        """Called when a channel's exposure exceeds half of ``max_exposure``."""

        self._ctx: Final = ctx
        self._party: Final = ctx.party
        self._ledger: Final = ctx.ledger
        self._funder: Final = funder

    async def on_channel_open(self, author: PeerId, body: bytes) -> bytes:
        opening = wire.decode_channel_open(body)
        proposal = decode_state(opening.proposal)
        terms = open_terms(proposal.terms)
        self._check_terms(author, terms, proposal.update)
        # Do not trust the payee address that the payer supplied.
        terms = replace(terms, payee_address=None, payee_binding=b"")
        terms = with_payee(terms, self._party.binding)
        # Use a different lock from outgoing opens, because both peers may open a
        # channel concurrently.
        async with self._ledger.locks.hold(f"from {author}"):
            row = await self._ledger.store.channel(terms.channel_id)
            if row is not None:
                return _replay_opened(load_row(row))
            life = self._funder.accept_terms(opening)
            await self._check_capacity(author)
            signature = recover(state_digest(terms, OPENING), proposal.payer_signature)
            state = new_channel(terms, life)
            state = apply(state, Propose(OPENING, signature))
            state = apply(state, CounterSign(self._party.sign(terms, OPENING)))
            return wire.encode_channel_opened(
                await self._ledger.save(state, Role.PAYEE)
            )

    async def on_payment_update(self, author: PeerId, body: bytes) -> bytes:
        proposal = decode_state(wire.decode_payment_update(body))
        task_id = proposal.update.task_id
        if task_id is None:
            raise PaymentError("state 0 is not a payment; send it as channel_open")
        channel_id = open_terms(proposal.terms).channel_id
        contexts = _contexts(proposal.update, wire.traceparents_of(body))
        tracer = self._party.tracer
        with tracer.trace_verification(channel_id, task_id) as span:
            tracer.record_verdict(span, payment_verified=False, receipt_verified=None)
            async with self._ledger.locks.hold(channel_id):
                state = await self._ledger.load(channel_id, Role.PAYEE, peer_id=author)
                signed = await self._previous_response(proposal, task_id)
                if signed is None:
                    signed = await self._accept_next(state, proposal, contexts)
            tracer.record_verdict(span, payment_verified=True, receipt_verified=None)
        return wire.encode_payment_accepted(signed)

    def _check_terms(
        self, author: PeerId, terms: ChannelTerms, update: ChannelUpdate
    ) -> None:
        config = self._party.config
        if update != OPENING:
            raise StaleStateError(
                f"opening state must have nonce 0, got {update.nonce}"
            )
        if terms.payer != author:
            raise SignatureError(
                f"proposal from {author} names a different payer: {terms.payer}"
            )
        if terms.payee != self._party.peer_id:
            raise SignatureError(f"proposal names a different payee: {terms.payee}")
        if (terms.chain_id, terms.contract) != (config.chain_id, config.contract):
            raise PaymentError(
                f"proposal is for chain {terms.chain_id}, contract {terms.contract}; "
                f"expected chain {config.chain_id}, contract {config.contract}"
            )
        self._party.check_deposit(terms.deposit)

    async def _check_capacity(self, author: PeerId) -> None:
        total, with_peer = await self._ledger.store.count_channels(author)
        config = self._party.config
        if total >= config.max_channels or with_peer >= config.max_channels_per_peer:
            raise PaymentError(
                f"cannot accept a channel from {author}: channel limit reached"
            )

    async def _previous_response(
        self, proposal: SignedState, task_id: TaskId
    ) -> bytes | None:
        """Return the stored response to an identical proposal, if any."""
        row = await self._ledger.store.payment(task_id)
        if row is None:
            return None
        known = decode_state(row.state)
        if replace(known, payee_signature=b"") == proposal:
            return row.state
        if not row.interim:
            raise PriceError(f"{task_id} is already paid by another state")
        if open_terms(known.terms).channel_id != open_terms(proposal.terms).channel_id:
            raise PriceError(f"{task_id} is being paid on another channel")
        return None

    async def _accept_next(
        self, state: ChannelState, proposal: SignedState, contexts: TraceContexts
    ) -> bytes:
        update = proposal.update
        first, *others = update.payments
        previous = await self._previous_payment(first.task_id)
        for other in others:
            if await self._previous_payment(other.task_id) is not None:
                raise PriceError(f"{other.task_id} is already paid by another state")
        interim = self._check_expected(first, previous)
        if interim and others:
            raise PriceError(f"{first.task_id} is still running; pay for it separately")
        paid = previous.amount if previous else Minor(0)
        self._check_limits(state, update, Minor(update.total - paid))
        if state.life is not None and state.life.accepts_payments:
            await self._funder.check_not_closing(state.channel_id, state.life)
        signed = await self._accept(
            state, proposal, contexts, paid=paid, interim=interim
        )
        limit = self._party.config.max_exposure
        if limit is not None and 2 * (state.exposure + update.total - paid) > limit:
            self.on_high_exposure(state.channel_id)
        return signed

    async def _previous_payment(self, task_id: TaskId) -> TaskPayment | None:
        row = await self._ledger.store.payment(task_id)
        return decode_state(row.state).update.payment_of(task_id) if row else None

    @contextmanager
    def _verify_batch(
        self, channel_id: ChannelId, update: ChannelUpdate, contexts: TraceContexts
    ) -> Iterator[tuple[TraceContexts, Sequence[PaymentSpan]]]:
        """Validate the other payments in a batch, each in its own task's trace.

        The spans stay open, but not current, for the duration of the block. If it exits
        normally, they record the payments as verified.

        Yields:
            The trace context of each span, and the spans.
        """
        tracer = self._party.tracer
        own: dict[TaskId, str | None] = {}
        aside = tracer.aside()
        with ExitStack() as open_spans:
            spans = []
            for other in update.others:
                context = contexts.get(other.task_id)
                if context is not None:
                    span = tracer.trace_verification(
                        channel_id, other.task_id, TraceCarrier(context)
                    )
                    spans.append(open_spans.enter_context(span))
                    own[other.task_id] = TraceCarrier.inject().traceparent or None
                self._check_new(other)
            open_spans.enter_context(aside)
            yield own, spans
            for checked in spans:
                tracer.record_verdict(
                    checked, payment_verified=True, receipt_verified=None
                )

    def _check_new(self, payment: TaskPayment) -> None:
        """Validate a batched payment, which must be its task's only payment."""
        if self._check_expected(payment, None):
            raise PriceError(
                f"{payment.task_id} is still running; pay for it separately"
            )

    def _check_expected(
        self, payment: TaskPayment, previous: TaskPayment | None
    ) -> bool:
        """Validate a payment against the expected one, and return whether it is interim.

        A payment that references the manifest may have been signed before the receipt
        existed or before the task was evicted. Rejecting it would block the channel
        permanently.
        """
        task_id, digest = payment.task_id, payment.receipt_sha256
        expected, stream = self.expects(task_id), self.expects_stream(task_id)
        if stream is not None and digest == stream.manifest_sha256:
            if payment.amount > stream.max_total:
                raise PriceError(
                    f"payment of {payment.amount} exceeds the task's maximum of {stream.max_total}"
                )
            return True
        if previous is not None and digest == previous.receipt_sha256:
            return True
        if expected is None:
            if stream is None:
                raise PriceError(f"no payment is expected for {task_id}")
            raise PriceError(f"payment for {task_id} references the wrong manifest")
        if digest != expected.receipt_sha256:
            raise PriceError(f"payment for {task_id} references the wrong receipt")
        if payment.amount != expected.price:
            raise PriceError(
                f"payment of {payment.amount} does not match the price of {expected.price}"
            )
        return False

    def _check_limits(
        self, state: ChannelState, update: ChannelUpdate, increment: Minor
    ) -> None:
        life, limit = state.life, self._party.config.max_exposure
        if limit is not None and self._exceeds_exposure(
            state, update, increment, limit
        ):
            self.on_high_exposure(state.channel_id)
            raise ExposureError(
                f"payment would exceed the exposure limit of {limit} on {state.channel_id}, "
                f"which already owes {state.exposure}; withdraw or open another channel"
            )
        if (
            life is not None
            and self._ctx.now_unix_s() > life.expires_unix_s + EXPIRY_GRACE_S
        ):
            raise ChannelFrozenError(f"{state.channel_id} has expired")

    @staticmethod
    def _exceeds_exposure(
        state: ChannelState, update: ChannelUpdate, increment: Minor, limit: Minor
    ) -> bool:
        """Return whether the update would exceed the exposure limit.

        At zero exposure, no withdrawal can free capacity for a batch, so the limit
        applies to each of its payments individually.
        """
        if state.exposure == 0 and update.others:
            return any(payment.amount > limit for payment in update.payments)
        return state.exposure + increment > limit

    async def _accept(
        self,
        state: ChannelState,
        proposal: SignedState,
        contexts: TraceContexts,
        *,
        paid: Minor,
        interim: bool,
    ) -> bytes:
        tracer, update = self._party.tracer, proposal.update
        check_next(state, update, paid=paid)
        with tracer.trace_signature_verification(state.channel_id):
            digest = state_digest(state.terms, update)
            signature = recover(digest, proposal.payer_signature)
            state = apply(state, Propose(update, signature, paid))
        with (
            self._verify_batch(state.channel_id, update, contexts) as (own, others),
            tracer.trace_channel_update(state.channel_id, update.nonce) as span,
        ):
            counter_signature = self._party.sign(state.terms, update)
            state = apply(state, CounterSign(counter_signature))
            signed = await self._ledger.save(
                state,
                Role.PAYEE,
                interim=interim,
                trace_contexts=_with_current_context(own, update),
            )
            for state_span in (span, *others):
                tracer.record_state(state_span, signed, update.nonce)
        return signed


def _contexts(update: ChannelUpdate, traceparents: Sequence[str]) -> TraceContexts:
    """Return the payer's trace context for each additional task in a batch.

    Returns none unless the first task's context belongs to the current trace; a
    mismatch means that the payer is not trusted to continue traces, or that there is no
    trace.
    """
    # Malformed contexts are dropped and counted here.
    parsed = [
        TraceCarrier.from_headers({TRACEPARENT: header}).traceparent if header else ""
        for header in traceparents[: len(update.payments)]
    ]
    own = TraceCarrier.inject().traceparent
    if not parsed or not own or _trace_id(parsed[0]) != _trace_id(own):
        return {}
    pairs = zip(update.others, parsed[1:], strict=False)
    return {other.task_id: context for other, context in pairs if context}


def _trace_id(traceparent: str) -> str:
    """Return the trace id in a ``traceparent`` (W3C Trace Context section 3.2)."""
    _version, _, rest = traceparent.partition("-")
    return rest.partition("-")[0]


def _with_current_context(
    contexts: TraceContexts, update: ChannelUpdate
) -> TraceContexts:
    """Return `contexts` with the current span's context added for the first task."""
    if update.task_id is None:
        return contexts
    own = TraceCarrier.inject().traceparent or None
    return {update.task_id: own, **contexts}


def _replay_opened(state: ChannelState) -> bytes:
    if state.nonce != 0:
        raise StaleStateError(f"{state.channel_id} is already at nonce {state.nonce}")
    return wire.encode_channel_opened(agreed_bytes(state))
