"""Payee safeguards against a stale view of the chain and against abusive payers."""

from dataclasses import replace

import pytest
import trio

from kit.payment.chain_parties import WINDOW_S, MemoryWorld, keys_in
from kit.payment.parties import PAYER
from zerostate.errors import (
    ChainUnreachableError,
    ChannelFrozenError,
    ChannelNotFundedError,
    NotConfirmedError,
    RemoteError,
    WireError,
)
from zerostate.payment import wire
from zerostate.payment.channel.watcher import MAX_DUE
from zerostate.payment.config import MIN_TTL_S
from zerostate.payment.contract import (
    CosignedState,
    FinalState,
    Withdrawal,
    close_digest,
    withdrawal_digest,
)
from zerostate.payment.lifecycle import SignedFinal, SignedWithdrawal
from zerostate.units import Minor


@pytest.fixture
def world(tmp_path):
    return MemoryWorld(tmp_path)


async def test_payee_rejects_payments_after_prolonged_chain_outage(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        async with pair.watching("payee"):
            follower = pair.payee._watcher._follower
            await pair.eventually(lambda: follower.caught_up_ns is not None)
        pair.chains["payee"].is_reachable = False
        await pair.pay(channel_id, 10)
        # Long enough for a stale close to have gone undetected.
        pair.clock.advance(WINDOW_S)
        with pytest.raises(RemoteError, match=ChainUnreachableError.code):
            await pair.pay(channel_id, 10)
        pair.chains["payee"].is_reachable = True
        await pair.pay(channel_id, 10)


async def test_payee_without_watcher_rejects_payment_on_closing_channel(
    world,
):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 10)
        await pair.chains["payer"].start_close(channel_id, CosignedState.known(0))
        await pair.travel(WINDOW_S)
        with pytest.raises(RemoteError, match=ChannelFrozenError.code):
            await pair.pay(channel_id, 10)


async def test_unfunded_channel_cannot_be_closed_and_is_abandoned(world):
    async with world.started() as pair:
        world.blocks.is_mining = False
        with pytest.raises(NotConfirmedError):
            await pair.open(1000)
        (view,) = await pair.payee.views()
        terms = (await pair.payee.get(view.channel_id)).terms
        final_state = FinalState(1, Minor(0))
        digest = close_digest(
            terms.chain_id, terms.contract, terms.channel_id, final_state
        )
        key = keys_in(world.directory)["payer"]
        signed = SignedFinal(final_state, key.sign(digest).signature)
        with pytest.raises(ChannelNotFundedError):
            await pair.payee.on_channel_close(
                PAYER.peer_id, wire.encode_channel_close(terms.channel_id, signed)
            )
        async with pair.watching("payee"):
            await pair.idle("payee", 3601)
            await pair.until("payee", view.channel_id, "settled")


async def test_stuck_channels_do_not_starve_maintenance(world):
    async with world.started(max_channels_per_peer=2 * MAX_DUE) as pair:
        stuck = [await pair.open(1000 + index) for index in range(MAX_DUE)]
        pair.clock.advance(1)
        late = await pair.open(2000)
        for channel_id in (*stuck, late):
            await pair.chains["payer"].start_close(channel_id, CosignedState.known(0))
        # Extend every challenge window except that of `late`.
        for channel_id in stuck:
            on_chain = world.blocks.state.channels[channel_id]
            world.blocks.state.channels[channel_id] = replace(
                on_chain, deadline_s=on_chain.deadline_s + 10 * WINDOW_S
            )
        async with pair.watching("payee"):
            await pair.until("payee", stuck[0], "disputed")
            await pair.until("payee", late, "disputed")
            await pair.travel(WINDOW_S + 1)
            await pair.until("payee", late, "settled")


async def test_nonce_above_63_bits_is_rejected(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 250)
        terms = (await pair.payee.get(channel_id)).terms
        key = keys_in(world.directory)["payer"]
        withdrawal = Withdrawal(2**64 - 1, Minor(250), Minor(0), Minor(250))
        digest = withdrawal_digest(
            terms.chain_id, terms.contract, terms.channel_id, withdrawal
        )
        signed = SignedWithdrawal(withdrawal, key.sign(digest).signature)
        with pytest.raises(WireError, match="18446744073709551615"):
            await pair.payee.on_channel_withdraw(
                PAYER.peer_id, wire.encode_channel_withdraw(channel_id, signed)
            )
        final_state = FinalState(2**64 - 1, Minor(250))
        digest = close_digest(
            terms.chain_id, terms.contract, terms.channel_id, final_state
        )
        final = SignedFinal(final_state, key.sign(digest).signature)
        with pytest.raises(WireError, match="18446744073709551615"):
            await pair.payee.on_channel_close(
                PAYER.peer_id, wire.encode_channel_close(channel_id, final)
            )


async def test_exposure_withdrawals_are_deduplicated(world):
    async with world.started(max_exposure=Minor(1000)) as pair:
        channel_id = await pair.open(2000)
        await pair.pay(channel_id, 600)
        requests = pair.back.sent
        # The payer queues the request but cannot execute it.
        pair.chains["payer"].is_reachable = False
        async with pair.watching():
            await pair.eventually(lambda: len(requests) == 1)
            for _ in range(3):
                await pair.pay(channel_id, 10)
                await trio.sleep(0.05)
        assert len(requests) == 1


async def test_minimum_ttl_allows_for_proposal_latency(world):
    async with world.started(ttl_s=MIN_TTL_S) as pair:

        async def take_a_second() -> None:
            pair.clock.advance(1)

        pair.there.before = take_a_second
        assert (await pair.view("payee", await pair.open(1000))).phase == "open"
