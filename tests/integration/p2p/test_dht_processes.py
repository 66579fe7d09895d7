"""DHT operations between real processes, some of which are frozen or killed."""

import json
import signal
from contextlib import asynccontextmanager

import pytest
import trio

from integration.p2p.peer_process import main as peer_main
from kit.processes.line_process import line_process
from zerostate.clock import SystemClock
from zerostate.evidence.identity import Identity
from zerostate.p2p import P2PConfig, P2PTracer, open_peer_node
from zerostate.p2p.logs import quiet_libp2p_logs

BOB, CAROL = (Identity(bytes([n]) * 32) for n in (22, 23))


@asynccontextmanager
async def peer_process(identity, *addresses):
    """Run a peer; yields the process and the peer's address."""
    args = (identity.seed.hex(), identity.peer_id, *addresses)
    async with line_process(peer_main, *args) as (process, first):
        yield process, json.loads(first)["address"]


@pytest.fixture
async def me():
    """This process as a peer."""
    quiet_libp2p_logs()
    async with open_peer_node(
        P2PConfig(),
        Identity(b"\x15" * 32),
        tracer=P2PTracer(),
        clock=SystemClock(),
    ) as node:
        yield node


async def put_until_replicated(node, peers):
    """Repeat a put until `peers` replicas exist; the other peers must connect first."""
    with trio.fail_after(10):
        while (await node.dht.put("status", b"up")).peers < peers:  # noqa: ASYNC110  # other processes have no event for it
            await trio.sleep(0.2)


async def test_frozen_or_killed_replica_does_not_block_lookups(me):
    async with (
        peer_process(BOB) as (bob, address),
        peer_process(CAROL, address) as (carol, _),
    ):
        await me.connect(address)
        await put_until_replicated(me, 2)
        assert CAROL.peer_id in me.connected()

        carol.send_signal(signal.SIGSTOP)
        with trio.fail_after(8):
            while_frozen = await me.dht.get(me.peer_id, "status")
            stored = await me.dht.put("status", b"down")
        assert (while_frozen.value, stored.peers) == (b"up", 1)

        carol.send_signal(signal.SIGCONT)
        await put_until_replicated(me, 2)

        bob.kill()
        await me.wait_lost(BOB.peer_id)
        with trio.fail_after(8):
            assert (await me.dht.get(me.peer_id, "status")).value == b"up"
            assert (await me.dht.put("status", b"alone with one")).peers == 1


async def test_find_peer_resolves_through_intermediate_peer(me):
    async with (
        peer_process(BOB) as (_, address),
        peer_process(CAROL, address) as (_, carol_address),
    ):
        await me.connect(address)
        with trio.fail_after(10):
            while not (addresses := await me.dht.find_peer(CAROL.peer_id)):  # noqa: ASYNC110  # as above
                await trio.sleep(0.2)

        assert carol_address in addresses
        assert CAROL.peer_id not in me.connected()
