"""What all operations on channels need."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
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
from zerostate.payment.chain.model import NEWEST
from zerostate.payment.channel.ledger import Ledger
from zerostate.payment.config import PaymentConfig
from zerostate.payment.lifecycle import Life, LifeChange, Settle
from zerostate.payment.model import Counterparty
from zerostate.payment.state import ChannelState, apply
from zerostate.payment.store.rows import Role
from zerostate.payment.tracing import PaymentTracer
from zerostate.units import Minor

DEFAULT_POLL_S: Final = 1.0
"""Time between two requests while waiting for the chain, in seconds, by default."""

DEFAULT_CONFIRM_S: Final = 600.0
"""Longest wait for the chain, in seconds, by default."""


IsReached = Callable[[OnChainChannel], bool]
"""Whether a channel in the contract has reached a certain state."""


@dataclass(frozen=True, slots=True)
class Party:
    """This peer as a party of channels, with its payment key and its terms."""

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
        """Return the party of `identity`, with its address bound by both keys."""
        binding = make_binding(identity, key)
        return cls(identity.peer_id, key, binding, config, tracer)

    def sign(self, terms: ChannelTerms, update: ChannelUpdate) -> RecoveredSignature:
        """Sign `update`, in a span of its own."""
        with self.tracer.trace_signature(terms.channel_id):
            return self.key.sign(state_digest(terms, update))

    def check_deposit(self, deposit: Minor) -> None:
        """Check a deposit against the configuration.

        Raises:
            PaymentError: It is not positive, or above ``max_deposit``.
        """
        if not 0 < deposit <= self.config.max_deposit:
            raise PaymentError(
                f"a deposit of {deposit}; allowed are 1 to {self.config.max_deposit}"
            )


@dataclass(frozen=True, slots=True)
class Parts:
    """This peer, its channels on disk, its counterparties and its chain."""

    party: Party
    ledger: Ledger
    counterparty: Counterparty
    clock: Clock
    own_account: Account | None
    """None: this peer has no chain, and its channels are unfunded."""

    @property
    def has_chain(self) -> bool:
        """Whether channels are funded on a chain."""
        return self.own_account is not None

    @property
    def account(self) -> Account:
        """This peer's account on the chain.

        Raises:
            PaymentError: There is no chain.
        """
        if self.own_account is None:
            raise PaymentError(
                "this peer has no chain, and its channels are unfunded; set "
                "payment.chain to settle"
            )
        return self.own_account

    @property
    def chain(self) -> Chain:
        """The chain, for reading; raises as `account`."""
        return self.account.chain

    @property
    def poll_s(self) -> float:
        """Time between two looks at the chain, in seconds."""
        config = self.party.config.chain
        return config.poll_s if config else DEFAULT_POLL_S

    @property
    def confirm_timeout_s(self) -> float:
        """Longest wait for something that should be on the chain, in seconds."""
        config = self.party.config.chain
        return config.confirm_timeout_s if config else DEFAULT_CONFIRM_S

    def now_unix_s(self) -> int:
        """Return the time of our own clock."""
        return self.clock.wall_ns() // 1_000_000_000

    async def request(self, peer_id: PeerId, message_type: str, body: bytes) -> bytes:
        """Send a request to a counterparty, and wait as long as configured.

        Raises:
            P2PError: There was no reply, or it was an error.
        """
        timeout_s = self.party.config.request_timeout_s
        with trio.move_on_after(timeout_s):
            return await self.counterparty.request(peer_id, message_type, body)
        raise RequestTimeoutError(
            f"{peer_id} did not answer {message_type} within {timeout_s:g} s; the same "
            "call sends the same state again"
        )

    @asynccontextmanager
    async def held(
        self,
        channel_id: ChannelId,
        *,
        peer_id: PeerId | None = None,
        urgent: bool = False,
    ) -> AsyncIterator["Held"]:
        """Lock a funded channel, in either role.

        Args:
            channel_id: The channel.
            peer_id: The counterparty that it must have, if given.
            urgent: See `KeyedLocks.hold`.

        Raises:
            ChannelNotFoundError: There is no such channel.
            PaymentError: It is unfunded.
        """
        async with self.ledger.locks.hold(channel_id, urgent=urgent):
            yield await self.look(channel_id, peer_id=peer_id)

    async def look(
        self, channel_id: ChannelId, *, peer_id: PeerId | None = None
    ) -> "Held":
        """Return a funded channel without locking it; it may change at any time."""
        row = await self.ledger.stored(channel_id)
        state = await self.ledger.load(channel_id, row.role, peer_id=peer_id)
        if state.life is None:
            raise PaymentError(f"{channel_id} is an unfunded channel")
        return Held(self, row.role, row.peer_id, state)

    async def contract_state(
        self, channel_id: ChannelId, *, confirmed: bool = False
    ) -> OnChainChannel:
        """Return the channel's newest or newest confirmed state in the contract."""
        depth = None if confirmed else NEWEST
        return await self.chain.channel(channel_id, depth=depth)

    async def wait_confirmed(
        self, channel_id: ChannelId, is_reached: IsReached
    ) -> None:
        """Wait until the confirmed state of a channel in the contract `is_reached`.

        Raises:
            NotConfirmedError: It is not in time.
            ChainError: The chain does not answer.
        """
        with trio.move_on_after(self.confirm_timeout_s):
            while True:
                if is_reached(await self.contract_state(channel_id, confirmed=True)):
                    return
                await trio.sleep(self.poll_s)
        raise NotConfirmedError(f"{channel_id} is not confirmed on the chain yet")

    async def sent(
        self,
        channel_id: ChannelId,
        sending: Awaitable[TxReceipt],
        is_reached: IsReached,
    ) -> TxReceipt | None:
        """Send a transaction that brings a channel to the state that `is_reached`.

        Returns:
            Its receipt. None if another transaction was faster: of the counterparty, of a
            watchtower, or our own from before a crash.

        Raises:
            ChainError: The chain failed or refused.
        """
        try:
            return await sending
        except TransactionRevertedError:
            if not is_reached(await self.contract_state(channel_id)):
                raise
        return None


@dataclass(slots=True)
class Held:
    """A funded channel as it was loaded. Only change it while it is locked."""

    parts: Parts
    role: Role
    peer_id: PeerId
    """The counterparty."""

    state: ChannelState

    @property
    def channel_id(self) -> ChannelId:
        """The channel's id."""
        return self.state.channel_id

    @property
    def life(self) -> Life:
        """Its life on the chain."""
        if self.state.life is None:
            raise TypeError("a funded channel has a life")
        return self.state.life

    async def apply(self, *changes: LifeChange) -> None:
        """Make `changes`, and save the result."""
        state = reduce(apply, changes, self.state)
        if state != self.state:
            await self.parts.ledger.keep(state, self.role)
            self.state = state

    async def settle(self, change: Settle) -> None:
        """Save the end of the channel."""
        state = apply(self.state, change)
        await self.parts.ledger.settle(state, self.role, change.nonce)
        self.state = state

    async def reload(self) -> None:
        """Load what another operation has saved."""
        self.state = (await self.parts.look(self.channel_id)).state

    def require(self, role: Role) -> None:
        """Check our role.

        Raises:
            ChannelNotFoundError: It is the other one.
        """
        if self.role is not role:
            raise ChannelNotFoundError(
                f"{self.channel_id} is not a channel in which we are the {role}"
            )

    def require_synced(self) -> None:
        """Check that we know the newest state.

        Raises:
            StaleStateError: The channel was restored from a backup and not compared
                yet.
        """
        if self.state.unsynced:
            raise StaleStateError(
                f"{self.channel_id} was restored from a backup, and the counterparty has "
                "not reported its newest state yet"
            )
