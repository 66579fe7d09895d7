"""Ordering guarantees: persist before sending, and confirm before relying on the chain."""

from contextlib import contextmanager

import pytest
import trio

from kit.payment.chain_parties import MemoryWorld
from kit.payment.parties import PAYER
from zerostate.errors import ChainUnreachableError, ChannelNotFundedError
from zerostate.payment import wire
from zerostate.payment.lifecycle import SignedFinal, SignedWithdrawal
from zerostate.units import Minor


@pytest.fixture
def world(tmp_path):
    return MemoryWorld(tmp_path)


@pytest.fixture
def deep_world(tmp_path):
    return MemoryWorld(tmp_path, confirmations=3)


@contextmanager
def unconfirmed(chain, operation):
    """Mine the transaction, but fail the call before it is confirmed."""

    def after(name: str) -> None:
        if name == operation:
            raise ChainUnreachableError("the node does not respond")

    chain.after = after
    with pytest.raises(ChainUnreachableError):
        yield
    chain.after = lambda _name: None


async def pending_when_sent(pair, channel_id, message_type):
    """Capture the payer's stored lifecycle whenever `message_type` is sent."""
    snapshots = []

    async def before() -> None:
        if pair.there.sent[-1][0] == message_type:
            row = await pair.payer._ledger.store.channel(channel_id)
            snapshots.append(row.life)

    pair.there.before = before
    return snapshots


async def test_final_state_is_persisted_before_sending(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 250)
        snapshots = await pending_when_sent(pair, channel_id, wire.CHANNEL_CLOSE)
        await pair.payer.close(channel_id)
        (life,) = snapshots
        assert life.phase == "closing"
        assert isinstance(life.pending, SignedFinal)
        assert life.pending.payer_signature


async def test_withdrawal_is_persisted_before_sending(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 250)
        snapshots = await pending_when_sent(pair, channel_id, wire.CHANNEL_WITHDRAW)
        await pair.payer.withdraw(channel_id, to_payee=Minor(250))
        (life,) = snapshots
        assert isinstance(life.pending, SignedWithdrawal)
        assert life.pending.payer_signature


async def test_channel_is_frozen_before_close_is_sent(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        snapshots = []

        def before(name: str) -> None:
            if name == "start_close":
                connection = pair.payer._ledger.store._connection
                snapshots.extend(connection.execute("SELECT phase FROM lifecycle"))

        pair.chains["payer"].before = before
        await pair.payer.close(channel_id, force=True)
        assert snapshots == [("disputed",)]


async def test_deposit_counts_only_after_confirmation(deep_world):
    async with deep_world.started() as pair:
        with unconfirmed(pair.chains["payer"], "open"):
            await pair.open(1000)
        (view,) = await pair.payee.views()
        body = wire.encode_channel_funded(view.channel_id)
        with pytest.raises(ChannelNotFundedError, match="not confirmed"):
            await pair.payee.on_channel_funded(PAYER.peer_id, body)
        deep_world.blocks.mine()
        deep_world.blocks.mine()
        await pair.payee.on_channel_funded(PAYER.peer_id, body)
        assert (await pair.view("payee", view.channel_id)).phase == "open"


async def test_counterparty_settlement_counts_only_after_confirmation(deep_world):
    async with deep_world.started() as pair:
        channel_id = await pair.open(1000)
        with unconfirmed(pair.chains["payer"], "close"):
            await pair.payer.close(channel_id)
        with trio.move_on_after(0.2) as scope:
            await pair.payee.settle(channel_id)
        assert scope.cancelled_caught
        assert (await pair.view("payee", channel_id)).settlement is None
        deep_world.blocks.mine()
        deep_world.blocks.mine()
        assert (await pair.payee.settle(channel_id)).cooperative


async def test_withdrawal_stays_pending_until_confirmed(deep_world):
    async with deep_world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 250)
        with unconfirmed(pair.chains["payer"], "withdraw"):
            await pair.payer.withdraw(channel_id, to_payee=Minor(250))
        for manager in (pair.payer, pair.payee):
            await manager._operations.withdrawer.record_confirmed(channel_id)
            row = await manager._ledger.store.channel(channel_id)
            assert isinstance(row.life.pending, SignedWithdrawal)
        deep_world.blocks.mine()
        deep_world.blocks.mine()
        for manager in (pair.payer, pair.payee):
            await manager._operations.withdrawer.record_confirmed(channel_id)
            row = await manager._ledger.store.channel(channel_id)
            assert row.life.pending is None
