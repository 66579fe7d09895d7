"""`Chain` implementation built on an RPC node, a journal and a transaction sender."""

import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final, final

import trio

from zerostate.errors import ChainError, ReorganisedError
from zerostate.evidence.ethereum import ZERO_ADDRESS, EthAddress, EthKey
from zerostate.ids import ChannelId
from zerostate.payment.chain._web3.abi import ContractAbi
from zerostate.payment.chain._web3.node import Web3Node
from zerostate.payment.chain.config import JOURNAL_FILE, ChainConfig
from zerostate.payment.chain.confirmation import Confirmer
from zerostate.payment.chain.journal import Journal
from zerostate.payment.chain.model import (
    BlockHash,
    BlockRef,
    Chain,
    EventPage,
    Head,
    OnChainChannel,
    TxHash,
    TxReceipt,
)
from zerostate.payment.chain.node import LogReader
from zerostate.payment.chain.sender import SenderContext, TransactionSender
from zerostate.payment.chain.transactions import TxRequest, initial_fees
from zerostate.payment.contract import (
    CosignedState,
    FinalState,
    Withdrawal,
    channel_contract,
)
from zerostate.payment.contract.signing import channel_id_bytes
from zerostate.units import Minor

LAG_RETRY_DELAYS_S: Final = (0.2, 0.6, 1.8)
"""Delays between retries for a missing block; a load-balanced node may lag behind."""

CREDIT_GAS: Final = 2 * 17_100
"""Extra gas for crediting both parties if they claim between the estimate and the block.

Writing to a storage slot costs 20,000 gas if it is zero, and 2,900 otherwise (EIP-2929).
"""

_CREDITING: Final = frozenset({"close", "settle", "withdraw"})

_log: Final = logging.getLogger(__name__)


@final
class NodeChain:
    """`Chain` client for one account; the protocol documents the methods."""

    def __init__(self, ctx: SenderContext) -> None:
        self._node = ctx.node
        self._config = ctx.config
        self._abi = ContractAbi()
        self._logs = LogReader(ctx.node)
        self._contract = ZERO_ADDRESS
        self._sender = TransactionSender(ctx)
        self._confirmer = Confirmer(ctx, self._sender)
        self.chain_id: Final = ctx.chain_id
        self.address: Final = ctx.key.address

    @property
    def contract(self) -> EthAddress:
        return self._contract

    async def recover(self) -> int:
        """Resend a previous process's pending transactions and return their count."""
        return await self._sender.recover()

    async def use_contract(self, address: EthAddress) -> None:
        if await self._node.code(address) != channel_contract().runtime_bytecode:
            raise ChainError(
                f"{address} on chain {self.chain_id} is not the channel contract of "
                f"this version ({channel_contract().compiler})"
            )
        self._contract = address

    async def head(self) -> Head:
        return await self._node.head()

    async def block(self, number: int) -> BlockRef | None:
        block_hash = await self._node.block_hash(number)
        return None if block_hash is None else BlockRef(number, block_hash)

    async def balance(self, address: EthAddress) -> Minor:
        return Minor(await self._node.balance(address))

    async def gas_price_wei(self) -> int:
        base_fee_wei = min((await self.head()).base_fee_wei, self._config.max_fee_wei)
        tip_wei = await self._node.tip_wei()
        return initial_fees(base_fee_wei, tip_wei, self._config).max_wei

    async def channel(
        self, channel_id: ChannelId, *, depth: int | None = None
    ) -> OnChainChannel:
        contract = self._require_contract()
        data = self._abi.call("channels", channel_id_bytes(channel_id))
        block = await self._block_at(depth)
        output = await self._node.call(contract, data, block)
        # An empty result is valid for blocks before the contract was deployed.
        return self._abi.channel(channel_id, output or bytes(11 * 32))

    async def claimable(self, owner: EthAddress) -> Minor:
        data = self._abi.call("claimable", owner)
        output = await self._node.call(self._require_contract(), data, None)
        return Minor(self._abi.number(output))

    async def events(
        self, since: BlockRef | None = None, *, depth: int | None = None
    ) -> EventPage:
        contract = self._require_contract()
        if since is not None and await self._hash_of(since.number) != since.hash:
            raise ReorganisedError(f"block {since.number} was replaced")
        newest = await self._block_at(depth)
        if newest is None:
            newest = (await self._node.head()).block.number
        first = 0 if since is None else since.number + 1
        last = min(newest, first + self._logs.page_blocks - 1)
        if since is not None and last < first:
            return EventPage((), since)
        # Read the hash first, so that the next call detects a reorg in between.
        until = await self._hash_of(last)
        if until is None:
            raise ReorganisedError(f"block {last} was dropped")
        logs = await self._logs.read(contract, first, last)
        return EventPage(tuple(map(self._abi.event, logs)), BlockRef(last, until))

    async def deploy(self) -> TxHash:
        return await self._submit(
            TxRequest(None, data=channel_contract().bytecode),
            may_use_reserve=False,
            once=False,
        )

    async def transfer(self, receiver: EthAddress, amount: Minor) -> TxHash:
        request = TxRequest(receiver, amount)
        return await self._submit(request, may_use_reserve=False, once=False)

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
        data = self._abi.call(
            "open", channel_id_bytes(channel_id), payee, payee_peer_hash, salt, window_s
        )
        request = TxRequest(self._require_contract(), deposit, data)
        return await self._submit(request, may_use_reserve=False)

    async def deposit(
        self, channel_id: ChannelId, amount: Minor, *, total: Minor
    ) -> TxHash:
        data = self._abi.call("deposit", channel_id_bytes(channel_id), total)
        request = TxRequest(self._require_contract(), amount, data)
        return await self._submit(request, may_use_reserve=False)

    async def close(
        self,
        channel_id: ChannelId,
        final: FinalState,
        *,
        payer_signature: bytes,
        payee_signature: bytes,
    ) -> TxHash:
        return await self._call_contract(
            "close",
            channel_id,
            final.nonce,
            final.net,
            payer_signature,
            payee_signature,
        )

    async def withdraw(
        self,
        channel_id: ChannelId,
        withdrawal: Withdrawal,
        *,
        payer_signature: bytes,
        payee_signature: bytes,
    ) -> TxHash:
        return await self._call_contract(
            "withdraw",
            channel_id,
            withdrawal.nonce,
            withdrawal.net,
            withdrawal.total_payer,
            withdrawal.total_payee,
            payer_signature,
            payee_signature,
            may_use_reserve=False,
        )

    async def start_close(self, channel_id: ChannelId, state: CosignedState) -> TxHash:
        return await self._call_contract("start_close", channel_id, *_state_args(state))

    async def challenge(self, channel_id: ChannelId, state: CosignedState) -> TxHash:
        return await self._call_contract("challenge", channel_id, *_state_args(state))

    async def settle(self, channel_id: ChannelId) -> TxHash:
        return await self._call_contract("settle", channel_id)

    async def claim(self, receiver: EthAddress | None = None) -> TxHash:
        data = self._abi.call("claim", receiver or self.address)
        return await self._submit(
            TxRequest(self._require_contract(), data=data), may_use_reserve=True
        )

    async def receipt(self, tx_hash: TxHash) -> TxReceipt | None:
        return await self._node.receipt(tx_hash)

    async def confirm(
        self,
        tx_hash: TxHash,
        *,
        timeout_s: float | None = None,
        depth: int | None = None,
    ) -> TxReceipt:
        return await self._confirmer.confirm(
            tx_hash,
            self._config.confirm_timeout_s if timeout_s is None else timeout_s,
            self._config.confirmations if depth is None else depth,
        )

    async def vanished(self) -> tuple[TxHash, ...]:
        return await self._confirmer.vanished()

    async def _hash_of(self, number: int) -> BlockHash | None:
        """Return the hash of a recently seen block, or None if a reorg dropped it."""
        for delay_s in LAG_RETRY_DELAYS_S:
            block_hash = await self._node.block_hash(number)
            if block_hash is not None:
                return block_hash
            await trio.sleep(delay_s)
        return await self._node.block_hash(number)

    async def _call_contract(
        self,
        name: str,
        channel_id: ChannelId,
        *values: object,
        may_use_reserve: bool = True,
    ) -> TxHash:
        data = self._abi.call(name, channel_id_bytes(channel_id), *values)
        request = TxRequest(self._require_contract(), data=data)
        return await self._sender.submit(
            request,
            may_use_reserve=may_use_reserve,
            once=True,
            extra_gas=CREDIT_GAS if name in _CREDITING else 0,
        )

    async def _submit(
        self, request: TxRequest, *, may_use_reserve: bool, once: bool = True
    ) -> TxHash:
        return await self._sender.submit(
            request, may_use_reserve=may_use_reserve, once=once
        )

    async def _block_at(self, depth: int | None) -> int | None:
        confirmations = self._config.confirmations if depth is None else depth
        if confirmations == 1:
            return None
        head = await self._node.head()
        return max(0, head.block.number - confirmations + 1)

    def _require_contract(self) -> EthAddress:
        if self._contract == ZERO_ADDRESS:
            raise ChainError(
                "no channel contract is set; call deploy() or use_contract() first"
            )
        return self._contract


def _state_args(state: CosignedState) -> tuple[object, ...]:
    return (
        state.nonce,
        state.net,
        state.payment_hash,
        state.payer_signature,
        state.payee_signature,
    )


@asynccontextmanager
async def open_node_chain(config: ChainConfig, key: EthKey) -> AsyncIterator[Chain]:
    for warning in config.warnings():
        _log.warning("%s", warning)
    node = Web3Node(config)
    try:
        chain_id = await node.chain_id()
        journal = await trio.to_thread.run_sync(
            _open_journal, config, f"{chain_id}:{await _genesis(node)}", key
        )
        try:
            chain = NodeChain(SenderContext(node, journal, key, chain_id, config))
            await chain.recover()
            if config.contract != ZERO_ADDRESS:
                await chain.use_contract(config.contract)
            yield chain
        finally:
            journal.close()
    finally:
        node.close()


def _open_journal(config: ChainConfig, chain: str, key: EthKey) -> Journal:
    return Journal.open(config.data_dir / JOURNAL_FILE, chain=chain, sender=key.address)


async def _genesis(node: Web3Node) -> str:
    genesis = await node.block_hash(0)
    if genesis is None:
        raise ChainError("RPC node did not return the genesis block")
    return genesis
