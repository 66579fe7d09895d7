"""Payer or payee process for `benchmarks/network/payment.py`.

Reads one JSON command per line from stdin, ``{"do": …}``, and writes each result to stdout.
Exits at end of input. The counterparty is reached over a socket pair or libp2p.
"""

import json
import logging
import os
import socket
import statistics
import struct
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import trio

from zerostate.clock import SystemClock
from zerostate.evidence.identity import Identity
from zerostate.evidence.receipt import receipt_sha256
from zerostate.ids import ChannelId, PeerId, new_task_id
from zerostate.payment import (
    ChannelManager,
    Counterparty,
    ExpectedPayment,
    ExpectedStream,
    PaymentConfig,
    PaymentTracer,
    open_channels,
)
from zerostate.telemetry import (
    BatchConfig,
    TelemetryConfig,
    TelemetryHandle,
    init_tracer,
)
from zerostate.telemetry.trust import Treatment, TrustPolicy
from zerostate.units import Minor

RECEIPT = b"a sealed receipt is opened by verify_payment only"
PRICE = Minor(10)
EXPECTED = ExpectedPayment(receipt_sha256(RECEIPT), PRICE)
DEPOSIT = Minor(1 << 40)
STREAM = ExpectedStream(manifest_sha256="ab" * 32, max_total=DEPOSIT)
KINDS = ("channel_open", "payment_update")
CONTINUE_KNOWN_PEERS = TrustPolicy(known=Treatment.CONTINUE)

HEADER = struct.Struct(">IIB")
"""Frame header on the socket pair: body length, request number and kind."""

REPLY = 255
"""Kind of a reply frame; other kinds are indexes into `KINDS`."""

CHUNK_BYTES = 1 << 18

Handler = Callable[[PeerId, bytes], Awaitable[bytes]]
Register = Callable[[str, Handler], None]


@dataclass(slots=True)
class PendingRequest:
    completed: trio.Event = field(default_factory=trio.Event)
    reply: bytes = b""


class SocketPairTransport:
    """Requests and replies over a socket pair, with batched writes."""

    def __init__(self, stream: trio.SocketStream, peer_id: PeerId) -> None:
        self._stream = stream
        self._peer_id = peer_id
        self._outgoing: list[bytes] = []
        self._has_output = trio.Event()
        self._pending: dict[int, PendingRequest] = {}
        self._next = 0
        self.handlers: dict[int, Handler] = {}

    async def request(self, peer_id: PeerId, message_type: str, body: bytes) -> bytes:
        """Send a request to the only counterparty."""
        del peer_id
        self._next += 1
        pending = self._pending[self._next] = PendingRequest()
        self._send(self._next, KINDS.index(message_type), body)
        await pending.completed.wait()
        return pending.reply

    async def serve(self) -> None:
        """Exchange frames until the counterparty disconnects."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._write)
            buffer = b""
            while chunk := await self._stream.receive_some(CHUNK_BYTES):
                buffer += chunk
                offset = 0
                while len(buffer) >= offset + HEADER.size:
                    size, number, kind = HEADER.unpack_from(buffer, offset)
                    start, end = offset + HEADER.size, offset + HEADER.size + size
                    if len(buffer) < end:
                        break
                    offset, body = end, buffer[start:end]
                    if kind == REPLY:
                        pending = self._pending.pop(number)
                        pending.reply = body
                        pending.completed.set()
                    else:
                        nursery.start_soon(self._handle, kind, number, body)
                buffer = buffer[offset:]
            nursery.cancel_scope.cancel()

    async def _handle(self, kind: int, number: int, body: bytes) -> None:
        self._send(number, REPLY, await self.handlers[kind](self._peer_id, body))

    def _send(self, number: int, kind: int, body: bytes) -> None:
        self._outgoing += (HEADER.pack(len(body), number, kind), body)
        self._has_output.set()

    async def _write(self) -> None:
        while True:
            await self._has_output.wait()
            self._has_output = trio.Event()
            frames, self._outgoing = self._outgoing, []
            await self._stream.send_all(b"".join(frames))


@asynccontextmanager
async def open_pair(
    settings: dict[str, Any], _identity: Identity, _telemetry: TelemetryHandle
) -> AsyncIterator[tuple[Counterparty, Register, dict[str, str]]]:
    """Connect to the counterparty over the inherited socket."""
    end = trio.socket.from_stdlib_socket(socket.socket(fileno=settings["fd"]))
    pair = SocketPairTransport(trio.SocketStream(end), PeerId(settings["other"]))

    def register(message_type: str, handler: Handler) -> None:
        pair.handlers[KINDS.index(message_type)] = handler

    async with trio.open_nursery() as nursery:
        nursery.start_soon(pair.serve)
        yield pair, register, {}
        nursery.cancel_scope.cancel()


@asynccontextmanager
async def open_libp2p(
    settings: dict[str, Any], identity: Identity, telemetry: TelemetryHandle
) -> AsyncIterator[tuple[Counterparty, Register, dict[str, str]]]:
    """Connect to the counterparty over libp2p on loopback."""
    from zerostate.p2p import P2PConfig, P2PTracer, open_peer_node

    known = frozenset((PeerId(settings["other"]),))
    async with open_peer_node(
        P2PConfig(known=known, trust=CONTINUE_KNOWN_PEERS),
        identity,
        tracer=P2PTracer(telemetry.provider),
        clock=SystemClock(),
    ) as node:
        if settings.get("address"):
            await node.connect(settings["address"])

        def register(message_type: str, handler: Handler) -> None:
            node.handle(message_type, lambda m: handler(m.author, m.body))

        yield node, register, {"address": node.addresses[0]}


class Commands:
    """Handler for the parent's commands."""

    def __init__(self, manager: ChannelManager, telemetry: TelemetryHandle) -> None:
        self._manager = manager
        self._telemetry = telemetry

    async def run(self, do: str, params: dict[str, Any]) -> dict[str, Any]:
        match do:
            case "open":
                return {"channels": await self._open(**params)}
            case "pay":
                return await self._pay(**params)
            case "stream":
                return await self._stream(**params)
            case "expect":
                self._expect(**params)
                return {}
            case "cpu":
                return {"cpu_s": time.process_time()}
            case "flush":
                started = time.perf_counter()
                await trio.to_thread.run_sync(self._telemetry.force_flush, 30.0)
                return {"flush_s": time.perf_counter() - started}
        raise ValueError(do)

    def _expect(self, *, streams: bool) -> None:
        paid, stream = (None, STREAM) if streams else (EXPECTED, None)
        self._manager.expects = lambda _task_id: paid
        self._manager.expects_stream = lambda _task_id: stream

    async def _open(self, payee: str, count: int) -> list[str]:
        # Need more than any open channel has left, so that none is reused.
        return [
            await self._manager.open_channel(
                PeerId(payee), DEPOSIT, needed=Minor(DEPOSIT + 1)
            )
            for _ in range(count)
        ]

    async def _pay(
        self, channels: list[str], count: int, concurrency: int
    ) -> dict[str, Any]:
        """Pay for `count` tasks, with `concurrency` in flight per channel."""
        # Generating task ids is not part of a payment's cost.
        remaining = iter([new_task_id() for _ in range(count)])
        took_ms: list[float] = []
        states: set[tuple[ChannelId, int]] = set()

        async def work(channel_id: ChannelId) -> None:
            for task_id in remaining:
                started = time.perf_counter()
                payment = await self._manager.pay(
                    channel_id, PRICE, task_id=task_id, receipt=RECEIPT
                )
                took_ms.append((time.perf_counter() - started) * 1e3)
                states.add((channel_id, payment.nonce))
                assert payment.amount == PRICE

        timings = await timed(work, channels * concurrency, took_ms)
        return timings | {"states": len(states)}

    async def _stream(
        self, channels: list[str], count: int, concurrency: int
    ) -> dict[str, Any]:
        """Pay for `count` units of work, as one streamed task per channel."""
        remaining = iter(range(count))
        took_ms: list[float] = []
        states: set[tuple[ChannelId, int]] = set()

        async def work(channel_id: ChannelId) -> None:
            stream = self._manager.stream(
                channel_id,
                task_id=new_task_id(),
                manifest_sha256=STREAM.manifest_sha256,
            )
            total = 0

            async def pay_units() -> None:
                nonlocal total
                for _ in remaining:
                    total += PRICE
                    requested, started = total, time.perf_counter()
                    payment = await stream.pay(Minor(requested))
                    took_ms.append((time.perf_counter() - started) * 1e3)
                    states.add((channel_id, payment.nonce))
                    assert payment.amount >= requested

            async with trio.open_nursery() as nursery:
                for _ in range(concurrency):
                    nursery.start_soon(pay_units)

        return await timed(work, channels, took_ms) | {"states": len(states)}


async def timed(
    work: Callable[[ChannelId], Awaitable[None]],
    channels: list[str],
    took_ms: list[float],
) -> dict[str, Any]:
    """Run `work` on all channels concurrently; return the duration and latencies."""
    started = time.perf_counter()
    async with trio.open_nursery() as nursery:
        for channel_id in channels:
            nursery.start_soon(work, ChannelId(channel_id))
    return {
        "total_s": time.perf_counter() - started,
        "p50_ms": statistics.median(took_ms),
        "p99_ms": statistics.quantiles(took_ms, n=100)[-1],
    }


async def serve(settings: dict[str, Any]) -> None:
    """Run one party until end of input."""
    identity = Identity(bytes.fromhex(settings["seed"]))
    open_transport = open_libp2p if settings["transport"] == "libp2p" else open_pair
    telemetry = init_tracer(
        TelemetryConfig(
            service_name="bench",
            otlp_endpoint=settings["endpoint"],
            enabled=settings["tracing"],
            batch=BatchConfig(max_queue_spans=1 << 20),
        )
    )
    async with AsyncExitStack() as stack:
        stack.callback(telemetry.shutdown, 2.0)
        counterparty, register, ready = await stack.enter_async_context(
            open_transport(settings, identity, telemetry)
        )
        manager = await stack.enter_async_context(
            open_channels(
                PaymentConfig(data_dir=Path(settings["directory"])),
                identity,
                tracer=PaymentTracer(telemetry.provider),
                clock=SystemClock(),
                counterparty=counterparty,
            )
        )
        register("channel_open", manager.on_channel_open)
        register("payment_update", manager.on_payment_update)
        write_line({"peer_id": identity.peer_id, **ready})
        await serve_commands(Commands(manager, telemetry))


async def serve_commands(commands: Commands) -> None:
    buffer = b""
    async with trio.lowlevel.FdStream(os.dup(0)) as stdin:
        while chunk := await stdin.receive_some():
            buffer += chunk
            while b"\n" in buffer:
                line, _, buffer = buffer.partition(b"\n")
                request = json.loads(line)
                write_line(await commands.run(request.pop("do"), request))


def write_line(message: dict[str, Any]) -> None:
    sys.stdout.write(json.dumps(message) + "\n")
    sys.stdout.flush()


if __name__ == "__main__":
    logging.disable()  # libp2p logs routine disconnects at ERROR
    trio.run(serve, json.loads(sys.argv[1]))
