"""The close of channels that are no longer needed, with and without a chain."""

import pytest

from kit.payment.chain_parties import MemoryWorld
from kit.payment.parties import PAYEE, PAYER, open_pair
from zerostate.errors import PaymentError, PeerUnreachableError, RemoteError
from zerostate.payment import ExpectedStream, channels
from zerostate.payment.channel.closure import SIGNATURE_TIMEOUT_S
from zerostate.payment.channel.ledger import load_row
from zerostate.units import Minor


@pytest.fixture
def world(tmp_path):
    return MemoryWorld(tmp_path)


def record_phases(manager):
    """Return the set that receives the phase of every channel that `manager` saves."""
    phases = set()
    manager._ledger.on_saved = lambda state, _row: phases.add(state.life.phase)
    return phases


async def replace_channel(pair):
    """Use up one channel and open the next; return both."""
    old = await pair.open(1000)
    await pair.pay(old, 900)
    return old, await pair.open(1000)


async def phases_of(manager):
    return sorted(view.phase for view in await manager.views())


async def test_replaced_channel_is_settled_without_a_dispute(world):
    async with world.started() as pair, pair.watching():
        old, new = await replace_channel(pair)
        phases = [record_phases(pair.payer), record_phases(pair.payee)]

        await pair.payer.close_used_up(PAYEE.peer_id)

        await pair.until("payer", old, "settled")
        await pair.until("payee", old, "settled")
        assert (await pair.view("payer", new)).phase == "open"
    assert "disputed" not in phases[0] | phases[1]
    assert (world.wallet("payer"), world.wallet("payee")) == (-1900, 900)


async def test_cooperative_close_that_the_payee_requests_is_no_dispute(world):
    async with world.started() as pair, pair.watching():
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 900)
        phases = [record_phases(pair.payer), record_phases(pair.payee)]

        settlement = await pair.payee.close(channel_id)

        await pair.until("payer", channel_id, "settled")
    assert settlement.cooperative
    assert "disputed" not in phases[0] | phases[1]


@pytest.mark.parametrize(("price", "phase"), [(999, "open"), (1000, "closing")])
async def test_only_channel_is_closed_only_when_empty(world, price, phase):
    async with world.started() as pair:
        await pair.pay(await pair.open(1000), price)
        await pair.payer.close_used_up(PAYEE.peer_id)
        assert await phases_of(pair.payer) == [phase]


async def test_channel_with_payment_in_flight_stays_open(world):
    async with world.started() as pair:
        old, _ = await replace_channel(pair)
        pair.disconnect(replies=True)
        with pytest.raises(PeerUnreachableError):
            await pair.pay(old, 50)
        await pair.payer.close_used_up(PAYEE.peer_id)
        assert await phases_of(pair.payer) == ["open", "open"]


async def test_channel_with_partly_paid_task_stays_open(world):
    task_id, digest = "task-" + "0" * 32, "ab" * 32
    async with world.started() as pair:
        old, _ = await replace_channel(pair)
        pair.streams[task_id] = ExpectedStream(digest, Minor(100))
        await pair.payer.stream(old, task_id=task_id, manifest_sha256=digest).pay(10)
        await pair.payer.close_used_up(PAYEE.peer_id)
        assert await phases_of(pair.payer) == ["open", "open"]


@pytest.mark.parametrize("does_return", [True, False])
async def test_close_waits_for_absent_payee_across_a_restart(world, does_return):
    async with world.started() as pair:
        old, _ = await replace_channel(pair)
        await pair.payer.close_used_up(PAYEE.peer_id)
    async with world.started() as pair:
        pair.disconnect()
        async with pair.watching("payer"):
            await pair.eventually(lambda: pair.payer.failures["peer_unreachable"] > 1)
            assert (await pair.view("payer", old)).phase == "closing"
            if does_return:
                pair.reconnect()
            else:
                await pair.travel(SIGNATURE_TIMEOUT_S + 1)
            await pair.until("payer", old, "settled" if does_return else "disputed")


async def pay(pair, price):
    channel_id = await pair.payer.open_channel(PAYEE.peer_id, Minor(1000), needed=price)
    task_id, receipt = pair.issue(price)
    await pair.payer.pay(channel_id, price, task_id=task_id, receipt=receipt)
    return channel_id


async def test_closed_unfunded_channels_do_not_count_towards_the_limit(tmp_path):
    async with open_pair(tmp_path, max_channels_per_peer=2) as pair:
        for _ in range(4):
            await pay(pair, 600)
            await pair.payer.close_used_up(PAYEE.peer_id)
    async with open_pair(tmp_path) as pair:
        for manager in (pair.payer, pair.payee):
            assert await phases_of(manager) == ["open", *["settled"] * 3]
            assert {(v.paid, v.funded) for v in await manager.views()} == {(600, False)}


async def test_old_settled_channels_are_not_verified_again(pair, monkeypatch):
    channel_ids = []
    for price in (900, 800, 700, 600):
        channel_ids.append(await pay(pair, price))
        await pair.payer.close_used_up(PAYEE.peer_id)
        pair.payer._ctx.clock.advance(1)
    verified = []

    def verify(row):
        verified.append(row.channel_id)
        return load_row(row)

    monkeypatch.setattr(channels, "load_row", verify)
    views, omitted = await pair.payer.latest_views(1)

    assert await pair.payer.counterparties() == {PAYEE.peer_id}
    assert [view.channel_id for view in views] == verified == channel_ids[2:]
    assert omitted == 2


async def test_payee_closes_unfunded_channel(pair):
    channel_id = await pay(pair, 600)
    request = pair.network.request

    async def route(peer_id, kind, body):
        if peer_id == PAYER.peer_id:
            return await pair.payer.on_channel_request(PAYEE.peer_id, body)
        return await request(peer_id, kind, body)

    pair.network.request = route
    await pair.payee.close(channel_id)
    assert await phases_of(pair.payer) == await phases_of(pair.payee) == ["settled"]


@pytest.mark.parametrize("closer", ["payer", "payee"])
async def test_unfunded_channel_is_closed_after_the_peers_adopt_a_chain(world, closer):
    async with open_pair(world.directory) as pair:
        channel_id = await pay(pair, 600)
    async with world.started() as pair:
        await getattr(pair, closer).close(channel_id)
        assert await phases_of(pair.payer) == await phases_of(pair.payee) == ["settled"]


async def test_unfunded_close_is_retried_after_a_lost_response(pair):
    channel_id = await pay(pair, 600)

    async def lose():
        raise PeerUnreachableError("gone")

    pair.network.after = lose
    with pytest.raises(PeerUnreachableError):
        await pair.payer.close(channel_id)
    pair.network.after = None
    task_id, receipt = pair.issue(5)
    with pytest.raises(RemoteError, match="channel_frozen"):
        await pair.payer.pay(channel_id, Minor(5), task_id=task_id, receipt=receipt)

    await pair.payer.close_used_up(PAYEE.peer_id)

    assert await phases_of(pair.payer) == ["settled"]
    assert await pair.payer.begun_on(task_id) is None, "another channel can pay for it"


async def test_payer_closes_unfunded_channel_that_an_earlier_release_keeps(pair):
    channel_id = await pay(pair, 600)

    async def reject():
        raise RemoteError(PaymentError.code, f"{channel_id} is an unfunded channel")

    pair.network.before = reject
    await pair.payer.close(channel_id)
    assert await phases_of(pair.payer) == ["settled"]


async def test_opening_and_closing_unused_channels_cannot_fill_the_store(tmp_path):
    async with open_pair(tmp_path, max_channels_per_peer=1) as pair:
        await pair.payer.close(await pair.payer.open_channel(PAYEE.peer_id, Minor(9)))
        with pytest.raises(RemoteError, match="channel limit reached"):
            await pair.payer.open_channel(PAYEE.peer_id, Minor(9))
