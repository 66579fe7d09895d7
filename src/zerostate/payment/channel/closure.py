"""Cooperative and unilateral channel close."""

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
from zerostate.payment.chain import ChannelStatus
from zerostate.payment.channel import signatures
from zerostate.payment.channel.context import Held, Parts
from zerostate.payment.channel.payer import Payer
from zerostate.payment.channel.settlement import Settler, decode_settlement
from zerostate.payment.contract import CosignedState, FinalState
from zerostate.payment.lifecycle import (
    CounterSignPending,
    Dispute,
    Phase,
    SignedFinal,
    SignPending,
)
from zerostate.payment.model import Settlement
from zerostate.payment.state import ChannelState
from zerostate.payment.store.rows import Role
from zerostate.units import Minor

GRACE_S: Final = 60
"""Time that the payee waits for the payer to submit a final state before doing so itself."""

_log: Final = logging.getLogger(__name__)


@final
class Closer:
    """Channel close for either role. Every method is safe to retry after a crash."""

    def __init__(self, parts: Parts, payer: Payer, settler: Settler) -> None:
        self._parts = parts
        self._payer = payer
        self._settler = settler

    async def close(
        self, channel_id: ChannelId, *, force: bool = False, wait: bool = False
    ) -> Settlement | None:
        """See `ChannelManager.close`."""
        tracer = self._parts.party.tracer
        final = None
        async with self._parts.ledger.locks.hold(f"end {channel_id}"):
            held = await self._parts.look(channel_id)
            if held.life.settlement is not None:
                return decode_settlement(held.life.settlement)
            if not force:
                held.require_synced()
            if held.life.phase is Phase.OPENING:
                await self._require_funded(channel_id)
            with tracer.trace_close_channel(channel_id, held.peer_id) as span:
                if not force:
                    final = await self._negotiate_final(held)
                if final is None:
                    nonce = await self.start(channel_id)
                else:
                    nonce = final.final.nonce
                tracer.record_close(span, nonce=nonce, cooperative=final is not None)
            if final is not None:
                return await self._settler.by_final(channel_id, final)
        return await self._after_start(channel_id, wait=wait)

    async def start(self, channel_id: ChannelId) -> int:
        """Close unilaterally with the latest co-signed state, and return its nonce.

        Raises:
            ChannelNotFundedError: The channel is not on the chain.
            ChainError: The transaction failed or was rejected.
        """
        async with self._parts.held(channel_id) as held:
            on_chain = await self._parts.contract_state(channel_id)
            if on_chain.status is ChannelStatus.UNKNOWN:
                raise ChannelNotFundedError(f"{channel_id} is not on the chain")
            # Stop signing now, even if the transaction fails.
            await held.apply(Dispute())
            state = newest_state(held.state, on_chain.nonce)
            if on_chain.status is ChannelStatus.OPEN:
                await self._parts.sent(
                    channel_id,
                    self._parts.account.start_close(channel_id, state),
                    lambda now: now.status is not ChannelStatus.OPEN,
                )
            on_chain = await self._parts.contract_state(channel_id)
            await held.apply(Dispute(on_chain.deadline_s))
            return on_chain.nonce

    async def on_channel_close(self, author: PeerId, body: bytes) -> bytes:
        """See `ChannelManager.on_channel_close`."""
        channel_id, proposal = wire.decode_channel_close(body)
        async with self._parts.held(channel_id, peer_id=author) as held:
            held.require(Role.PAYEE)
            held.require_synced()
            signed = _previously_signed(held, proposal)
            if signed is None:
                if held.life.phase is Phase.OPENING:
                    # Otherwise an untrusted peer could create channels that are never
                    # cleaned up.
                    await self._require_funded(channel_id)
                signed = await self._countersign(held, proposal)
        return wire.encode_channel_closed(signed)

    async def _require_funded(self, channel_id: ChannelId) -> None:
        on_chain = await self._parts.contract_state(channel_id)
        if on_chain.status is ChannelStatus.UNKNOWN:
            raise ChannelNotFundedError(
                f"cannot close {channel_id}: it is not on the chain"
            )

    async def _countersign(self, held: Held, proposal: SignedFinal) -> SignedFinal:
        final, state = proposal.final, held.state
        if final.nonce < signatures.next_nonce(held):
            raise StaleStateError(
                f"final state has stale nonce {final.nonce}; "
                f"already signed nonce {signatures.next_nonce(held) - 1}"
            )
        if final.net != state.balance_payee:
            raise StaleStateError(
                f"final state pays {final.net}, but the latest state pays "
                f"{state.balance_payee}"
            )
        signatures.check_payer(held, proposal)
        signed = replace(proposal, payee_signature=signatures.sign(held, proposal))
        await held.apply(SignPending(signed, self._parts.now_unix_s() + GRACE_S))
        return signed

    async def _negotiate_final(self, held: Held) -> SignedFinal | None:
        """Return a co-signed final state, or None if the counterparty does not cooperate."""
        if held.life.phase is Phase.DISPUTED:
            return None
        try:
            if held.role is Role.PAYER:
                return await self._propose_final(held.channel_id)
            return await self._request_final(held)
        except (P2PError, PaymentError, EvidenceError, WireError) as exc:
            _log.warning("%s cannot be closed cooperatively: %s", held.channel_id, exc)
            return None

    async def _propose_final(self, channel_id: ChannelId) -> SignedFinal:
        async with self._parts.held(channel_id) as held:
            held.require_synced()
            signed = held.life.pending
            if not isinstance(signed, SignedFinal):
                await self._payer.finish_in_flight(held.state)
                await held.reload()
                final = FinalState(
                    signatures.next_nonce(held), held.state.balance_payee
                )
                signed = SignedFinal(final, b"")
                signed = replace(signed, payer_signature=signatures.sign(held, signed))
                await held.apply(SignPending(signed))
            if not signed.payee_signature:
                body = wire.encode_channel_close(channel_id, signed)
                reply = await self._parts.request(
                    held.peer_id, wire.CHANNEL_CLOSE, body
                )
                response = wire.decode_channel_closed(reply)
                signed = signatures.with_payee(held, signed, response)
                await held.apply(CounterSignPending(signed))
            return signed

    async def _request_final(self, held: Held) -> SignedFinal | None:
        """As the payee, request a final state from the payer and wait for it."""
        channel_id = held.channel_id
        if not isinstance(held.life.pending, SignedFinal):
            request = wire.ChannelRequest(channel_id, wire.RequestKind.CLOSE)
            body = wire.encode_channel_request(request)
            await self._parts.request(held.peer_id, wire.CHANNEL_REQUEST, body)
        with trio.move_on_after(self._parts.party.config.request_timeout_s):
            while True:
                held = await self._parts.look(channel_id)
                if isinstance(held.life.pending, SignedFinal):
                    return held.life.pending
                if held.life.phase is Phase.DISPUTED:
                    return None
                await trio.sleep(self._parts.poll_s)
        raise RequestTimeoutError(
            f"timed out waiting for {held.peer_id} to propose a final state"
        )

    async def _after_start(
        self, channel_id: ChannelId, *, wait: bool
    ) -> Settlement | None:
        on_chain = await self._parts.contract_state(channel_id)
        head = await self._parts.chain.head()
        is_window_over = on_chain.status is ChannelStatus.SETTLED or (
            head.timestamp_s >= on_chain.deadline_s
        )
        if not (wait or is_window_over):
            return None
        return await self._settler.after_window(channel_id, wait=wait)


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


def _previously_signed(held: Held, proposal: SignedFinal) -> SignedFinal | None:
    signed = held.life.pending
    if not isinstance(signed, SignedFinal):
        if held.life.phase is Phase.SETTLED:
            raise ChannelFrozenError(f"{held.channel_id} is settled")
        return None
    same = (signed.final, signed.payer_signature) == (
        proposal.final,
        proposal.payer_signature,
    )
    if not same:
        raise ChannelFrozenError(
            f"{held.channel_id} already has a different final state"
        )
    return signed
