"""Cooperative and unilateral channel close.

If a channel closes while a payment is unacknowledged, the payer requests the payee's
signature, and challenges with that state. If the channel settles without the payment,
the next `pay` call makes it on another channel.
"""

import logging
from dataclasses import replace
from typing import Final, final

import trio

from zerostate.errors import (
    ChannelFrozenError,
    ChannelNotFundedError,
    EvidenceError,
    P2PError,
    PaymentError,
    RequestTimeoutError,
    StaleStateError,
    WireError,
)
from zerostate.evidence.channel_update import payment_hash
from zerostate.ids import ChannelId, PeerId
from zerostate.payment import wire
from zerostate.payment.chain import ChannelStatus, OnChainChannel
from zerostate.payment.channel import signatures
from zerostate.payment.channel.context import ChannelContext, FundedChannel
from zerostate.payment.channel.payer import Payer
from zerostate.payment.channel.settlement import Settler
from zerostate.payment.channel.unfunded import UnfundedCloser, is_unfunded
from zerostate.payment.contract import CosignedState, FinalState
from zerostate.payment.lifecycle import (
    CounterSignPending,
    Dispute,
    Phase,
    SignedFinal,
    SignPending,
    StopSigning,
)
from zerostate.payment.model import Settlement, decode_settlement
from zerostate.payment.state import ChannelState
from zerostate.payment.store.rows import Role
from zerostate.units import Minor

GRACE_S: Final = 60
"""Time that the payee waits for the payer to submit a final state before doing so itself."""

SIGNATURE_TIMEOUT_S: Final = 600
"""Time for which the close of a used-up channel waits for an absent payee.

A restart of the payee must not cause a unilateral close, which costs more gas and locks
the funds for the challenge window.
"""

_log: Final = logging.getLogger(__name__)


@final
class Closer:
    """Channel close for either role. Every method is safe to retry after a crash."""

    def __init__(self, ctx: ChannelContext, payer: Payer, settler: Settler) -> None:
        self._ctx = ctx
        self._payer = payer
        self._settler = settler
        self._unfunded = UnfundedCloser(ctx, payer)

    async def close(
        self, channel_id: ChannelId, *, force: bool = False, wait: bool = False
    ) -> Settlement | None:
        row = await self._ctx.ledger.stored(channel_id)
        if is_unfunded(row):
            await self._unfunded.close(row)
            return None
        tracer = self._ctx.party.tracer
        final = None
        async with self._ctx.ledger.locks.hold(f"end {channel_id}"):
            channel = await self._ctx.load_channel(channel_id)
            if channel.life.settlement is not None:
                return decode_settlement(channel.life.settlement)
            if not force:
                channel.require_synced()
            if channel.life.phase is Phase.OPENING:
                await self._require_funded(channel_id)
            with tracer.trace_close_channel(channel_id, channel.peer_id) as span:
                if not force:
                    final = await self._negotiate_final(channel)
                if final is None:
                    nonce = await self.start(channel_id)
                    # The counterparty may have settled a final state in the meantime.
                    on_chain = await self._ctx.contract_state(channel_id)
                    is_cooperative = _has_closed_cooperatively(on_chain)
                else:
                    nonce, is_cooperative = final.final.nonce, True
                tracer.record_close(span, nonce=nonce, cooperative=is_cooperative)
            if final is not None:
                return await self._settler.settle_cooperatively(channel_id, final)
        return await self._after_start(channel_id, wait=wait)

    async def close_soon(self, channel_id: ChannelId) -> None:
        """As the payer, stop paying on a channel, and leave the transactions to maintenance."""
        row = await self._ctx.ledger.stored(channel_id)
        if is_unfunded(row):
            await self._unfunded.close(row)
            return
        async with self._ctx.lock_channel(channel_id) as channel:
            if channel.life.accepts_payments:
                await self._sign_final(
                    channel, self._ctx.now_unix_s() + SIGNATURE_TIMEOUT_S
                )

    async def close_cooperatively(self, channel_id: ChannelId) -> None:
        """As the payer, obtain the payee's signature on the final state, and settle.

        Raises:
            P2PError: The payee did not respond or rejected the state.
            ChainError: The transaction failed or was rejected.
        """
        tracer = self._ctx.party.tracer
        async with self._ctx.ledger.locks.hold(f"end {channel_id}"):
            channel = await self._ctx.load_channel(channel_id)
            if channel.life.phase is not Phase.CLOSING:
                return
            with tracer.trace_close_channel(channel_id, channel.peer_id) as span:
                final = await self._propose_final(channel_id)
                tracer.record_close(span, nonce=final.final.nonce, cooperative=True)
            await self._settler.settle_cooperatively(channel_id, final)

    async def start(self, channel_id: ChannelId) -> int:
        """Close unilaterally with the latest co-signed state, and return its nonce.

        Raises:
            ChannelNotFundedError: The channel is not on the chain.
            ChainError: The transaction failed or was rejected.
        """
        async with self._ctx.lock_channel(channel_id) as channel:
            on_chain = await self._ctx.contract_state(channel_id)
            if on_chain.status is ChannelStatus.UNKNOWN:
                raise ChannelNotFundedError(f"{channel_id} is not on the chain")
            # Stop signing now, even if the transaction fails.
            is_open = on_chain.status is ChannelStatus.OPEN
            await channel.apply(Dispute() if is_open else ending_of(on_chain))
            state = newest_state(channel.state, on_chain.nonce)
            if is_open:
                await self._ctx.transact(
                    channel_id,
                    self._ctx.account.start_close(channel_id, state),
                    lambda now: now.status is not ChannelStatus.OPEN,
                )
            on_chain = await self._ctx.contract_state(channel_id)
            await channel.apply(ending_of(on_chain))
            return on_chain.nonce

    async def on_channel_close(self, author: PeerId, body: bytes) -> bytes:
        channel_id, proposal = wire.decode_channel_close(body)
        if is_unfunded(await self._ctx.ledger.stored(channel_id)):
            return await self._unfunded.on_channel_close(author, channel_id, proposal)
        async with self._ctx.lock_channel(channel_id, peer_id=author) as channel:
            channel.require(Role.PAYEE)
            channel.require_synced()
            signed = _previously_signed(channel, proposal)
            if signed is None:
                if channel.life.phase is Phase.OPENING:
                    # Otherwise an untrusted peer could create channels that are never
                    # cleaned up.
                    await self._require_funded(channel_id)
                signed = await self._countersign(channel, proposal)
        return wire.encode_channel_closed(signed)

    async def _require_funded(self, channel_id: ChannelId) -> None:
        on_chain = await self._ctx.contract_state(channel_id)
        if on_chain.status is ChannelStatus.UNKNOWN:
            raise ChannelNotFundedError(
                f"cannot close {channel_id}: it is not on the chain"
            )

    async def _countersign(
        self, channel: FundedChannel, proposal: SignedFinal
    ) -> SignedFinal:
        final, state = proposal.final, channel.state
        if final.nonce < signatures.next_nonce(channel):
            raise StaleStateError(
                f"final state has stale nonce {final.nonce}; "
                f"already signed nonce {signatures.next_nonce(channel) - 1}"
            )
        if final.net != state.balance_payee:
            raise StaleStateError(
                f"final state pays {final.net}, but the latest state pays "
                f"{state.balance_payee}"
            )
        signatures.check_payer(channel, proposal)
        signed = replace(proposal, payee_signature=signatures.sign(channel, proposal))
        await channel.apply(SignPending(signed, self._ctx.now_unix_s() + GRACE_S))
        return signed

    async def _negotiate_final(self, channel: FundedChannel) -> SignedFinal | None:
        """Return a co-signed final state, or None if the counterparty does not cooperate."""
        if channel.life.phase is Phase.DISPUTED:
            return None
        try:
            if channel.role is Role.PAYER:
                return await self._propose_final(channel.channel_id)
            return await self._request_final(channel)
        except (P2PError, PaymentError, EvidenceError, WireError) as exc:
            _log.warning(
                "%s cannot be closed cooperatively: %s", channel.channel_id, exc
            )
            return None

    async def _propose_final(self, channel_id: ChannelId) -> SignedFinal:
        async with self._ctx.lock_channel(channel_id) as channel:
            channel.require_synced()
            signed = channel.life.pending
            if not isinstance(signed, SignedFinal):
                signed = await self._sign_final(channel)
            if not signed.payee_signature:
                body = wire.encode_channel_close(channel_id, signed)
                reply = await self._ctx.request(
                    channel.peer_id, wire.CHANNEL_CLOSE, body
                )
                response = wire.decode_channel_closed(reply)
                signed = signatures.with_payee(channel, signed, response)
                await channel.apply(CounterSignPending(signed))
            return signed

    async def _sign_final(
        self, channel: FundedChannel, send_unix_s: int | None = None
    ) -> SignedFinal:
        await self._payer.finish_in_flight(channel.state)
        await channel.reload()
        final = FinalState(signatures.next_nonce(channel), channel.state.balance_payee)
        signed = SignedFinal(final, b"")
        signed = replace(signed, payer_signature=signatures.sign(channel, signed))
        await channel.apply(SignPending(signed, send_unix_s))
        return signed

    async def _request_final(self, channel: FundedChannel) -> SignedFinal | None:
        """As the payee, request a final state from the payer and wait for it."""
        channel_id = channel.channel_id
        if not isinstance(channel.life.pending, SignedFinal):
            request = wire.ChannelRequest(channel_id, wire.RequestKind.CLOSE)
            body = wire.encode_channel_request(request)
            await self._ctx.request(channel.peer_id, wire.CHANNEL_REQUEST, body)
        with trio.move_on_after(self._ctx.party.config.request_timeout_s):
            while True:
                channel = await self._ctx.load_channel(channel_id)
                if isinstance(channel.life.pending, SignedFinal):
                    return channel.life.pending
                if channel.life.phase in {Phase.DISPUTED, Phase.SETTLED}:
                    return None
                await trio.sleep(self._ctx.poll_s)
        raise RequestTimeoutError(
            f"timed out waiting for {channel.peer_id} to propose a final state"
        )

    async def _after_start(
        self, channel_id: ChannelId, *, wait: bool
    ) -> Settlement | None:
        on_chain = await self._ctx.contract_state(channel_id)
        head = await self._ctx.chain.head()
        is_window_over = on_chain.status is ChannelStatus.SETTLED or (
            head.timestamp_s >= on_chain.deadline_s
        )
        if not (wait or is_window_over):
            return None
        return await self._settler.settle_after_window(channel_id, wait=wait)


def ending_of(on_chain: OnChainChannel) -> Dispute | StopSigning:
    """Return the change that records a close on the chain."""
    if _has_closed_cooperatively(on_chain):
        return StopSigning()
    return Dispute(on_chain.deadline_s)


def _has_closed_cooperatively(on_chain: OnChainChannel) -> bool:
    # Only a unilateral close sets a deadline.
    return on_chain.status is ChannelStatus.SETTLED and not on_chain.deadline_s


def newest_state(state: ChannelState, known_nonce: int) -> CosignedState:
    """Return the latest co-signed state in the contract's format.

    `known_nonce` is the nonce already recorded on chain, which needs no signatures.
    """
    agreed = state.agreed
    if agreed is None or agreed.update.nonce <= known_nonce:
        return CosignedState.known(known_nonce)
    return CosignedState(
        agreed.update.nonce,
        Minor(agreed.update.net),
        payment_hash(agreed.update),
        agreed.payer.signature,
        agreed.payee.signature,
    )


def _previously_signed(
    channel: FundedChannel, proposal: SignedFinal
) -> SignedFinal | None:
    signed = channel.life.pending
    if not isinstance(signed, SignedFinal):
        if channel.life.phase is Phase.SETTLED:
            raise ChannelFrozenError(f"{channel.channel_id} is settled")
        return None
    same = (signed.final, signed.payer_signature) == (
        proposal.final,
        proposal.payer_signature,
    )
    if not same:
        raise ChannelFrozenError(
            f"{channel.channel_id} already has a different final state"
        )
    return signed
