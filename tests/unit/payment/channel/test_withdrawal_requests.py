"""Withdrawal requests: the requester pays the gas, and the payer's work is limited."""

import pytest
import trio

from kit.payment.chain_parties import MemoryWorld
from kit.payment.parties import PAYEE, PAYER
from zerostate.errors import (
    InsufficientBalanceError,
    OverloadedError,
    PaymentError,
    RemoteError,
)
from zerostate.payment import wire
from zerostate.payment.channel.closure import GRACE_S
from zerostate.payment.channel.watcher import MAX_CONCURRENT_REQUESTS
from zerostate.payment.lifecycle import SignedWithdrawal
from zerostate.payment.wire import ChannelRequest, RequestKind
from zerostate.units import Minor


@pytest.fixture
def world(tmp_path):
    return MemoryWorld(tmp_path)


def sent(world, name: str) -> list[str]:
    """Return the names of the calls that a party has sent to the chain."""
    return [entry.call.name for entry in world.journals[name]]


async def send_request(pair, request: ChannelRequest) -> None:
    body = wire.encode_channel_request(request)
    await pair.payer.on_channel_request(PAYEE.peer_id, body)


def withdrawal_request(channel_id, to_payee: int) -> ChannelRequest:
    return ChannelRequest(channel_id, RequestKind.WITHDRAW, to_payee=Minor(to_payee))


async def pending(manager, channel_id):
    row = await manager._ledger.store.channel(channel_id)
    return row.life.pending


async def signed_for(pair, channel_id, total_payee: int) -> None:
    """Wait until both parties have signed a withdrawal with this payee total."""
    with trio.fail_after(20):
        for manager in (pair.payer, pair.payee):
            while True:
                proposal = await pending(manager, channel_id)
                if (
                    isinstance(proposal, SignedWithdrawal)
                    and proposal.payee_signature
                    and proposal.withdrawal.total_payee == total_payee
                ):
                    break
                await trio.sleep(0.01)


async def test_payee_requests_cost_payer_no_gas(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 250)
        before = sent(world, "payer")
        async with pair.watching():
            for total in range(1, 21):
                await send_request(pair, withdrawal_request(channel_id, 1))
                await signed_for(pair, channel_id, total)
            await pair.pay(channel_id, 10)
        assert sent(world, "payer") == before


async def test_payee_submits_its_own_withdrawal(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 300)
        before = sent(world, "payer")
        async with pair.watching():
            await pair.payee.withdraw(channel_id, to_payee=Minor(100))
            await pair.payee.withdraw(channel_id, to_payee=Minor(200))
            assert world.wallet("payee") == 300
            with trio.fail_after(20):
                while await pending(pair.payer, channel_id):  # noqa: ASYNC110  # no event to wait on
                    await trio.sleep(0.01)
        assert sent(world, "payer") == before
        assert sent(world, "payee").count("withdraw") == 2
        with pytest.raises(InsufficientBalanceError, match="only 0 is available"):
            await pair.payee.withdraw(channel_id, to_payee=Minor(1))


async def test_payee_accepts_payments_while_withdrawal_confirms(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 300)
        chain = pair.chains["payee"]
        confirm, paid = chain.confirm, []

        async def confirm_late(*args, **kwargs):
            with trio.fail_after(20):
                await pair.pay(channel_id, 10)
            paid.append(10)
            return await confirm(*args, **kwargs)

        async with pair.watching("payer"):
            await pair.eventually(lambda: pair.payer._watcher._is_running)
            chain.confirm = confirm_late
            await pair.payee.withdraw(channel_id, to_payee=Minor(300))
        assert paid


async def test_payee_submits_signed_withdrawal_after_restart(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 300)
        pair.chains["payee"].is_reachable = False
        async with pair.watching("payer"), trio.open_nursery() as nursery:

            async def withdraw() -> None:
                with pytest.raises(PaymentError):
                    await pair.payee.withdraw(channel_id, to_payee=Minor(300))

            nursery.start_soon(withdraw)
            await signed_for(pair, channel_id, 300)
            nursery.cancel_scope.cancel()
    async with world.started() as pair, pair.watching():
        await world.travel(GRACE_S)
        await pair.eventually(lambda: world.wallet("payee") == 300)
    assert "withdraw" not in sent(world, "payer")


async def test_payer_withdrawal_costs_payee_no_gas(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 300)
        pair.chains["payer"].is_reachable = False
        with pytest.raises(PaymentError):
            await pair.payer.withdraw(channel_id, to_payee=Minor(1))
        await signed_for(pair, channel_id, 1)
        async with pair.watching("payee"):
            await pair.idle("payee", 10 * GRACE_S)
            watcher = pair.payee._watcher
            ticks = watcher._ticks
            await pair.eventually(lambda: watcher._ticks > ticks + 5)
        assert sent(world, "payee") == []


async def test_payee_submits_payer_withdrawal_to_limit_exposure(world):
    async with world.started(max_exposure=Minor(500)) as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 250)
        await pair.pay(channel_id, 50)
        pair.payee._watcher._exposed.clear()
        pair.chains["payer"].is_reachable = False
        with pytest.raises(PaymentError):
            await pair.payer.withdraw(channel_id, to_payee=Minor(300))
        async with pair.watching("payee"):
            await pair.idle("payee", GRACE_S)
            await pair.eventually(lambda: world.wallet("payee") == 300)


async def test_channel_with_unsubmitted_withdrawal_is_closed_on_expiry(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000, Minor(0), 600)
        await pair.pay(channel_id, 250)
        async with pair.watching("payer"):
            await send_request(pair, withdrawal_request(channel_id, 100))
            await signed_for(pair, channel_id, 100)
            await pair.travel(600)
            await pair.until("payer", channel_id, "settled")
        assert "withdraw" not in sent(world, "payer")
        assert (world.wallet("payer"), world.wallet("payee")) == (-250, 250)


async def test_payer_withdrawal_includes_unsubmitted_payee_withdrawal(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 250)
        async with pair.watching("payer"):
            await send_request(pair, withdrawal_request(channel_id, 100))
            await signed_for(pair, channel_id, 100)
            await pair.payer.withdraw(channel_id, to_payer=Minor(50))
        assert sent(world, "payer").count("withdraw") == 1
        assert world.claimable("payee") == 100
        assert world.wallet("payer") == 50 - 1000


@pytest.mark.parametrize("amounts", [(1, 0), (1, 1), (0, 0)])
async def test_payee_can_request_only_its_own_share(world, amounts):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 250)
        async with pair.watching("payer"):
            await pair.eventually(lambda: pair.payer._watcher._is_running)
            with pytest.raises(PaymentError, match="its own"):
                await send_request(
                    pair,
                    ChannelRequest(
                        channel_id,
                        RequestKind.WITHDRAW,
                        *(Minor(amount) for amount in amounts),
                    ),
                )
        with pytest.raises(PaymentError):
            await pair.payee.withdraw(channel_id, to_payer=Minor(1), to_payee=Minor(1))


async def test_only_close_request_replaces_queued_request(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 250)
        watching = pair.payer._watcher
        watching._is_running = True  # simulate the pause between two ticks
        await send_request(pair, withdrawal_request(channel_id, 1))
        await send_request(pair, withdrawal_request(channel_id, 1))
        with pytest.raises(OverloadedError, match="another request"):
            await send_request(pair, withdrawal_request(channel_id, 2))
        await send_request(pair, ChannelRequest(channel_id, RequestKind.CLOSE))
        with pytest.raises(OverloadedError, match="another request"):
            await send_request(pair, withdrawal_request(channel_id, 1))
        assert list(watching._requests.values()) == [
            ChannelRequest(channel_id, RequestKind.CLOSE)
        ]


async def test_concurrent_requests_are_limited(world):
    async with world.started() as pair:
        channels = [
            await pair.open(1000 + index)
            for index in range(MAX_CONCURRENT_REQUESTS + 4)
        ]
        for channel_id in channels:
            await pair.pay(channel_id, 10)
        locks, watching = pair.payer._ledger.locks, pair.payer._watcher
        peak = 0
        async with pair.watching("payer"):
            await pair.eventually(lambda: watching._is_running)
            async with locks.hold(channels[0]):
                # Otherwise early requests may finish before the last one is sent.
                with pytest.MonkeyPatch.context() as patch:
                    patch.setattr(watching, "_start_queued_requests", lambda _: None)
                    for channel_id in channels:
                        await send_request(pair, withdrawal_request(channel_id, 1))
                with trio.fail_after(20):
                    while watching._requests or watching._executing != {channels[0]}:
                        peak = max(peak, len(watching._executing))
                        await trio.lowlevel.checkpoint()
                # A second request for the channel waits for the running one.
                await send_request(pair, withdrawal_request(channels[0], 2))
                ticks = watching._ticks
                await pair.eventually(lambda: watching._ticks > ticks + 3)
                assert list(watching._requests) == [channels[0]]
            await signed_for(pair, channels[0], 3)
        assert peak == MAX_CONCURRENT_REQUESTS


async def test_payee_withdrawal_fails_when_payer_is_not_watching(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 250)
        with pytest.raises(RemoteError):
            await pair.payee.withdraw(channel_id, to_payee=Minor(250))
        assert (await pair.view("payee", channel_id)).withdrawn_payee == 0
        assert PAYER.peer_id == (await pair.view("payee", channel_id)).peer_id
