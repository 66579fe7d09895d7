"""The `Chain` protocol and its types."""

from dataclasses import dataclass
from enum import Enum
from typing import Final, NewType, Protocol

from zerostate.evidence.ethereum import EthAddress
from zerostate.ids import ChannelId
from zerostate.payment.contract import CosignedState, FinalState, Withdrawal
from zerostate.units import Minor

NEWEST: Final = 1
"""Confirmations of the newest block: enough to notice a close early, not to rely on
it."""

TxHash = NewType("TxHash", str)
"""``0x`` and 64 lower-case hex digits: a transaction on a chain."""

BlockHash = NewType("BlockHash", str)
"""``0x`` and 64 lower-case hex digits: a block of a chain."""


@dataclass(frozen=True, slots=True)
class BlockRef:
    """One block. After a reorganisation, its number may belong to another one."""

    number: int
    hash: BlockHash


@dataclass(frozen=True, slots=True)
class Head:
    """The newest block."""

    block: BlockRef
    timestamp_s: int
    """The chain's clock, by which challenge windows end: Unix seconds."""

    base_fee_wei: int
    """Minimum price of a unit of gas."""


@dataclass(frozen=True, slots=True)
class TxReceipt:
    """The result of a transaction that is in a block."""

    tx_hash: TxHash
    """Of a replacement, possibly; see `Chain.confirm`."""

    block: BlockRef
    gas_used: int
    fee_wei: int
    """Total cost: gas used times the price paid."""

    succeeded: bool
    """False: the contract refused it. Its gas is spent nevertheless."""

    contract: EthAddress | None = None
    """The contract that it deployed, if any."""


class ChannelStatus(Enum):
    """The status of a channel in the contract, with the contract's values."""

    UNKNOWN = 0
    OPEN = 1
    CLOSING = 2
    SETTLED = 3


@dataclass(frozen=True, slots=True)
class OnChainChannel:
    """A channel as the contract knows it."""

    channel_id: ChannelId
    status: ChannelStatus
    payer: EthAddress
    payee: EthAddress
    deposit_payer: Minor
    deposit_payee: Minor
    withdrawn_payer: Minor
    withdrawn_payee: Minor
    nonce: int
    """The newest that the contract knows; states up to it are invalid."""

    net: Minor
    """Belongs to `nonce`."""

    window_s: int
    deadline_s: int
    """Until when a close can be challenged, in Unix seconds; 0 if the channel is not
    being closed."""


@dataclass(frozen=True, slots=True)
class Opened:
    """A payer opened a channel."""

    channel_id: ChannelId
    payer: EthAddress
    payee: EthAddress
    deposit: Minor
    window_s: int


@dataclass(frozen=True, slots=True)
class Deposited:
    """A party added to its deposit."""

    channel_id: ChannelId
    party: EthAddress
    total: Minor


@dataclass(frozen=True, slots=True)
class Withdrawn:
    """A part was paid out."""

    channel_id: ChannelId
    nonce: int
    net: Minor
    total_payer: Minor
    total_payee: Minor


@dataclass(frozen=True, slots=True)
class Closing:
    """A party closes alone; a newer state can still be submitted."""

    channel_id: ChannelId
    party: EthAddress
    nonce: int
    net: Minor
    deadline_s: int


@dataclass(frozen=True, slots=True)
class Challenged:
    """A newer state was submitted."""

    channel_id: ChannelId
    sender: EthAddress
    nonce: int
    net: Minor
    deadline_s: int


@dataclass(frozen=True, slots=True)
class Settled:
    """A channel is settled; both shares can be claimed."""

    channel_id: ChannelId
    nonce: int
    net: Minor
    to_payer: Minor
    to_payee: Minor
    cooperative: bool


@dataclass(frozen=True, slots=True)
class Claimed:
    """An account claimed its money."""

    owner: EthAddress
    receiver: EthAddress
    amount: Minor


ChainFact = Opened | Deposited | Withdrawn | Closing | Challenged | Settled | Claimed


@dataclass(frozen=True, slots=True)
class ChainEvent:
    """An event of the contract, and its position in the chain."""

    fact: ChainFact
    block: BlockRef
    tx_hash: TxHash
    index: int
    """Of the log in its block. Events are ordered by (block, index)."""


@dataclass(frozen=True, slots=True)
class EventPage:
    """The contract's events of a range of blocks, oldest first."""

    events: tuple[ChainEvent, ...]
    until: BlockRef
    """The last block read; the next page starts after it."""


class Chain(Protocol):
    """The connection of one account to one chain, and to one channel contract on it.

    Methods that return a `TxHash` return when the transaction was sent, and `confirm`
    waits for it. It is on disk before it is sent, and is sent again, even after a
    restart, until it or another one with its nonce is in a block. If the contract would
    refuse it, this is noticed first and costs nothing. Repeating a call while its
    transaction is not in a block yet sends nothing and returns the same hash, even
    after a restart. `deploy` and `transfer` do send again.

    All of these MUST raise ChainUnreachableError if the node does not answer, and
    ChainError if the answer makes no sense. Those that send also raise
    TransactionRevertedError if the contract would refuse, and InsufficientGasError if
    the account cannot pay for this and for a challenge afterwards. After any of these,
    nothing was sent.
    """

    @property
    def chain_id(self) -> int:
        """The chain's id, from its node."""

    @property
    def address(self) -> EthAddress:
        """The account that sends transactions and pays for them."""

    @property
    def contract(self) -> EthAddress:
        """The channel contract; the zero address while there is none."""

    async def use_contract(self, address: EthAddress) -> None:
        """Use the channel contract at `address`.

        Raises:
            ChainError: Its code is not, byte for byte, that of `channel_contract`.
        """

    async def head(self) -> Head:
        """Return the newest block."""

    async def block(self, number: int) -> BlockRef | None:
        """Return the block that has `number` now, if any."""

    async def balance(self, address: EthAddress) -> Minor:
        """Return an account's balance outside of channels, in wei, at the newest block."""

    async def channel(
        self, channel_id: ChannelId, *, depth: int | None = None
    ) -> OnChainChannel:
        """Return a channel as the contract knows it, or one with the status UNKNOWN.

        `depth` is the number of confirmations; by default, as many as a transaction
        needs. Only rely on a deposit that is confirmed. 1 is the newest block, to
        notice a close early.
        """

    async def claimable(self, owner: EthAddress) -> Minor:
        """Return what `owner` can claim from the contract, at the newest block."""

    async def events(
        self, since: BlockRef | None = None, *, depth: int | None = None
    ) -> EventPage:
        """Return a page of the contract's events after `since`, or from the beginning.

        More may follow if `until` is not the newest block. `depth` as in `channel`.

        Raises:
            ReorganisedError: `since` is not in the chain any more; go back further.
        """

    async def deploy(self) -> TxHash:
        """Deploy the channel contract; the receipt contains its address."""

    async def transfer(self, receiver: EthAddress, amount: Minor) -> TxHash:
        """Send wei to another account."""

    async def open_channel(
        self,
        channel_id: ChannelId,
        *,
        payee: EthAddress,
        payee_peer_hash: bytes,
        deposit: Minor,
        salt: bytes,
        window_s: int,
    ) -> TxHash:
        """Open a channel as its payer, with `deposit` from this account.

        The id must be the hash of the rest (`ChannelTerms.channel_id`). An existing
        channel is refused, so this can be called again safely.
        """

    async def deposit(
        self, channel_id: ChannelId, amount: Minor, *, total: Minor
    ) -> TxHash:
        """Add `amount` to this account's deposit, which must then be `total`.

        Once this is in a block, calling it again is refused.
        """

    async def close(
        self,
        channel_id: ChannelId,
        final: FinalState,
        *,
        payer_signature: bytes,
        payee_signature: bytes,
    ) -> TxHash:
        """Settle immediately with a final state that both signed (`close_digest`)."""

    async def withdraw(
        self,
        channel_id: ChannelId,
        withdrawal: Withdrawal,
        *,
        payer_signature: bytes,
        payee_signature: bytes,
    ) -> TxHash:
        """Pay out a part that both parties signed for (`withdrawal_digest`)."""

    async def start_close(self, channel_id: ChannelId, state: CosignedState) -> TxHash:
        """Close alone with the newest state; starts the challenge window."""

    async def challenge(self, channel_id: ChannelId, state: CosignedState) -> TxHash:
        """Answer a close with a newer state; may use the reserve."""

    async def settle(self, channel_id: ChannelId) -> TxHash:
        """Settle a unilateral close after its window; may use the reserve."""

    async def claim(self, receiver: EthAddress | None = None) -> TxHash:
        """Send all that the contract owes this account to `receiver`, or here."""

    async def receipt(self, tx_hash: TxHash) -> TxReceipt | None:
        """Return the receipt of a transaction that is in a block, confirmed or not."""

    async def confirm(
        self,
        tx_hash: TxHash,
        *,
        timeout_s: float | None = None,
        depth: int | None = None,
    ) -> TxReceipt:
        """Wait until a transaction of this account is confirmed.

        A lost transaction is sent again. A stuck one is sent with a higher fee, and
        then the receipt has another hash. By default, the bounds are those of the
        configuration. Cancellation: the transaction stays sent.

        Raises:
            TransactionRevertedError: It is in a block, and the contract refused it.
            NotConfirmedError: It is not confirmed in time. It may be later, so call
                again.
            ReorganisedError: It was confirmed and has vanished. It was sent again.
            ChainError: It is not ours, or another transaction has used its nonce.
        """

    async def vanished(self) -> tuple[TxHash, ...]:
        """Return confirmed transactions that have vanished, and send them again.

        Checks what was confirmed in the last `WATCHED_BLOCKS` blocks. The result
        includes what other methods found since the last call. Transactions that no call
        waits for are looked after too: sent again, with a higher fee if necessary, and
        saved when they are confirmed.

        Call this regularly, and before relying on a confirmation for something
        irreversible.
        """
