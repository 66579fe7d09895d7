"""A peer becomes a counterparty only once its channel's deposit is confirmed."""

import pytest

from kit.payment.chain_parties import MemoryWorld
from kit.payment.parties import PAYEE, PAYER, open_pair
from zerostate.errors import NotConfirmedError
from zerostate.node.channels import Counterparties
from zerostate.units import Minor


@pytest.fixture
def world(tmp_path):
    return MemoryWorld(tmp_path)


async def agree_without_a_deposit(world, pair) -> None:
    world.blocks.is_mining = False
    with pytest.raises(NotConfirmedError):
        await pair.open(1000)


async def test_on_chain_channel_adds_counterparty_only_when_funded(world):
    async with world.started() as pair:
        notified = {"payer": [], "payee": []}
        pair.payer.opened, pair.payee.opened = (
            notified["payer"].append,
            notified["payee"].append,
        )
        await agree_without_a_deposit(world, pair)
        assert notified == {"payer": [], "payee": []}
        world.blocks.is_mining = True
        world.blocks.mine()
        await pair.open(1000)
        assert notified == {"payer": [PAYEE.peer_id], "payee": [PAYER.peer_id]}


async def test_load_skips_unfunded_on_chain_channel(world):
    async with world.started() as pair:
        await agree_without_a_deposit(world, pair)
    async with world.started() as pair:
        assert PAYER.peer_id not in await Counterparties.load(pair.payee)
        async with pair.watching("payee"):
            await pair.idle("payee", 3601)
            (view,) = await pair.payee.views()
            await pair.until("payee", view.channel_id, "settled")
        assert PAYER.peer_id not in await Counterparties.load(pair.payee)


async def test_load_includes_funded_channel_after_settlement(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        assert PAYER.peer_id in await Counterparties.load(pair.payee)
        async with pair.watching("payee"):
            await pair.payer.close(channel_id)
            await pair.until("payee", channel_id, "settled")
        assert PAYER.peer_id in await Counterparties.load(pair.payee)
        assert PAYEE.peer_id in await Counterparties.load(pair.payer)


async def test_off_chain_channel_adds_counterparty_on_agreement(tmp_path):
    async with open_pair(tmp_path) as pair:
        notified = []
        pair.payee.opened = notified.append
        await pair.payer.open_channel(PAYEE.peer_id, Minor(1000))
        assert notified == [PAYER.peer_id]
        assert PAYER.peer_id in await Counterparties.load(pair.payee)
