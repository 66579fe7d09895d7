"""Background channel maintenance: resume, expire, dispute and settle."""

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
from zerostate.payment.channel.closure import GRACE_S, Closer
from zerostate.payment.channel.context import Held, Parts
from zerostate.payment.channel.dispute import Disputer
from zerostate.payment.channel.funding import Funder
from zerostate.payment.channel.payee import EXPIRY_GRACE_S
from zerostate.payment.channel.settlement import Settler
from zerostate.payment.channel.withdrawal import Withdrawer
from zerostate.payment.lifecycle import (
    Dispute,
    GiveUp,
    Phase,
    SignedFinal,
    SignedWithdrawal,
)
from zerostate.payment.store.rows import Role, open_channel_ids
from zerostate.units import Minor

LOOKS_PER_WINDOW: Final = 8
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

    def __init__(self, parts: Parts, operations: Operations) -> None:
        self._parts: Final = parts
        self._funder: Final = operations.funder
        self._closer: Final = operations.closer
        self._withdrawer: Final = operations.withdrawer
        self._disputer: Final = operations.disputer
        self._settler: Final = operations.settler

    async def maintain(self, channel_id: ChannelId) -> None:
        """Run the maintenance step for the channel's current phase."""
        held = await self._parts.look(channel_id)
        match held.life.phase:
            case Phase.OPENING:
                await self._maintain_opening(held)
            case Phase.OPEN:
                await self._maintain_open(held)
            case Phase.CLOSING:
                await self._maintain_closing(held)
            case Phase.DISPUTED:
                await self._maintain_disputed(held)
            case Phase.SETTLED:
                pass

    async def react(self, channel_id: ChannelId, fact: ChainFact) -> None:
        """Challenge a close, or record a withdrawal."""
        if isinstance(fact, Closing | Challenged):
            await self._disputer.dispute(channel_id)
        elif isinstance(fact, Withdrawn):
            await self._withdrawer.seen(channel_id)

    async def grant(self, request: wire.ChannelRequest) -> None:
        """Execute a payee's request as the payer."""
        if request.kind is wire.RequestKind.CLOSE:
            await self._closer.close(request.channel_id)
        else:
            await self._withdrawer.grant(request.channel_id, to_payee=request.to_payee)

    async def withdraw_owed(self, channel_id: ChannelId) -> None:
        """Withdraw the payee's entire outstanding balance."""
        held = await self._parts.look(channel_id)
        owed = held.state.exposure
        if owed and held.life.takes_payments:
            await self._withdrawer.withdraw(
                channel_id, to_payer=Minor(0), to_payee=owed
            )

    async def _maintain_opening(self, held: Held) -> None:
        on_chain = await self._parts.contract_state(held.channel_id)
        if on_chain.status is not ChannelStatus.UNKNOWN:
            if held.role is Role.PAYER and self._has_expired(held):
                await self._closer.close(held.channel_id, force=True)
        elif held.role is Role.PAYEE:
            # The channel was never funded, so the payee abandons it. The payer retains
            # it, because the funding transaction may still be mined.
            async with self._parts.held(held.channel_id) as locked:
                if locked.life.phase is Phase.OPENING:
                    await locked.apply(GiveUp())

    async def _maintain_open(self, held: Held) -> None:
        if held.role is Role.PAYER and self._has_expired(held):
            # A pending withdrawal counts as paid out, whether or not it is mined.
            await self._closer.close(held.channel_id)
        elif isinstance(held.life.pending, SignedWithdrawal):
            await self._maintain_withdrawal(held, held.life.pending)
        elif held.role is Role.PAYER:
            pass
        elif self._has_expired(held, grace_s=EXPIRY_GRACE_S + GRACE_S):
            if held.state.exposure:
                await self._closer.close(held.channel_id)
        elif held.life.deposit_payee:
            await self._funder.deposit_own(held)

    async def _maintain_withdrawal(self, held: Held, pending: SignedWithdrawal) -> None:
        on_chain = await self._parts.contract_state(held.channel_id, confirmed=True)
        if on_chain.nonce >= pending.withdrawal.nonce:
            await self._withdrawer.seen(held.channel_id)
        elif self._is_due(held) or not pending.payee_signature:
            await self._withdrawer.resume(held.channel_id)

    async def _maintain_closing(self, held: Held) -> None:
        on_chain = await self._parts.contract_state(held.channel_id)
        if on_chain.status is ChannelStatus.SETTLED:
            await self._settler.after_window(held.channel_id)
        elif on_chain.status is ChannelStatus.CLOSING and held.role is Role.PAYEE:
            await self._disputer.dispute(held.channel_id)
        elif held.role is Role.PAYER or (
            isinstance(held.life.pending, SignedFinal) and self._is_due(held)
        ):
            await self._closer.close(held.channel_id)

    async def _maintain_disputed(self, held: Held) -> None:
        on_chain = await self._parts.contract_state(held.channel_id)
        if on_chain.status is ChannelStatus.OPEN:
            # Our close transaction was never mined.
            await self._closer.start(held.channel_id)
            return
        await self._disputer.dispute(held.channel_id)
        head = await self._parts.chain.head()
        if (
            on_chain.status is ChannelStatus.SETTLED
            or head.timestamp_s >= on_chain.deadline_s
        ):
            await self._settler.after_window(held.channel_id)

    def _has_expired(self, held: Held, *, grace_s: int = 0) -> bool:
        return self._parts.now_unix_s() >= held.life.expires_unix_s + grace_s

    def _is_due(self, held: Held) -> bool:
        send_unix_s = held.life.send_unix_s
        return send_unix_s is None or self._parts.now_unix_s() >= send_unix_s


@final
class Inspector:
    """Poller that reads each open channel from the contract at startup and periodically.

    Events alone are insufficient: a load-balanced node may lack the latest blocks, and
    catching up on a day's events can take hours.
    """

    def __init__(self, parts: Parts) -> None:
        self._parts: Final = parts
        window_s = parts.party.config.window_s
        self._interval_s: Final = min(window_s / LOOKS_PER_WINDOW, MAX_INTERVAL_S)
        self._remaining: list[ChannelId] = []
        self._next_s = float("-inf")

    async def inspect(self) -> None:
        """Inspect the channels that are due. Must not be called concurrently.

        A channel that is closing on chain enters `Phase.DISPUTED`, which schedules its
        maintenance.

        Raises:
            ChainError: An RPC request failed; the next call resumes.
            StoreError: The channels cannot be read or written.
        """
        if not self._remaining and trio.current_time() >= self._next_s:
            self._remaining += await self._parts.ledger.store.read(open_channel_ids)
            self._next_s = trio.current_time() + self._interval_s
        while self._remaining:
            await self._inspect(self._remaining[-1])
            self._remaining.pop()

    async def _inspect(self, channel_id: ChannelId) -> None:
        on_chain = await self._parts.contract_state(channel_id)
        if on_chain.status not in {ChannelStatus.CLOSING, ChannelStatus.SETTLED}:
            return
        async with self._parts.held(channel_id, urgent=True) as held:
            if held.life.phase in {Phase.OPENING, Phase.OPEN}:
                _log.warning("%s is %s on the chain", channel_id, on_chain.status.name)
                await held.apply(Dispute())
