"""What the background loop does for channels: finish, expire, dispute, settle."""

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
"""Inspections of a channel during the shortest challenge window that we accept."""

MAX_PAUSE_S: Final = 3600.0
"""Longest time between two inspections, in seconds, however long the window is."""

_log: Final = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Operations:
    """The operations on funded channels, for callers and for the background loop."""

    funder: Funder
    closer: Closer
    withdrawer: Withdrawer
    disputer: Disputer
    settler: Settler


@final
class Maintenance:
    """Does what is due for a channel, and no more.

    All methods raise a ZeroStateError for what could not be done now. Calling them again
    continues.
    """

    def __init__(self, parts: Parts, operations: Operations) -> None:
        self._parts: Final = parts
        self._funder: Final = operations.funder
        self._closer: Final = operations.closer
        self._withdrawer: Final = operations.withdrawer
        self._disputer: Final = operations.disputer
        self._settler: Final = operations.settler

    async def maintain(self, channel_id: ChannelId) -> None:
        """Do what is due for a channel in its phase."""
        held = await self._parts.look(channel_id)
        match held.life.phase:
            case Phase.OPENING:
                await self._opening(held)
            case Phase.OPEN:
                await self._open(held)
            case Phase.CLOSING:
                await self._closing(held)
            case Phase.DISPUTED:
                await self._disputed(held)
            case Phase.SETTLED:
                pass

    async def react(self, channel_id: ChannelId, fact: ChainFact) -> None:
        """Dispute a close, or take note of a withdrawal."""
        if isinstance(fact, Closing | Challenged):
            await self._disputer.dispute(channel_id)
        elif isinstance(fact, Withdrawn):
            await self._withdrawer.seen(channel_id)

    async def grant(self, request: wire.ChannelRequest) -> None:
        """Do as the payer what the payee requested."""
        if request.kind is wire.RequestKind.CLOSE:
            await self._closer.close(request.channel_id)
        else:
            await self._withdrawer.grant(request.channel_id, to_payee=request.to_payee)

    async def withdraw_owed(self, channel_id: ChannelId) -> None:
        """Withdraw all that a channel owes us."""
        held = await self._parts.look(channel_id)
        owed = held.state.exposure
        if owed and held.life.takes_payments:
            await self._withdrawer.withdraw(
                channel_id, to_payer=Minor(0), to_payee=owed
            )

    async def _opening(self, held: Held) -> None:
        found = await self._parts.contract_state(held.channel_id)
        if found.status is not ChannelStatus.UNKNOWN:
            if held.role is Role.PAYER and self._has_expired(held):
                await self._closer.close(held.channel_id, force=True)
        elif held.role is Role.PAYEE:
            # It was never worth anything. As the payer we keep it: a transaction that
            # funds it may still arrive.
            async with self._parts.held(held.channel_id) as now:
                if now.life.phase is Phase.OPENING:
                    await now.apply(GiveUp())

    async def _open(self, held: Held) -> None:
        if held.role is Role.PAYER and self._has_expired(held):
            # A pending withdrawal counts as paid out, whether it gets on the chain or not.
            await self._closer.close(held.channel_id)
        elif isinstance(held.life.pending, SignedWithdrawal):
            await self._withdrawal(held, held.life.pending)
        elif held.role is Role.PAYER:
            pass
        elif self._has_expired(held, grace_s=EXPIRY_GRACE_S + GRACE_S):
            if held.state.exposure:
                await self._closer.close(held.channel_id)
        elif held.life.deposit_payee:
            await self._funder.deposit_own(held)

    async def _withdrawal(self, held: Held, pending: SignedWithdrawal) -> None:
        found = await self._parts.contract_state(held.channel_id, confirmed=True)
        if found.nonce >= pending.withdrawal.nonce:
            await self._withdrawer.seen(held.channel_id)
        elif self._is_due(held) or not pending.payee_signature:
            await self._withdrawer.resume(held.channel_id)

    async def _closing(self, held: Held) -> None:
        found = await self._parts.contract_state(held.channel_id)
        if found.status is ChannelStatus.SETTLED:
            await self._settler.after_window(held.channel_id)
        elif found.status is ChannelStatus.CLOSING and held.role is Role.PAYEE:
            await self._disputer.dispute(held.channel_id)
        elif held.role is Role.PAYER or (
            isinstance(held.life.pending, SignedFinal) and self._is_due(held)
        ):
            await self._closer.close(held.channel_id)

    async def _disputed(self, held: Held) -> None:
        found = await self._parts.contract_state(held.channel_id)
        if found.status is ChannelStatus.OPEN:
            # Our own transaction to close it never got into a block.
            await self._closer.start(held.channel_id)
            return
        await self._disputer.dispute(held.channel_id)
        head = await self._parts.chain.head()
        if (
            found.status is ChannelStatus.SETTLED
            or head.timestamp_s >= found.deadline_s
        ):
            await self._settler.after_window(held.channel_id)

    def _has_expired(self, held: Held, *, grace_s: int = 0) -> bool:
        return self._parts.now_unix_s() >= held.life.expires_unix_s + grace_s

    def _is_due(self, held: Held) -> bool:
        send_unix_s = held.life.send_unix_s
        return send_unix_s is None or self._parts.now_unix_s() >= send_unix_s


@final
class Inspector:
    """Reads each open channel from the contract when we start, and then regularly.

    Events alone are not enough: several nodes may answer for one address, and one of
    them may lack the newest blocks. And reading the events of a day can take hours.
    """

    def __init__(self, parts: Parts) -> None:
        self._parts: Final = parts
        window_s = parts.party.config.window_s
        self._pause_s: Final = min(window_s / LOOKS_PER_WINDOW, MAX_PAUSE_S)
        self._left: list[ChannelId] = []
        self._next_s = float("-inf")

    async def inspect(self) -> None:
        """Inspect the channels that are due. Only one call at a time.

        A channel that a party is closing becomes `Phase.DISPUTED`, and is maintained.

        Raises:
            ChainError: The node failed; the next call continues.
            StoreError: The channels cannot be read or written.
        """
        if not self._left and trio.current_time() >= self._next_s:
            self._left += await self._parts.ledger.store.read(open_channel_ids)
            self._next_s = trio.current_time() + self._pause_s
        while self._left:
            await self._inspect(self._left[-1])
            self._left.pop()

    async def _inspect(self, channel_id: ChannelId) -> None:
        found = await self._parts.contract_state(channel_id)
        if found.status not in {ChannelStatus.CLOSING, ChannelStatus.SETTLED}:
            return
        async with self._parts.held(channel_id, urgent=True) as held:
            if held.life.phase in {Phase.OPENING, Phase.OPEN}:
                _log.warning("%s is %s on the chain", channel_id, found.status.name)
                await held.apply(Dispute())
