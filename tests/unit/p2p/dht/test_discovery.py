"""Peer discovery by capability, on the in-memory network."""

from contextlib import AsyncExitStack, asynccontextmanager

import pytest
import trio

from zerostate.clock import SystemClock
from zerostate.evidence.identity import Identity
from zerostate.p2p import P2PConfig, P2PTracer, open_peer_node
from zerostate.p2p.dht.discovery import ADVERTISE_AFTER_S, ADVERTISE_SPACING_S
from zerostate.testing import SpanRecorder
from zerostate.testing.network import MemoryNetwork
from zerostate.testing.peers import open_memory_peers

SOON_S = ADVERTISE_AFTER_S + 0.5


async def test_advertised_capability_is_found_over_one_hop(autojump_clock):
    async with open_memory_peers(3, chain=True) as (alice, bob, carol):
        carol.node.discovery.advertise(["wasm", "witness", "wasm"])
        assert await alice.node.discovery.find("wasm") == ()
        await trio.sleep(SOON_S)
        assert await alice.node.discovery.find("witness") == ()
        await trio.sleep(ADVERTISE_SPACING_S)

        assert carol.peer_id not in alice.node.connected()
        assert await alice.node.discovery.find("wasm") == (carol.peer_id,)
        assert carol.peer_id in alice.node.connected()
        assert await alice.node.discovery.find("witness") == (carol.peer_id,)
        assert await carol.node.discovery.find("wasm") == ()
        assert bob.peer_id in alice.node.connected()


async def test_advertising_is_traced_as_background_root(autojump_clock):
    async with open_memory_peers(2) as (alice, _):
        alice.node.discovery.advertise(["wasm"])
        await trio.sleep(SOON_S)

        (span,) = alice.recorder.spans
        assert (span.name, span.parent) == ("p2p.dht.put", None)
        assert dict(span.attributes) == {
            "dht.operation": "put",
            "dht.key": "/zerostate/capability/wasm",
            "dht.record": "provider",
            "dht.peers": 1,
            "zerostate.background": True,
        }


async def test_capabilities_are_readvertised_periodically(autojump_clock):
    config = P2PConfig(advertise_interval_s=100, dht_refresh_interval_s=10_000)
    async with open_memory_peers(2, config=config) as (alice, bob):
        alice.node.discovery.advertise(["wasm"])
        await trio.sleep(SOON_S)
        assert await bob.node.discovery.find("wasm") == (alice.peer_id,)
        alice.host.dht._providers.clear()
        bob.host.dht._providers.clear()
        await trio.sleep(90)
        assert await bob.node.discovery.find("wasm") == ()

        await trio.sleep(20)

        assert await bob.node.discovery.find("wasm") == (alice.peer_id,)


async def test_advertise_replaces_previous_capabilities(autojump_clock):
    async with open_memory_peers(2) as (alice, bob):
        alice.node.discovery.advertise(["wasm"])
        await trio.sleep(SOON_S + ADVERTISE_SPACING_S)
        bob.host.dht._providers.clear()
        alice.node.discovery.advertise(["gpu"])
        await trio.sleep(SOON_S)

        assert list(bob.host.dht._providers) == ["/zerostate/capability/gpu"]

        alice.node.discovery.advertise([])
        bob.host.dht._providers.clear()
        await trio.sleep(2000)
        assert bob.host.dht._providers == {}


async def test_advertising_starts_when_first_peer_connects(autojump_clock):
    async with open_memory_peers(2) as (alice, bob):
        await alice.node.disconnect(bob.peer_id)
        alice.node.discovery.advertise(["wasm"])
        await trio.sleep(50)
        assert [s for s in alice.recorder.spans if s.name == "p2p.dht.put"] == []
        await alice.node.connect(bob.node.addresses[0])

        await trio.sleep(SOON_S)

        assert await bob.node.discovery.find("wasm") == (alice.peer_id,)


async def test_find_prefers_connected_peers_and_limits_dials(
    autojump_clock,
):
    async with star(MemoryNetwork(), 6) as (center, *leaves):
        for leaf in leaves[1:]:
            leaf.discovery.advertise(["wasm"])
        await trio.sleep(SOON_S)
        seeker = leaves[0]
        assert seeker.connected() == {center.peer_id}

        providers = await seeker.discovery.find("wasm", limit=2)
        assert len(providers) == 2
        assert seeker.connected() >= set(providers)

        again = await seeker.discovery.find("wasm", limit=2)
        assert set(again) <= seeker.connected()
        more = await seeker.discovery.find("wasm", limit=20)
        assert set(more) == {leaf.peer_id for leaf in leaves[1:]}


async def test_find_omits_unreachable_peers(autojump_clock):
    network = MemoryNetwork()
    async with star(network, 3) as (_, seeker, helper):
        async with star_leaf(network, 9, helper.addresses[0]) as gone:
            for node in (helper, gone):
                node.discovery.advertise(["wasm"])
            await trio.sleep(SOON_S)
            listed = await seeker.dht.find_providers("wasm")
            assert {peer.peer_id for peer in listed} == {helper.peer_id, gone.peer_id}

        assert await seeker.discovery.find("wasm") == (helper.peer_id,)
        assert seeker.stats()["discovery.unreachable"] == 1


async def test_invalid_arguments_are_rejected():
    async with open_memory_peers(1) as [alice]:
        discovery = alice.node.discovery
        with pytest.raises(ValueError, match="maximum 64"):
            discovery.advertise(str(number) for number in range(65))
        with pytest.raises(ValueError, match="invalid capability"):
            discovery.advertise(["wasm", ""])
        for limit in (0, 21):
            with pytest.raises(ValueError, match="limit must be"):
                await discovery.find("wasm", limit=limit)
        assert discovery._advertised == ()


@asynccontextmanager
async def star_leaf(network, number, center_address):
    identity = Identity(bytes([number]) * 32)
    async with open_peer_node(
        P2PConfig(),
        identity,
        tracer=P2PTracer(SpanRecorder().provider),
        clock=SystemClock(),
        opener=network.opener(identity),
    ) as node:
        if center_address is not None:
            await node.connect(center_address)
        yield node


@asynccontextmanager
async def star(network, count):
    """Run peers in a star topology around the first."""
    async with AsyncExitStack() as stack:
        nodes = []
        for number in range(1, count + 1):
            center = nodes[0].addresses[0] if nodes else None
            nodes.append(
                await stack.enter_async_context(star_leaf(network, number, center))
            )
        yield nodes


async def test_failed_advertisement_is_counted_and_retried(autojump_clock):
    async with star(MemoryNetwork(), 2) as (center, leaf):
        # The connected peer no longer serves the DHT, so no peer can list the leaf.
        center._context.host.dht._rules = None
        leaf.discovery.advertise(["wasm"])
        await trio.sleep(2 * (SOON_S + ADVERTISE_SPACING_S))
        assert leaf.stats()["discovery.advertise_failed"] == 2


async def test_relayed_peer_is_discoverable_while_reserved(
    autojump_clock,
):
    network = MemoryNetwork()
    async with AsyncExitStack() as stack:

        async def start(number, **settings):
            identity = Identity(bytes([number]) * 32)
            return await stack.enter_async_context(
                open_peer_node(
                    P2PConfig(health_interval_s=0, **settings),
                    identity,
                    tracer=P2PTracer(SpanRecorder().provider),
                    clock=SystemClock(),
                    opener=network.opener(identity, listens=number == 1),
                )
            )

        relay = await start(1, relay_service=True)
        seeker = await start(3)
        await seeker.connect(relay.addresses[0])
        behind = await start(2, relays=relay.addresses)
        behind.discovery.advertise(["wasm"])
        await trio.sleep(2 * SOON_S)

        assert await seeker.discovery.find("wasm") == (behind.peer_id,)
        assert await seeker.dht.find_peer(behind.peer_id) == behind.addresses
        assert seeker.path(behind.peer_id).relay == relay.peer_id

        # Advertising pauses without a reservation and resumes as soon as there is one.
        await network.find(relay.peer_id).vanish()
        relay._context.host.dht._providers.clear()
        await seeker.connect(relay.addresses[0])
        await trio.sleep(10)
        listed = await seeker.dht.find_providers("wasm")
        assert [peer.addresses for peer in listed] == [behind.addresses]
        assert "discovery.advertise_failed" not in behind.stats()
