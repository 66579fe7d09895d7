"""`PeerNode`, the public interface of the peer-to-peer layer."""

from collections.abc import Callable, Mapping
from typing import Final, final

import trio

from zerostate.ids import PeerId
from zerostate.p2p.clock_offset import CLOCK_PROTOCOL, ClockServer
from zerostate.p2p.connections import Connections
from zerostate.p2p.context import PeerContext
from zerostate.p2p.dht.discovery import Discovery
from zerostate.p2p.dht.table import Dht
from zerostate.p2p.gossip.delivery import Gossip, GossipHandler
from zerostate.p2p.gossip.publisher import Publisher
from zerostate.p2p.health import Health, Pings, Watchdog
from zerostate.p2p.host import GROUP_PROTOCOL, MESSAGE_PROTOCOL, ConnectionPath, Stream
from zerostate.p2p.interfaces import in_dial_order
from zerostate.p2p.messages.codec import MessageCodec
from zerostate.p2p.messages.requests import RequestSender, RequestStreams
from zerostate.p2p.messages.server import Continues, RequestHandler, RequestServer
from zerostate.p2p.redial import Redialler
from zerostate.p2p.relay import Relay
from zerostate.p2p.sessions import HostEvents, StreamServer
from zerostate.p2p.trust import Relations
from zerostate.p2p.types import Published

INVITEE_SESSION_S: Final = 15.0
"""Maximum session of a peer that connects with an invite's key."""


@final
class PeerNode:
    """A peer on the network. Create it with `open_peer_node`.

    Attributes:
        peer_id: The local peer id.
        access: Allow, deny and ban lists.
        relay: Relay client and server.
        health: Health checks of connected peers.
        dht: Distributed hash table of records and peer addresses.
        discovery: Peer discovery by capability.
    """

    def __init__(self, parts: PeerContext, events: HostEvents) -> None:
        """Assemble the components and start their background tasks."""
        parts.trust.relations.is_banned = parts.access.is_banned
        parts.trust.relations.is_group_member = parts.access.is_member
        self._context = parts
        self._serve_group: StreamServer | None = None
        self.ping_interval_s = parts.config.ping_interval_s
        self._codec = MessageCodec(parts.config, parts.identity, parts.clock)
        streams = RequestStreams(parts, self._codec)
        self._requests = RequestSender(parts, self._codec, streams)
        self._publisher = Publisher(parts, self._codec)
        self._gossip = Gossip(parts, self._codec)
        self._server = RequestServer(parts, self._codec, self._gossip)
        self._connections = Connections(parts, streams)
        self._redial = Redialler(parts, self._connections.connect_again)

        self.peer_id: Final = parts.me
        self.access: Final = parts.access
        self.relay: Final = Relay(parts, self._redial)
        pings = Pings(parts.host)
        self.health: Final = Health(parts, pings)
        self.dht: Final = Dht(
            parts,
            addresses=lambda: self.addresses,
            connect=self._connections.connect_for_dht,
        )
        self.discovery: Final = Discovery(
            parts, self.dht, addresses=lambda: self.addresses, connect=self.connect
        )

        watchdog = Watchdog(parts, self._connections, pings)

        def watch(peer_id: PeerId) -> None:
            self._connections.arrived(peer_id)
            parts.start(watchdog.guard, peer_id)
            parts.start(self.health.watch, peer_id)

        self._invitees = events.invitees
        self._invitees.on_arrival = lambda p: parts.start(self._expire_invitee, p)
        clock = ClockServer(parts.clock, counts=parts.counts)
        events.attach(
            on_arrival=watch,
            on_loss=self._connections.lost,
            on_gossip=self._gossip.arrived,
            servers={
                MESSAGE_PROTOCOL: self._server.serve,
                CLOCK_PROTOCOL: clock.serve,
                GROUP_PROTOCOL: self._on_group_stream,
            },
        )
        for address in parts.config.bootstrap:
            self._redial.keep(address)
        self.relay.watch_addresses(self.discovery.readdress)
        self.relay.start()
        parts.start(self.dht.keep)
        parts.start(self.discovery.keep)
        if parts.config.mdns:
            from zerostate.p2p.mdns import LanDiscovery  # noqa: PLC0415  # slow import

            parts.start(LanDiscovery(parts, self._connections.connect_again).run)

    async def _expire_invitee(self, peer_id: PeerId) -> None:
        with trio.move_on_after(INVITEE_SESSION_S) as scope:
            await self._invitees.wait_lost(peer_id)
        if scope.cancelled_caught:
            await self.disconnect(peer_id)

    async def _on_group_stream(self, stream: Stream) -> None:
        if self._serve_group is not None:
            await self._serve_group(stream)

    def serve_group(self, server: StreamServer) -> None:
        """Pass inbound streams of the group protocol to `server`, which must not raise."""
        self._serve_group = server

    async def open_group_stream(self) -> Stream:
        """Open a group protocol stream to the connected owner, or raise `P2PError`."""
        owner = self._context.config.group
        if owner is None:
            raise ValueError("this peer is not in a group")
        return await self._context.host.open_stream(owner, GROUP_PROTOCOL)

    def relay_limit(self, peer_id: PeerId) -> str | None:
        """Describe the relay limit that recently disconnected `peer_id`, if any."""
        return self._connections.relay_limit(peer_id)

    @property
    def addresses(self) -> tuple[str, ...]:
        """This peer's dialable addresses: ``/ip4/…/tcp/…/p2p/<our id>``, then relayed ones.

        Relayed addresses, ``/ip4/…/tcp/…/p2p/<relay>/p2p-circuit/p2p/<our id>``, are
        included while we have a reservation there, and precede private addresses.
        """
        host, config = self._context.host, self._context.config
        return in_dial_order(host.addresses, self.relay.addresses, config.announce)

    async def connect(self, address: str) -> PeerId:
        """Connect to the peer at `address`; returns immediately if it is connected.

        Direct connections are preferred. For a relayed address, the peer's last known
        direct address is tried first. If a peer is connected through a relay and
        `address` is direct, it is dialled, and new streams use the direct connection;
        requests in progress on the relayed one may fail.

        Args:
            address: ``/ip4/<ip>/tcp/<port>/p2p/<peer id>`` (or ``ip6``, ``dns4``,
                ``dns6``), or a relay's
                address followed by ``/p2p-circuit/p2p/<peer id>``. The relay is dialled
                if necessary.

        Returns:
            The peer's id, authenticated by the handshake.

        Raises:
            ValueError: `address` is malformed, or our own.
            PeerDeniedError: The local allow, deny or ban list excludes the peer.
            OverloadedError: ``max_connections`` peers are connected already.
            RelayRefusedError: The relay is full or cannot reach the peer.
            PeerUnreachableError: The dial timed out, a different peer responded, or the
                peer rejected the connection.
        """
        return await self._connections.connect(address)

    def keep_connected(self, address: str) -> None:
        """Maintain a connection to the peer at `address`, redialling after each disconnect.

        Returns immediately. Redials use exponential backoff from ``redial_after_s`` up
        to ``redial_cap_s``; failures are counted (``redial.failed``).

        Args:
            address: As for `connect`. The local peer's address is ignored.

        Raises:
            ValueError: `address` is malformed.
            OverloadedError: The limit of persistent peers is reached.
        """
        self._redial.keep(address)

    def path(self, peer_id: PeerId) -> ConnectionPath | None:
        """Return the direct or relayed route to `peer_id`, or None if it is not connected."""
        return self._context.host.path(peer_id)

    async def request(
        self,
        peer_id: PeerId,
        message_type: str,
        body: bytes,
        *,
        timeout_s: float | None = None,
        attempts: int = 1,
        untraced: frozenset[str] = frozenset(),
        topic: str | None = None,
    ) -> bytes:
        """Send a request to a connected peer and return the body of its reply.

        With one attempt, the request is processed at most once: after
        `RequestTimeoutError` or `PeerLostError`, the peer may or may not have acted on
        it. With more attempts, it is retried and deduplicated. The same message is
        resent if no reply arrives within its share of `timeout_s` and, after a backoff,
        if the peer was overloaded or has reconnected. The peer caches its reply and
        resends it.

        Requests to one peer share a stream and may overlap. On timeout or cancellation,
        the peer is notified and cancels its handler.

        Args:
            peer_id: The recipient; it is not dialled.
            message_type: A registered type.
            body: At most ``max_stream_message_bytes``, less about 4 KiB.
            timeout_s: Total timeout across all attempts; defaults to
                ``request_timeout_s``.
            attempts: 1 to `zerostate.p2p.messages.requests.MAX_ATTEMPTS`.
            untraced: Error codes of expected rejections, which leave no spans; see
                `zerostate.errors.ZeroStateError.is_traced`.
            topic: If set, the recipient handles the message as gossip on this topic,
                and only acknowledges it; see `deliver_direct`.

        Raises:
            UnknownMessageTypeError: Nothing was sent.
            MessageTooLargeError: Nothing was sent.
            PeerUnreachableError: Not connected, or no stream; nothing was sent.
            OverloadedError: Too many requests to this peer are in flight; nothing was
                sent.
            RequestTimeoutError: No reply in time.
            PeerLostError: The connection was lost before the reply.
            RemoteError: The peer rejected the request, or its handler failed.

        Cancellation: The peer may or may not act; its reply is dropped.
        """
        return await self._requests.request(
            peer_id,
            message_type,
            body,
            timeout_s=timeout_s,
            attempts=attempts,
            untraced=untraced,
            topic=topic,
        )

    async def deliver_direct(
        self, published: Published, peer_id: PeerId, *, timeout_s: float | None = None
    ) -> bool:
        """Resend a published message to one peer on a direct stream.

        The receiver deduplicates it across all routes, and acknowledges it without
        waiting for the handler to finish.

        Args:
            published: The result of `publish`.
            peer_id: The message's recipient, or any peer if it is a broadcast.
            timeout_s: Timeout for the acknowledgement; defaults to
                ``request_timeout_s``.

        Returns:
            Whether the receiver had already received the message.

        Raises:
            PeerUnreachableError: Nothing was sent.
            RequestTimeoutError: It was not confirmed.
            PeerLostError: The connection was lost before the confirmation.
            RemoteError: The peer rejected it, for example because it has expired.
        """
        return await self._requests.deliver_direct(
            published, peer_id, timeout_s=timeout_s
        )

    async def publish(
        self,
        topic: str,
        message_type: str,
        body: bytes,
        *,
        to: PeerId | None = None,
        ttl_s: float = 60.0,
    ) -> Published:
        """Publish a message on a topic; delivery is best effort.

        Waits for the rate limiter (``gossip_rate_per_s``), then up to
        ``gossip_ready_timeout_s`` for the topic's first subscriber.

        Args:
            topic: 1 to 128 characters.
            message_type: A registered type.
            body: Sent to every peer on the topic; at most ``max_gossip_bytes``, less a
                few hundred bytes for the signature and headers.
            to: The recipient; other peers only forward the message.
            ttl_s: Time until it expires, in seconds.

        Raises:
            UnknownMessageTypeError: Nothing was sent.
            MessageTooLargeError: Nothing was sent.
            OverloadedError: The publish queue is full; nothing was sent.
            P2PError: The transport did not accept it.
        """
        return await self._publisher.publish(
            topic, message_type, body, to=to, ttl_s=ttl_s
        )

    def handle(
        self,
        message_type: str,
        handler: RequestHandler,
        *,
        continues: Continues = lambda _message: True,
    ) -> None:
        """Register `handler` for requests of a type, replacing any previous handler.

        The handler runs in its own task inside the ``p2p.message.<type>`` SERVER span,
        which continues the author's trace if the author is trusted. If it raises a
        `ZeroStateError`, the requester receives its code and message; any other
        exception is reported only as ``internal``.

        Args:
            message_type: A registered type.
            handler: Returns the reply body; cancelled if the requester stops waiting.
            continues: Decides whether a trusted author's trace is continued; see
                `on_gossip`.

        Raises:
            UnknownMessageTypeError: `message_type` is not registered.
        """
        self._server.handle(message_type, handler, continues)

    def on_gossip(
        self,
        message_type: str,
        handler: GossipHandler,
        *,
        continues: Continues = lambda _message: True,
        joins: bool = False,
    ) -> None:
        """Register `handler` for gossip of a type, replacing any previous handler.

        The handler is called in its own task, once for each message that is broadcast
        or addressed to this peer. It may run for minutes, and occupies one of the
        ``max_concurrent_handlers`` slots while it does.

        Args:
            message_type: A registered type.
            handler: Runs inside ``p2p.gossip.deliver``.
            continues: Decides whether a trusted author's trace is continued. Otherwise
                the spans form a new, linked trace. Called before the handler; must be
                fast.
            joins: Whether the handler joins the author's guild if `continues` holds.
                The trace of an unknown author is then continued too.

        Raises:
            UnknownMessageTypeError: `message_type` is not registered.
        """
        self._gossip.on_gossip(message_type, handler, continues, joins=joins)

    async def subscribe(self, topic: str) -> None:
        """Subscribe to `topic`: process its messages and forward them.

        Raises:
            P2PError: Subscribing timed out and was rolled back.
        """
        await self._context.host.subscribe(topic)

    async def unsubscribe(self, topic: str) -> None:
        """Leave `topic`; does nothing if not subscribed."""
        await self._context.host.unsubscribe(topic)

    def trust(self, peer_id: PeerId) -> None:
        """Continue this peer's traces from now on."""
        self._context.trust.add(peer_id)

    @property
    def relations(self) -> Relations:
        """Peer relationship predicates, which the higher layers install."""
        return self._context.trust.relations

    @property
    def trusted(self) -> Callable[[PeerId], bool]:
        """Predicate for whether a peer's traces are continued, based on its relation."""
        return self._context.trust.is_trusted

    async def disconnect(self, peer_id: PeerId) -> None:
        """Close all connections to a peer, if any.

        Shielded from cancellation. A peer passed to `keep_connected` is redialled.
        """
        await self._connections.close(peer_id)

    async def disconnect_all(self) -> None:
        """Close all connections at shutdown."""
        await self._connections.close_all()

    async def wait_lost(self, peer_id: PeerId) -> None:
        """Wait until the peer is disconnected.

        A killed process is noticed within a second, a frozen one within 5 s (with the
        default settings).
        """
        await self._context.presence.wait_lost(peer_id)

    async def wait_here(self, peer_id: PeerId) -> None:
        """Wait until the peer is connected."""
        await self._context.presence.wait_here(peer_id)

    def tell_arrivals(self, hook: Callable[[PeerId], None]) -> None:
        """Call `hook` for each connected peer, and for each that connects later.

        This replaces any previous hook. The hook must be fast and must not raise.
        """
        self._context.presence.on_arrival = hook
        for peer_id in self._context.presence.peers():
            hook(peer_id)

    def connected(self) -> frozenset[PeerId]:
        """Return the connected peers."""
        return self._context.presence.peers()

    def responsive(self) -> frozenset[PeerId]:
        """Return the connected peers whose next ping or response is not overdue."""
        config, host = self._context.config, self._context.host
        since_s = (
            trio.current_time() - config.ping_interval_s - config.ping_timeout_s / 2
        )
        return frozenset(
            p for p in self.connected() if host.last_received_s(p) >= since_s
        )

    def stats(self) -> Mapping[str, int]:
        """Return all counters; zero counters may be omitted."""
        refused = {f"refused.{reason}": n for reason, n in self._codec.refused.items()}
        trust = {f"trust.{name}": n for name, n in self._context.trust.stats().items()}
        measured = dict(self._codec.counts) | dict(self._gossip.stats())
        measured |= self._context.tracer.exchange.stats()
        transport = dict(self._context.host.stats())
        return transport | dict(self._context.counts) | refused | trust | measured
