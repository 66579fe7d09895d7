"""Iterative Kademlia lookup: convergence and termination."""

import hashlib

import base58
import pytest
import trio

from zerostate.evidence.identity import Identity
from zerostate.p2p._libp2p.dht_query import CONCURRENT_REQUESTS, MAX_QUERIED, Lookup
from zerostate.p2p.dht_host import REPLICAS, Contact

ME = Identity(b"m" * 32).peer_id
PEERS = [
    Contact(Identity(number.to_bytes(32, "big")).peer_id, ()) for number in range(1, 81)
]
TARGET = b"/zerostate/peer/somebody/status"


def distance(contact):
    point = hashlib.sha256(base58.b58decode(contact.peer_id)).digest()
    wanted = hashlib.sha256(TARGET).digest()
    return int.from_bytes(point, "big") ^ int.from_bytes(wanted, "big")


BY_DISTANCE = sorted(PEERS, key=distance)


class Network:
    """Peers that each know their nearest neighbours and respond after one second."""

    def __init__(self, peers, *, dead=()):
        self.peers = peers
        self.dead = dead
        self.queried = []
        self.in_flight = 0
        self.peak_in_flight = 0

    async def query(self, contact):
        self.queried.append(contact)
        self.in_flight += 1
        self.peak_in_flight = max(self.peak_in_flight, self.in_flight)
        await trio.sleep(1)
        self.in_flight -= 1
        if contact in self.dead:
            return None
        index = self.peers.index(contact)
        return self.peers[max(0, index - 3) : index + 4]


def new_lookup(network, start):
    return Lookup(TARGET, me=ME, start=start, query=network.query)


async def test_lookup_converges_from_farthest_peer(autojump_clock):
    network = Network(BY_DISTANCE[:40])

    closest = await new_lookup(network, [BY_DISTANCE[39]]).run()

    assert list(closest) == BY_DISTANCE[:REPLICAS]
    assert len(network.queried) == len(set(network.queried)) <= MAX_QUERIED
    assert network.peak_in_flight <= CONCURRENT_REQUESTS


async def test_lookup_skips_unresponsive_peers(autojump_clock):
    dead = BY_DISTANCE[:4]
    network = Network(BY_DISTANCE[:30], dead=dead)

    closest = await new_lookup(network, BY_DISTANCE[:2] + BY_DISTANCE[8:12]).run()

    assert list(closest) == BY_DISTANCE[4 : 4 + REPLICAS]


async def test_lookup_queries_each_peer_once_and_never_itself(autojump_clock):
    mine = Contact(ME, ("/ip4/127.0.0.1/tcp/1",))
    network = Network([*PEERS[:2], mine])

    await new_lookup(network, [mine, PEERS[0], PEERS[0]]).run()

    assert sorted(network.queried, key=str) == sorted(PEERS[:2], key=str)


async def test_lookup_stops_at_query_limit(autojump_clock):
    network = Network(BY_DISTANCE, dead=BY_DISTANCE)
    network.peers = BY_DISTANCE

    closest = await new_lookup(network, BY_DISTANCE).run()

    assert closest == ()
    assert len(network.queried) == MAX_QUERIED


async def test_stopped_lookup_returns_partial_result(autojump_clock):
    network = Network(BY_DISTANCE)

    async def query(contact):
        closer = await network.query(contact)
        lookup.stop()
        return closer

    lookup = Lookup(TARGET, me=ME, start=[BY_DISTANCE[5]], query=query)

    assert list(await lookup.run()) == [BY_DISTANCE[5]]
    assert network.queried == [BY_DISTANCE[5]]


@pytest.mark.parametrize("responses", [0, 1])
async def test_cancelled_lookup_retains_partial_result(autojump_clock, responses):
    network = Network(BY_DISTANCE)
    lookup = new_lookup(network, [BY_DISTANCE[9]])
    with trio.move_on_after(0.5 + responses):
        await lookup.run()

    assert list(lookup.closest()) == [BY_DISTANCE[9]] * responses


async def test_lookup_without_initial_peers_is_empty(autojump_clock):
    assert await new_lookup(Network([]), []).run() == ()
