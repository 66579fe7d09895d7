"""A fake RPC node whose transaction pool is mined only on demand."""

import secrets
from dataclasses import dataclass, field

import rlp

from zerostate.errors import ChainUnreachableError, InsufficientGasError
from zerostate.evidence.ethereum import EthAddress, keccak256
from zerostate.payment.chain.model import BlockHash, BlockRef, Head, TxHash, TxReceipt
from zerostate.payment.chain.node import SendOutcome
from zerostate.payment.chain.transactions import TxRequest

BASE_FEE_WEI = 10
TIP_WEI = 2
GAS = 40_000


@dataclass(frozen=True)
class Pooled:
    """A pending transaction."""

    tx_hash: TxHash
    nonce: int
    max_wei: int
    tip_wei: int
    raw: bytes


@dataclass
class Block:
    hash: BlockHash
    transactions: list[Pooled] = field(default_factory=list)


@dataclass
class FakeNode:
    """One account's view of a chain.

    Implements the part of `zerostate.payment.chain.node.Node` needed to send
    transactions; it has no contract code, calls or logs.
    """

    wei: int = 10**18
    reachable: bool = True
    retains: bool = True
    """Whether sent transactions stay in the pool."""

    min_fee_wei: int = 0
    """Transactions with a lower fee are not mined."""

    min_tip_wei: int = 0
    """Transactions with a lower tip are rejected."""

    fails: frozenset[TxHash] = frozenset()
    """Transactions that revert."""

    estimate_error: Exception | None = None
    """Error to raise from `estimate_gas`."""

    pool: dict[int, Pooled] = field(default_factory=dict)
    blocks: list[Block] = field(default_factory=lambda: [_block()])
    sent: list[Pooled] = field(default_factory=list)
    receipts_returned: int = 0
    """Number of receipts returned."""

    requests: int = 0
    """Number of requests received."""

    def mine(self, blocks: int = 1) -> None:
        """Mine blocks, including pooled transactions in nonce order."""
        for _ in range(blocks):
            block = _block()
            nonce = self._mined()
            while (tx := self.pool.get(nonce)) and tx.max_wei >= self.min_fee_wei:
                block.transactions.append(self.pool.pop(nonce))
                nonce += 1
            self.blocks.append(block)

    def drop(self, blocks: int = 1) -> None:
        """Simulate a reorg by deleting the latest blocks."""
        del self.blocks[-blocks:]

    def _mined(self) -> int:
        return sum(len(block.transactions) for block in self.blocks)

    def _count_request(self) -> None:
        self.requests += 1
        if not self.reachable:
            raise ChainUnreachableError("simulated node outage")

    async def chain_id(self) -> int:
        self._count_request()
        return 31337

    async def head(self) -> Head:
        self._count_request()
        number = len(self.blocks) - 1
        return Head(BlockRef(number, self.blocks[-1].hash), number, BASE_FEE_WEI)

    async def block_hash(self, number: int) -> BlockHash | None:
        self._count_request()
        return self.blocks[number].hash if number < len(self.blocks) else None

    async def balance(self, address: EthAddress) -> int:
        self._count_request()
        return self.wei

    async def nonce(self, address: EthAddress, *, pending: bool) -> int:
        self._count_request()
        nonce = self._mined()
        while pending and nonce in self.pool:
            nonce += 1
        return nonce

    async def estimate_gas(self, sender: EthAddress, request: TxRequest) -> int:
        self._count_request()
        if self.estimate_error is not None:
            raise self.estimate_error
        return GAS

    async def tip_wei(self) -> int:
        self._count_request()
        return TIP_WEI

    async def send(self, raw: bytes) -> SendOutcome:
        self._count_request()
        tx = decoded(raw)
        self.sent.append(tx)
        if tx.max_wei * GAS > self.wei:
            raise InsufficientGasError("insufficient funds")
        if tx.nonce < await self.nonce(EthAddress(""), pending=False):
            return SendOutcome.NONCE_USED
        if tx.tip_wei < self.min_tip_wei:
            return SendOutcome.TOO_CHEAP
        pooled = self.pool.get(tx.nonce)
        if pooled is not None and pooled.tx_hash != tx.tx_hash:
            enough = 10 * tx.max_wei >= 11 * pooled.max_wei
            if not enough or 10 * tx.tip_wei < 11 * pooled.tip_wei:
                return SendOutcome.UNDERPRICED
        if self.retains:
            self.pool[tx.nonce] = tx
        return SendOutcome.ACCEPTED

    async def has(self, tx_hash: TxHash) -> bool:
        self._count_request()
        known = [
            *self.pool.values(),
            *(tx for b in self.blocks for tx in b.transactions),
        ]
        return any(tx.tx_hash == tx_hash for tx in known)

    async def receipt(self, tx_hash: TxHash) -> TxReceipt | None:
        self._count_request()
        for number, block in enumerate(self.blocks):
            for tx in block.transactions:
                if tx.tx_hash == tx_hash:
                    self.receipts_returned += 1
                    block_ref = BlockRef(number, block.hash)
                    return TxReceipt(
                        tx_hash, block_ref, GAS, GAS, tx_hash not in self.fails
                    )
        return None


def decoded(raw: bytes) -> Pooled:
    fields = [int.from_bytes(f) for f in rlp.decode(raw[1:])[:4]]
    return Pooled(
        TxHash("0x" + keccak256(raw).hex()), fields[1], fields[3], fields[2], raw
    )


def _block() -> Block:
    return Block(BlockHash("0x" + secrets.token_hex(32)))
