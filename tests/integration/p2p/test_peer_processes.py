"""Real peers in real processes, over loopback."""

import json
import math
import signal
from contextlib import asynccontextmanager, contextmanager

import pytest
import trio
from trio.testing import MockClock

from integration.p2p.peer_process import main as peer_main
from kit.processes.line_process import line_process
from zerostate.clock import SystemClock
from zerostate.errors import PeerLostError, PeerUnreachableError, PortInUseError
from zerostate.evidence.identity import Identity
from zerostate.p2p import P2PConfig, P2PTracer, open_peer_node
from zerostate.p2p.logs import quiet_libp2p_logs
from zerostate.testing import SpanRecorder

TOPIC = "zerostate/test/1"
ME, BOB, CAROL = (Identity(bytes([n]) * 32) for n in (11, 12, 13))
KNOWN = frozenset(identity.peer_id for identity in (ME, BOB, CAROL))


@asynccontextmanager
async def peer_process(identity, *addresses):
    """Run a peer; yields it with its address."""
    args = (identity.seed.hex(), ",".join(KNOWN), *addresses)
    async with line_process(peer_main, *args) as (peer, first):
        yield peer, json.loads(first)["address"]


@pytest.fixture
async def me():
    """This process as a peer, with its spans."""
    quiet_libp2p_logs()
    recorder = SpanRecorder()
    async with open_peer_node(
        P2PConfig(known=KNOWN),
        ME,
        tracer=P2PTracer(recorder.provider),
        clock=SystemClock(),
    ) as node:
        yield node, recorder


def hex_ids(span):
    return f"{span.context.trace_id:032x}", f"{span.context.span_id:016x}"


async def test_cross_process_request_continues_trace(me):
    node, recorder = me
    async with peer_process(BOB) as (_, address):
        assert await node.connect(address) == BOB.peer_id

        reply = json.loads(await node.request(BOB.peer_id, "guild_join", b""))

        client = recorder.named("p2p.message.guild_join")
        assert (reply["trace_id"], reply["parent_id"]) == hex_ids(client)
        connection = recorder.named("p2p.connection.establish")
        assert connection.attributes == {
            "peer.id": BOB.peer_id,
            "network.transport": "tcp",
            "network.peer.address": "127.0.0.1",
        }


async def test_gossip_over_two_hops_and_three_processes_is_one_trace(me):
    node, recorder = me
    await node.subscribe(TOPIC)
    async with (
        peer_process(BOB) as (bob, address),
        peer_process(CAROL, address) as (carol, _),
    ):
        await node.connect(address)
        published = await node.publish(TOPIC, "guild_announce", b"come")

        assert published.peers == 1
        trace_id, _ = hex_ids(recorder.named("p2p.gossip.publish"))
        with trio.fail_after(10):
            for peer in (bob, carol):
                received = json.loads(await peer.line())
                assert (received["heard"], received["author"]) == ("come", ME.peer_id)
                assert received["trace_id"] == trace_id


async def test_killed_peer_is_detected_and_can_reconnect(me):
    node, _ = me
    async with peer_process(BOB) as (bob, address):
        await node.connect(address)
        await node.request(BOB.peer_id, "guild_join", b"")
        bob.kill()

        with trio.fail_after(2):
            await node.wait_lost(BOB.peer_id)

        with pytest.raises(PeerUnreachableError, match="not connected"):
            await node.request(BOB.peer_id, "guild_join", b"")
        with pytest.raises(PeerUnreachableError, match="cannot reach"):
            await node.connect(address)
    async with peer_process(BOB) as (_, address):
        await node.connect(address)
        assert await node.request(BOB.peer_id, "guild_join", b"")


@pytest.fixture
def clock():
    """Trio's clock, which follows real time outside `virtual_time`."""
    return MockClock(rate=1)


@contextmanager
def virtual_time(clock):
    """Advance `clock` only while all tasks wait, so that no timer is late."""
    clock.rate, clock.autojump_threshold = 0, 0
    try:
        yield
    finally:
        clock.rate, clock.autojump_threshold = 1, math.inf


async def test_frozen_peer_is_detected_within_five_seconds(me, clock):
    node, _ = me
    async with peer_process(BOB) as (bob, address):
        await node.connect(address)
        await node.request(BOB.peer_id, "guild_join", b"")
        bob.send_signal(signal.SIGSTOP)

        # In real time, the watchdog deliberately waits longer on busy cores.
        with virtual_time(clock), trio.fail_after(5):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(node.wait_lost, BOB.peer_id)
                with pytest.raises(PeerLostError):
                    await node.request(BOB.peer_id, "guild_join", b"")

        assert node.connected() == frozenset()
        bob.send_signal(signal.SIGCONT)
        await node.connect(address)
        assert await node.request(BOB.peer_id, "guild_join", b"")


async def test_large_message_round_trips_and_busy_port_is_rejected(me):
    node, _ = me
    port = node.addresses[0].split("/")[4]
    with pytest.raises(PortInUseError, match=f"tcp/{port}"):
        async with open_peer_node(
            P2PConfig(listen=(f"/ip4/127.0.0.1/tcp/{port}",)),
            CAROL,
            tracer=P2PTracer(),
            clock=SystemClock(),
        ):
            pytest.fail("two peers on one port")
    async with open_peer_node(
        P2PConfig(), BOB, tracer=P2PTracer(), clock=SystemClock()
    ) as other:

        async def reverse(message):
            return message.body[::-1]

        other.handle("task_result", reverse)
        await node.connect(other.addresses[0])
        body = bytes(range(256)) * (15 << 12)

        assert await node.request(BOB.peer_id, "task_result", body) == body[::-1]
