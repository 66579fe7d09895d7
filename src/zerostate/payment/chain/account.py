"""Chain connections, and traced transactions from this peer's account."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from importlib import import_module
from typing import TYPE_CHECKING, Final, cast, final

import trio

from zerostate.errors import ChainError
from zerostate.evidence.ethereum import EthAddress, EthKey
from zerostate.ids import ChannelId
from zerostate.payment.chain.config import ChainConfig
from zerostate.payment.chain.model import Chain, TxHash, TxReceipt
from zerostate.payment.contract import CosignedState, FinalState, Withdrawal
from zerostate.payment.tracing import ChainOperation, PaymentTracer
from zerostate.units import Minor

if TYPE_CHECKING:
    from types import ModuleType


ChainFactory = Callable[[ChainConfig, EthKey], AbstractAsyncContextManager[Chain]]


@asynccontextmanager
async def open_chain(config: ChainConfig, key: EthKey) -> AsyncIterator[Chain]:
    """Connect to the chain of `config` with the account of `key`.

    Pending transactions from a previous process are resent first. The first call in a
    process spends a few seconds importing web3 in a worker thread.

    Raises:
        ChainUnreachableError: The RPC node does not respond.
        ChainError: The endpoint is not an RPC node, or the contract code differs.
        StoreError: The transaction journal is unreadable or locked by another process.
    """
    module: ModuleType = await trio.to_thread.run_sync(
        import_module, "zerostate.payment.chain._web3"
    )
    async with module.open_node_chain(config, key) as chain:
        yield chain


@asynccontextmanager
async def defer_chain(
    config: ChainConfig,
    key: EthKey,
    *,
    chain_id: int,
    opens: ChainFactory = open_chain,
) -> AsyncIterator[Chain]:
    """Yield a `Chain` proxy that connects on first use.

    Connecting costs a second of CPU time, which delays startup and is wasted on a peer
    that never pays. If it fails, the called method raises the same errors as
    `open_chain` (or ChainError if the chain id is not `chain_id`), and the next call
    retries.

    `opens` must not leave a nursery or cancel scope open, because any task may make the
    first call.
    """
    async with AsyncExitStack() as connection:
        yield cast("Chain", _DeferredChain(config, key, chain_id, connection, opens))


@final
class _DeferredChain:
    """Proxy that connects lazily and forwards each call to a `Chain`."""

    def __init__(
        self,
        config: ChainConfig,
        key: EthKey,
        chain_id: int,
        connection: AsyncExitStack,
        opens: ChainFactory,
    ) -> None:
        self._config = config
        self._key = key
        self._connection = connection
        self._opens = opens
        self._connecting = trio.Lock()
        self._chain: Chain | None = None
        self.chain_id: Final = chain_id
        self.address: Final = key.address

    @property
    def contract(self) -> EthAddress:
        """The channel contract address, taken from the config until connected."""
        return self._config.contract if self._chain is None else self._chain.contract

    def __getattr__(self, name: str) -> Callable[..., Awaitable[object]]:
        if not hasattr(Chain, name):
            raise AttributeError(name)

        async def call(*args: object, **kwargs: object) -> object:
            method = getattr(await self._connected(), name)
            return await method(*args, **kwargs)

        return call

    async def _connected(self) -> Chain:
        async with self._connecting:
            if self._chain is None:
                async with AsyncExitStack() as opening:
                    chain = await opening.enter_async_context(
                        self._opens(self._config, self._key)
                    )
                    if chain.chain_id != self.chain_id:
                        raise ChainError(
                            f"RPC node is on chain {chain.chain_id}, but payments are "
                            f"configured for chain {self.chain_id}; check "
                            "chain.chain_id and chain.url"
                        )
                    self._connection.push_async_exit(opening.pop_all())
                    self._chain = chain
            return self._chain


@final
class Account:
    """Wrapper that sends a transaction and awaits confirmation in a CLIENT span.

    Arguments and errors match the corresponding `Chain` method and `Chain.confirm`.
    After NotConfirmedError, ChainUnreachableError or cancellation the transaction may
    have been sent, in which case it is resent until mined; check the channel's on-chain
    state before retrying.

    Attributes:
        chain: The underlying client, for untraced reads.
    """

    def __init__(self, chain: Chain, tracer: PaymentTracer) -> None:
        self.chain: Final = chain
        self._tracer: Final = tracer

    async def open_channel(
        self,
        channel_id: ChannelId,
        *,
        payee: EthAddress,
        payee_peer_hash: bytes,
        deposit: Minor,
        salt: bytes,
        window_s: int,
    ) -> TxReceipt:
        sending = self.chain.open_channel(
            channel_id,
            payee=payee,
            payee_peer_hash=payee_peer_hash,
            deposit=deposit,
            salt=salt,
            window_s=window_s,
        )
        return await self._transact("open_channel", channel_id, sending)

    async def deposit(
        self, channel_id: ChannelId, amount: Minor, *, total: Minor
    ) -> TxReceipt:
        sending = self.chain.deposit(channel_id, amount, total=total)
        return await self._transact("deposit", channel_id, sending)

    async def withdraw(
        self,
        channel_id: ChannelId,
        withdrawal: Withdrawal,
        *,
        payer_signature: bytes,
        payee_signature: bytes,
    ) -> TxReceipt:
        sending = self.chain.withdraw(
            channel_id,
            withdrawal,
            payer_signature=payer_signature,
            payee_signature=payee_signature,
        )
        return await self._transact("withdraw", channel_id, sending)

    async def close(
        self,
        channel_id: ChannelId,
        final: FinalState,
        *,
        payer_signature: bytes,
        payee_signature: bytes,
    ) -> TxReceipt:
        sending = self.chain.close(
            channel_id,
            final,
            payer_signature=payer_signature,
            payee_signature=payee_signature,
        )
        return await self._transact("close", channel_id, sending)

    async def start_close(
        self, channel_id: ChannelId, state: CosignedState
    ) -> TxReceipt:
        sending = self.chain.start_close(channel_id, state)
        return await self._transact("start_close", channel_id, sending)

    async def challenge(self, channel_id: ChannelId, state: CosignedState) -> TxReceipt:
        sending = self.chain.challenge(channel_id, state)
        return await self._transact("challenge", channel_id, sending)

    async def settle(self, channel_id: ChannelId) -> TxReceipt:
        return await self._transact("settle", channel_id, self.chain.settle(channel_id))

    async def claim(self, receiver: EthAddress | None = None) -> TxReceipt:
        return await self._transact("claim", None, self.chain.claim(receiver))

    async def _transact(
        self,
        operation: ChainOperation,
        channel_id: ChannelId | None,
        sending: Awaitable[TxHash],
    ) -> TxReceipt:
        with self._tracer.trace_chain_operation(
            operation, chain_id=self.chain.chain_id, channel_id=channel_id
        ) as span:
            tx_hash = await sending
            self._tracer.record_sent(span, tx_hash)
            receipt = await self.chain.confirm(tx_hash)
            self._tracer.record_confirmed(span, receipt)
            return receipt
