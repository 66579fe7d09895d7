"""What a node of the chain is asked. Implemented in `_web3`."""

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
"""Largest range of blocks in one request, and in one page."""

PAGE_REQUESTS: Final = 16
"""Requests for one page. If one of them fails, the page is read again."""

TRUSTED_ANSWERS: Final = 64
"""Successful requests before a longer range is tried again."""

AGAIN_S: Final = 0.1
"""Pause before a refused request is repeated, in seconds: the cause may be
temporary."""

_log: Final = logging.getLogger(__name__)


class SendOutcome(Enum):
    """A node's answer to a signed transaction."""

    ACCEPTED = "accepted"
    """The node accepts it, or has it already."""

    NONCE_USED = "nonce_used"
    """A transaction with that nonce, maybe this one, is in a block."""

    UNDERPRICED = "underpriced"
    """The node has another one with that nonce, and this one's fee is not high
    enough."""

    TOO_CHEAP = "too_cheap"
    """The fee is too low for the node."""


@dataclass(frozen=True, slots=True)
class RawLog:
    """A log entry of a contract."""

    topics: tuple[bytes, ...]
    data: bytes
    block: BlockRef
    tx_hash: TxHash
    index: int


class Node(Protocol):
    """Answers questions about the chain.

    Each method MUST raise ChainUnreachableError if there is no answer in time, and
    ChainError if the answer makes no sense.
    """

    async def chain_id(self) -> int:
        """Return the chain's id."""

    async def head(self) -> Head:
        """Return the newest block."""

    async def block_hash(self, number: int) -> BlockHash | None:
        """Return the hash of block `number`, if it exists."""

    async def balance(self, address: EthAddress) -> int:
        """Return an account's wei at the newest block."""

    async def nonce(self, address: EthAddress, *, pending: bool) -> int:
        """Return the account's next nonce, with or without pending transactions."""

    async def code(self, address: EthAddress) -> bytes:
        """Return the code of the contract at `address`; empty if there is none."""

    async def call(self, to: EthAddress, data: bytes, block: int | None) -> bytes:
        """Return the result of a call after `block`, by default the newest.

        Raises:
            TransactionRevertedError: It reverts.
        """

    async def estimate_gas(self, sender: EthAddress, request: TxRequest) -> int:
        """Return the gas that a transaction would need now.

        Raises:
            TransactionRevertedError: It would revert.
            InsufficientGasError: The sender does not have the value that it sends.
        """

    async def tip_wei(self) -> int:
        """Return the tip that the node suggests for a unit of gas."""

    async def send(self, raw: bytes) -> SendOutcome:
        """Submit a signed transaction.

        Raises:
            ChainUnreachableError: It may have been accepted nevertheless.
            InsufficientGasError: The sender cannot pay for it.
            ChainError: It was refused for good. Check with `has`: several nodes may
                answer for one address, and another one may have accepted it.
        """

    async def has(self, tx_hash: TxHash) -> bool:
        """Return whether the node knows a transaction, in a block or not."""

    async def receipt(self, tx_hash: TxHash) -> TxReceipt | None:
        """Return the receipt of a transaction; None if it is not in a block."""

    async def logs(
        self, contract: EthAddress, first: int, last: int
    ) -> tuple[RawLog, ...]:
        """Return the contract's log entries in blocks `first` to `last`, oldest first.

        Raises:
            ChainError: The node refuses; it may answer for fewer blocks.
        """


@final
class LogReader:
    """Reads the log of one contract in ranges that the node accepts.

    Providers return 5 to 10,000 blocks per request, and refuse more with different texts
    and codes. So a range that is refused twice is halved, and the length that worked is
    remembered.
    """

    def __init__(self, node: Node) -> None:
        self._node = node
        self._blocks = MAX_BLOCKS
        """Blocks in the next request."""

        self._refused = MAX_BLOCKS + 1
        """The shortest range that was refused lately."""

        self._answers = 0
        """Successful requests since the last refusal."""

    @property
    def page_blocks(self) -> int:
        """How many blocks to read before the position is saved."""
        return min(MAX_BLOCKS, PAGE_REQUESTS * self._blocks)

    async def read(
        self, contract: EthAddress, first: int, last: int
    ) -> tuple[RawLog, ...]:
        """Return the contract's log entries in blocks `first` to `last`, oldest first.

        Raises:
            ChainUnreachableError: The node does not answer. Maybe the range was too
                long, so the next one is shorter.
            ChainError: The node refuses a single block.
        """
        logs: list[RawLog] = []
        is_again = False
        while first <= last:
            until = min(last, first + self._blocks - 1)
            blocks = until - first + 1
            try:
                logs += await self._node.logs(contract, first, until)
            except ChainUnreachableError:
                self._blocks = max(1, blocks // 2)
                raise
            except ChainError as exc:
                if not is_again:
                    is_again = True
                    await trio.sleep(AGAIN_S)
                    continue
                if blocks == 1:
                    raise
                _log.info("a range of %d blocks was refused: %s", blocks, exc)
                self._refused, self._blocks, self._answers = blocks, blocks // 2, 0
            else:
                self._grow(blocks)
                first = until + 1
            is_again = False
        return tuple(logs)

    def _grow(self, answered: int) -> None:
        """Approach the refused length; go beyond it after many successes."""
        if answered < self._blocks:
            return  # the end of the chain: it says nothing about more
        self._answers += 1
        if self._answers >= TRUSTED_ANSWERS:
            self._refused = min(2 * self._refused, MAX_BLOCKS + 1)
        self._blocks = (self._blocks + self._refused) // 2
