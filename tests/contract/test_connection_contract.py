"""Contract tests for `Host` connections: admission control and concurrent dials."""

from contextlib import suppress

import pytest
import trio

from kit.node.hosts import ALICE, BOB, CAROL, eventually, host_opener
from zerostate.errors import PeerUnreachableError
from zerostate.p2p.host import PendingConnection


async def test_simultaneous_dials_give_each_peer_one_session(open_hosts):
    async with open_hosts(ALICE, BOB) as [(alice, of_alice), (bob, of_bob)]:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(alice.connect, bob.addresses[0])
            nursery.start_soon(bob.connect, alice.addresses[0])

        await eventually(lambda: of_alice.presence and of_bob.presence)
        # Give the two connections time to interfere with each other.
        with trio.fail_after(5):
            for _ in range(3):
                await alice.ping(BOB.peer_id)
                await bob.ping(ALICE.peer_id)
        assert of_alice.presence == [("connected", BOB.peer_id)]
        assert of_bob.presence == [("connected", ALICE.peer_id)]

        await alice.disconnect(BOB.peer_id)
        await eventually(
            lambda: of_bob.presence[1:] == [("disconnected", ALICE.peer_id)]
        )
        assert of_alice.presence[1:] == [("disconnected", BOB.peer_id)]


async def test_dial_succeeds_when_remote_peer_connects_first(open_hosts):
    async with open_hosts(ALICE, BOB) as [(alice, of_alice), (bob, of_bob)]:
        for listener in (of_alice, of_bob):
            listener.wanted = lambda n: n.inbound or not n.others_of_peer
        for _ in range(5):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(alice.connect, bob.addresses[0])
                nursery.start_soon(bob.connect, alice.addresses[0])

            assert alice.connected() == {BOB.peer_id}
            with trio.fail_after(10):
                while bob.connected():  # Bob's dial may still arrive
                    await alice.disconnect(BOB.peer_id)
                    await trio.sleep(0.01)


async def test_concurrent_dials_open_one_connection(open_hosts):
    async with open_hosts(ALICE, BOB) as [(alice, of_alice), (bob, _)]:
        async with trio.open_nursery() as nursery:
            for _ in range(3):
                nursery.start_soon(alice.connect, bob.addresses[0])

        assert [n.inbound for n in of_alice.newcomers] == [False]
        assert of_alice.presence == [("connected", BOB.peer_id)]


async def test_listener_is_consulted_before_and_after_handshake(open_hosts):
    async with open_hosts(ALICE, BOB, CAROL) as pairs:
        (alice, of_alice), (bob, of_bob), (carol, _) = pairs
        await alice.connect(bob.addresses[0])
        await carol.connect(bob.addresses[0])
        await eventually(lambda: len(of_bob.presence) == 2)

    assert of_alice.newcomers == [
        PendingConnection(BOB.peer_id, inbound=False, others=0, others_of_peer=0)
    ]
    assert of_bob.newcomers == [
        PendingConnection(None, inbound=True, others=0, others_of_peer=0),
        PendingConnection(ALICE.peer_id, inbound=True, others=0, others_of_peer=0),
        PendingConnection(None, inbound=True, others=1, others_of_peer=0),
        PendingConnection(CAROL.peer_id, inbound=True, others=1, others_of_peer=0),
    ]


@pytest.mark.parametrize("after_handshake", [False, True])
async def test_rejected_connection_is_closed_without_notification(
    open_hosts, after_handshake
):
    async with open_hosts(ALICE, BOB) as [(alice, of_alice), (bob, of_bob)]:
        of_bob.wanted = lambda n: (n.peer_id is not None) != after_handshake
        # The rejection may only show as a disconnect after a short session.
        with suppress(PeerUnreachableError):
            await alice.connect(bob.addresses[0])
        await eventually(lambda: alice.connected() == frozenset())
        await eventually(
            lambda: (
                [what for what, _ in of_alice.presence]
                in ([], ["connected", "disconnected"])
            )
        )
        assert of_bob.newcomers[-1].peer_id == (
            ALICE.peer_id if after_handshake else None
        )
        assert of_bob.presence == []
        assert bob.connected() == frozenset()

        of_bob.wanted = lambda _newcomer: True
        await alice.connect(bob.addresses[0])
        await eventually(lambda: of_bob.presence == [("connected", ALICE.peer_id)])


async def test_locally_rejected_outbound_connection_is_closed(open_hosts):
    async with open_hosts(ALICE, BOB) as [(alice, of_alice), (bob, _)]:
        of_alice.wanted = lambda _newcomer: False

        with pytest.raises(PeerUnreachableError):
            await alice.connect(bob.addresses[0])

        assert of_alice.presence == []
        await eventually(lambda: bob.connected() == frozenset())


async def test_rejected_connections_do_not_count_towards_limit(open_hosts):
    async with open_hosts(ALICE, BOB) as [(alice, _), (bob, of_bob)]:
        of_bob.wanted = lambda newcomer: newcomer.peer_id is None
        for _ in range(5):
            with suppress(PeerUnreachableError):
                await alice.connect(bob.addresses[0])
            await eventually(lambda: alice.connected() == frozenset())
        of_bob.wanted = lambda _newcomer: True
        await alice.connect(bob.addresses[0])

        assert {newcomer.others for newcomer in of_bob.newcomers} == {0}


async def test_path_contains_address_and_direction(open_hosts):
    async with open_hosts(ALICE, BOB) as [(alice, _), (bob, of_bob)]:
        assert alice.path(BOB.peer_id) is None

        await alice.connect(bob.addresses[0])
        await eventually(lambda: of_bob.presence)

        here, there = alice.path(BOB.peer_id), bob.path(ALICE.peer_id)
        assert (here.relay, here.dialled) == (None, True)
        assert bob.addresses[0].startswith(here.address + "/p2p/")
        assert (there.relay, there.dialled) == (None, False)
        assert there.address.startswith("/ip4/127.0.0.1/tcp/")

        await alice.disconnect(BOB.peer_id)
        assert alice.path(BOB.peer_id) is None


async def test_non_listening_peer_can_dial(open_hosts):
    async with open_hosts(ALICE, BOB, silent=[ALICE]) as pairs:
        [(alice, _), (bob, of_bob)] = pairs
        assert alice.addresses == ()

        await alice.connect(bob.addresses[0])

        await eventually(lambda: of_bob.presence == [("connected", ALICE.peer_id)])


async def test_remote_rejection_error_names_likely_causes():
    async with host_opener("libp2p")(ALICE, BOB) as [(alice, _), (bob, seen)]:
        seen.wanted = lambda _newcomer: False

        with pytest.raises(PeerUnreachableError, match="may be full or may deny"):
            await alice.connect(bob.addresses[0])
