"""Recovery of settlements dropped by a reorg, even without live channels."""

import pytest

from kit.payment.chain_parties import MemoryWorld
from zerostate.payment.chain import ChannelStatus
from zerostate.payment.chain.confirmation import WATCHED_BLOCKS
from zerostate.payment.channel.watcher import RECHECK_TICKS


@pytest.fixture
def world(tmp_path):
    return MemoryWorld(tmp_path)


async def settle(pair):
    channel_id = await pair.open(1000)
    await pair.pay(channel_id, 250)
    async with pair.watching("payee"):
        await pair.payer.close(channel_id)
        await pair.until("payee", channel_id, "settled")
    return channel_id


def count(chain):
    """Record the names of the calls to `chain` from now on."""
    calls = []
    chain.before = calls.append
    return calls


async def wait_ticks(pair, name, number):
    """Wait until a party's watcher has run `number` more ticks."""
    watching = getattr(pair, name)._watcher
    target = watching._ticks + number
    await pair.eventually(lambda: watching._ticks >= target)


async def test_dropped_settlement_is_resent(world):
    async with world.started() as pair:
        channel_id = await settle(pair)
        world.blocks.reorganise(3, forget=True)
        assert world.on_chain(channel_id).status is ChannelStatus.OPEN
        async with pair.watching():
            await pair.eventually(
                lambda: world.on_chain(channel_id).status is ChannelStatus.SETTLED
            )
            await pair.eventually(lambda: world.wallet("payer") == -250)
            await pair.eventually(lambda: not world.claimable("payee"))
        assert world.wallet("payee") == 250


async def test_settlement_dropped_while_offline_is_resent_at_startup(world):
    async with world.started() as pair:
        channel_id = await settle(pair)
    world.blocks.reorganise(3, forget=True)
    async with world.started() as pair, pair.watching("payer"):
        await pair.eventually(
            lambda: world.on_chain(channel_id).status is ChannelStatus.SETTLED
        )


@pytest.mark.parametrize("has_empty_settlement", [False, True])
async def test_claim_is_retried_when_resent_before_settlement(
    world, has_empty_settlement, monkeypatch
):
    # The check for failed claims must be over before the settlement is resent.
    monkeypatch.setattr("zerostate.payment.channel.watcher.CLAIM_TICKS", 2)
    async with world.started() as pair:
        if has_empty_settlement:
            unused_id = await pair.open(1000)
            await pair.payer.close(unused_id)
            async with pair.watching("payee"):
                await pair.until("payee", unused_id, "settled")
        channel_id = await settle(pair)
        world.blocks.reorganise(3, forget=True)
        # The settlement is still missing, so the payee's resent claim pays nothing.
        async with pair.watching("payee"):
            await wait_ticks(pair, "payee", 2 * RECHECK_TICKS)
        assert world.on_chain(channel_id).status is ChannelStatus.OPEN
        async with pair.watching():
            await pair.eventually(
                lambda: world.on_chain(channel_id).status is ChannelStatus.SETTLED
            )
            await pair.eventually(lambda: not world.claimable("payee"))
        assert world.wallet("payee") == 250


async def test_peer_without_channels_makes_no_chain_calls(world):
    async with world.started() as pair:
        calls = count(pair.chains["payee"])
        async with pair.watching("payee"):
            await wait_ticks(pair, "payee", 2 * RECHECK_TICKS)
        assert not calls


async def test_rechecking_stops_once_settlement_is_final(world):
    async with world.started() as pair:
        await settle(pair)
        calls = count(pair.chains["payer"])
        async with pair.watching("payer"):
            await pair.eventually(lambda: calls.count("vanished") >= 2)
            for _ in range(WATCHED_BLOCKS):
                world.blocks.mine()
            await wait_ticks(pair, "payer", 2 * RECHECK_TICKS)
            seen = len(calls)
            await wait_ticks(pair, "payer", 2 * RECHECK_TICKS)
        assert len(calls) == seen


async def test_recheck_is_retried_after_chain_outage(world):
    async with world.started() as pair:
        channel_id = await settle(pair)
        world.blocks.reorganise(3, forget=True)
        pair.chains["payer"].is_reachable = False
        async with pair.watching("payer"):
            await pair.eventually(lambda: pair.payer.failures["chain_unreachable"] >= 1)
            pair.chains["payer"].is_reachable = True
            await pair.eventually(
                lambda: world.on_chain(channel_id).status is ChannelStatus.SETTLED
            )
