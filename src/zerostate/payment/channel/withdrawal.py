"""Partial withdrawals from an open channel.

The party that requests a withdrawal submits it and pays the gas, so neither party can
impose costs on the other. Amounts are cumulative, so a later withdrawal includes
earlier ones that were signed but never submitted.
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
from zerostate.payment.channel.context import ChannelContext, FundedChannel
from zerostate.payment.channel.payee import EXPIRY_GRACE_S
from zerostate.payment.channel.payer import Payer
from zerostate.payment.channel.settlement import Settler
from zerostate.payment.contract import Withdrawal
from zerostate.payment.lifecycle import (
    CounterSignPending,
    DropPending,
    Phase,
    RecordTransaction,
    SignedWithdrawal,
    SignPending,
    Withdraw,
)
from zerostate.payment.store.rows import Role
from zerostate.units import Minor


@final
class Withdrawer:
    """Withdrawals for either role. Every method is safe to retry after a crash."""

    def __init__(self, ctx: ChannelContext, payer: Payer, settler: Settler) -> None:
        self._ctx: Final = ctx
        self._payer: Final = payer
        self._settler: Final = settler
        self._requested: Final[dict[ChannelId, int]] = {}
        """Cumulative withdrawal requested by this peer as the payee, by channel."""

    async def withdraw(
        self, channel_id: ChannelId, *, to_payer: Minor, to_payee: Minor
    ) -> TxReceipt:
        if min(to_payer, to_payee) < 0 or not to_payer + to_payee:
            raise PaymentError(
                "to_payer or to_payee must be positive, and neither may be negative"
            )
        channel = await self._ctx.load_channel(channel_id)
        if channel.role is Role.PAYEE:
            if to_payer:
                raise PaymentError("a payee can only withdraw its own share (to_payee)")
            return await self._withdraw_as_payee(channel, to_payee)
        tracer = self._ctx.party.tracer
        with tracer.trace_withdrawal(channel_id, channel.peer_id) as span:
            async with self._ctx.lock_channel(channel_id) as channel:
                nonce = await self._propose(channel, to_payer, to_payee)
                tracer.record_nonce(span, nonce)
                return await self._finish(channel)

    async def execute_request(self, channel_id: ChannelId, *, to_payee: Minor) -> None:
        """Propose the withdrawal that the payee requested; the payee submits it.

        Raises:
            InsufficientBalanceError: The amount exceeds the payee's share.
            ChannelFrozenError: The channel is not open.
            P2PError: The payee did not respond or rejected the proposal.
        """
        tracer = self._ctx.party.tracer
        channel = await self._ctx.load_channel(channel_id)
        with tracer.trace_withdrawal(channel_id, channel.peer_id) as span:
            async with self._ctx.lock_channel(channel_id) as channel:
                nonce = await self._propose(
                    channel, Minor(0), to_payee, is_requested=True
                )
                tracer.record_nonce(span, nonce)
                await self._ensure_cosigned(channel)

    async def resume(self, channel_id: ChannelId) -> None:
        """Resume a pending withdrawal, if any.

        Raises:
            P2PError: The payee did not respond.
            ChainError: The transaction failed or was rejected.
        """
        channel = await self._ctx.load_channel(channel_id)
        if not isinstance(channel.life.pending, SignedWithdrawal):
            return
        tracer = self._ctx.party.tracer
        if channel.role is Role.PAYEE:
            await self._send_as_payee(channel)
            return
        with tracer.trace_withdrawal(channel_id, channel.peer_id) as span:
            async with self._ctx.lock_channel(channel_id) as channel:
                if isinstance(channel.life.pending, SignedWithdrawal):
                    tracer.record_nonce(span, channel.life.pending.withdrawal.nonce)
                    await self._continue(channel)

    async def on_channel_withdraw(self, author: PeerId, body: bytes) -> bytes:
        channel_id, proposal = wire.decode_channel_withdraw(body)
        async with self._ctx.lock_channel(channel_id, peer_id=author) as channel:
            channel.require(Role.PAYEE)
            channel.require_synced()
            signed = channel.life.pending
            same = isinstance(signed, SignedWithdrawal) and (
                (signed.withdrawal, signed.payer_signature)
                == (proposal.withdrawal, proposal.payer_signature)
            )
            if not same:
                signed = await self._countersign(channel, proposal)
        if not isinstance(signed, SignedWithdrawal):
            raise TypeError("expected a signed withdrawal")
        return wire.encode_channel_withdrawn(signed)

    async def record_confirmed(self, channel_id: ChannelId) -> None:
        """Record the confirmed on-chain withdrawal and claim our share.

        Raises:
            ChainError: The RPC node does not respond.
        """
        async with self._ctx.lock_channel(channel_id) as channel:
            await self._save_confirmed(channel)
        await self._settler.claim()

    async def _countersign(
        self, channel: FundedChannel, proposal: SignedWithdrawal
    ) -> SignedWithdrawal:
        withdrawal = proposal.withdrawal
        if not channel.life.accepts_payments:
            raise ChannelFrozenError(f"{channel.channel_id} is {channel.life.phase}")
        if withdrawal.nonce < signatures.next_nonce(channel):
            raise StaleStateError(
                f"withdrawal has stale nonce {withdrawal.nonce}, expected {signatures.next_nonce(channel)}"
            )
        if withdrawal.net != channel.state.balance_payee:
            raise StaleStateError(
                f"withdrawal has net amount {withdrawal.net}, but the latest state pays "
                f"{channel.state.balance_payee}"
            )
        signatures.check_shares(channel, withdrawal.total_payer, withdrawal.total_payee)
        signatures.check_payer(channel, proposal)
        signed = replace(proposal, payee_signature=signatures.sign(channel, proposal))
        payee_submits = await self._payee_submits(channel, withdrawal)
        # If the payer is to submit it, defer until the channel is closed on expiry.
        last_s = channel.life.expires_unix_s + EXPIRY_GRACE_S
        send_s = (self._ctx.now_unix_s() if payee_submits else last_s) + GRACE_S
        await channel.apply(SignPending(signed, send_s))
        if payee_submits:
            self._requested.pop(channel.channel_id, None)
        return signed

    async def _payee_submits(
        self, channel: FundedChannel, withdrawal: Withdrawal
    ) -> bool:
        """Return whether the payee should submit this withdrawal itself.

        It does so if it requested the withdrawal or needs it to limit its exposure. The
        payer submits all others; the payee is paid at settlement either way.
        """
        requested = self._requested.get(channel.channel_id)
        if requested is not None and withdrawal.total_payee >= requested:
            return True
        limit = self._ctx.party.config.max_exposure
        if limit is None:
            return False
        on_chain = await self._ctx.contract_state(channel.channel_id)
        return 2 * (withdrawal.total_payee - on_chain.withdrawn_payee) > limit

    async def _propose(
        self,
        channel: FundedChannel,
        to_payer: Minor,
        to_payee: Minor,
        *,
        is_requested: bool = False,
    ) -> int:
        """Sign a withdrawal as the payer and save it; return its nonce."""
        channel.require_synced()
        if channel.life.phase is not Phase.OPEN:
            raise ChannelFrozenError(f"{channel.channel_id} is {channel.life.phase}")
        if channel.life.pending is not None:
            await self._continue(channel)
        if channel.state.proposed is not None:
            # If the payee rejects that update, the withdrawal's higher nonce
            # invalidates it.
            await self._payer.finish_in_flight(channel.state)
            await channel.reload()
        life = channel.life
        withdrawal = Withdrawal(
            signatures.next_nonce(channel),
            channel.state.balance_payee,
            Minor(life.withdrawn_payer + to_payer),
            Minor(life.withdrawn_payee + to_payee),
        )
        signatures.check_shares(channel, withdrawal.total_payer, withdrawal.total_payee)
        signed = SignedWithdrawal(withdrawal, b"")
        signed = replace(signed, payer_signature=signatures.sign(channel, signed))
        # The payer never submits a withdrawal that the payee requested: it is deferred
        # until expiry, when the channel is closed instead.
        send_unix_s = life.expires_unix_s if is_requested else None
        await channel.apply(SignPending(signed, send_unix_s))
        return withdrawal.nonce

    async def _continue(self, channel: FundedChannel) -> None:
        """Perform the payer's remaining steps of a pending withdrawal."""
        if channel.life.send_unix_s is None:
            await self._finish(channel)
        else:
            await self._ensure_cosigned(channel)

    async def _finish(self, channel: FundedChannel) -> TxReceipt:
        """Get a pending withdrawal countersigned, and submit it to the chain."""
        signed = await self._ensure_cosigned(channel)
        receipt = await self._submit(channel.channel_id, signed)
        await channel.apply(RecordTransaction(receipt.tx_hash))
        await self._save_confirmed(channel)
        await self._settler.claim()
        return receipt

    async def _ensure_cosigned(self, channel: FundedChannel) -> SignedWithdrawal:
        signed = channel.life.pending
        if not isinstance(signed, SignedWithdrawal):
            raise PaymentError(f"no withdrawal is pending on {channel.channel_id}")
        if signed.payee_signature:
            return signed
        body = wire.encode_channel_withdraw(channel.channel_id, signed)
        try:
            reply = await self._ctx.request(
                channel.peer_id, wire.CHANNEL_WITHDRAW, body
            )
        except RemoteError:
            # If the payee signed it anyway, only the payee can lose: none of our states
            # depends on those funds.
            await channel.apply(DropPending())
            raise
        response = wire.decode_channel_withdrawn(reply)
        signed = signatures.with_payee(channel, signed, response)
        await channel.apply(CounterSignPending(signed))
        return signed

    async def _send_as_payee(self, channel: FundedChannel) -> TxReceipt:
        """As the payee, send a co-signed withdrawal to the chain, and claim our share."""
        ctx, channel_id = self._ctx, channel.channel_id
        tracer = ctx.party.tracer
        with tracer.trace_withdrawal(channel_id, channel.peer_id) as span:
            # Use a separate lock so that payments continue during confirmation.
            async with ctx.ledger.locks.hold(f"withdraw {channel_id}"):
                channel = await ctx.load_channel(channel_id)
                signed, nonce = channel.life.pending, channel.life.base_nonce
                if isinstance(signed, SignedWithdrawal):
                    nonce = signed.withdrawal.nonce
                    receipt = await self._submit(channel_id, signed)
                elif channel.life.phase is Phase.OPEN:
                    receipt = await self._receipt(channel_id, nonce)
                else:
                    raise ChannelFrozenError(f"{channel_id} is {channel.life.phase}")
            tracer.record_nonce(span, nonce)
            async with ctx.lock_channel(channel_id) as channel:
                await channel.apply(RecordTransaction(receipt.tx_hash))
            await self.record_confirmed(channel_id)
        return receipt

    async def _submit(
        self, channel_id: ChannelId, signed: SignedWithdrawal
    ) -> TxReceipt:
        ctx, withdrawal = self._ctx, signed.withdrawal
        withdrawing = ctx.account.withdraw(
            channel_id,
            withdrawal,
            payer_signature=signed.payer_signature,
            payee_signature=signed.payee_signature,
        )
        receipt = await ctx.transact(
            channel_id, withdrawing, lambda now: now.nonce >= withdrawal.nonce
        )
        return receipt or await self._receipt(channel_id, withdrawal.nonce)

    async def _receipt(self, channel_id: ChannelId, nonce: int) -> TxReceipt:
        event = await self._settler.withdrawn_event(channel_id, nonce)
        receipt = await self._ctx.chain.receipt(event.tx_hash)
        if receipt is None:
            raise NotConfirmedError(f"{event.tx_hash} was dropped by a reorg")
        return receipt

    async def _save_confirmed(self, channel: FundedChannel) -> None:
        on_chain = await self._ctx.contract_state(channel.channel_id, confirmed=True)
        withdrawal = None
        if on_chain.status is ChannelStatus.OPEN:
            totals = on_chain.withdrawn_payer, on_chain.withdrawn_payee
            withdrawal = Withdrawal(on_chain.nonce, on_chain.net, *totals)
        await channel.apply(Withdraw(on_chain.nonce, withdrawal))

    async def _withdraw_as_payee(
        self, channel: FundedChannel, to_payee: Minor
    ) -> TxReceipt:
        """As the payee, request the payer's signature on a withdrawal and submit it."""
        if not channel.life.accepts_payments:
            raise ChannelFrozenError(f"{channel.channel_id} is {channel.life.phase}")
        available = channel.state.exposure
        if to_payee <= available:
            await self._request_signature(channel, to_payee)
        elif not isinstance(channel.life.pending, SignedWithdrawal):
            raise InsufficientBalanceError(
                f"cannot withdraw {to_payee} to the payee: only {available} is available"
            )
        # This also covers an earlier co-signed withdrawal that was never mined.
        return await self._send_as_payee(channel)

    async def _request_signature(self, channel: FundedChannel, to_payee: Minor) -> None:
        channel_id = channel.channel_id
        requested = wire.ChannelRequest(
            channel_id, wire.RequestKind.WITHDRAW, to_payee=to_payee
        )
        body = wire.encode_channel_request(requested)
        total = channel.life.withdrawn_payee + to_payee
        # Retained after a timeout, because the payer may process the request later.
        self._requested[channel_id] = total
        try:
            await self._ctx.request(channel.peer_id, wire.CHANNEL_REQUEST, body)
        except RemoteError:
            self._requested.pop(channel_id, None)
            raise
        with trio.move_on_after(self._ctx.confirm_timeout_s):
            while (  # noqa: ASYNC110  # no event signals this write
                await self._ctx.load_channel(channel_id)
            ).life.withdrawn_payee < total:
                await trio.sleep(self._ctx.poll_s)
            return
        raise NotConfirmedError(f"{channel.peer_id} has not signed the withdrawal yet")
