"""Redialling of persistent peers, in virtual time."""

from collections import Counter
from functools import partial
from types import SimpleNamespace

import pytest
import trio

from zerostate.errors import OverloadedError, PeerUnreachableError
from zerostate.evidence.identity import Identity
from zerostate.p2p import P2PConfig
from zerostate.p2p.background import start_clean
from zerostate.p2p.redial import (
    MAX_CONCURRENT_REDIALS,
    MAX_PERSISTENT_PEERS,
    STABLE_SESSION_S,
    Redialler,
)
from zerostate.p2p.sessions import SessionTracker
from zerostate.testing.peers import open_memory_peers

ME = Identity(b"m" * 32).peer_id
CONFIG = P2PConfig(redial_after_s=1, redial_cap_s=60)


def address(n):
    return f"/ip4/127.0.0.1/tcp/1/p2p/{Identity(n.to_bytes(32, 'big')).peer_id}"


class Net:
    """Fake network with scripted dial outcomes that records dial times."""

    def __init__(self, nursery):
        self.presence = SessionTracker()
        self.counts = Counter()
        self.dials = []
        self.in_flight = self.peak_in_flight = 0
        self.dial_s = 0.0
        self.is_up = False
        context = SimpleNamespace(
            config=CONFIG,
            me=ME,
            presence=self.presence,
            counts=self.counts,
            start=partial(start_clean, nursery),
        )
        self.redial = Redialler(context, self.connect)

    async def connect(self, where):
        self.dials.append(trio.current_time())
        self.in_flight += 1
        self.peak_in_flight = max(self.peak_in_flight, self.in_flight)
        await trio.sleep(self.dial_s)
        self.in_flight -= 1
        if not self.is_up:
            raise PeerUnreachableError(where)
        self.presence.arrived(where.rpartition("/")[2])

    def delays(self):
        return [b - a for a, b in zip(self.dials, self.dials[1:], strict=False)]


async def test_backoff_doubles_up_to_cap_with_jitter(autojump_clock):
    async with trio.open_nursery() as nursery:
        net = Net(nursery)
        net.redial.keep(address(1))
        await trio.sleep(600)
        nursery.cancel_scope.cancel()

    delays = net.delays()
    for delay, nominal in zip(delays, [1, 2, 4, 8, 16, 32, 60, 60, 60], strict=False):
        assert nominal / 2 <= delay <= nominal
    assert len(delays) >= 9
    assert len(set(delays)) == len(delays)
    assert net.counts["redial.failed"] == len(net.dials)


async def test_stable_session_resets_backoff(autojump_clock):
    async with trio.open_nursery() as nursery:
        net = Net(nursery)
        net.redial.keep(address(1))
        await trio.sleep(100)
        net.is_up = True
        (peer_id,) = net.redial._addresses
        await net.presence.wait_here(peer_id)
        await trio.sleep(STABLE_SESSION_S + 1)
        net.presence.left(peer_id)
        lost_at = trio.current_time()
        await net.presence.wait_here(peer_id)

        assert trio.current_time() - lost_at <= 1
        nursery.cancel_scope.cancel()


async def test_immediate_disconnects_increase_backoff(autojump_clock):
    async with trio.open_nursery() as nursery:
        net = Net(nursery)
        net.is_up = True
        net.redial.keep(address(1))
        (peer_id,) = net.redial._addresses

        async def disconnect_on_arrival():
            while True:
                await net.presence.wait_here(peer_id)
                net.presence.left(peer_id)

        nursery.start_soon(disconnect_on_arrival)
        await trio.sleep(600)
        nursery.cancel_scope.cancel()

    assert net.delays()[-1] >= 30
    # The shortest delays that jitter allows: half of 1, 2, 4, 8, 16, 32, then of 60.
    assert len(net.dials) <= 1 + 6 + (600 - 31.5) // 30


async def test_concurrent_dials_are_limited(autojump_clock):
    async with trio.open_nursery() as nursery:
        net = Net(nursery)
        net.dial_s = 3.0
        for n in range(1, 21):
            net.redial.keep(address(n))
        await trio.sleep(60)
        nursery.cancel_scope.cancel()

    assert net.peak_in_flight == MAX_CONCURRENT_REDIALS


async def test_keep_deduplicates_peers_and_ignores_self(autojump_clock):
    async with trio.open_nursery() as nursery:
        net = Net(nursery)
        net.redial.keep(f"/ip4/127.0.0.1/tcp/1/p2p/{ME}")
        assert net.redial._addresses == {}
        with pytest.raises(ValueError, match="not a peer address"):
            net.redial.keep("/ip4/127.0.0.1/tcp/1")
        for n in range(1, MAX_PERSISTENT_PEERS + 1):
            net.redial.keep(address(n))
            net.redial.keep(address(n))
        with pytest.raises(OverloadedError):
            net.redial.keep(address(MAX_PERSISTENT_PEERS + 1))
        assert len(net.redial._addresses) == MAX_PERSISTENT_PEERS
        nursery.cancel_scope.cancel()


async def test_persistent_peer_is_redialled_after_disconnect(autojump_clock):
    async with open_memory_peers(2) as (alice, bob):
        alice.node.keep_connected(bob.node.addresses[0])
        for _ in range(3):
            await trio.sleep(20)
            await bob.host.vanish()
            assert alice.node.connected() == frozenset()
            with trio.fail_after(2):
                while not alice.node.connected():  # noqa: ASYNC110  # no event to wait on
                    await trio.sleep(0.1)

        assert alice.node.stats()["redial.losses"] == 3


async def test_redials_are_marked_as_background(autojump_clock):
    async with open_memory_peers(2) as (alice, bob):
        (address,) = bob.node.addresses
        alice.node.keep_connected(f"/ip4/127.0.0.1/tcp/9/p2p/{unknown_peer_id()}")
        await alice.node.disconnect(bob.peer_id)
        alice.node.keep_connected(address)
        await trio.sleep(5)
        again = [s for s in alice.recorder.spans if s.name.endswith("establish")]
        assert len(again) > 2
        assert all(span.attributes["zerostate.background"] is True for span in again)
        alice.recorder.clear()

        await alice.node.disconnect(bob.peer_id)
        await alice.node.connect(address)
        explicit = alice.recorder.named("p2p.connection.establish")
        assert "zerostate.background" not in explicit.attributes


def unknown_peer_id():
    return Identity(b"n" * 32).peer_id


@pytest.mark.parametrize("before_dial_s", [30, 0.25])
async def test_change_of_local_address_ends_the_backoff(
    autojump_clock, nursery, monkeypatch, before_dial_s
):
    monkeypatch.setattr("random.uniform", max)
    net = Net(nursery)
    net.redial.keep(address(1))
    await trio.sleep(600)
    await trio.sleep_until(net.dials[-1] + CONFIG.redial_cap_s - before_dial_s)
    count = len(net.dials)

    monkeypatch.setattr("zerostate.p2p.redial.local_interfaces", lambda: ("new",))
    await trio.sleep(3)

    assert len(net.dials) >= count + 2
