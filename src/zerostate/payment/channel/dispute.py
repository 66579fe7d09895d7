"""Challenges to stale closes, by this peer or by its watchtowers."""

import logging
from typing import Final, final

import trio

from zerostate.errors import (
    EvidenceError,
    P2PError,
    PaymentError,
    WireError,
)
from zerostate.evidence.channel import decode_state
from zerostate.ids import ChannelId
from zerostate.payment.chain import ChannelStatus, TxReceipt
from zerostate.payment.channel.closure import ending_of, newest_state
from zerostate.payment.channel.context import ChannelContext, FundedChannel
from zerostate.payment.channel.ledger import Ledger
from zerostate.payment.channel.sync import compare
from zerostate.payment.lifecycle import Lifecycle, Phase
from zerostate.payment.state import ChannelState
from zerostate.payment.store.rows import ChannelRow
from zerostate.payment.watchtower.client import SubmissionCounts, WatchtowerClient

_log: Final = logging.getLogger(__name__)


@final
class Disputer:
    """Handler of unilateral closes: stops signing and submits the latest state."""

    def __init__(self, ctx: ChannelContext) -> None:
        self._ctx: Final = ctx

    async def dispute(self, channel_id: ChannelId) -> TxReceipt | None:
        ctx = self._ctx
        async with ctx.lock_channel(channel_id, urgent=True) as channel:
            on_chain = await ctx.contract_state(channel_id)
            if on_chain.status not in {ChannelStatus.CLOSING, ChannelStatus.SETTLED}:
                return None
            await channel.apply(ending_of(on_chain))
            if on_chain.status is ChannelStatus.CLOSING:
                await self._sync_in_flight(channel)
            state = newest_state(channel.state, on_chain.nonce)
        if on_chain.status is ChannelStatus.SETTLED:
            return None
        # The channel lock is released: signing has stopped, and confirmation is slow.
        if state.nonce <= on_chain.nonce:
            return None
        async with ctx.ledger.locks.hold(f"dispute {channel_id}"):
            on_chain = await ctx.contract_state(channel_id)
            if (
                on_chain.status is not ChannelStatus.CLOSING
                or on_chain.nonce >= state.nonce
            ):
                return None
            with ctx.party.tracer.trace_dispute(
                channel_id, closing_nonce=on_chain.nonce, nonce=state.nonce
            ):
                return await ctx.transact(
                    channel_id,
                    ctx.account.challenge(channel_id, state),
                    lambda now: now.nonce >= state.nonce,
                )

    async def _sync_in_flight(self, channel: FundedChannel) -> None:
        """As the payer, check whether the payee countersigned the in-flight update.

        If its response was lost, only the payee could challenge a close that uses the
        previous state, including its own close from an old backup.
        """
        if channel.state.proposed is None:
            return
        try:
            await compare(self._ctx, channel.state)
        except (EvidenceError, P2PError, PaymentError, WireError) as exc:
            _log.info(
                "%s: in-flight update was not countersigned: %s",
                channel.channel_id,
                exc,
            )
        else:
            await channel.reload()


@final
class WatchtowerFeed:
    """Background feed of new states to watchtowers; never blocks a payment.

    Subscribes to `ledger`. Does nothing if `urls` is empty.
    """

    def __init__(self, ledger: Ledger, urls: tuple[str, ...]) -> None:
        self._ledger: Final = ledger
        self._client: Final = WatchtowerClient(urls)
        self._has_towers: Final = bool(urls)
        if urls:
            ledger.on_saved = self._on_saved

    @property
    def counts(self) -> tuple[SubmissionCounts, ...]:
        return self._client.counts

    async def run(self) -> None:
        """Submit the stored states, then each new one, until cancelled."""
        if not self._has_towers:
            await trio.sleep_forever()
        for row in await self._ledger.store.channels():
            if row.agreed is not None:
                self._submit(row, row.life, decode_state(row.agreed).update.nonce)
        await self._client.run()

    def _on_saved(self, state: ChannelState, row: ChannelRow) -> None:
        # While an update is in flight, the co-signed state has already been submitted.
        if state.agreed is not None and row.proposed is None:
            self._submit(row, state.life, state.agreed.update.nonce)

    def _submit(self, row: ChannelRow, life: Lifecycle | None, nonce: int) -> None:
        if row.agreed is None or life is None or life.phase is Phase.SETTLED:
            return
        # A withdrawal invalidates all states up to its nonce.
        if nonce > life.base_nonce:
            self._client.submit(row.channel_id, row.agreed)
