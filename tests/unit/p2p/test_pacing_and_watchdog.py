from collections import Counter

import pytest
import trio

from zerostate.errors import OverloadedError, PeerLostError
from zerostate.p2p import P2PConfig
from zerostate.p2p.limits import BlockingTokenBucket
from zerostate.testing.peers import open_memory_peers


async def test_pacer_allows_burst_then_sustained_rate(autojump_clock):
    pacer = BlockingTokenBucket(rate_per_s=100, burst=10, max_waiting=100)
    turns = []

    async def take():
        await pacer.turn()
        turns.append(round(trio.current_time() - start, 6))

    start = trio.current_time()
    async with trio.open_nursery() as nursery:
        for _ in range(13):
            nursery.start_soon(take)

    assert turns == [0] * 10 + [0.01, 0.02, 0.03]


async def test_pacer_accumulates_at_most_one_burst(autojump_clock):
    pacer = BlockingTokenBucket(rate_per_s=100, burst=2, max_waiting=100)
    await trio.sleep(60)
    start = trio.current_time()

    for _ in range(3):
        await pacer.turn()

    assert trio.current_time() - start == pytest.approx(0.01)


async def test_pacer_rejects_callers_when_queue_is_full(autojump_clock):
    pacer = BlockingTokenBucket(rate_per_s=1, burst=1, max_waiting=2)
    outcomes = Counter()

    async def take():
        try:
            await pacer.turn()
        except OverloadedError:
            outcomes["refused"] += 1
        else:
            outcomes["served"] += 1

    await take()
    async with trio.open_nursery() as nursery:
        for _ in range(5):
            nursery.start_soon(take)

    # After the burst, one caller holds the lock and two may queue behind it.
    assert outcomes == {"served": 4, "refused": 2}


async def test_frozen_peer_is_lost_within_five_seconds(autojump_clock):
    async with open_memory_peers(2) as (alice, bob):
        await trio.sleep(30)
        bob.host.freeze()
        frozen_at = trio.current_time()

        await alice.node.wait_lost(bob.peer_id)

        assert 3 < trio.current_time() - frozen_at < 5
        assert alice.node.connected() == frozenset()
        assert alice.node.stats()["peers.lost"] == 1
        assert "ping.late_ms" not in alice.node.stats()


@pytest.mark.parametrize("is_rejected", [False, True])
async def test_peer_that_sends_data_may_delay_a_ping_but_not_reject_it(
    is_rejected, autojump_clock, monkeypatch
):
    is_pinged = trio.Event()

    async def ping(_peer_id):
        is_pinged.set()
        if is_rejected:
            raise PeerLostError("invalid response")
        await trio.sleep_forever()

    async def succeed(_peer_id):
        return 0.0

    async with open_memory_peers(2) as (alice, bob):
        await trio.sleep(10)
        monkeypatch.setattr(alice.host, "ping", ping)
        monkeypatch.setattr(bob.host, "ping", succeed)
        await is_pinged.wait()
        for _ in range(5):
            await trio.sleep(1)
            alice.host.record_received(bob.peer_id, trio.current_time())

        assert ("peers.lost" in alice.node.stats()) is is_rejected
        await trio.sleep(5)
        assert "peers.lost" in alice.node.stats()


async def test_only_one_of_two_idle_peers_pings(autojump_clock):
    async with open_memory_peers(2) as (alice, bob):
        await trio.sleep(0.5)
        before = alice.host.pings + bob.host.pings
        await trio.sleep(20)
        assert 19 <= alice.host.pings + bob.host.pings - before <= 21


async def test_peer_busy_for_three_seconds_stays_connected(autojump_clock):
    async with open_memory_peers(2) as (alice, bob):
        for _ in range(5):
            bob.host.freeze()
            await trio.sleep(3)
            bob.host.thaw()
            await trio.sleep(2)

        assert alice.node.connected() == {bob.peer_id}


async def run_late(clock):
    """Simulate a process that is stalled most of the time."""
    while True:
        await trio.sleep(0.05)
        clock.jump(0.3)


async def test_local_stalls_are_not_attributed_to_peers(autojump_clock):
    async with open_memory_peers(2) as (alice, bob), trio.open_nursery() as nursery:
        nursery.start_soon(run_late, autojump_clock)
        for _ in range(3):
            bob.host.freeze()
            await trio.sleep(6)
            bob.host.thaw()
            await trio.sleep(2)

        assert alice.node.connected() == {bob.peer_id}
        nursery.cancel_scope.cancel()


async def test_stalled_process_still_detects_frozen_peer(autojump_clock):
    async with open_memory_peers(2) as (alice, bob), trio.open_nursery() as nursery:
        nursery.start_soon(run_late, autojump_clock)
        bob.host.freeze()
        frozen_at = trio.current_time()
        with trio.fail_after(60):
            await alice.node.wait_lost(bob.peer_id)

        late_s = alice.node.stats()["ping.late_ms"] / 1000
        assert 3 < trio.current_time() - frozen_at - late_s < 5
        nursery.cancel_scope.cancel()


async def test_request_fails_immediately_when_peer_disconnects(autojump_clock):
    async with open_memory_peers(2) as (alice, bob):

        async def never(message):
            await trio.sleep_forever()

        bob.node.handle("guild_join", never)
        start = trio.current_time()
        async with trio.open_nursery() as nursery:

            async def vanish():
                await trio.sleep(1)
                await bob.host.vanish()

            nursery.start_soon(vanish)
            with pytest.raises(PeerLostError):
                await alice.node.request(bob.peer_id, "guild_join", b"")

        assert trio.current_time() - start == pytest.approx(1)


async def test_reconnected_peer_is_watched_again(autojump_clock):
    async with open_memory_peers(2, config=P2PConfig(ping_interval_s=0.5)) as peers:
        alice, bob = peers
        await bob.host.vanish()
        await alice.node.wait_lost(bob.peer_id)
        await alice.node.connect(bob.node.addresses[0])
        assert alice.node.connected() == {bob.peer_id}

        bob.host.freeze()
        with trio.fail_after(5):
            await alice.node.wait_lost(bob.peer_id)
