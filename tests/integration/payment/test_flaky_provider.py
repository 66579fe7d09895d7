"""Disputes through a rate-limited, flaky RPC provider with non-standard blocks."""

from contextlib import asynccontextmanager

import pytest
import trio

from kit.payment.chain_accounts import Accounts
from kit.payment.chain_parties import WINDOW_S
from kit.payment.chain_world import config
from kit.payment.provider import running_provider
from zerostate.payment import PaymentTracer
from zerostate.payment.chain import Claimed
from zerostate.payment.chain.account import open_chain
from zerostate.payment.chain.follower import find_event
from zerostate.payment.channel.closure import newest_state
from zerostate.payment.watchtower.app import open_tower
from zerostate.payment.watchtower.config import WatchtowerConfig
from zerostate.testing import SpanRecorder

BLOCKS_AWAY = 30
"""Blocks mined while the payee is offline; the provider needs six log queries for them."""

TIMEOUT_S = 60


@pytest.fixture
def provider(embedded):
    with running_provider(embedded.url) as provider:
        yield provider


@pytest.fixture
def tower_provider(embedded):
    """A separate provider: the tower's polling must not use up the payee's retries."""
    with running_provider(embedded.url) as provider:
        yield provider


@pytest.fixture
async def accounts(embedded, provider, tmp_path):
    """The payee reaches the chain through the provider."""
    accounts = Accounts(embedded, tmp_path, payee=provider.url)
    await accounts.prepare()
    return accounts


@asynccontextmanager
async def running_tower(accounts, folder, url):
    """Run a watchtower against the chain at `url`, and yield its submission URL."""
    backend = accounts.backend
    settings = WatchtowerConfig(
        data_dir=folder,
        chain={"url": url, "contract": backend.contract},
        listen="127.0.0.1:0",
        poll_s=0.05,
    )
    key = await trio.to_thread.run_sync(next, backend.keys)
    chain_config = config(url, folder, contract=backend.contract)
    async with open_chain(chain_config, key) as chain:
        tracer = PaymentTracer(SpanRecorder().provider)
        async with open_tower(settings, chain, tracer) as ready:
            yield ready.url


async def pay_700(pair):
    """Pay in two states, and return the channel and the first, now stale, state."""
    channel_id = await pair.open(1000)
    await pair.pay(channel_id, 100)
    old = newest_state(await pair.payer.get(channel_id), 0)
    await pair.pay(channel_id, 600)
    return channel_id, old


async def close_with(old, channel_id, pair, accounts):
    """Close as the payer with a stale state, then mine `BLOCKS_AWAY` blocks."""
    payer = pair.chains["payer"]
    await payer.confirm(await payer.start_close(channel_id, old))
    for _ in range(BLOCKS_AWAY):
        await trio.to_thread.run_sync(accounts.backend.rpc, "evm_mine")


async def nonce_becomes_2(pair, channel_id):
    with trio.fail_after(TIMEOUT_S):
        while (await pair.chains["payer"].channel(channel_id)).nonce != 2:  # noqa: ASYNC110  # the chain has no event
            await trio.sleep(0.05)


async def settled(accounts, pair, channel_id):
    """Skip the challenge window, and return the amount that the payee claims.

    Concurrent requests can interleave so that the provider rejects every attempt of one.
    If that fails the first claim, the settlement records 0 and the payee claims later,
    so the amount is read from the chain.
    """
    chain, payee = pair.chains["payer"], pair.chains["payee"].address
    await accounts.travel(WINDOW_S + 1)
    with trio.fail_after(TIMEOUT_S):
        while (await pair.view("payee", channel_id)).settlement is None:  # noqa: ASYNC110  # what others write has no event
            await trio.sleep(0.05)
        while await chain.claimable(payee):  # noqa: ASYNC110  # the chain has no event
            await trio.sleep(0.05)
    claim = await find_event(
        chain,
        lambda event: isinstance(event.fact, Claimed) and event.fact.owner == payee,
    )
    return claim.fact.amount


async def test_peer_challenges_stale_close_and_claims_full_amount(accounts, provider):
    async with accounts.started(request_timeout_s=TIMEOUT_S) as pair:
        channel_id, old = await pay_700(pair)
        await close_with(old, channel_id, pair, accounts)

    async with accounts.started() as pair, pair.watching("payee"):
        await nonce_becomes_2(pair, channel_id)
        assert await settled(accounts, pair, channel_id) == 700

    assert provider.rejected["eth_getLogs"]
    assert provider.rejected["eth_sendRawTransaction"]


async def test_watchtower_challenges_stale_close_for_offline_payee(
    accounts, tower_provider, tmp_path
):
    tower = running_tower(accounts, tmp_path / "tower", tower_provider.url)
    async with tower as url:
        async with accounts.started(
            watchtowers=(url,), request_timeout_s=TIMEOUT_S
        ) as pair:
            channel_id, old = await pay_700(pair)
            async with pair.watching("payee"):
                await pair.eventually(lambda: pair.payee.handed_in[0].submitted)
            await close_with(old, channel_id, pair, accounts)
            await nonce_becomes_2(pair, channel_id)

    async with accounts.started() as pair, pair.watching("payee"):
        assert await settled(accounts, pair, channel_id) == 700
