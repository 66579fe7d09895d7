"""Channel lifecycle on an in-memory chain, with cooperative and unilateral closes."""

import pytest
import trio

from kit.payment.chain_parties import WINDOW_S, MemoryWorld
from kit.payment.parties import PAYEE, PAYER
from zerostate.errors import (
    ChainUnreachableError,
    ChannelFrozenError,
    ChannelNotFundedError,
    InsufficientBalanceError,
    NotConfirmedError,
    PaymentError,
)
from zerostate.payment import wire
from zerostate.payment.chain import ChannelStatus
from zerostate.payment.channel.watcher import CLOCK_TICKS
from zerostate.payment.contract import CosignedState
from zerostate.units import Minor

MONTH_S = 31 * 86_400


@pytest.fixture
def world(tmp_path):
    return MemoryWorld(tmp_path)


async def test_open_channel_funds_it_on_chain(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        for name in ("payer", "payee"):
            view = await pair.view(name, channel_id)
            assert (view.phase, view.funded, view.deposit) == ("open", True, 1000)
        on_chain = await pair.chains["payer"].channel(channel_id)
        assert (on_chain.status, on_chain.deposit_payer) == (ChannelStatus.OPEN, 1000)
        assert on_chain.window_s == WINDOW_S


async def test_cooperative_close_pays_both_parties_exactly(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 250)
        await pair.pay(channel_id, 100)
        async with pair.watching("payee"):
            settlement = await pair.payer.close(channel_id)
            await pair.until("payee", channel_id, "settled")
        assert settlement.cooperative
        assert (settlement.net, settlement.claimed) == (350, 650)
        assert (world.wallet("payer"), world.wallet("payee")) == (-350, 350)
        theirs = (await pair.view("payee", channel_id)).settlement
        assert theirs.tx_hash == settlement.tx_hash
        assert (theirs.cooperative, theirs.claimed) == (True, 350)
        assert await pair.payer.close(channel_id) == settlement


async def test_close_falls_back_to_unilateral_when_payee_is_offline(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 250)
        pair.disconnect()
        assert await pair.payer.close(channel_id) is None
        with pytest.raises(PaymentError, match="can be challenged"):
            await pair.payer.settle(channel_id)
        await pair.travel(WINDOW_S + 1)
        settlement = await pair.payer.settle(channel_id)
        assert not settlement.cooperative
        assert world.wallet("payer") == -250
        assert (await pair.view("payer", channel_id)).phase == "settled"


async def test_closing_channel_rejects_payments(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        pair.disconnect()
        await pair.payer.close(channel_id)
        pair.reconnect()
        with pytest.raises(ChannelFrozenError):
            await pair.pay(channel_id, 10)
        assert await pair.payee.dispute(channel_id) is None
        assert (await pair.view("payee", channel_id)).phase == "disputed"


async def test_stale_close_is_challenged_with_latest_state(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 250)
        # The payer cheats by closing with the state from before the payment.
        await pair.chains["payer"].start_close(channel_id, CosignedState.known(0))
        async with pair.watching("payee"):
            await pair.until("payee", channel_id, "disputed")
            await pair.eventually(lambda: world.on_chain(channel_id).nonce == 1)
            await pair.travel(WINDOW_S + 1)
            await pair.until("payee", channel_id, "settled")
        assert world.wallet("payee") == 250
        dispute = pair.spans.named("payment.dispute")
        assert dispute.attributes["payment.nonce"] == 1
        assert dispute.parent is None


async def test_payee_close_requests_final_state_from_payer(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 250)
        async with pair.watching():
            settlement = await pair.payee.close(channel_id)
            await pair.until("payer", channel_id, "settled")
        assert settlement.cooperative
        assert (world.wallet("payer"), world.wallet("payee")) == (-250, 250)


async def test_channel_stays_usable_after_withdrawal(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 300)
        async with pair.watching("payee"):
            await pair.payer.withdraw(
                channel_id, to_payer=Minor(100), to_payee=Minor(300)
            )
            await pair.eventually(lambda: not world.claimable("payee"))
            with pytest.raises(InsufficientBalanceError):
                await pair.pay(channel_id, 601)
            await pair.pay(channel_id, 600)
            await pair.payer.close(channel_id)
            await pair.until("payee", channel_id, "settled")
        assert (world.wallet("payer"), world.wallet("payee")) == (-900, 900)


async def test_payee_withdraws_earnings(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 300)
        async with pair.watching():
            await pair.payee.withdraw(channel_id, to_payee=Minor(300))
            assert world.wallet("payee") == 300
            await pair.pay(channel_id, 10)


async def test_expired_channel_rejects_payments_and_is_closed(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000, Minor(0), 600)
        await pair.pay(channel_id, 250)
        await pair.travel(600)
        with pytest.raises(ChannelFrozenError, match="expired"):
            await pair.pay(channel_id, 10)
        assert await pair.open(1000) != channel_id
        async with pair.watching():
            await pair.until("payer", channel_id, "settled")
            await pair.until("payee", channel_id, "settled")
        assert world.wallet("payee") == 250


async def test_local_clock_that_is_ahead_expires_no_channel(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000, Minor(0), 600)
        await pair.pay(channel_id, 250)
        async with pair.watching():
            await pair.idle("payer", 0)
            await pair.idle("payee", 0)
            pair.clock.jump(MONTH_S)
            for watcher in (pair.payer._watcher, pair.payee._watcher):
                last = watcher._ticks + CLOCK_TICKS + 1
                await pair.eventually(lambda w=watcher, last=last: w._ticks > last)
            await pair.pay(channel_id, 10)
        assert world.on_chain(channel_id).status is ChannelStatus.OPEN


async def test_channel_expires_by_the_chain_if_the_local_clock_is_behind(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000, Minor(0), 600)
        await pair.pay(channel_id, 250)
        async with pair.watching():
            await pair.idle("payer", 0)
            world.blocks.pass_time(600)
            await pair.until("payee", channel_id, "settled")


async def test_lifetime_does_not_start_at_the_old_head_of_an_idle_chain(world):
    async with world.started() as pair:
        await pair.open(1000)
        pair.clock.advance(24 * MONTH_S)
        async with pair.watching():
            await pair.idle("payer", 0)
            await pair.idle("payee", 0)
        channel_id = await pair.open(5000, Minor(0), 600)
        view = await pair.view("payee", channel_id)
        assert view.expires_unix_s == pair.clock.wall_ns() // 10**9 + 600


async def test_payer_restarted_on_an_idle_chain_replaces_an_expired_channel(world):
    async with world.started() as pair:
        expired_id = await pair.open(1000, Minor(0), 600)
    async with world.started() as pair:
        async with pair.watching("payee"):
            await pair.idle("payee", 3600)
        async with pair.watching("payer"):
            await pair.idle("payer", 0)

        channel_id = await pair.open(1000, Minor(0), 600)
        await pair.pay(channel_id, 250)

        assert channel_id != expired_id


async def test_payee_rejects_funding_notice_until_deposit_is_mined(world):
    async with world.started() as pair:
        blocks = world.blocks
        blocks.is_mining = False
        with pytest.raises(NotConfirmedError):
            await pair.open(1000)
        (view,) = await pair.payee.views()
        assert (view.phase, view.funded) == ("opening", False)
        with pytest.raises(ChannelNotFundedError):
            await pair.payee.on_channel_funded(
                pair.there.author, wire.encode_channel_funded(view.channel_id)
            )
        blocks.is_mining = True
        blocks.mine()
        assert await pair.open(1000) == view.channel_id
        await pair.pay(view.channel_id, 10)
        assert PAYEE.peer_id == (await pair.view("payer", view.channel_id)).peer_id


async def test_payee_abandons_unfunded_proposal(world):
    async with world.started() as pair:
        world.blocks.is_mining = False
        with pytest.raises(NotConfirmedError):
            await pair.open(1000)
        (view,) = await pair.payee.views()
        async with pair.watching("payee"):
            await pair.idle("payee", 3601)
            await pair.until("payee", view.channel_id, "settled")
        with pytest.raises(ChannelNotFundedError, match="cannot close"):
            await pair.payer.close(view.channel_id)


async def abandon_opening(pair):
    """Agree on a channel whose deposit the payee then gives up on; return its id."""
    pair.chains["payer"].is_reachable = False
    with pytest.raises(ChainUnreachableError):
        await pair.open(1000)
    (view,) = await pair.payee.views()
    async with pair.watching("payee"):
        await pair.idle("payee", 3601)
        await pair.until("payee", view.channel_id, "settled")
    pair.chains["payer"].is_reachable = True
    return view.channel_id


@pytest.mark.parametrize("reconnects", [False, True])
async def test_late_deposit_reopens_abandoned_channel(world, reconnects):
    async with world.started() as pair:
        channel_id = await abandon_opening(pair)
        if reconnects:
            await pair.payer.synchronise(PAYEE.peer_id)

        assert await pair.open(1000) == channel_id
        await pair.pay(channel_id, 10)

        assert (await pair.payee.view(channel_id)).paid == 10
        assert (await pair.payer.close(channel_id)).cooperative


async def test_settled_channel_is_not_reopened(world):
    async with world.started() as pair, pair.watching("payee"):
        channel_id = await pair.open(1000)
        await pair.payer.close(channel_id)
        await pair.until("payee", channel_id, "settled")

        await pair.payee.on_channel_funded(
            PAYER.peer_id, wire.encode_channel_funded(channel_id)
        )

        assert (await pair.payee.view(channel_id)).phase == "settled"


async def test_payee_deposit_is_made_and_refunded(world):
    async with world.started(max_own_deposit=Minor(500)) as pair:
        channel_id = await pair.open(1000, Minor(500))
        await pair.pay(channel_id, 250)
        async with pair.watching("payee"):
            await pair.eventually(
                lambda: world.on_chain(channel_id).deposit_payee == 500
            )
            settlement = await pair.payer.close(channel_id)
            await pair.until("payee", channel_id, "settled")
        assert settlement.claimed == 750
        assert world.wallet("payee") == 250


async def test_settlement_is_root_span_linked_to_each_payment(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        payments = [await pair.pay(channel_id, 10) for _ in range(3)]
        settlement = await pair.payer.close(channel_id)
        settle = pair.spans.named("payment.channel.settle")
        assert settle.parent is None
        linked = {format(link.context.span_id, "016x") for link in settle.links}
        paid = {
            format(span.context.span_id, "016x")
            for span in pair.spans.spans
            if span.name == "payment.transaction"
        }
        assert linked == paid
        assert len(paid) == len(payments)
        assert settlement.trace_id == format(settle.context.trace_id, "032x")
        assert settlement.span_id == format(settle.context.span_id, "016x")
        children = {
            span.name
            for span in pair.spans.spans
            if span.parent and span.parent.span_id == settle.context.span_id
        }
        assert children == {"payment.chain.close", "payment.chain.claim"}
        assert settle.attributes["payment.tx_hash"] == settlement.tx_hash


async def test_peers_can_open_channels_to_each_other_concurrently(world):
    async with world.started() as pair, trio.open_nursery() as nursery:
        nursery.start_soon(pair.open)
        nursery.start_soon(pair.payee.open_channel, PAYER.peer_id, Minor(500))
    async with world.started() as pair:
        for manager in (pair.payer, pair.payee):
            views = await manager.views()
            assert {(view.role, view.phase) for view in views} == {
                ("payer", "open"),
                ("payee", "open"),
            }


async def test_stale_close_while_offline_is_challenged_at_startup(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 250)
    chain = world.chains()["payer"]
    await chain.start_close(channel_id, CosignedState.known(0))
    async with world.started() as pair, pair.watching("payee"):
        await pair.eventually(lambda: world.on_chain(channel_id).nonce == 1)
        await pair.travel(WINDOW_S + 1)
        await pair.until("payee", channel_id, "settled")
    assert world.wallet("payee") == 250


async def test_challenge_dropped_by_reorg_is_resent(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 250)
        await pair.chains["payer"].start_close(channel_id, CosignedState.known(0))
        async with pair.watching("payee"):
            await pair.eventually(lambda: world.on_chain(channel_id).nonce == 1)
            world.blocks.reorganise(1, forget=True)
            await pair.eventually(lambda: world.on_chain(channel_id).nonce == 1)
            await pair.travel(WINDOW_S + 1)
            await pair.until("payee", channel_id, "settled")
    assert world.wallet("payee") == 250
