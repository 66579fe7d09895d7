"""The `Chain` protocol and its types."""

from dataclasses import dataclass
from enum import Enum
from typing import Final, NewType, Protocol

from zerostate.evidence.ethereum import EthAddress
from zerostate.ids import ChannelId
from zerostate.payment.contract import CosignedState, FinalState, Withdrawal
from zerostate.units import Minor

NEWEST: Final = 1
"""Confirmation depth of the chain head: enough to detect a close early, but not final."""

TxHash = NewType("TxHash", str)
"""A transaction hash: ``0x`` and 64 lower-case hex digits."""

BlockHash = NewType("BlockHash", str)
"""A block hash: ``0x`` and 64 lower-case hex digits."""


@dataclass(frozen=True, slots=True)
class BlockRef:
    """A block reference; after a reorg, the number may map to a different hash."""

    number: int
    hash: BlockHash


@dataclass(frozen=True, slots=True)
class Head:
    block: BlockRef
    timestamp_s: int
    """Block timestamp in Unix seconds; challenge windows expire by this clock."""

    base_fee_wei: int
    """Minimum price of a unit of gas."""


@dataclass(frozen=True, slots=True)
class TxReceipt:
    tx_hash: TxHash
    """Hash of the mined transaction, which may be a replacement; see `Chain.confirm`."""

    block: BlockRef
    gas_used: int
    fee_wei: int
    """Total cost: gas used times the price paid."""

    succeeded: bool
    """False if the transaction reverted; its gas is still spent."""

    contract: EthAddress | None = None
    """Address of the deployed contract, if any."""


class ChannelStatus(Enum):
    """On-chain channel status; the values match the contract's."""

    UNKNOWN = 0
    OPEN = 1
    CLOSING = 2
    SETTLED = 3


@dataclass(frozen=True, slots=True)
class OnChainChannel:
    """A channel's state in the contract."""

    channel_id: ChannelId
    status: ChannelStatus
    payer: EthAddress
    payee: EthAddress
    deposit_payer: Minor
    deposit_payee: Minor
    withdrawn_payer: Minor
    withdrawn_payee: Minor
    nonce: int
    """The latest nonce recorded on chain; states up to it are invalid."""

    net: Minor
    """Net amount paid as of `nonce`."""

    window_s: int
    deadline_s: int
    """End of the challenge window in Unix seconds, or 0 if the channel is not closing."""


@dataclass(frozen=True, slots=True)
class Opened:
    channel_id: ChannelId
    payer: EthAddress
    payee: EthAddress
    deposit: Minor
    window_s: int


@dataclass(frozen=True, slots=True)
class Deposited:
    channel_id: ChannelId
    party: EthAddress
    total: Minor


@dataclass(frozen=True, slots=True)
class Withdrawn:
    channel_id: ChannelId
    nonce: int
    net: Minor
    total_payer: Minor
    total_payee: Minor


@dataclass(frozen=True, slots=True)
class Closing:
    """A party started a unilateral close, which can still be challenged."""

    channel_id: ChannelId
    party: EthAddress
    nonce: int
    net: Minor
    deadline_s: int


@dataclass(frozen=True, slots=True)
class Challenged:
    """A close was challenged with a newer state."""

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
    owner: EthAddress
    receiver: EthAddress
    amount: Minor


ChainFact = Opened | Deposited | Withdrawn | Closing | Challenged | Settled | Claimed


@dataclass(frozen=True, slots=True)
class ChainEvent:
    fact: ChainFact
    block: BlockRef
    tx_hash: TxHash
    index: int
    """Log index within the block. Events are ordered by (block, index)."""


@dataclass(frozen=True, slots=True)
class EventPage:
    """The contract's events in a block range, oldest first."""

    events: tuple[ChainEvent, ...]
    until: BlockRef
    """The last block read; the next page starts after it."""


class Chain(Protocol):
    """Client for one account and one channel contract on a chain.

    Methods that return a `TxHash` return once the transaction is sent; use `confirm` to
    wait for it. A transaction is persisted before it is sent, and is resent, even
    across restarts, until it or another with its nonce is mined. Reverts are detected
    before sending, at no cost. Except for `deploy` and `transfer`, repeating a call
    while its transaction is pending creates no new transaction and returns the same
    hash, even after a restart.

    Every method MUST raise ChainUnreachableError if the node does not respond, and
    ChainError if the response is invalid. Sending methods also raise
    TransactionRevertedError if the call would revert, and InsufficientGasError if the
    account cannot afford both the transaction and a later challenge. In all these cases
    nothing was sent.
    """

    @property
    def chain_id(self) -> int:
        """The chain id reported by the node."""

    @property
    def address(self) -> EthAddress:
        """The account that sends transactions and pays for them."""

    @property
    def contract(self) -> EthAddress:
        """The channel contract address; the zero address if none is set."""

    async def use_contract(self, address: EthAddress) -> None:
        """Use the channel contract at `address`.

        Raises:
            ChainError: The deployed code differs from `channel_contract`.
        """

    async def head(self) -> Head:
        """Return the chain head."""

    async def block(self, number: int) -> BlockRef | None:
        """Return the canonical block at height `number`, if any."""

    async def balance(self, address: EthAddress) -> Minor:
        """Return an account's current balance in wei, excluding funds in channels."""

    async def gas_price_wei(self) -> int:
        """Return the maximum fee per unit of gas that a new transaction would offer."""

    async def channel(
        self, channel_id: ChannelId, *, depth: int | None = None
    ) -> OnChainChannel:
        """Return a channel's on-chain state, with status UNKNOWN if it does not exist.

        `depth` is the number of confirmations, by default the configured one. Rely only
        on confirmed deposits; use 1 (the chain head) to detect a close early.
        """

    async def claimable(self, owner: EthAddress) -> Minor:
        """Return the amount that `owner` can currently claim from the contract."""

    async def events(
        self, since: BlockRef | None = None, *, depth: int | None = None
    ) -> EventPage:
        """Return a page of the contract's events after `since`, or from the beginning.

        More pages may follow unless `until` is the chain head. See `channel` for
        `depth`.

        Raises:
            ReorganisedError: `since` is no longer canonical; retry from an earlier
                block.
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

        The id must be the hash of the terms (`ChannelTerms.channel_id`). The contract
        rejects an existing id, so retrying is safe.
        """

    async def deposit(
        self, channel_id: ChannelId, amount: Minor, *, total: Minor
    ) -> TxHash:
        """Add `amount` to this account's deposit, bringing it to `total`.

        Once the transaction is mined, a repeated call reverts.
        """

    async def close(
        self,
        channel_id: ChannelId,
        final: FinalState,
        *,
        payer_signature: bytes,
        payee_signature: bytes,
    ) -> TxHash:
        """Settle immediately with a co-signed final state (see `close_digest`)."""

    async def withdraw(
        self,
        channel_id: ChannelId,
        withdrawal: Withdrawal,
        *,
        payer_signature: bytes,
        payee_signature: bytes,
    ) -> TxHash:
        """Submit a co-signed partial withdrawal (see `withdrawal_digest`)."""

    async def start_close(self, channel_id: ChannelId, state: CosignedState) -> TxHash:
        """Close unilaterally with the latest state, starting the challenge window."""

    async def challenge(self, channel_id: ChannelId, state: CosignedState) -> TxHash:
        """Challenge a close with a newer state; may use the gas reserve."""

    async def settle(self, channel_id: ChannelId) -> TxHash:
        """Settle a unilateral close after its window; may use the gas reserve."""

    async def claim(self, receiver: EthAddress | None = None) -> TxHash:
        """Send this account's claimable balance to `receiver` (default: itself)."""

    async def receipt(self, tx_hash: TxHash) -> TxReceipt | None:
        """Return the receipt of a mined transaction, whether or not it is confirmed."""

    async def confirm(
        self,
        tx_hash: TxHash,
        *,
        timeout_s: float | None = None,
        depth: int | None = None,
    ) -> TxReceipt:
        """Wait until a transaction of this account is confirmed.

        A dropped transaction is resent. A stuck one is replaced with a higher fee, so
        the receipt may have a different hash. `timeout_s` and `depth` default to the
        configured values. Cancellation does not withdraw the transaction.

        Raises:
            TransactionRevertedError: The transaction was mined but reverted.
            NotConfirmedError: The timeout expired; call again to continue waiting.
            ReorganisedError: A reorg dropped the confirmed transaction; it was resent.
            ChainError: The hash is unknown, or another transaction used its nonce.
        """

    async def vanished(self) -> tuple[TxHash, ...]:
        """Resend confirmed transactions that a reorg dropped, and return their hashes.

        Checks the last `WATCHED_BLOCKS` blocks, and includes drops that other methods
        detected since the previous call. Pending transactions without a waiter are also
        resent, bumped if necessary, and marked as confirmed.

        Call this periodically, and before taking an irreversible action based on a
        confirmation.
        """
