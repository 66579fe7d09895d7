"""Stuck transactions and reorgs, which need anvil rather than the development chain."""

import pytest
import trio

from kit.payment.chain_accounts import Accounts
from kit.payment.chain_backends import running_backend
from kit.payment.chain_parties import WINDOW_S
from kit.payment.chain_world import config
from zerostate.errors import ReorganisedError
from zerostate.evidence.ethereum import EthAddress
from zerostate.payment.chain import ChannelStatus
from zerostate.payment.chain.account import open_chain
from zerostate.payment.contract import CosignedState
from zerostate.units import Minor

RECEIVER = EthAddress("0x" + "44" * 20)
TIMEOUT_S = 30


@pytest.fixture
def anvil(tmp_path):
    """A dedicated anvil instance, so reorgs do not affect other tests."""
    with running_backend("anvil", tmp_path) as backend:
        yield backend


@pytest.fixture
async def accounts(anvil, tmp_path):
    accounts = Accounts(anvil, tmp_path)
    await accounts.prepare()
    return accounts


async def rpc(anvil, *args):
    return await trio.to_thread.run_sync(anvil.rpc, *args)


async def drop(anvil, blocks):
    """Replace the latest `blocks` with empty ones, evicting their transactions."""
    await rpc(anvil, "anvil_reorg", blocks, [])


async def until(fetch, predicate):
    """Poll `fetch` until its result satisfies `predicate`, and return that result."""
    with trio.fail_after(TIMEOUT_S):
        while not predicate(now := await fetch()):  # noqa: ASYNC110  # a chain has no event
            await trio.sleep(0.02)
    return now


def on_chain(pair, channel_id):
    async def fetch():
        return await pair.chains["payer"].channel(channel_id)

    return fetch


async def pending_transaction(anvil):
    """Return the only pending transaction."""
    pool = await rpc(anvil, "txpool_content")
    (of_sender,) = pool["pending"].values()
    (tx,) = of_sender.values()
    return tx


async def test_stuck_transaction_is_replaced_with_higher_fee(anvil, tmp_path):
    key = await trio.to_thread.run_sync(next, anvil.keys)
    settings = config(anvil.url, tmp_path / "sender", stuck_after_s=0.3)
    async with open_chain(settings, key) as chain:
        await rpc(anvil, "evm_setAutomine", False)
        first = await chain.transfer(RECEIVER, Minor(7))
        offered = int((await pending_transaction(anvil))["maxFeePerGas"], 16)
        confirmed = []

        async def confirm():
            confirmed.append(await chain.confirm(first))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(confirm)
            second = await until(
                lambda: pending_transaction(anvil), lambda tx: tx["hash"] != first
            )
            await rpc(anvil, "evm_mine")
        (receipt,) = confirmed
        assert receipt.tx_hash != first
        assert int(second["maxFeePerGas"], 16) >= offered * 5 // 4
        assert await chain.balance(RECEIVER) == 7


async def test_dropped_transfer_is_reported_and_resent(anvil, tmp_path):
    key = await trio.to_thread.run_sync(next, anvil.keys)
    async with open_chain(config(anvil.url, tmp_path / "sender"), key) as chain:
        first = await chain.transfer(RECEIVER, Minor(7))
        await chain.confirm(first)
        await drop(anvil, 1)
        assert await chain.balance(RECEIVER) == 0
        with pytest.raises(ReorganisedError):
            await chain.confirm(first)
        assert (await chain.confirm(first)).succeeded
        await drop(anvil, 1)
        assert await chain.vanished() == (first,)
        assert (await chain.confirm(first)).succeeded
        assert await chain.vanished() == ()
        assert await chain.balance(RECEIVER) == 7


async def test_dropped_challenge_is_resent_after_each_reorg(accounts):
    async with accounts.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 250)
        payer, fetch = pair.chains["payer"], on_chain(pair, channel_id)
        await payer.confirm(await payer.start_close(channel_id, CosignedState.known(0)))
        for blocks in (1, 2):
            async with pair.watching("payee"):
                await until(fetch, lambda channel: channel.nonce == 1)
            await drop(accounts.backend, blocks)
            dropped = await fetch()
            assert (dropped.status, dropped.nonce) == (ChannelStatus.CLOSING, 0)
        async with pair.watching("payee"):
            await until(fetch, lambda channel: channel.nonce == 1)
            await accounts.travel(WINDOW_S + 1)
            await pair.until("payee", channel_id, "settled")
        settlement = (await pair.view("payee", channel_id)).settlement
        assert (settlement.net, settlement.claimed) == (250, 250)


async def test_dropped_deposit_is_resent_and_channel_stays_usable(accounts):
    async with accounts.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 250)
        fetch = on_chain(pair, channel_id)
        await drop(accounts.backend, 1)
        assert (await fetch()).status is ChannelStatus.UNKNOWN
        async with pair.watching():
            await until(fetch, lambda channel: channel.deposit_payer == 1000)
            await pair.pay(channel_id, 10)
            settlement = await pair.payer.close(channel_id)
            await pair.until("payee", channel_id, "settled")
        assert (settlement.net, settlement.claimed) == (260, 740)
        theirs = (await pair.view("payee", channel_id)).settlement
        assert (theirs.net, theirs.claimed) == (260, 260)


async def test_dropped_settlement_is_resent_without_live_channels(accounts):
    async with accounts.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 250)
        fetch = on_chain(pair, channel_id)
        async with pair.watching():
            await pair.payer.close(channel_id)
            await pair.until("payee", channel_id, "settled")
        # Drop the settlement and both claims.
        await drop(accounts.backend, 3)
        assert (await fetch()).status is ChannelStatus.OPEN
        contract = accounts.backend.contract
        assert await pair.chains["payer"].balance(contract) == 1000
        async with pair.watching():
            await until(fetch, lambda channel: channel.status is ChannelStatus.SETTLED)

            async def locked():
                return await pair.chains["payer"].balance(contract)

            assert await until(locked, lambda wei: wei == 0) == 0
