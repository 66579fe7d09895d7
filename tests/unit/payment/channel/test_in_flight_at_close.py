"""A payment in flight when its channel closes is made exactly once."""

from dataclasses import dataclass

import pytest
import trio

from kit.payment.chain_parties import WINDOW_S, ChainPair, MemoryWorld
from kit.payment.parties import PAYEE, sealed_receipt
from zerostate.errors import ChannelFrozenError, PeerUnreachableError
from zerostate.evidence.receipt import receipt_sha256
from zerostate.ids import ChannelId, TaskId, new_task_id
from zerostate.payment import ExpectedPayment, Payment
from zerostate.payment.contract import CosignedState
from zerostate.units import Minor

PRICE = Minor(250)


@dataclass
class Debt:
    """A task payment that can be retried."""

    pair: ChainPair
    task_id: TaskId
    receipt: bytes

    @classmethod
    def of(cls, pair: ChainPair) -> "Debt":
        task_id = new_task_id()
        receipt = sealed_receipt(task_id, PRICE)
        pair.issued[task_id] = ExpectedPayment(receipt_sha256(receipt), PRICE)
        return cls(pair, task_id, receipt)

    async def pay(self) -> Payment:
        payer = self.pair.payer
        channel_id = await payer.open_channel(PAYEE.peer_id, Minor(1000), needed=PRICE)
        return await payer.pay(
            channel_id, PRICE, task_id=self.task_id, receipt=self.receipt
        )


@pytest.fixture
def world(tmp_path):
    return MemoryWorld(tmp_path)


async def settle_after_window(pair: ChainPair, channel_id: ChannelId) -> int:
    """Settle after the challenge window, and return the net amount paid."""
    await pair.travel(WINDOW_S + 1)
    settlement = await pair.payer.settle(channel_id)
    await pair.payee.settle(channel_id)
    return settlement.net


async def test_undelivered_payment_is_retried_on_another_channel(world):
    async with world.started() as pair:
        channel_id, debt = await pair.open(1000), Debt.of(pair)
        pair.disconnect()
        with pytest.raises(PeerUnreachableError):
            await debt.pay()
        assert await pair.payer.close(channel_id, force=True) is None
        pair.reconnect()
        with pytest.raises(ChannelFrozenError, match="closing with"):
            await debt.pay()
        assert await settle_after_window(pair, channel_id) == 0
        payment = await debt.pay()
        assert payment.channel_id != channel_id
        assert await debt.pay() == payment
        await pair.payer.close(payment.channel_id)
        assert (world.wallet("payer"), world.wallet("payee")) == (-PRICE, PRICE)


async def test_countersigned_payment_counts_despite_lost_response(world):
    async with world.started() as pair:
        channel_id, debt = await pair.open(1000), Debt.of(pair)
        pair.disconnect(replies=True)
        with pytest.raises(PeerUnreachableError):
            await debt.pay()
        assert await pair.payer.close(channel_id, force=True) is None
        await pair.payee.dispute(channel_id)
        assert await settle_after_window(pair, channel_id) == PRICE
        pair.reconnect()
        payment = await debt.pay()
        assert (payment.channel_id, payment.nonce) == (channel_id, 1)
        assert world.wallet("payee") == PRICE


@pytest.mark.parametrize("closer", ["payer", "payee"])
async def test_payer_syncs_and_challenges_with_state_from_lost_response(world, closer):
    async with world.started() as pair:
        channel_id, debt = await pair.open(1000), Debt.of(pair)
        pair.disconnect(replies=True)
        with pytest.raises(PeerUnreachableError):
            await debt.pay()
        pair.reconnect()
        # Bypass the manager, as a peer restored from an old disk would.
        await pair.chains[closer].start_close(channel_id, CosignedState.known(0))
        async with pair.watching("payer"):
            await pair.eventually(lambda: world.on_chain(channel_id).nonce == 1)
        assert await settle_after_window(pair, channel_id) == PRICE


async def test_signed_but_unsettled_payment_is_retried_on_another_channel(world):
    async with world.started() as pair:
        channel_id, debt = await pair.open(1000), Debt.of(pair)
        pair.disconnect(replies=True)
        with pytest.raises(PeerUnreachableError):
            await debt.pay()
        await pair.chains["payee"].start_close(channel_id, CosignedState.known(0))
        # Neither party challenges within the window.
        assert await settle_after_window(pair, channel_id) == 0
        pair.reconnect()
    async with world.started() as pair:
        pair.issued[debt.task_id] = ExpectedPayment(receipt_sha256(debt.receipt), PRICE)
        debt.pair = pair
        payment = await debt.pay()
        assert payment.channel_id != channel_id
        with trio.fail_after(20):
            await pair.payer.close(payment.channel_id)
        assert (world.wallet("payer"), world.wallet("payee")) == (-PRICE, PRICE)
