"""A peer's totals, and the check that it can pay for a task."""

import pytest

from kit.payment.chain_parties import FUNDS, WINDOW_S, MemoryWorld
from kit.payment.parties import PAYEE, PAYER
from zerostate.errors import (
    ChainUnreachableError,
    InsufficientBalanceError,
    InsufficientGasError,
    RemoteError,
)
from zerostate.payment.channel.totals import Amounts
from zerostate.payment.contract import CosignedState
from zerostate.units import Minor


@pytest.fixture
def world(tmp_path):
    return MemoryWorld(tmp_path)


def totals(pair):
    return (
        pair.payer.totals.by_peer()[PAYEE.peer_id],
        pair.payee.totals.by_peer()[PAYER.peer_id],
    )


async def test_totals_count_each_channel_once_and_survive_a_restart(world):
    expected = (
        Amounts(paid=370, locked=400, redeemable=330),
        Amounts(earned=370, redeemable=70),
    )
    async with world.started() as pair, pair.watching():
        first = await pair.open(1000)
        await pair.pay(first, 300)
        await pair.payer.close(first)
        await pair.until("payee", first, "settled")
        second = await pair.open(500)
        await pair.pay(second, 70)
        await pair.payer.withdraw(second, to_payer=Minor(100))
        assert totals(pair) == expected
    async with world.started() as pair:
        assert totals(pair) == expected


async def test_withdrawn_earnings_are_no_longer_redeemable(world):
    async with world.started() as pair, pair.watching():
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 300)
        await pair.payee.withdraw(channel_id, to_payee=Minor(200))
        assert totals(pair)[1] == Amounts(earned=300, redeemable=100)


async def test_totals_follow_a_settlement_with_an_older_state(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 300)
        await pair.chains["payer"].start_close(channel_id, CosignedState.known(0))
        await pair.travel(WINDOW_S + 1)
        await pair.payee.settle(channel_id)
        assert pair.payee.totals.by_peer() == {}


async def require(pair, needed, deposit=1000):
    await pair.payer.require_means(PAYEE.peer_id, Minor(deposit), needed=Minor(needed))


async def test_channel_needs_no_chain_until_it_is_used_up(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 400)
        pair.chains["payer"].is_reachable = False
        await require(pair, 5000)
        await pair.pay(channel_id, 400)
        await require(pair, 200)
        with pytest.raises(ChainUnreachableError, match="no open channel covers"):
            await require(pair, 5000)


async def test_open_channel_does_not_admit_a_task_beyond_the_account(world):
    async with world.started() as pair:
        await pair.pay(await pair.open(1000), 10)
        await pair.payer.funds.read()
        with pytest.raises(InsufficientBalanceError, match="the task may cost"):
            await require(pair, FUNDS)


async def test_unfinished_opening_needs_the_chain(world):
    async with world.started() as pair:
        pair.chains["payer"].is_reachable = False
        with pytest.raises(ChainUnreachableError):
            await pair.open(1000)
        with pytest.raises(ChainUnreachableError):
            await require(pair, 10)


async def test_error_names_what_the_account_lacks(world):
    async with world.started() as pair:
        with pytest.raises(InsufficientBalanceError, match="smaller channel_deposit"):
            await require(pair, 10, deposit=FUNDS + 1)
        with pytest.raises(InsufficientBalanceError, match=r"smaller price\.max_total"):
            await require(pair, FUNDS + 1)
        pair.chains["payer"].quoted_gas_price_wei = FUNDS // 500_000
        with pytest.raises(InsufficientGasError, match="for gas"):
            await require(pair, 10)


async def test_payee_trusts_a_new_deposit_for_part_of_the_window_during_an_outage(
    world,
):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        pair.chains["payee"].is_reachable = False
        await pair.pay(channel_id, 10)
        pair.clock.advance(WINDOW_S // 4)
        with pytest.raises(RemoteError) as raised:
            await pair.pay(channel_id, 10)
    assert raised.value.remote_code == ChainUnreachableError.code
