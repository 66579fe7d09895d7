"""Answers stale closes: from this peer, and through its watchtowers."""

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
from zerostate.payment.channel.closure import newest_state
from zerostate.payment.channel.context import Held, Parts
from zerostate.payment.channel.ledger import Ledger
from zerostate.payment.channel.sync import compare
from zerostate.payment.lifecycle import Dispute, Life, Phase
from zerostate.payment.state import ChannelState
from zerostate.payment.store.rows import ChannelRow
from zerostate.payment.watchtower.client import SubmissionCounts, WatchtowerClient

_log: Final = logging.getLogger(__name__)


@final
class Disputer:
    """Stops signing when a party closes a channel alone, and submits our newest state."""

    def __init__(self, parts: Parts) -> None:
        self._parts: Final = parts

    async def dispute(self, channel_id: ChannelId) -> TxReceipt | None:
        """See `ChannelManager.dispute`."""
        parts = self._parts
        async with parts.held(channel_id, urgent=True) as held:
            found = await parts.contract_state(channel_id)
            if found.status not in {ChannelStatus.CLOSING, ChannelStatus.SETTLED}:
                return None
            await held.apply(Dispute(found.deadline_s))
            if found.status is ChannelStatus.CLOSING:
                await self._learn(held)
            state = newest_state(held.state, found.nonce)
        if found.status is ChannelStatus.SETTLED:
            return None
        # Without the lock: nothing is signed any more, and the chain may take long.
        if state.nonce <= found.nonce:
            return None
        async with parts.ledger.locks.hold(f"dispute {channel_id}"):
            found = await parts.contract_state(channel_id)
            if found.status is not ChannelStatus.CLOSING or found.nonce >= state.nonce:
                return None
            with parts.party.tracer.trace_dispute(
                channel_id, closing_nonce=found.nonce, nonce=state.nonce
            ):
                return await parts.sent(
                    channel_id,
                    parts.account.challenge(channel_id, state),
                    lambda now: now.nonce >= state.nonce,
                )

    async def _learn(self, held: Held) -> None:
        """As the payer, ask whether the payee has signed the update in flight.

        Its answer may have been lost. Then only the payee could answer a close that
        uses the state before, even its own close from an old backup.
        """
        if held.state.proposed is None:
            return
        try:
            await compare(self._parts, held.state)
        except (EvidenceError, P2PError, PaymentError, WireError) as exc:
            _log.info(
                "%s: the update in flight stays unsigned: %s", held.channel_id, exc
            )
        else:
            await held.reload()


@final
class WatchtowerFeed:
    """Submits new states to watchtowers, in the background. Payments never wait for it.

    Args:
        ledger: Reports each saved state from now on.
        urls: The watchtowers; without any, this does nothing.
    """

    def __init__(self, ledger: Ledger, urls: tuple[str, ...]) -> None:
        self._ledger: Final = ledger
        self._client: Final = WatchtowerClient(urls)
        self._has_towers: Final = bool(urls)
        if urls:
            ledger.on_saved = self._saved

    @property
    def counts(self) -> tuple[SubmissionCounts, ...]:
        """How many states each watchtower accepted and refused."""
        return self._client.counts

    async def run(self) -> None:
        """Submit the states on disk, then new ones, until cancelled."""
        if not self._has_towers:
            await trio.sleep_forever()
        for row in await self._ledger.store.channels():
            if row.agreed is not None:
                self._submit(row, row.life, decode_state(row.agreed).update.nonce)
        await self._client.run()

    def _saved(self, state: ChannelState, row: ChannelRow) -> None:
        # While an update is in flight, the co-signed state is the one submitted before.
        if state.agreed is not None and row.proposed is None:
            self._submit(row, state.life, state.agreed.update.nonce)

    def _submit(self, row: ChannelRow, life: Life | None, nonce: int) -> None:
        if row.agreed is None or life is None or life.phase is Phase.SETTLED:
            return
        # States up to the newest withdrawal's nonce are invalid.
        if nonce > life.base_nonce:
            self._client.submit(row.channel_id, row.agreed)
