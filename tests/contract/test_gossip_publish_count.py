"""`Host.publish` returns the number of neighbours for which the message was queued."""

from kit.node.hosts import ALICE, BOB, CAROL, Recorder, eventually
from zerostate.p2p import P2PConfig
from zerostate.p2p._libp2p import libp2p_host

TOPIC = "zerostate/test/1"


async def test_publish_returns_subscribed_neighbour_count(open_hosts):
    async with open_hosts(ALICE, BOB, CAROL) as opened:
        (alice, _), (bob, bob_recorder), (carol, carol_recorder) = opened
        for host in (bob, carol):
            await alice.connect(host.addresses[0])
            await host.subscribe(TOPIC)
        await alice.subscribe(TOPIC)
        await eventually(lambda: len(alice.topic_peers(TOPIC)) == 2)

        assert await alice.publish(TOPIC, b"to both") == 2
        await eventually(lambda: bob_recorder.gossip and carol_recorder.gossip)
        assert await alice.publish("nobody/is/here", b"to nobody") == 0


async def test_publish_excludes_neighbour_with_full_queue(monkeypatch):
    """py-libp2p drops such a message silently."""
    config = P2PConfig()
    recorder = Recorder(BOB)
    async with (
        libp2p_host(config, ALICE)(Recorder(ALICE)) as alice,
        libp2p_host(config, BOB)(recorder) as bob,
    ):
        await alice.connect(bob.addresses[0])
        for host in (alice, bob):
            await host.subscribe(TOPIC)
        await eventually(lambda: alice.topic_peers(TOPIC))
        # Otherwise the router may resend the dropped message from its cache.
        monkeypatch.setattr(alice._router.mcache, "put", lambda _message: None)
        (queue,) = alice._pubsub.peer_queues.values()
        max_size = queue._queue.max_size
        queue._queue.max_size = 0

        assert await alice.publish(TOPIC, b"no room") == 0
        queue._queue.max_size = max_size
        assert await alice.publish(TOPIC, b"room again") == 1
        await eventually(lambda: recorder.gossip)
        assert [data for _, _, data in recorder.gossip] == [b"room again"]
