"""Tracing, access control and limits of the connections that the DHT opens."""

from dataclasses import replace

import pytest
import trio

from zerostate.clock import SystemClock
from zerostate.errors import OverloadedError, PeerDeniedError
from zerostate.evidence.identity import Identity
from zerostate.p2p import P2PConfig, P2PTracer, open_peer_node
from zerostate.p2p.connections import EVICTION_GRACE_S
from zerostate.testing import SpanRecorder, assert_trace
from zerostate.testing.peers import open_memory_peers

# The DHT may use two of the four connections.
CONFIG = P2PConfig(health_interval_s=0, max_connections=4, dht=False)


async def disconnect_all(peers):
    """Close all connections, so that the first peer can dial from scratch."""
    for peer in peers:
        await peer.host.vanish()
    for peer in peers:
        peer.recorder.clear()


def addresses(*peers):
    return [peer.node.addresses[0] for peer in peers]


async def test_dht_connections_are_limited_to_their_share(autojump_clock):
    async with open_memory_peers(5, config=CONFIG) as peers:
        await disconnect_all(peers)
        alice, *others = peers
        to = addresses(*others)
        connections = alice.node._connections
        for address in to[:2]:
            await connections.connect_for_dht(address)

        with pytest.raises(OverloadedError, match="share of max_connections"):
            await connections.connect_for_dht(to[2])
        assert alice.node.stats()["connections.refused.dht_limit"] == 1
        # Other callers can still connect.
        await alice.node.connect(to[2])
        await alice.node.connect(to[3])
        assert len(alice.node.connected()) == 4


async def test_oldest_idle_dht_connection_is_evicted(autojump_clock):
    async with open_memory_peers(5, config=CONFIG) as peers:
        await disconnect_all(peers)
        alice, bob, carol, dave, erin = peers
        connections = alice.node._connections
        to = addresses(bob, carol, dave, erin)
        await connections.connect_for_dht(to[0])
        await connections.connect_for_dht(to[1])
        await trio.sleep(EVICTION_GRACE_S)

        await connections.connect_for_dht(to[2])

        assert alice.node.connected() == {carol.peer_id, dave.peer_id}
        assert alice.node.stats()["connections.ended.dht_idle"] == 1
        # Once another caller uses it, it no longer counts towards the DHT's limit.
        await alice.node.connect(to[1])
        await connections.connect_for_dht(to[3])
        assert len(alice.node.connected()) == 3


async def test_dht_connection_with_request_stream_is_not_evicted(autojump_clock):
    async with open_memory_peers(4, config=CONFIG) as peers:
        await disconnect_all(peers)
        alice, bob, carol, dave = peers

        async def echo(message):
            return message.body

        bob.node.handle("guild_join", echo)
        connections = alice.node._connections
        for address in addresses(bob, carol):
            await connections.connect_for_dht(address)
        await alice.node.request(bob.peer_id, "guild_join", b"")
        await trio.sleep(EVICTION_GRACE_S)

        await connections.connect_for_dht(*addresses(dave))

        assert alice.node.connected() == {bob.peer_id, dave.peer_id}


async def test_libp2p_lookup_dials_are_traced_and_access_controlled():
    """The lookup's dials are child spans, and a denied peer is not dialled."""
    alice_recorder = SpanRecorder()
    alice_id, bob_id, carol_id, dave_id = (Identity(bytes([n]) * 32) for n in range(4))

    def start(identity, recorder, **settings):
        return open_peer_node(
            replace(P2PConfig(health_interval_s=0), **settings),
            identity,
            tracer=P2PTracer(recorder.provider),
            clock=SystemClock(),
        )

    deny = frozenset({dave_id.peer_id})
    async with (
        start(bob_id, SpanRecorder()) as bob,
        start(carol_id, SpanRecorder()) as carol,
        start(dave_id, SpanRecorder()) as dave,
        start(alice_id, alice_recorder, deny=deny) as alice,
    ):
        await alice.connect(bob.addresses[0])
        for other in (carol, dave):
            await other.connect(bob.addresses[0])
        with trio.fail_after(5):
            while bob.dht.table_size() < 3:  # noqa: ASYNC110  # identify has no event
                await trio.sleep(0.02)
        alice_recorder.clear()

        assert (await alice.dht.put("status", b"up")).peers == 2

        assert alice.connected() == {bob.peer_id, carol.peer_id}
        assert_trace(alice_recorder.spans, "p2p.dht.put\n  p2p.connection.establish")
        assert alice.stats()["connections.refused.denied"] >= 1
        with pytest.raises(PeerDeniedError):
            await alice.connect(dave.addresses[0])
