"""The RPC node interface (implemented in `_web3`) and an adaptive log reader."""

import logging
from dataclasses import dataclass
from enum import Enum
from typing import Final, Protocol, final

import trio

from zerostate.errors import ChainError, ChainUnreachableError
from zerostate.evidence.ethereum import EthAddress
from zerostate.payment.chain.model import BlockHash, BlockRef, Head, TxHash, TxReceipt
from zerostate.payment.chain.transactions import TxRequest

MAX_BLOCKS: Final = 1_000
"""Maximum block range of one request, and of one page."""

PAGE_REQUESTS: Final = 16
"""Maximum requests per page. If one fails, the whole page is read again."""

SUCCESSES_BEFORE_PROBE: Final = 64
"""Successful requests before a longer range is tried again."""

RETRY_DELAY_S: Final = 0.1
"""Delay before retrying a rejected request, in case the error is transient."""

_log: Final = logging.getLogger(__name__)


class SendOutcome(Enum):
    ACCEPTED = "accepted"
    """The node accepted the transaction or already has it."""

    NONCE_USED = "nonce_used"
    """A transaction with this nonce, possibly this one, has been mined."""

    UNDERPRICED = "underpriced"
    """The fee is too low to replace a pending transaction with the same nonce."""

    TOO_CHEAP = "too_cheap"
    """The fee is below the node's minimum."""


@dataclass(frozen=True, slots=True)
class RawLog:
    topics: tuple[bytes, ...]
    data: bytes
    block: BlockRef
    tx_hash: TxHash
    index: int


class Node(Protocol):
    """Client for an Ethereum RPC node.

    Every method MUST raise ChainUnreachableError on timeout, and ChainError if the
    response is invalid.
    """

    async def chain_id(self) -> int:
        """Return the chain id."""

    async def head(self) -> Head:
        """Return the chain head."""

    async def block_hash(self, number: int) -> BlockHash | None:
        """Return the hash of block `number`, if it exists."""

    async def balance(self, address: EthAddress) -> int:
        """Return an account's current balance in wei."""

    async def nonce(self, address: EthAddress, *, pending: bool) -> int:
        """Return the account's next nonce, with or without pending transactions."""

    async def code(self, address: EthAddress) -> bytes:
        """Return the code of the contract at `address`; empty if there is none."""

    async def call(self, to: EthAddress, data: bytes, block: int | None) -> bytes:
        """Execute a read-only call at `block`, by default the chain head.

        Raises:
            TransactionRevertedError: The call reverted.
        """

    async def estimate_gas(self, sender: EthAddress, request: TxRequest) -> int:
        """Estimate the gas of a transaction against the current state.

        Raises:
            TransactionRevertedError: The transaction would revert.
            InsufficientGasError: The sender's balance does not cover the value.
        """

    async def tip_wei(self) -> int:
        """Return the node's suggested priority fee per unit of gas."""

    async def send(self, raw: bytes) -> SendOutcome:
        """Submit a signed transaction.

        Raises:
            ChainUnreachableError: No response; the node may still have accepted it.
            InsufficientGasError: The sender cannot pay for it.
            ChainError: The node permanently rejected it. Check with `has`, because
                another node behind a load balancer may have accepted it.
        """

    async def has(self, tx_hash: TxHash) -> bool:
        """Return whether the node has a transaction, pending or mined."""

    async def receipt(self, tx_hash: TxHash) -> TxReceipt | None:
        """Return a transaction's receipt, or None if it has not been mined."""

    async def logs(
        self, contract: EthAddress, first: int, last: int
    ) -> tuple[RawLog, ...]:
        """Return the contract's log entries in blocks `first` to `last`, oldest first.

        Raises:
            ChainError: The node rejected the query; a smaller range may succeed.
        """


@final
class LogReader:
    """Contract log reader that adapts its block range to the provider's limit.

    Providers allow 5 to 10,000 blocks per request, and reject larger ranges with
    varying messages and codes. A range that is rejected twice is therefore halved, and
    the working size is reused.
    """

    def __init__(self, node: Node) -> None:
        self._node = node
        self._blocks = MAX_BLOCKS
        """Block range of the next request."""

        self._rejected = MAX_BLOCKS + 1
        """The smallest recently rejected range."""

        self._successes = 0
        """Successful requests since the last rejection."""

    @property
    def page_blocks(self) -> int:
        """Number of blocks to read between checkpoints."""
        return min(MAX_BLOCKS, PAGE_REQUESTS * self._blocks)

    async def read(
        self, contract: EthAddress, first: int, last: int
    ) -> tuple[RawLog, ...]:
        """Return the contract's log entries in blocks `first` to `last`, oldest first.

        Raises:
            ChainUnreachableError: The node did not respond. The next range is smaller,
                in case this one was too large.
            ChainError: The node rejected a single-block query.
        """
        logs: list[RawLog] = []
        is_retry = False
        while first <= last:
            until = min(last, first + self._blocks - 1)
            blocks = until - first + 1
            try:
                logs += await self._node.logs(contract, first, until)
            except ChainUnreachableError:
                self._blocks = max(1, blocks // 2)
                raise
            except ChainError as exc:
                if not is_retry:
                    is_retry = True
                    await trio.sleep(RETRY_DELAY_S)
                    continue
                if blocks == 1:
                    raise
                _log.info("log query for %d blocks was rejected: %s", blocks, exc)
                self._rejected, self._blocks, self._successes = blocks, blocks // 2, 0
            else:
                self._grow(blocks)
                first = until + 1
            is_retry = False
        return tuple(logs)

    def _grow(self, blocks: int) -> None:
        """Grow the range towards the rejected size, and past it after many successes."""
        if blocks < self._blocks:
            return  # a short range at the chain head does not test the limit
        self._successes += 1
        if self._successes >= SUCCESSES_BEFORE_PROBE:
            self._rejected = min(2 * self._rejected, MAX_BLOCKS + 1)
        self._blocks = (self._blocks + self._rejected) // 2
