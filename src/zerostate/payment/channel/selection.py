"""The payer's choice among its channels to one payee.

A payment that fits no open channel opens a new one. All other channels to that payee
are then closed, except the one with the highest balance, and any with an unfinished
payment.

Used-up channels are replaced, not topped up. If the payee does not sign the close
within ten minutes, the payer closes unilaterally.
"""

from contextlib import suppress
from dataclasses import dataclass
from typing import Final, final

from zerostate.errors import ChannelNotFoundError
from zerostate.ids import ChannelId, PeerId
from zerostate.payment.channel.context import ChannelContext
from zerostate.payment.channel.ledger import MAX_IN_MEMORY
from zerostate.payment.lifecycle import Phase
from zerostate.payment.queues import PaymentQueue
from zerostate.payment.state import ChannelState
from zerostate.payment.store.rows import (
    PaymentStatus,
    Role,
    has_running_task,
    payable_channel_ids,
)
from zerostate.units import Minor


@final
@dataclass(frozen=True, slots=True)
class UsableChannel:
    """A channel that accepts payments, or will once its opening is resumed."""

    state: ChannelState

    spendable: Minor
    """The balance after the payments that are queued or in flight."""

    is_busy: bool
    """Whether there are such payments, other than one that the payee has rejected."""

    @property
    def is_ready(self) -> bool:
        life = self.state.life
        return self.state.is_open and (life is None or life.phase is Phase.OPEN)

    @property
    def covers_last_price(self) -> bool:
        """Whether another payment like the latest one would fit."""
        agreed = self.state.agreed
        return self.spendable >= max(1, agreed.update.amount if agreed else 0)


@final
class ChannelSelector:
    """Index of the channels on which this peer can pay."""

    def __init__(self, ctx: ChannelContext, queue: PaymentQueue) -> None:
        self._ctx: Final = ctx
        self._ledger: Final = ctx.ledger
        self._queue: Final = queue
        self._known: Final[dict[PeerId, list[ChannelId]]] = {}
        """The channels that the last query found, since every task needs them."""

    async def covering(self, peer_id: PeerId, needed: Minor) -> UsableChannel | None:
        """Return the best channel with a balance of at least `needed`, if any."""
        for is_fresh in (False, True):
            for channel in await self.ranked(peer_id, is_fresh=is_fresh):
                if channel.spendable >= needed:
                    return channel
        return None

    async def used_up(self, peer_id: PeerId) -> list[ChannelId]:
        """Return the idle channels that are empty, or have less left than another one."""
        ready = [each for each in await self.ranked(peer_id) if each.is_ready]
        return [
            channel.state.channel_id
            for channel in ready
            if (channel is not ready[0] or not channel.spendable)
            and not channel.is_busy
            and not await self._is_streaming(channel.state.channel_id)
        ]

    async def ranked(
        self, peer_id: PeerId, *, is_fresh: bool = False
    ) -> list[UsableChannel]:
        """Return the usable channels: the ready ones first, then by descending balance."""
        if is_fresh or peer_id not in self._known:
            await self.refresh(peer_id)
        channels = []
        for channel_id in self._known.get(peer_id, ()):
            # Do not lock: waiting for the in-flight state would make the caller miss
            # the next batch.
            with suppress(ChannelNotFoundError):  # A rejected opening is deleted.
                state = await self._ledger.load(channel_id, Role.PAYER)
                if self._is_usable(state):
                    channels.append(await self._describe(state))
        return sorted(channels, key=lambda each: (not each.is_ready, -each.spendable))

    async def refresh(self, peer_id: PeerId) -> None:
        """Read the list of channels to `peer_id` from the store."""
        found = await self._ledger.store.read(
            lambda connection: payable_channel_ids(connection, peer_id)
        )
        if len(self._known) >= MAX_IN_MEMORY:
            self._known.clear()
        self._known[peer_id] = found

    def _is_usable(self, state: ChannelState) -> bool:
        life, config = state.life, self._ctx.party.config
        if state.unsynced or state.terms.contract != config.contract:
            return False
        if life is None:
            return not self._ctx.has_chain
        # On an idle chain, a payee that has run for longer has a later chain time.
        return (
            life.phase is Phase.OPENING or life.accepts_payments
        ) and self._ctx.chain_clock.latest_unix_s() < life.expires_unix_s

    async def _describe(self, state: ChannelState) -> UsableChannel:
        proposed = state.proposed
        pending = self._queue.reserved(state.channel_id, in_flight=proposed is not None)
        if proposed is not None and proposed.update.task_id is not None:
            payment = await self._ledger.store.payment(proposed.update.task_id)
            if payment is not None and payment.status is PaymentStatus.REFUSED:
                return UsableChannel(state, Minor(0), is_busy=pending > 0)
            pending = Minor(pending + proposed.update.net - state.balance_payee)
        is_busy = pending > 0 or proposed is not None
        return UsableChannel(state, Minor(state.balance_payer - pending), is_busy)

    async def _is_streaming(self, channel_id: ChannelId) -> bool:
        """Return whether a partly paid task needs the channel for the rest of its price."""
        return await self._ledger.store.read(
            lambda connection: has_running_task(connection, channel_id)
        )
