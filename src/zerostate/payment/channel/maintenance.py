"""Background channel maintenance: resume, expire, dispute and settle.

The payer closes a channel after `ttl_s`, and a payee that is owed money does so three
minutes later. Deadlines pass by the chain's time, so a wrong local clock closes
nothing.

If the payer does not submit the final state, the payee does so after 60 s. A channel
that is proposed but never funded is discarded after an hour.
"""

import logging
from dataclasses import dataclass
from typing import Final, final

import trio

from zerostate.ids import ChannelId
from zerostate.payment import wire
from zerostate.payment.chain import (
    ChainFact,
    Challenged,
    ChannelStatus,
    Closing,
    Withdrawn,
)
from zerostate.payment.channel.closure import GRACE_S, Closer, ending_of
from zerostate.payment.channel.context import ChannelContext, FundedChannel
from zerostate.payment.channel.dispute import Disputer
from zerostate.payment.channel.funding import Funder
from zerostate.payment.channel.payee import EXPIRY_GRACE_S
from zerostate.payment.channel.settlement import Settler
from zerostate.payment.channel.withdrawal import Withdrawer
from zerostate.payment.lifecycle import (
    Abandon,
    Phase,
    SignedFinal,
    SignedWithdrawal,
)
from zerostate.payment.store.rows import Role, open_channel_ids
from zerostate.units import Minor

INSPECTIONS_PER_WINDOW: Final = 8
"""Inspections per channel within the shortest accepted challenge window."""

MAX_INTERVAL_S: Final = 3600.0
"""Maximum interval between inspections, regardless of the window."""

_log: Final = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Operations:
    """Operations on funded channels, shared by the public API and the background loop."""

    funder: Funder
    closer: Closer
    withdrawer: Withdrawer
    disputer: Disputer
    settler: Settler


@final
class Maintenance:
    """Maintenance steps for a single channel.

    Every method raises ZeroStateError on failure and resumes when called again.
    """

    def __init__(self, ctx: ChannelContext, operations: Operations) -> None:
        self._ctx: Final = ctx
        self._funder: Final = operations.funder
        self._closer: Final = operations.closer
        self._withdrawer: Final = operations.withdrawer
        self._disputer: Final = operations.disputer
        self._settler: Final = operations.settler

    async def maintain(self, channel_id: ChannelId) -> None:
        """Run the maintenance step for the channel's current phase."""
        channel = await self._ctx.load_channel(channel_id)
        match channel.life.phase:
            case Phase.OPENING:
                await self._maintain_opening(channel)
            case Phase.OPEN:
                await self._maintain_open(channel)
            case Phase.CLOSING:
                await self._maintain_closing(channel)
            case Phase.DISPUTED:
                await self._maintain_disputed(channel)
            case Phase.SETTLED:
                pass

    async def react(self, channel_id: ChannelId, fact: ChainFact) -> None:
        """Challenge a close, or record a withdrawal."""
        if isinstance(fact, Closing | Challenged):
            await self._disputer.dispute(channel_id)
        elif isinstance(fact, Withdrawn):
            await self._withdrawer.record_confirmed(channel_id)

    async def execute_request(self, request: wire.ChannelRequest) -> None:
        """Execute a payee's request as the payer."""
        if request.kind is wire.RequestKind.CLOSE:
            await self._closer.close(request.channel_id)
        else:
            await self._withdrawer.execute_request(
                request.channel_id, to_payee=request.to_payee
            )

    async def withdraw_owed(self, channel_id: ChannelId) -> None:
        """Withdraw the payee's entire outstanding balance."""
        channel = await self._ctx.load_channel(channel_id)
        owed = channel.state.exposure
        if owed and channel.life.accepts_payments:
            await self._withdrawer.withdraw(
                channel_id, to_payer=Minor(0), to_payee=owed
            )

    async def _maintain_opening(self, channel: FundedChannel) -> None:
        on_chain = await self._ctx.contract_state(channel.channel_id)
        if on_chain.status is not ChannelStatus.UNKNOWN:
            if channel.role is Role.PAYER and self._has_expired(channel):
                await self._closer.close(channel.channel_id, force=True)
        elif channel.role is Role.PAYEE:
            # The channel was never funded, so the payee abandons it. The payer retains
            # it, because the funding transaction may still be mined.
            async with self._ctx.lock_channel(channel.channel_id) as locked:
                if locked.life.phase is Phase.OPENING:
                    await locked.apply(Abandon())

    async def _maintain_open(self, channel: FundedChannel) -> None:
        if channel.role is Role.PAYER and self._has_expired(channel):
            # A pending withdrawal counts as paid out, whether or not it is mined.
            await self._closer.close(channel.channel_id)
        elif isinstance(channel.life.pending, SignedWithdrawal):
            await self._maintain_withdrawal(channel, channel.life.pending)
        elif channel.role is Role.PAYER:
            pass
        elif self._has_expired(channel, grace_s=EXPIRY_GRACE_S + GRACE_S):
            if channel.state.exposure:
                await self._closer.close(channel.channel_id)
        elif channel.life.deposit_payee:
            await self._funder.make_payee_deposit(channel)

    async def _maintain_withdrawal(
        self, channel: FundedChannel, pending: SignedWithdrawal
    ) -> None:
        on_chain = await self._ctx.contract_state(channel.channel_id, confirmed=True)
        if on_chain.nonce >= pending.withdrawal.nonce:
            await self._withdrawer.record_confirmed(channel.channel_id)
        elif self._is_due(channel) or not pending.payee_signature:
            await self._withdrawer.resume(channel.channel_id)

    async def _maintain_closing(self, channel: FundedChannel) -> None:
        on_chain = await self._ctx.contract_state(channel.channel_id)
        if on_chain.status is ChannelStatus.SETTLED:
            await self._settler.settle_after_window(channel.channel_id)
        elif on_chain.status is ChannelStatus.CLOSING and channel.role is Role.PAYEE:
            await self._disputer.dispute(channel.channel_id)
        elif channel.role is Role.PAYER and not self._is_due(channel):
            await self._closer.close_cooperatively(channel.channel_id)
        elif channel.role is Role.PAYER or (
            isinstance(channel.life.pending, SignedFinal) and self._is_due(channel)
        ):
            await self._closer.close(channel.channel_id)

    async def _maintain_disputed(self, channel: FundedChannel) -> None:
        on_chain = await self._ctx.contract_state(channel.channel_id)
        if on_chain.status is ChannelStatus.OPEN:
            # Our close transaction was never mined.
            await self._closer.start(channel.channel_id)
            return
        await self._disputer.dispute(channel.channel_id)
        head = await self._ctx.chain.head()
        if (
            on_chain.status is ChannelStatus.SETTLED
            or head.timestamp_s >= on_chain.deadline_s
        ):
            await self._settler.settle_after_window(channel.channel_id)

    def _has_expired(self, channel: FundedChannel, *, grace_s: int = 0) -> bool:
        return self._ctx.now_unix_s() >= channel.life.expires_unix_s + grace_s

    def _is_due(self, channel: FundedChannel) -> bool:
        send_unix_s = channel.life.send_unix_s
        return send_unix_s is None or self._ctx.now_unix_s() >= send_unix_s


@final
class Inspector:
    """Poller that reads each open channel from the contract at startup and periodically.

    Events alone are insufficient: a load-balanced node may lack the latest blocks, and
    catching up on a day's events can take hours.
    """

    def __init__(self, ctx: ChannelContext) -> None:
        self._ctx: Final = ctx
        window_s = ctx.party.config.window_s
        self._interval_s: Final = min(window_s / INSPECTIONS_PER_WINDOW, MAX_INTERVAL_S)
        self._remaining: list[ChannelId] = []
        self._next_s = float("-inf")

    async def inspect(self) -> None:
        """Inspect the channels that are due. Must not be called concurrently.

        A channel that is closing or settled on chain leaves `Phase.OPEN`, which schedules
        its maintenance.

        Raises:
            ChainError: An RPC request failed; the next call resumes.
            StoreError: The channels cannot be read or written.
        """
        if not self._remaining and trio.current_time() >= self._next_s:
            self._remaining += await self._ctx.ledger.store.read(open_channel_ids)
            self._next_s = trio.current_time() + self._interval_s
        while self._remaining:
            await self._inspect(self._remaining[-1])
            self._remaining.pop()

    async def _inspect(self, channel_id: ChannelId) -> None:
        on_chain = await self._ctx.contract_state(channel_id)
        if on_chain.status not in {ChannelStatus.CLOSING, ChannelStatus.SETTLED}:
            return
        async with self._ctx.lock_channel(channel_id, urgent=True) as channel:
            if channel.life.phase in {Phase.OPENING, Phase.OPEN}:
                _log.warning("%s is %s on the chain", channel_id, on_chain.status.name)
                await channel.apply(ending_of(on_chain))
