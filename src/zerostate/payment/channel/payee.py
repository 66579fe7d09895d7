"""Accepts channels and payments, and countersigns them.

`author` is the verified signer of the message. Everything else in it is checked first.
A countersigned state is on disk before the answer is sent, and a repeated proposal gets
the same answer.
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
from zerostate.payment.channel.context import Parts
from zerostate.payment.channel.funding import Funder
from zerostate.payment.channel.ledger import TraceContexts, agreed_bytes, restored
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
"""How long payments are accepted after a channel has expired, in seconds: the
difference that we allow between two peers' clocks."""

Exposed = Callable[[ChannelId], None]
"""Called with a channel that owes us a lot."""


def _expect_nothing(_task_id: TaskId) -> None:
    """Expect no payment."""


@final
class Payee:
    """Checks proposals, and countersigns the valid ones."""

    expects: Expects
    expects_stream: ExpectsStream

    def __init__(self, parts: Parts, funder: Funder, exposed: Exposed) -> None:
        self.expects = _expect_nothing
        self.expects_stream = _expect_nothing
        self.exposed = exposed
        """Called with a channel that owes us more than half of what we allow."""

        self._parts: Final = parts
        self._party: Final = parts.party
        self._ledger: Final = parts.ledger
        self._funder: Final = funder

    async def on_channel_open(self, author: PeerId, body: bytes) -> bytes:
        """See `ChannelManager.on_channel_open`."""
        opening = wire.decode_channel_open(body)
        proposal = decode_state(opening.proposal)
        terms = open_terms(proposal.terms)
        self._check_terms(author, terms, proposal.update)
        # The payer only claims our address, so we replace it.
        terms = replace(terms, payee_address=None, payee_binding=b"")
        terms = with_payee(terms, self._party.binding)
        # Not the lock of our own openings: both parties may open a channel at the same
        # time.
        async with self._ledger.locks.hold(f"from {author}"):
            row = await self._ledger.store.channel(terms.channel_id)
            if row is not None:
                return _opened_before(restored(row))
            life = self._funder.accepted_life(opening)
            await self._check_room(author)
            signature = recover(state_digest(terms, OPENING), proposal.payer_signature)
            state = new_channel(terms, life)
            state = apply(state, Propose(OPENING, signature))
            state = apply(state, CounterSign(self._party.sign(terms, OPENING)))
            return wire.encode_channel_opened(
                await self._ledger.save(state, Role.PAYEE)
            )

    async def on_payment_update(self, author: PeerId, body: bytes) -> bytes:
        """See `ChannelManager.on_payment_update`."""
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
                answer = await self._answered_before(proposal, task_id)
                if answer is None:
                    answer = await self._accept_next(state, proposal, contexts)
            tracer.record_verdict(span, payment_verified=True, receipt_verified=None)
        return wire.encode_payment_accepted(answer)

    def _check_terms(
        self, author: PeerId, terms: ChannelTerms, update: ChannelUpdate
    ) -> None:
        config = self._party.config
        if update != OPENING:
            raise StaleStateError(f"a channel opens with nonce 0, not {update.nonce}")
        if terms.payer != author:
            raise SignatureError(f"{author} proposes a channel of {terms.payer}")
        if terms.payee != self._party.peer_id:
            raise SignatureError(f"a channel to {terms.payee}, not to us")
        if (terms.chain_id, terms.contract) != (config.chain_id, config.contract):
            raise PaymentError(
                f"a channel on chain {terms.chain_id}, contract {terms.contract}; "
                f"ours are {config.chain_id}, {config.contract}"
            )
        self._party.check_deposit(terms.deposit)

    async def _check_room(self, author: PeerId) -> None:
        in_all, with_peer = await self._ledger.store.count_channels(author)
        config = self._party.config
        if in_all >= config.max_channels or with_peer >= config.max_channels_per_peer:
            raise PaymentError(f"no room for another channel of {author}")

    async def _answered_before(
        self, proposal: SignedState, task_id: TaskId
    ) -> bytes | None:
        """Return our earlier answer to the same proposal, if any."""
        row = await self._ledger.store.payment(task_id)
        if row is None:
            return None
        known = decode_state(row.state)
        if replace(known, payee_signature=b"") == proposal:
            return row.state
        if not row.interim:
            raise PriceError(f"{task_id} is paid already, by another state")
        if open_terms(known.terms).channel_id != open_terms(proposal.terms).channel_id:
            raise PriceError(f"{task_id} is being paid on another channel")
        return None

    async def _accept_next(
        self, state: ChannelState, proposal: SignedState, contexts: TraceContexts
    ) -> bytes:
        update = proposal.update
        first, *others = update.payments
        begun = await self._begun(first.task_id)
        for other in others:
            if await self._begun(other.task_id) is not None:
                raise PriceError(f"{other.task_id} is paid already, by another state")
        interim = self._check_expected(first, begun)
        if interim and others:
            raise PriceError(f"{first.task_id} is still running; pay for it separately")
        paid = begun.amount if begun else Minor(0)
        self._check_limits(state, update, Minor(update.total - paid))
        if state.life is not None and state.life.takes_payments:
            await self._funder.check_seen(state.channel_id, state.life)
        answer = await self._accept(
            state, proposal, contexts, paid=paid, interim=interim
        )
        limit = self._party.config.max_exposure
        if limit is not None and 2 * (state.exposure + update.total - paid) > limit:
            self.exposed(state.channel_id)
        return answer

    async def _begun(self, task_id: TaskId) -> TaskPayment | None:
        """Return what was paid for a task before, if anything."""
        row = await self._ledger.store.payment(task_id)
        return decode_state(row.state).update.payment_of(task_id) if row else None

    @contextmanager
    def _others_checked(
        self, channel_id: ChannelId, update: ChannelUpdate, contexts: TraceContexts
    ) -> Iterator[tuple[TraceContexts, Sequence[PaymentSpan]]]:
        """Check the other tasks that `update` pays for, each in its own trace.

        The spans are open during the block, but not current. If the block ends without
        an error, they record that the payments are valid.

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
        """Check a payment that shares its state, so it must be its task's only one."""
        if self._check_expected(payment, None):
            raise PriceError(
                f"{payment.task_id} is still running; pay for it separately"
            )

    def _check_expected(self, payment: TaskPayment, begun: TaskPayment | None) -> bool:
        """Check that a payment is due, and return whether more may follow for its task.

        A payment that names the manifest may have been signed before there was a
        receipt, or before we forgot the task. Refusing it would block the channel
        forever.
        """
        task_id, names = payment.task_id, payment.receipt_sha256
        expected, stream = self.expects(task_id), self.expects_stream(task_id)
        if stream is not None and names == stream.manifest_sha256:
            if payment.amount > stream.max_total:
                raise PriceError(f"{payment.amount} for at most {stream.max_total}")
            return True
        if begun is not None and names == begun.receipt_sha256:
            return True
        if expected is None:
            if stream is None:
                raise PriceError(f"no receipt of ours for {task_id} is to be paid")
            raise PriceError(f"names another manifest for {task_id}, not ours")
        if names != expected.receipt_sha256:
            raise PriceError(f"names another receipt for {task_id}, not ours")
        if payment.amount != expected.price:
            raise PriceError(f"{payment.amount} for a price of {expected.price}")
        return False

    def _check_limits(
        self, state: ChannelState, update: ChannelUpdate, more: Minor
    ) -> None:
        life, limit = state.life, self._party.config.max_exposure
        if limit is not None and self._is_too_much(state, update, more, limit):
            self.exposed(state.channel_id)
            raise ExposureError(
                f"{state.channel_id} owes {state.exposure} already, and at most {limit} "
                "is accepted on one channel; withdraw a part, or open another one"
            )
        if (
            life is not None
            and self._parts.now_unix_s() > life.expires_unix_s + EXPIRY_GRACE_S
        ):
            raise ChannelFrozenError(f"{state.channel_id} has expired")

    @staticmethod
    def _is_too_much(
        state: ChannelState, update: ChannelUpdate, more: Minor, limit: Minor
    ) -> bool:
        """Whether a channel would owe us more than we allow.

        If it owes nothing yet, no withdrawal could make room for a state that pays for
        several tasks. Then it is enough that each payment alone is allowed.
        """
        if state.exposure == 0 and update.others:
            return any(one.amount > limit for one in update.payments)
        return state.exposure + more > limit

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
            self._others_checked(state.channel_id, update, contexts) as (own, others),
            tracer.trace_channel_update(state.channel_id, update.nonce) as span,
        ):
            counter_signature = self._party.sign(state.terms, update)
            state = apply(state, CounterSign(counter_signature))
            answer = await self._ledger.save(
                state,
                Role.PAYEE,
                interim=interim,
                trace_contexts=_with_own(own, update),
            )
            for each in (span, *others):
                tracer.record_state(each, answer, update.nonce)
        return answer


def _contexts(update: ChannelUpdate, traceparents: Sequence[str]) -> TraceContexts:
    """Return the trace context that the payer names for each other task.

    There are none if the first task's context is not in the current trace. Then this
    payer is not trusted to continue traces, or there is no trace.
    """
    # Malformed contexts are dropped and counted here.
    named = [
        TraceCarrier.from_headers({TRACEPARENT: one}).traceparent if one else ""
        for one in traceparents[: len(update.payments)]
    ]
    own = TraceCarrier.inject().traceparent
    if not named or not own or _trace_id(named[0]) != _trace_id(own):
        return {}
    pairs = zip(update.others, named[1:], strict=False)
    return {other.task_id: context for other, context in pairs if context}


def _trace_id(traceparent: str) -> str:
    """Return the trace id in a ``traceparent`` (W3C Trace Context section 3.2)."""
    _version, _, rest = traceparent.partition("-")
    return rest.partition("-")[0]


def _with_own(contexts: TraceContexts, update: ChannelUpdate) -> TraceContexts:
    """Return `contexts`, with the current span's for the first task."""
    if update.task_id is None:
        return contexts
    own = TraceCarrier.inject().traceparent or None
    return {update.task_id: own, **contexts}


def _opened_before(state: ChannelState) -> bytes:
    if state.nonce != 0:
        raise StaleStateError(f"{state.channel_id} is at nonce {state.nonce} already")
    return wire.encode_channel_opened(agreed_bytes(state))
