"""A relay subprocess between two non-listening peers."""

import signal
from contextlib import AsyncExitStack, asynccontextmanager

import pytest
import trio

from integration.p2p.relay_process import main as relay_main
from kit.processes.line_process import line_process
from zerostate.clock import SystemClock
from zerostate.errors import PeerLostError
from zerostate.evidence.identity import Identity
from zerostate.p2p import P2PConfig, P2PTracer, open_peer_node
from zerostate.p2p.logs import quiet_libp2p_logs
from zerostate.testing import SpanRecorder

ALICE, BOB, RELAY = (Identity(bytes([n]) * 32) for n in (21, 22, 23))


@asynccontextmanager
async def open_silent_peers(relay_address):
    """Run non-listening peers Alice and Bob; Bob has a reservation at the relay."""
    quiet_libp2p_logs()
    async with AsyncExitStack() as stack:
        nodes = []
        for identity, relays in ((ALICE, ()), (BOB, (relay_address,))):
            recorder = SpanRecorder()
            node = await stack.enter_async_context(
                open_peer_node(
                    P2PConfig(
                        listen=(),
                        relays=relays,
                        known=frozenset({ALICE.peer_id, BOB.peer_id}),
                    ),
                    identity,
                    tracer=P2PTracer(recorder.provider),
                    clock=SystemClock(),
                )
            )
            nodes.append((node, recorder))
        with trio.fail_after(10):
            while not nodes[1][0].addresses:  # noqa: ASYNC110  # no event to wait on
                await trio.sleep(0.01)
        yield nodes


async def test_two_unreachable_peers_communicate_until_the_relay_is_killed():
    async with (
        line_process(relay_main, RELAY.seed.hex()) as (process, relay_address),
        open_silent_peers(relay_address) as [(alice, of_alice), (bob, of_bob)],
    ):
        assert [address.count("/p2p-circuit/") for address in bob.addresses] == [1]

        async def echo(message):
            return message.body

        async def never(message):
            await trio.sleep_forever()

        bob.handle("guild_join", echo)
        bob.handle("task_accept", never)
        await alice.connect(bob.addresses[0])
        assert alice.path(BOB.peer_id).relay == RELAY.peer_id
        body = bytes(range(256)) * 4000
        with trio.fail_after(20):
            assert await alice.request(BOB.peer_id, "guild_join", body) == body
        assert bob.path(ALICE.peer_id).relay == RELAY.peer_id
        client = of_alice.named("p2p.message.guild_join")
        server = of_bob.named("p2p.message.guild_join")
        assert server.parent.span_id == client.context.span_id

        async with trio.open_nursery() as nursery:

            async def send_request():
                with pytest.raises(PeerLostError):
                    await alice.request(BOB.peer_id, "task_accept", b"")

            nursery.start_soon(send_request)
            await trio.sleep(0.1)
            process.send_signal(signal.SIGKILL)
            with trio.fail_after(5):
                for node, others in (
                    (alice, (BOB.peer_id, RELAY.peer_id)),
                    (bob, (ALICE.peer_id, RELAY.peer_id)),
                ):
                    for other in others:
                        await node.wait_lost(other)

        assert alice.connected() == bob.connected() == frozenset()
        for recorder in (of_alice, of_bob):
            ends = [s for s in recorder.spans if s.name == "p2p.connection.close"]
            reasons = [s.attributes["connection.close_reason"] for s in ends]
            assert reasons == ["remote", "remote"]
