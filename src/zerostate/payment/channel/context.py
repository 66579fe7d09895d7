"""Dependencies and helpers shared by all channel operations."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import reduce
from typing import Final, Self

import trio

from zerostate.clock import Clock
from zerostate.errors import (
    ChannelNotFoundError,
    NotConfirmedError,
    PaymentError,
    RequestTimeoutError,
    StaleStateError,
    TransactionRevertedError,
)
from zerostate.evidence.binding import make_binding
from zerostate.evidence.channel import ChannelTerms, state_digest
from zerostate.evidence.channel_update import ChannelUpdate
from zerostate.evidence.ethereum import EthKey, RecoveredSignature
from zerostate.evidence.identity import Identity
from zerostate.ids import ChannelId, PeerId
from zerostate.payment.chain import Chain, OnChainChannel, TxReceipt
from zerostate.payment.chain.account import Account
from zerostate.payment.chain.clock import ChainClock
from zerostate.payment.chain.model import NEWEST
from zerostate.payment.channel.ledger import Ledger
from zerostate.payment.config import PaymentConfig
from zerostate.payment.lifecycle import Lifecycle, LifecycleChange, Settle
from zerostate.payment.model import Counterparty
from zerostate.payment.state import ChannelState, apply
from zerostate.payment.store.rows import Role
from zerostate.payment.tracing import PaymentTracer
from zerostate.units import Minor

DEFAULT_POLL_S: Final = 1.0

DEFAULT_CONFIRM_S: Final = 600.0


IsReached = Callable[[OnChainChannel], bool]


@dataclass(frozen=True, slots=True)
class Party:
    peer_id: PeerId
    key: EthKey
    binding: bytes
    """The record that binds the key's address to the peer id."""

    config: PaymentConfig
    tracer: PaymentTracer

    @classmethod
    def of(
        cls,
        identity: Identity,
        key: EthKey,
        *,
        config: PaymentConfig,
        tracer: PaymentTracer,
    ) -> Self:
        """Build a party whose address binding is signed by both keys."""
        binding = make_binding(identity, key)
        return cls(identity.peer_id, key, binding, config, tracer)

    def sign(self, terms: ChannelTerms, update: ChannelUpdate) -> RecoveredSignature:
        """Sign `update` in a dedicated span."""
        with self.tracer.trace_signature(terms.channel_id):
            return self.key.sign(state_digest(terms, update))

    def check_deposit(self, deposit: Minor) -> None:
        """Raise `PaymentError` unless `deposit` is between 1 and ``max_deposit``."""
        if not 0 < deposit <= self.config.max_deposit:
            raise PaymentError(
                f"deposit must be between 1 and {self.config.max_deposit}, got {deposit}"
            )


@dataclass(frozen=True, slots=True)
class ChannelContext:
    party: Party
    ledger: Ledger
    counterparty: Counterparty
    clock: Clock
    own_account: Account | None
    """This peer's chain account; None if no chain is configured."""

    chain_clock: ChainClock = field(init=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "chain_clock", ChainClock(self.clock))

    @property
    def has_chain(self) -> bool:
        return self.own_account is not None

    @property
    def account(self) -> Account:
        """This peer's account on the chain.

        Raises:
            PaymentError: No chain is configured.
        """
        if self.own_account is None:
            raise PaymentError(
                "this peer has no chain configured, so its channels are unfunded; set "
                "chain in its settings to settle on chain"
            )
        return self.own_account

    @property
    def chain(self) -> Chain:
        """The chain client, for reads; raises like `account`."""
        return self.account.chain

    @property
    def poll_s(self) -> float:
        config = self.party.config.chain
        return config.poll_s if config else DEFAULT_POLL_S

    @property
    def confirm_timeout_s(self) -> float:
        config = self.party.config.chain
        return config.confirm_timeout_s if config else DEFAULT_CONFIRM_S

    def now_unix_s(self) -> int:
        """Return the time by which the deadlines of channels pass."""
        return self.chain_clock.now_unix_s()

    async def request(self, peer_id: PeerId, message_type: str, body: bytes) -> bytes:
        """Send a request to a counterparty with the configured timeout.

        Raises:
            P2PError: The request timed out or returned an error.
        """
        timeout_s = self.party.config.request_timeout_s
        with trio.move_on_after(timeout_s):
            return await self.counterparty.request(peer_id, message_type, body)
        raise RequestTimeoutError(
            f"{peer_id} did not respond to {message_type} within {timeout_s:g} s; "
            "retry to resend the same state"
        )

    @asynccontextmanager
    async def lock_channel(
        self,
        channel_id: ChannelId,
        *,
        peer_id: PeerId | None = None,
        urgent: bool = False,
    ) -> AsyncIterator["FundedChannel"]:
        """Lock and load a funded channel, in either role.

        Args:
            peer_id: If set, the expected counterparty.
            urgent: See `KeyedLocks.hold`.

        Raises:
            ChannelNotFoundError: There is no such channel.
            PaymentError: The channel is unfunded.
        """
        async with self.ledger.locks.hold(channel_id, urgent=urgent):
            yield await self.load_channel(channel_id, peer_id=peer_id)

    async def load_channel(
        self, channel_id: ChannelId, *, peer_id: PeerId | None = None
    ) -> "FundedChannel":
        """Load a snapshot of a funded channel without locking it."""
        row = await self.ledger.stored(channel_id)
        state = await self.ledger.load(channel_id, row.role, peer_id=peer_id)
        if state.life is None:
            raise PaymentError(f"{channel_id} is an unfunded channel")
        return FundedChannel(self, row.role, row.peer_id, state)

    async def contract_state(
        self, channel_id: ChannelId, *, confirmed: bool = False
    ) -> OnChainChannel:
        """Return the channel's latest (or latest confirmed) on-chain state."""
        depth = None if confirmed else NEWEST
        return await self.chain.channel(channel_id, depth=depth)

    async def wait_confirmed(
        self, channel_id: ChannelId, is_reached: IsReached
    ) -> None:
        """Wait until the channel's confirmed on-chain state satisfies `is_reached`.

        Raises:
            NotConfirmedError: The confirmation timeout expired.
            ChainError: The RPC node does not respond.
        """
        with trio.move_on_after(self.confirm_timeout_s):
            while True:
                if is_reached(await self.contract_state(channel_id, confirmed=True)):
                    return
                await trio.sleep(self.poll_s)
        raise NotConfirmedError(f"{channel_id} is not confirmed on the chain yet")

    async def transact(
        self,
        channel_id: ChannelId,
        sending: Awaitable[TxReceipt],
        is_reached: IsReached,
    ) -> TxReceipt | None:
        """Send a transaction that moves a channel to a state satisfying `is_reached`.

        Returns:
            The receipt, or None if another transaction got there first (from the
                counterparty, a watchtower, or this peer before a crash).

        Raises:
            ChainError: The transaction failed or was rejected.
        """
        try:
            return await sending
        except TransactionRevertedError:
            if not is_reached(await self.contract_state(channel_id)):
                raise
        return None


@dataclass(slots=True)
class FundedChannel:
    ctx: ChannelContext
    role: Role
    peer_id: PeerId
    """The counterparty."""

    state: ChannelState

    @property
    def channel_id(self) -> ChannelId:
        return self.state.channel_id

    @property
    def life(self) -> Lifecycle:
        if self.state.life is None:
            raise TypeError("funded channel has no lifecycle")
        return self.state.life

    async def apply(self, *changes: LifecycleChange) -> None:
        state = reduce(apply, changes, self.state)
        if state != self.state:
            await self.ctx.ledger.save_channel(state, self.role)
            self.state = state

    async def settle(self, change: Settle) -> None:
        state = apply(self.state, change)
        await self.ctx.ledger.settle(state, self.role, change.nonce)
        self.state = state

    async def reload(self) -> None:
        """Reload the state after another operation has changed it."""
        self.state = (await self.ctx.load_channel(self.channel_id)).state

    def require(self, role: Role) -> None:
        """Raise `ChannelNotFoundError` unless this peer has `role`."""
        if self.role is not role:
            raise ChannelNotFoundError(
                f"this peer is not the {role} of channel {self.channel_id}"
            )

    def require_synced(self) -> None:
        """Raise `StaleStateError` if the channel was restored and is not synced yet."""
        if self.state.unsynced:
            raise StaleStateError(
                f"{self.channel_id} was restored from a backup, and the counterparty has "
                "not reported its latest state yet"
            )
