"""A peer whose process was killed and is back: its new connection, and the end of the old."""

import pytest

from kit.node.hosts import ALICE, BOB, Recorder, eventually
from zerostate.p2p import P2PConfig
from zerostate.p2p._libp2p import libp2p_host

TOPIC = "zerostate/test/1"


def opener(identity, recorder=None):
    return libp2p_host(P2PConfig(), identity)(recorder or Recorder(identity))


def standing(host):
    return sum(not conn.is_closed for conn in host._swarm.get_connections())


@pytest.mark.parametrize("is_noticed", [False, True])
async def test_gossip_reaches_a_restarted_peer(is_noticed):
    heard = Recorder(ALICE)
    async with opener(ALICE, heard) as alice, opener(BOB) as reborn:
        await alice.subscribe(TOPIC)
        async with opener(BOB) as killed:
            await killed.connect(alice.addresses[0])
            await eventually(lambda: killed.topic_peers(TOPIC))
            if not is_noticed:
                await reborn.connect(alice.addresses[0])
                await eventually(lambda: standing(alice) == 2)
        await eventually(lambda: standing(alice) == (not is_noticed))
        await reborn.connect(alice.addresses[0])

        await eventually(lambda: reborn.topic_peers(TOPIC))
        await reborn.publish(TOPIC, b"back")
        await eventually(lambda: heard.gossip == [(TOPIC, BOB.peer_id, b"back")])


async def test_a_restarted_peer_is_heard_however_much_it_had_published():
    """Neighbours drop a message with the number of one that they have seen."""
    heard = Recorder(ALICE)
    async with opener(ALICE, heard) as alice:
        await alice.subscribe(TOPIC)
        for count in (30, 1):
            async with opener(BOB) as bob:
                await bob.connect(alice.addresses[0])
                await eventually(lambda bob=bob: bob.topic_peers(TOPIC))
                for _ in range(count):
                    heard.gossip.clear()
                    await bob.publish(TOPIC, b"news")
                    await eventually(lambda: heard.gossip)
            await eventually(lambda: not standing(alice))
