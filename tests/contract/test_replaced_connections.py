"""Gossip after a peer restarts and its new connection replaces the old one."""

import pytest

from kit.node.hosts import ALICE, BOB, Recorder, eventually
from zerostate.p2p import P2PConfig
from zerostate.p2p._libp2p import libp2p_host

TOPIC = "zerostate/test/1"


def opener(identity, recorder=None):
    return libp2p_host(P2PConfig(), identity)(recorder or Recorder(identity))


def open_connections(host):
    return sum(not conn.is_closed for conn in host._swarm.get_connections())


@pytest.mark.parametrize("is_noticed", [False, True])
async def test_gossip_reaches_restarted_peer(is_noticed):
    received = Recorder(ALICE)
    async with opener(ALICE, received) as alice, opener(BOB) as restarted:
        await alice.subscribe(TOPIC)
        async with opener(BOB) as killed:
            await killed.connect(alice.addresses[0])
            await eventually(lambda: killed.topic_peers(TOPIC))
            if not is_noticed:
                await restarted.connect(alice.addresses[0])
                await eventually(lambda: open_connections(alice) == 2)
        await eventually(lambda: open_connections(alice) == (not is_noticed))
        await restarted.connect(alice.addresses[0])

        await eventually(lambda: restarted.topic_peers(TOPIC))
        await restarted.publish(TOPIC, b"back")
        await eventually(lambda: received.gossip == [(TOPIC, BOB.peer_id, b"back")])


async def test_restarted_peer_does_not_reuse_sequence_numbers():
    """Neighbours drop messages with a sequence number that they have already seen."""
    received = Recorder(ALICE)
    async with opener(ALICE, received) as alice:
        await alice.subscribe(TOPIC)
        for count in (30, 1):
            async with opener(BOB) as bob:
                await bob.connect(alice.addresses[0])
                await eventually(lambda bob=bob: bob.topic_peers(TOPIC))
                for _ in range(count):
                    received.gossip.clear()
                    await bob.publish(TOPIC, b"news")
                    await eventually(lambda: received.gossip)
            await eventually(lambda: not open_connections(alice))
