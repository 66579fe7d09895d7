"""Pays out a part of a channel while it stays open.

The party that asks for a withdrawal sends it to the chain and pays the gas, so neither
can make the other spend money. Amounts are totals, so a later withdrawal includes
earlier ones that were signed and not sent.
"""

from dataclasses import replace
from typing import Final, final

import trio

from zerostate.errors import (
    ChannelFrozenError,
    InsufficientBalanceError,
    NotConfirmedError,
    PaymentError,
    RemoteError,
    StaleStateError,
)
from zerostate.ids import ChannelId, PeerId
from zerostate.payment import wire
from zerostate.payment.chain import ChannelStatus, TxReceipt
from zerostate.payment.channel import signatures
from zerostate.payment.channel.closure import GRACE_S
from zerostate.payment.channel.context import Held, Parts
from zerostate.payment.channel.payee import EXPIRY_GRACE_S
from zerostate.payment.channel.payer import Payer
from zerostate.payment.channel.settlement import Settler
from zerostate.payment.contract import Withdrawal
from zerostate.payment.lifecycle import (
    CounterSignPending,
    DropPending,
    NoteTransaction,
    Phase,
    SignedWithdrawal,
    SignPending,
    Withdraw,
)
from zerostate.payment.store.rows import Role
from zerostate.units import Minor


@final
class Withdrawer:
    """Withdraws, in both roles. After a crash, every method can be called again."""

    def __init__(self, parts: Parts, payer: Payer, settler: Settler) -> None:
        self._parts: Final = parts
        self._payer: Final = payer
        self._settler: Final = settler
        self._requested: Final[dict[ChannelId, int]] = {}
        """As the payee: the total that we asked for, by channel."""

    async def withdraw(
        self, channel_id: ChannelId, *, to_payer: Minor, to_payee: Minor
    ) -> TxReceipt:
        """See `ChannelManager.withdraw`."""
        if min(to_payer, to_payee) < 0 or not to_payer + to_payee:
            raise PaymentError("say how much to withdraw: to the payer, or the payee")
        held = await self._parts.look(channel_id)
        if held.role is Role.PAYEE:
            if to_payer:
                raise PaymentError("a payee can only withdraw its own share (to_payee)")
            return await self._withdraw_as_payee(held, to_payee)
        tracer = self._parts.party.tracer
        with tracer.trace_withdrawal(channel_id, held.peer_id) as span:
            async with self._parts.held(channel_id) as held:
                nonce = await self._propose(held, to_payer, to_payee)
                tracer.record_nonce(span, nonce)
                return await self._finish(held)

    async def grant(self, channel_id: ChannelId, *, to_payee: Minor) -> None:
        """Propose what the payee asked for. The payee sends it to the chain.

        Raises:
            InsufficientBalanceError: It exceeds the payee's share.
            ChannelFrozenError: The channel is not open.
            P2PError: The payee does not answer, or refuses.
        """
        tracer = self._parts.party.tracer
        held = await self._parts.look(channel_id)
        with tracer.trace_withdrawal(channel_id, held.peer_id) as span:
            async with self._parts.held(channel_id) as held:
                nonce = await self._propose(held, Minor(0), to_payee, is_requested=True)
                tracer.record_nonce(span, nonce)
                await self._signed_by_both(held)

    async def resume(self, channel_id: ChannelId) -> None:
        """Continue a pending withdrawal, if there is one.

        Raises:
            P2PError: The payee does not answer.
            ChainError: The chain failed or refused.
        """
        held = await self._parts.look(channel_id)
        if not isinstance(held.life.pending, SignedWithdrawal):
            return
        tracer = self._parts.party.tracer
        if held.role is Role.PAYEE:
            await self._send_as_payee(held)
            return
        with tracer.trace_withdrawal(channel_id, held.peer_id) as span:
            async with self._parts.held(channel_id) as held:
                if isinstance(held.life.pending, SignedWithdrawal):
                    tracer.record_nonce(span, held.life.pending.withdrawal.nonce)
                    await self._continue(held)

    async def on_channel_withdraw(self, author: PeerId, body: bytes) -> bytes:
        """See `ChannelManager.on_channel_withdraw`."""
        channel_id, proposal = wire.decode_channel_withdraw(body)
        async with self._parts.held(channel_id, peer_id=author) as held:
            held.require(Role.PAYEE)
            held.require_synced()
            signed = held.life.pending
            same = isinstance(signed, SignedWithdrawal) and (
                (signed.withdrawal, signed.payer_signature)
                == (proposal.withdrawal, proposal.payer_signature)
            )
            if not same:
                signed = await self._countersigned(held, proposal)
        if not isinstance(signed, SignedWithdrawal):
            raise TypeError("a withdrawal was signed")
        return wire.encode_channel_withdrawn(signed)

    async def seen(self, channel_id: ChannelId) -> None:
        """Save what was withdrawn on the chain, and claim our share.

        Raises:
            ChainError: The chain does not answer.
        """
        async with self._parts.held(channel_id) as held:
            await self._save_confirmed(held)
        await self._settler.claim()

    async def _countersigned(
        self, held: Held, proposal: SignedWithdrawal
    ) -> SignedWithdrawal:
        part = proposal.withdrawal
        if not held.life.takes_payments:
            raise ChannelFrozenError(f"{held.channel_id} is {held.life.phase}")
        if part.nonce < signatures.next_nonce(held):
            raise StaleStateError(
                f"nonce {part.nonce}; the next is {signatures.next_nonce(held)}"
            )
        if part.net != held.state.balance_payee:
            raise StaleStateError(
                f"names {part.net} as paid; the newest state pays "
                f"{held.state.balance_payee}"
            )
        signatures.check_shares(held, part.total_payer, part.total_payee)
        signatures.check_payer(held, proposal)
        signed = replace(proposal, payee_signature=signatures.sign(held, proposal))
        is_ours = await self._is_ours_to_send(held, part)
        # Otherwise the channel is closed then.
        last_s = held.life.expires_unix_s + EXPIRY_GRACE_S
        send_s = (self._parts.now_unix_s() if is_ours else last_s) + GRACE_S
        await held.apply(SignPending(signed, send_s))
        if is_ours:
            self._requested.pop(held.channel_id, None)
        return signed

    async def _is_ours_to_send(self, held: Held, part: Withdrawal) -> bool:
        """Whether we send the withdrawal to the chain as the payee.

        We do if we asked for it, or if it is needed to limit what the channel owes us.
        Other withdrawals are the payer's to send, and we are paid in the end without
        them.
        """
        requested = self._requested.get(held.channel_id)
        if requested is not None and part.total_payee >= requested:
            return True
        most = self._parts.party.config.max_exposure
        if most is None:
            return False
        found = await self._parts.contract_state(held.channel_id)
        return 2 * (part.total_payee - found.withdrawn_payee) > most

    async def _propose(
        self,
        held: Held,
        to_payer: Minor,
        to_payee: Minor,
        *,
        is_requested: bool = False,
    ) -> int:
        """Sign a withdrawal as the payer and save it; return its nonce."""
        held.require_synced()
        if held.life.phase is not Phase.OPEN:
            raise ChannelFrozenError(f"{held.channel_id} is {held.life.phase}")
        if held.life.pending is not None:
            await self._continue(held)
        if held.state.proposed is not None:
            # If the payee refuses that update, the withdrawal's higher nonce
            # invalidates it.
            await self._payer.finish_in_flight(held.state)
            await held.reload()
        life = held.life
        part = Withdrawal(
            signatures.next_nonce(held),
            held.state.balance_payee,
            Minor(life.withdrawn_payer + to_payer),
            Minor(life.withdrawn_payee + to_payee),
        )
        signatures.check_shares(held, part.total_payer, part.total_payee)
        signed = SignedWithdrawal(part, b"")
        signed = replace(signed, payer_signature=signatures.sign(held, signed))
        # We never send a withdrawal that the payee asked for: the channel is closed
        # then.
        send_unix_s = life.expires_unix_s if is_requested else None
        await held.apply(SignPending(signed, send_unix_s))
        return part.nonce

    async def _continue(self, held: Held) -> None:
        """As the payer, do our part of a pending withdrawal."""
        if held.life.send_unix_s is None:
            await self._finish(held)
        else:
            await self._signed_by_both(held)

    async def _finish(self, held: Held) -> TxReceipt:
        """Have a pending withdrawal signed by the payee, and send it to the chain."""
        signed = await self._signed_by_both(held)
        receipt = await self._on_chain(held.channel_id, signed)
        await held.apply(NoteTransaction(receipt.tx_hash))
        await self._save_confirmed(held)
        await self._settler.claim()
        return receipt

    async def _signed_by_both(self, held: Held) -> SignedWithdrawal:
        signed = held.life.pending
        if not isinstance(signed, SignedWithdrawal):
            raise PaymentError(f"no withdrawal is pending on {held.channel_id}")
        if signed.payee_signature:
            return signed
        body = wire.encode_channel_withdraw(held.channel_id, signed)
        try:
            reply = await self._parts.request(held.peer_id, wire.CHANNEL_WITHDRAW, body)
        except RemoteError:
            # If the payee signed it nevertheless, only the payee loses by it: none of
            # our states needs that money.
            await held.apply(DropPending())
            raise
        answer = wire.decode_channel_withdrawn(reply)
        signed = signatures.with_payee(held, signed, answer)
        await held.apply(CounterSignPending(signed))
        return signed

    async def _send_as_payee(self, held: Held) -> TxReceipt:
        """As the payee, send a co-signed withdrawal to the chain, and claim our share."""
        parts, channel_id = self._parts, held.channel_id
        tracer = parts.party.tracer
        with tracer.trace_withdrawal(channel_id, held.peer_id) as span:
            # Not the channel's own lock: payments continue while the chain takes its
            # time.
            async with parts.ledger.locks.hold(f"withdraw {channel_id}"):
                held = await parts.look(channel_id)
                signed, nonce = held.life.pending, held.life.base_nonce
                if isinstance(signed, SignedWithdrawal):
                    nonce = signed.withdrawal.nonce
                    receipt = await self._on_chain(channel_id, signed)
                elif held.life.phase is Phase.OPEN:
                    receipt = await self._receipt(channel_id, nonce)
                else:
                    raise ChannelFrozenError(f"{channel_id} is {held.life.phase}")
            tracer.record_nonce(span, nonce)
            async with parts.held(channel_id) as held:
                await held.apply(NoteTransaction(receipt.tx_hash))
            await self.seen(channel_id)
        return receipt

    async def _on_chain(
        self, channel_id: ChannelId, signed: SignedWithdrawal
    ) -> TxReceipt:
        parts, part = self._parts, signed.withdrawal
        withdrawing = parts.account.withdraw(
            channel_id,
            part,
            payer_signature=signed.payer_signature,
            payee_signature=signed.payee_signature,
        )
        receipt = await parts.sent(
            channel_id, withdrawing, lambda now: now.nonce >= part.nonce
        )
        return receipt or await self._receipt(channel_id, part.nonce)

    async def _receipt(self, channel_id: ChannelId, nonce: int) -> TxReceipt:
        event = await self._settler.withdrawn_event(channel_id, nonce)
        receipt = await self._parts.chain.receipt(event.tx_hash)
        if receipt is None:
            raise NotConfirmedError(f"{event.tx_hash} is not in a block any more")
        return receipt

    async def _save_confirmed(self, held: Held) -> None:
        found = await self._parts.contract_state(held.channel_id, confirmed=True)
        part = None
        if found.status is ChannelStatus.OPEN:
            totals = found.withdrawn_payer, found.withdrawn_payee
            part = Withdrawal(found.nonce, found.net, *totals)
        await held.apply(Withdraw(found.nonce, part))

    async def _withdraw_as_payee(self, held: Held, to_payee: Minor) -> TxReceipt:
        """As the payee, have the payer sign a withdrawal, and send it to the chain."""
        if not held.life.takes_payments:
            raise ChannelFrozenError(f"{held.channel_id} is {held.life.phase}")
        left = held.state.exposure
        if to_payee <= left:
            await self._request_signature(held, to_payee)
        elif not isinstance(held.life.pending, SignedWithdrawal):
            raise InsufficientBalanceError(f"{to_payee} to the payee; {left} is left")
        # Or both had signed it before, and it never got into a block.
        return await self._send_as_payee(held)

    async def _request_signature(self, held: Held, to_payee: Minor) -> None:
        channel_id = held.channel_id
        requested = wire.ChannelRequest(
            channel_id, wire.RequestKind.WITHDRAW, to_payee=to_payee
        )
        body = wire.encode_channel_request(requested)
        in_all = held.life.withdrawn_payee + to_payee
        # This stays if the wait ends: the payer may still come to the request later.
        self._requested[channel_id] = in_all
        try:
            await self._parts.request(held.peer_id, wire.CHANNEL_REQUEST, body)
        except RemoteError:
            self._requested.pop(channel_id, None)
            raise
        with trio.move_on_after(self._parts.confirm_timeout_s):
            while (await self._parts.look(channel_id)).life.withdrawn_payee < in_all:  # noqa: ASYNC110  # what the payer's request writes has no event
                await trio.sleep(self._parts.poll_s)
            return
        raise NotConfirmedError(f"{held.peer_id} has not signed the withdrawal yet")
