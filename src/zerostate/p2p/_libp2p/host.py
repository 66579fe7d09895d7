"""`zerostate.p2p.host.Host` implementation on py-libp2p."""

import logging
import secrets
import socket
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from math import inf
from time import perf_counter
from typing import TYPE_CHECKING, Final, cast, final

import trio
from libp2p.abc import IHost, INetConn, INetStream
from libp2p.custom_types import TProtocol
from libp2p.host.ping import ID as PING_PROTOCOL
from libp2p.host.ping import PING_LENGTH
from libp2p.peer.id import ID
from libp2p.pubsub.pb import rpc_pb2
from libp2p.pubsub.pubsub import Pubsub
from multiaddr import Multiaddr  # type: ignore[import-untyped]  # has no types

from zerostate.errors import (
    P2PError,
    PeerLostError,
    PeerUnreachableError,
    PortInUseError,
)
from zerostate.ids import PeerId
from zerostate.p2p._libp2p.connection_tracker import ConnectionTracker, path_of
from zerostate.p2p._libp2p.dht import Libp2pDht
from zerostate.p2p._libp2p.dialler import Dialler
from zerostate.p2p._libp2p.failures import (
    NETWORK_ERRORS,
    ExceptionBarrier,
    translate_errors,
)
from zerostate.p2p._libp2p.gate import ConnectionGate
from zerostate.p2p._libp2p.gossip import ReportingRouter
from zerostate.p2p._libp2p.packets import last_received_s
from zerostate.p2p._libp2p.relay import Libp2pRelays
from zerostate.p2p._libp2p.restriction import enforce_restrictions
from zerostate.p2p._libp2p.stream import Libp2pStream, open_stream
from zerostate.p2p._libp2p.yamux import UnreadLimit
from zerostate.p2p.address import parse_peer_address
from zerostate.p2p.background import start_clean
from zerostate.p2p.host import MESSAGE_PROTOCOL, ConnectionPath, HostListener

if TYPE_CHECKING:
    from libp2p.abc import ISubscriptionAPI
    from libp2p.network.connection.swarm_connection import SwarmConn
    from libp2p.network.swarm import Swarm
    from libp2p.stream_muxer.yamux.yamux import Yamux

ORDERLY_CLOSE_TIMEOUT_S: Final = 1.0
"""Timeout for a graceful close, after which the socket is closed to abort all waits."""

DISCONNECT_TIMEOUT_S: Final = 1.5
"""Timeout for disconnecting a peer; an unresponsive one takes about 0.2 s."""

PING_STREAM_IDLE_S: Final = 5.0
"""Idle time after which a ping stream is not reused; py-libp2p closes it after 10 s."""

GOSSIP_TIMEOUT_S: Final = 3.0

_logger: Final = logging.getLogger("zerostate.p2p")


def check_bindable(address: str) -> None:
    """Check that the listen address ``/ip4/<ip>/tcp/<port>`` (or ``ip6``) can be bound.

    libp2p listens with SO_REUSEPORT, so two peers could use the same port: each would
    get some of the other's connections.

    Raises:
        PortInUseError: The port is in use, or the address is not local.
    """
    _, version, ip, _, port = address.split("/")
    family = socket.AF_INET6 if version == "ip6" else socket.AF_INET
    with socket.socket(family, socket.SOCK_STREAM) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6:
            # Otherwise :: conflicts with this peer's own listener on 0.0.0.0.
            probe.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        try:
            probe.bind((ip, int(port)))
        except OSError as exc:
            raise PortInUseError(
                f"cannot listen on {address}: {exc.strerror}; "
                "choose another address in the listen setting, or port 0 for a free one"
            ) from exc


async def close_connection(conn: INetConn) -> None:
    """Close `conn`, gracefully if possible. Never raises."""

    async def force_close() -> None:
        await trio.sleep(ORDERLY_CLOSE_TIMEOUT_S)
        await cast("Yamux", conn.muxed_conn).secured_conn.close()

    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(force_close)
            await conn.close()
            nursery.cancel_scope.cancel()
    except* NETWORK_ERRORS as group:
        _logger.debug("failed to close a connection: %r", group.exceptions)


@final
class Libp2pHost:
    """A running libp2p host, created by `zerostate.p2p._libp2p.startup`."""

    def __init__(
        self,
        host: IHost,
        pubsub: Pubsub,
        router: ReportingRouter,
        *,
        listener: HostListener,
        guard: ExceptionBarrier,
        nursery: trio.Nursery,
        connect_timeout_s: float,
    ) -> None:
        self._host = host
        self._pubsub = pubsub
        self._router = router
        self._listener = listener
        self._guard = guard
        self._nursery = nursery
        self._connect_timeout_s = connect_timeout_s
        self._ping_streams: dict[PeerId, tuple[Libp2pStream, float]] = {}
        """Cached ping streams, each with its last use on trio's clock."""

        self._tracker = ConnectionTracker(listener, dial_s=connect_timeout_s)
        self._swarm = cast("Swarm", host.get_network())
        self._swarm.register_notifee(self._tracker)
        self.dht: Final = Libp2pDht(host, self, nursery)
        gate = ConnectionGate(
            self._swarm,
            listener,
            UnreadLimit(partial(guard.count, "transport.unread_limit")),
            handshake_timeout_s=connect_timeout_s,
        )
        self.relays: Final = Libp2pRelays(
            host, gate, self._tracker, timeout_s=connect_timeout_s
        )
        self._dialler = Dialler(
            host, self._tracker, self.relays, timeout_s=connect_timeout_s
        )
        for protocol in listener.protocols():
            host.set_stream_handler(
                TProtocol(protocol), partial(self._serve, protocol=protocol)
            )
        enforce_restrictions(host, listener, self._tracker)
        # Last, so that it also guards the streams of restricted peers.
        guard.watch_streams(self._swarm)

    async def listen(self, addresses: tuple[str, ...]) -> None:
        """Listen on `addresses`; raise `PortInUseError` if any cannot be bound."""
        # IPv4 first: a listener on :: also occupies the IPv4 port.
        for address in sorted(addresses, key=lambda text: text.startswith("/ip6/::/")):
            check_bindable(address)
            # One by one: libp2p reports only whether any of several succeeded.
            if not await self._swarm.listen(Multiaddr(address)):
                raise PortInUseError(f"libp2p cannot listen on {address}")

    async def stop_auto_dials(self) -> None:
        """Disable libp2p's automatic dialling of known peers.

        The watermarks cannot prevent this: libp2p dials up to their midpoint.
        """
        await self._swarm.auto_connector.stop()

    @property
    def addresses(self) -> tuple[str, ...]:
        return tuple(str(address) for address in self._host.get_addrs())

    async def connect(self, address: str) -> None:
        await self._dialler.connect(parse_peer_address(address))

    def path(self, peer_id: PeerId) -> ConnectionPath | None:
        path = path_of(self._tracker.conns(peer_id))
        if path is not None and self._tracker.is_duplicated(peer_id):
            path = replace(path, is_duplicated=True)
        if path is None or path.relay is None:
            return path
        return replace(path, circuit=self.relays.circuits.get(peer_id))

    async def disconnect(self, peer_id: PeerId) -> None:
        conns = self._swarm.get_connections(ID.from_string(peer_id))
        with trio.move_on_after(DISCONNECT_TIMEOUT_S):
            async with trio.open_nursery() as nursery:
                for conn in conns:
                    nursery.start_soon(close_connection, conn)
        for conn in conns:
            # Even if it did not close in time.
            self._swarm.remove_conn(cast("SwarmConn", conn))
            self._tracker.removed(conn)

    def connected(self) -> frozenset[PeerId]:
        return self._tracker.peers()

    async def open_stream(
        self, peer_id: PeerId, protocol: str = MESSAGE_PROTOCOL
    ) -> Libp2pStream:
        with trio.move_on_after(self._connect_timeout_s):
            return Libp2pStream(await open_stream(self._host, peer_id, protocol))
        raise PeerUnreachableError(
            f"cannot open a stream to {peer_id} within {self._connect_timeout_s:g} s"
        )

    async def ping(self, peer_id: PeerId) -> float:
        """Ping a peer with 32 random bytes (libp2p ping); return the round-trip time in seconds."""
        stream, used_s = self._ping_streams.pop(peer_id, (None, -inf))
        if stream and trio.current_time() - used_s > PING_STREAM_IDLE_S:
            await stream.aclose()
            stream = None
        stream = stream or await self.open_stream(peer_id, PING_PROTOCOL)
        payload = secrets.token_bytes(PING_LENGTH)
        started = perf_counter()
        is_echoed = False
        try:
            await stream.write(payload)
            is_echoed = await stream.read_exactly(PING_LENGTH) == payload
        finally:
            if not is_echoed:
                await stream.aclose()
        if not is_echoed:
            raise PeerLostError(f"{peer_id} sent an invalid ping response")
        round_trip_s = perf_counter() - started
        if peer_id in self._tracker.peers():
            self._ping_streams[peer_id] = stream, trio.current_time()
        for lost in self._ping_streams.keys() - self._tracker.peers():
            del self._ping_streams[lost]
        return round_trip_s

    def last_received_s(self, peer_id: PeerId) -> float:
        conns = self._tracker.conns(peer_id)
        return max((last_received_s(each.muxed_conn) for each in conns), default=-inf)

    async def subscribe(self, topic: str) -> None:
        if topic in self._pubsub.topic_ids:
            return
        # Only the validator sees the forwarder and can stop propagation. libp2p's
        # subscription queue drops messages beyond 32, so it is merely drained.
        self._pubsub.set_topic_validator(topic, self._arrived, is_async_validator=False)
        with trio.move_on_after(GOSSIP_TIMEOUT_S) as scope:
            subscription = await self._pubsub.subscribe(topic)
            start_clean(self._nursery, _drain, subscription)
        if scope.cancelled_caught:
            # libp2p considers itself subscribed before it has notified any neighbour.
            await self.unsubscribe(topic)
            raise P2PError(
                f"gossip subscription timed out after {GOSSIP_TIMEOUT_S:g} s"
            )

    async def unsubscribe(self, topic: str) -> None:
        if topic not in self._pubsub.topic_ids:
            return
        with trio.move_on_after(GOSSIP_TIMEOUT_S) as scope:
            await self._pubsub.unsubscribe(topic)
        self._pubsub.remove_topic_validator(topic)
        if scope.cancelled_caught:
            # Only the notification failed; neighbours will send some unwanted messages.
            self._guard.count("transport.topics_left_untold")
            _logger.warning(
                "unsubscribed from a topic, but could not notify all neighbours"
            )

    async def publish(self, topic: str, data: bytes) -> int:
        with (
            trio.move_on_after(GOSSIP_TIMEOUT_S),
            translate_errors(P2PError),
            self._router.watching(data) as queued_for,
        ):
            await self._pubsub.publish(topic, data)
            return len(queued_for)
        raise P2PError(f"gossip publish timed out after {GOSSIP_TIMEOUT_S:g} s")

    def topic_peers(self, topic: str) -> frozenset[PeerId]:
        subscribed = self._pubsub.peer_topics.get(topic, set())
        chosen = self._router.mesh.get(topic, subscribed)
        ready = chosen & subscribed & set(self._pubsub.peers)
        return frozenset(PeerId(str(peer)) for peer in ready)

    def _arrived(self, forwarder: ID, message: rpc_pb2.Message) -> bool:
        if forwarder == self._host.get_id():
            return True
        return all(
            self._listener.gossip_arrived(topic, PeerId(str(forwarder)), message.data)
            for topic in message.topicIDs[:1]
        )

    def stats(self) -> Mapping[str, int]:
        return self._guard.counts

    async def _serve(self, stream: INetStream, *, protocol: str) -> None:
        wrapped = Libp2pStream(stream)
        try:
            await self._listener.stream_opened(wrapped, protocol)
        finally:
            await wrapped.aclose()

    async def aclose(self) -> None:
        """Disconnect all peers concurrently, within `DISCONNECT_TIMEOUT_S`."""
        deadline = trio.current_time() + DISCONNECT_TIMEOUT_S
        with trio.CancelScope(deadline=deadline, shield=True):
            async with trio.open_nursery() as nursery:
                for peer_id in self._tracker.peers():
                    nursery.start_soon(self.disconnect, peer_id)


async def _drain(subscription: "ISubscriptionAPI") -> None:
    async for _ in subscription:
        pass
