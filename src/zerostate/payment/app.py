"""Puts the parts of the payment layer together."""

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
from zerostate.payment.channel.context import Parts, Party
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
    """Open this peer's channels, and close their store when the block ends.

    Creates the data directory, the key and the store if they do not exist.

    Args:
        config: The data directory and the terms.
        identity: This peer's identity.
        tracer: Opens the spans.
        clock: This peer's clock.
        counterparty: Sends requests to other peers.
        chain: The chain, with the account of this peer's payment key. By default, the
            chain of ``config.chain``, if there is one, is connected when it is first
            needed.

    Raises:
        ConfigError: The directory or the key cannot be used (`key_of`), or a newer
            version wrote the store.
        StoreLockedError: Another process has the store open.
        StoreError: The store cannot be opened.
        InternalError: The signing library does not work correctly.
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
        yield ChannelManager(Parts(party, ledger, counterparty, clock, account))


def _prepare(config: PaymentConfig) -> EthKey:
    try:
        config.data_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
    except OSError as exc:
        raise ConfigError(f"{config.data_dir}: {exc.strerror}") from exc
    return key_of(config.data_dir, Passphrase.find(config.passphrase_file))
