"""`Chain` conformance tests for transactions that a reorg drops and evicts."""

import pytest
import trio

from kit.payment.chain_backends import running_backend
from kit.payment.chain_world import open_world
from zerostate.payment.chain import ChannelStatus
from zerostate.payment.contract import CosignedState


@pytest.fixture
async def world(tmp_path):
    """Two parties on a dedicated anvil instance, so reorgs do not affect other tests."""
    with running_backend("anvil", tmp_path) as backend:
        async with open_world(backend, tmp_path) as opened:
            yield opened


@pytest.fixture
def drop(world):
    """Return a function that replaces the latest blocks with empty ones."""

    async def drop(blocks):
        await trio.to_thread.run_sync(world.backend.rpc, "anvil_reorg", blocks, [])

    return drop


async def closing(world):
    """Open a channel and start closing it; return its id and the transaction hash."""
    terms = await world.open(payees=0)
    chain = world.payer.chain
    tx_hash = await chain.start_close(terms.channel_id, CosignedState.known(0))
    await chain.confirm(tx_hash)
    return terms.channel_id, tx_hash


async def status(world, channel_id):
    return (await world.payee.chain.channel(channel_id, depth=1)).status


async def test_repeated_call_after_reorg_returns_same_transaction(world, drop):
    channel_id, tx_hash = await closing(world)
    chain = world.payer.chain
    await drop(1)
    assert await status(world, channel_id) is ChannelStatus.OPEN

    again = await chain.start_close(channel_id, CosignedState.known(0))

    assert again == tx_hash
    assert (await chain.confirm(again)).succeeded
    assert await chain.vanished() == (tx_hash,)
    assert await chain.vanished() == ()
    assert await status(world, channel_id) is ChannelStatus.CLOSING


async def test_vanished_reports_each_drop_of_unwaited_transaction(world, drop):
    channel_id, tx_hash = await closing(world)
    chain = world.payer.chain
    for _ in range(2):
        await drop(1)
        assert await status(world, channel_id) is ChannelStatus.OPEN
        assert await chain.vanished() == (tx_hash,)
        assert await status(world, channel_id) is ChannelStatus.CLOSING
        assert await chain.vanished() == ()


async def test_repeated_call_resends_all_dropped_transactions(world, drop):
    channel_id, tx_hash = await closing(world)
    chain = world.payer.chain
    await drop(2)
    assert await status(world, channel_id) is ChannelStatus.UNKNOWN

    again = await chain.start_close(channel_id, CosignedState.known(0))

    assert again == tx_hash
    assert (await chain.confirm(again)).succeeded
    assert await status(world, channel_id) is ChannelStatus.CLOSING
    assert len(await chain.vanished()) == 2
