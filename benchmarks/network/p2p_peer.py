"""Peer process for `benchmarks/network/p2p.py`.

Reads one JSON command per line from stdin, ``{"do": …}``, and writes each result to stdout.
Exits at end of input.
"""

import json
import logging
import os
import statistics
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any, Protocol

import trio

from zerostate.clock import SystemClock
from zerostate.evidence.identity import Identity
from zerostate.ids import PeerId
from zerostate.p2p import P2PConfig, P2PTracer, PeerNode, open_peer_node
from zerostate.telemetry import BatchConfig, TelemetryConfig, init_tracer
from zerostate.telemetry.trust import Treatment, TrustPolicy

REQUEST = "guild_heartbeat"
"""Any registered message type works, because the body is opaque."""

GOSSIP = "guild_announce"
TOPIC = "bench/1"
ECHO_PROTOCOL = "/bench/echo/1"
LENGTH_BYTES = 4
CONTINUE_KNOWN_PEERS = TrustPolicy(known=Treatment.CONTINUE)
"""Continue the traces of known peers without rate limiting, as for guild members."""

SendRequest = Callable[[bytes], Awaitable[bytes]]


class Peer(Protocol):
    """Interface of a benchmark variant."""

    addresses: tuple[str, ...]

    async def connect(self, address: str) -> None: ...

    async def disconnect(self, address: str) -> None: ...

    async def open_requester(self, address: str) -> SendRequest: ...


class ZeroStatePeer:
    """A `PeerNode` that echoes requests and records gossip latency."""

    def __init__(self, node: PeerNode) -> None:
        self.node = node
        self.addresses = node.addresses
        self.ages_ms: list[float] = []
        node.handle(REQUEST, self._echo)
        node.on_gossip(GOSSIP, self._record_latency)

    async def _echo(self, message) -> bytes:
        return message.body

    async def _record_latency(self, message) -> None:
        # CLOCK_MONOTONIC is shared by all processes on a machine.
        sent_ns = int.from_bytes(message.body, "big")
        self.ages_ms.append((time.monotonic_ns() - sent_ns) / 1e6)

    async def connect(self, address: str) -> None:
        await self.node.connect(address)

    async def disconnect(self, address: str) -> None:
        await self.node.disconnect(_peer_of(address))

    async def open_requester(self, address: str) -> SendRequest:
        peer_id = _peer_of(address)
        return lambda body: self.node.request(peer_id, REQUEST, body)


class BarePeer:
    """Bare py-libp2p: a length-prefixed echo on one long-lived stream."""

    def __init__(self, host) -> None:
        self.host = host
        self.addresses = tuple(str(address) for address in host.get_addrs())
        self._streams: dict[str, Any] = {}
        host.set_stream_handler(ECHO_PROTOCOL, self._echo)

    async def _echo(self, stream) -> None:
        from libp2p.exceptions import BaseLibp2pError

        try:
            while True:
                await _write_frame(stream, await _read_frame(stream))
        except (BaseLibp2pError, EOFError):
            return  # closed by the other peer

    async def connect(self, address: str) -> None:
        from libp2p.peer.peerinfo import info_from_p2p_addr
        from multiaddr import Multiaddr

        await self.host.connect(info_from_p2p_addr(Multiaddr(address)))

    async def disconnect(self, address: str) -> None:
        from libp2p.peer.id import ID

        await self.host.disconnect(ID.from_string(_peer_of(address)))

    async def open_requester(self, address: str) -> SendRequest:
        from libp2p.peer.id import ID

        stream = await self.host.new_stream(
            ID.from_string(_peer_of(address)), [ECHO_PROTOCOL]
        )
        writing, reading = trio.Lock(), trio.Lock()

        async def send_request(body: bytes) -> bytes:
            async with writing:
                await _write_frame(stream, body)
            async with reading:
                # Echoes arrive in order, and all bodies in a round are identical.
                return await _read_frame(stream)

        return send_request


async def _read_frame(stream) -> bytes:
    size = int.from_bytes(await _read_exactly(stream, LENGTH_BYTES), "big")
    return await _read_exactly(stream, size)


async def _read_exactly(stream, size: int) -> bytes:
    data = b""
    while len(data) < size:
        part = await stream.read(size - len(data))
        if not part:
            raise EOFError
        data += part
    return data


async def _write_frame(stream, body: bytes) -> None:
    await stream.write(len(body).to_bytes(LENGTH_BYTES, "big") + body)


@asynccontextmanager
async def open_bare(identity: Identity) -> AsyncIterator[BarePeer]:
    """Run a bare host with ZeroState's libp2p settings."""
    from multiaddr import Multiaddr

    from zerostate.p2p._libp2p.startup import build_host

    listen = "/ip4/127.0.0.1/tcp/0"
    host = build_host(identity, (listen,))
    async with host.run(listen_addrs=[Multiaddr(listen)]):
        yield BarePeer(host)


async def measure(
    send_request: SendRequest, *, count: int, size: int, parallel: int
) -> dict[str, Any]:
    """Send `count` requests of `size` bytes, with `parallel` in flight."""
    body = os.urandom(size)
    took_us: list[float] = []
    remaining = iter(range(count))

    async def work() -> None:
        for _ in remaining:
            started = time.perf_counter()
            reply = await send_request(body)
            took_us.append((time.perf_counter() - started) * 1e6)
            assert len(reply) == size

    started = time.perf_counter()
    async with trio.open_nursery() as nursery:
        for _ in range(parallel):
            nursery.start_soon(work)
    return {
        "total_s": time.perf_counter() - started,
        "took_us": [round(each_us, 1) for each_us in took_us],
    }


async def handshakes(peer: Peer, address: str, count: int) -> dict[str, Any]:
    """Connect and disconnect `count` times."""
    took_ms = []
    for _ in range(count):
        started = time.perf_counter()
        await peer.connect(address)
        took_ms.append((time.perf_counter() - started) * 1e3)
        await peer.disconnect(address)
        await trio.sleep(0.02)
    return {"p50_ms": statistics.median(took_ms), "max_ms": max(took_ms)}


async def publish(node: PeerNode, count: int, rate_per_s: float) -> dict[str, Any]:
    """Publish `count` timestamped messages at a constant rate."""
    for _ in range(count):
        sent = time.monotonic_ns().to_bytes(8, "big")
        await node.publish(TOPIC, GOSSIP, sent)
        await trio.sleep(1 / rate_per_s)
    return {"published": count}


async def dht_gets(node: PeerNode, author: str, count: int) -> dict[str, Any]:
    """Get each of `count` records of `author` once."""
    took_ms, found = [], 0
    for number in range(count):
        started = time.perf_counter()
        record = await node.dht.get(PeerId(author), _record(number))
        took_ms.append((time.perf_counter() - started) * 1e3)
        found += record is not None
    return {"took_ms": took_ms, "found": found}


async def dht_puts(node: PeerNode, count: int) -> dict[str, Any]:
    """Put `count` records."""
    took_ms, holders = [], []
    for number in range(count):
        started = time.perf_counter()
        stored = await node.dht.put(_record(number), os.urandom(256))
        took_ms.append((time.perf_counter() - started) * 1e3)
        holders.append(stored.peers)
    return {"took_ms": took_ms, "holders": statistics.median(holders)}


def _record(number: int) -> str:
    return f"bench-{number}"


class Commands:
    """Handler for the parent's commands."""

    def __init__(self, peer: Peer, flush: Callable[[], object]) -> None:
        self._peer = peer
        self._flush = flush
        self._requesters: dict[str, SendRequest] = {}

    async def run(self, do: str, params: dict[str, Any]) -> dict[str, Any]:
        peer = self._peer
        match do:
            case "connect":
                await peer.connect(params["address"])
                return {}
            case "handshakes":
                return await handshakes(peer, **params)
            case "request":
                return await measure(
                    await self._requester(params.pop("address")), **params
                )
            case "cpu":
                return {"cpu_s": time.process_time()}
            case "flush":
                started = time.perf_counter()
                await trio.to_thread.run_sync(self._flush)
                return {"flush_s": time.perf_counter() - started}
        assert isinstance(peer, ZeroStatePeer), f"bare libp2p cannot {do}"
        return await self._run_zerostate(peer, do, params)

    async def _run_zerostate(
        self, peer: ZeroStatePeer, do: str, params: dict[str, Any]
    ) -> dict[str, Any]:
        match do:
            case "subscribe":
                await peer.node.subscribe(TOPIC)
                return {}
            case "publish":
                return await publish(peer.node, **params)
            case "received":
                ages_ms, peer.ages_ms = peer.ages_ms, []
                return {"ages_ms": ages_ms}
            case "dht_puts":
                return await dht_puts(peer.node, **params)
            case "dht_gets":
                return await dht_gets(peer.node, **params)
        raise ValueError(do)

    async def _requester(self, address: str) -> SendRequest:
        if address not in self._requesters:
            self._requesters[address] = await self._peer.open_requester(address)
        return self._requesters[address]


async def serve(mode: str, endpoint: str, known: frozenset[PeerId], seed: str) -> None:
    """Run a peer until end of input.

    Args:
        mode: ``bare``, ``off`` (ZeroState without tracing) or ``on``.
        known: Peers whose traces are continued.
        seed: The identity's seed, in hex.
    """
    identity = Identity(bytes.fromhex(seed))
    async with AsyncExitStack() as stack:
        peer: Peer
        if mode == "bare":
            peer = await stack.enter_async_context(open_bare(identity))
            commands = Commands(peer, lambda: None)
        else:
            telemetry = init_tracer(
                TelemetryConfig(
                    service_name="bench",
                    otlp_endpoint=endpoint,
                    enabled=mode == "on",
                    batch=BatchConfig(max_queue_spans=1 << 20),
                )
            )
            stack.callback(telemetry.shutdown, 2.0)
            node = await stack.enter_async_context(
                open_peer_node(
                    P2PConfig(known=known, trust=CONTINUE_KNOWN_PEERS),
                    identity,
                    tracer=P2PTracer(telemetry.provider),
                    clock=SystemClock(),
                )
            )
            peer = ZeroStatePeer(node)
            commands = Commands(peer, lambda: telemetry.force_flush(30.0))
        _write_line({"address": peer.addresses[0], "peer_id": identity.peer_id})
        await _serve_commands(commands)


async def _serve_commands(commands: Commands) -> None:
    buffer = b""
    async with trio.lowlevel.FdStream(os.dup(0)) as stdin:
        while chunk := await stdin.receive_some():
            buffer += chunk
            while b"\n" in buffer:
                line, _, buffer = buffer.partition(b"\n")
                request = json.loads(line)
                _write_line(await commands.run(request.pop("do"), request))


def _peer_of(address: str) -> PeerId:
    return PeerId(address.rpartition("/")[2])


def _write_line(reply: dict[str, Any]) -> None:
    sys.stdout.write(json.dumps(reply) + "\n")
    sys.stdout.flush()


if __name__ == "__main__":
    logging.disable()  # libp2p logs routine disconnects at ERROR
    settings = json.loads(sys.argv[1])
    trio.run(
        serve,
        settings["mode"],
        settings["endpoint"],
        frozenset(settings["known"]),
        settings["seed"],
    )
