"""Composition root of the payment layer."""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace

import trio

from zerostate.clock import Clock
from zerostate.errors import ConfigError
from zerostate.evidence.ethereum import EthKey, check_backend
from zerostate.evidence.identity import Identity
from zerostate.payment.chain import Chain
from zerostate.payment.chain.account import Account, defer_chain
from zerostate.payment.channel.context import ChannelContext, Party
from zerostate.payment.channel.ledger import Ledger
from zerostate.payment.channels import ChannelManager
from zerostate.payment.config import STORE_FILE, PaymentConfig
from zerostate.payment.keys.key_file import key_of
from zerostate.payment.keys.keystore import Passphrase
from zerostate.payment.model import Counterparty
from zerostate.payment.store.payment_store import PaymentStore
from zerostate.payment.tracing import PaymentTracer


@asynccontextmanager
async def open_channels(
    config: PaymentConfig,
    identity: Identity,
    *,
    tracer: PaymentTracer,
    clock: Clock,
    counterparty: Counterparty,
    chain: Chain | None = None,
) -> AsyncIterator[ChannelManager]:
    """Yield this peer's channel manager, and close its store on exit.

    Creates the data directory, the key and the store if they do not exist.

    Args:
        counterparty: Transport for requests to other peers.
        chain: A chain client for this peer's payment key. By default, connect to
            ``config.chain`` (if set) on first use.

    Raises:
        ConfigError: The data directory or the key is invalid (see `key_of`), or the
            store was written by a newer version.
        StoreLockedError: Another process has the store open.
        StoreError: The store cannot be opened.
        InternalError: The signing backend failed its self-test.
    """
    check_backend()
    key = await trio.to_thread.run_sync(_prepare, config)
    async with AsyncExitStack() as stack:
        if chain is None and config.chain is not None:
            deferred = defer_chain(config.chain, key, chain_id=config.chain_id)
            chain = await stack.enter_async_context(deferred)
        if chain is not None:
            config = replace(config, chain_id=chain.chain_id, contract=chain.contract)
        party = Party.of(identity, key, config=config, tracer=tracer)
        store = await PaymentStore.open(config.data_dir / STORE_FILE)
        stack.push_async_callback(store.close)
        account = None if chain is None else Account(chain, tracer)
        ledger = Ledger(store, clock)
        ledger.totals.load(await store.channels())
        yield ChannelManager(
            ChannelContext(party, ledger, counterparty, clock, account)
        )


def _prepare(config: PaymentConfig) -> EthKey:
    try:
        config.data_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
    except OSError as exc:
        raise ConfigError(f"{config.data_dir}: {exc.strerror}") from exc
    return key_of(config.data_dir, Passphrase.find(config.passphrase_file))
