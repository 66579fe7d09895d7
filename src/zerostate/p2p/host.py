"""Transport interface of the peer-to-peer layer.

Implemented by ``p2p/_libp2p`` over TCP, Noise and Yamux, and by
`zerostate.testing.network` in memory. The tests in ``tests/contract`` verify both.
"""

from collections.abc import Mapping
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from dataclasses import dataclass, field
from typing import Final, Protocol

from zerostate.ids import PeerId
from zerostate.p2p.dht_host import DhtHost

MESSAGE_PROTOCOL: Final = "/zerostate/message/1"
"""Protocol id for signed messages on direct streams."""

GROUP_PROTOCOL: Final = "/zerostate/group/1"
"""Protocol id for joining a private group and following its roster."""

CIRCUIT_MARGIN_BYTES: Final = 1 << 20
"""Data that may be in flight when a relay closes a circuit at its byte limit."""

CIRCUIT_MARGIN_S: Final = 3.0
"""Allowance for the handshake and the ping interval when a circuit reaches its time limit."""


@dataclass(frozen=True, slots=True)
class PendingConnection:
    """A new connection awaiting admission."""

    peer_id: PeerId | None
    """The remote peer; None for an incoming connection before its handshake."""

    inbound: bool
    """Whether the remote peer dialled."""

    others: int
    """Number of this host's other connections, including pending ones."""

    others_of_peer: int
    """Number of other connections to the same peer; 0 while the peer is unknown."""


@dataclass(slots=True)
class CircuitUsage:
    """Usage of a relayed connection, and the limits that its relay declared (0 for none)."""

    relay: PeerId
    limit_s: float
    limit_bytes: int

    used_s: float = 0.0
    """Age of the connection at its last read or write."""

    used_bytes: int = 0

    def exhausted_limit(self) -> str | None:
        """Describe the limit that the connection has reached, or nearly; None if neither.

        A relay closes a circuit without stating a reason, and discards data in flight.
        """
        margin_bytes = min(CIRCUIT_MARGIN_BYTES, self.limit_bytes // 2)
        if self.limit_bytes and self.used_bytes >= self.limit_bytes - margin_bytes:
            return (
                f"relay {self.relay} limits a connection to {self.limit_bytes:,} bytes"
                f" (p2p.relay_circuit_bytes), and this one reached {self.used_bytes:,}"
            )
        margin_s = min(CIRCUIT_MARGIN_S, self.limit_s / 2)
        if self.limit_s and self.used_s >= self.limit_s - margin_s:
            return (
                f"relay {self.relay} limits a connection to {self.limit_s:g} s"
                f" (p2p.relay_circuit_s), and this one lasted {self.used_s:.0f} s"
            )
        return None


@dataclass(frozen=True, slots=True)
class PacketCounts:
    """The data packets of a TCP connection.

    Attributes:
        spurious: The resent packets that the peer reported as duplicates (DSACK).
        out_of_order: The received packets that arrived after a gap.
    """

    sent: int = 0
    resent: int = 0
    spurious: int = 0
    received: int = 0
    out_of_order: int = 0


@dataclass(frozen=True, slots=True)
class ConnectionPath:
    """Route of a connection to a peer."""

    relay: PeerId | None
    """The relaying peer, which sees only ciphertext; None for a direct connection."""

    address: str
    """The remote address, ``/ip4/…/tcp/…``; ``/p2p/<relay>/p2p-circuit`` if relayed.
    For an incoming connection, its port is not one that the peer listens on."""

    dialled: bool
    """Whether the local peer dialled."""

    circuit: CircuitUsage | None = field(default=None, compare=False)
    """Live usage of a relayed connection, if the transport measures it."""

    packets: PacketCounts = field(default_factory=PacketCounts, compare=False)
    """The totals of a direct connection; zero if the system does not report them."""

    is_duplicated: bool = field(default=False, compare=False)
    """Whether two running processes are connected with the peer's identity."""


class Stream(Protocol):
    """A reliable, ordered, bidirectional byte stream to an authenticated peer."""

    @property
    def remote(self) -> PeerId:
        """The remote peer, authenticated by the transport's handshake."""

    @property
    def ahead_bytes(self) -> int:
        """Number of buffered bytes that `read_exactly` can return without waiting."""

    async def read_exactly(self, size_bytes: int) -> bytes:
        """Return the next `size_bytes` bytes.

        MUST wait indefinitely; the caller sets the deadline. Only one task may read at
        a time. A cancelled read leaves the stream unusable.

        Raises:
            PeerLostError: The stream was closed or reset first.
        """

    def write_now(self, data: bytes) -> bool:
        """Write all of `data` without blocking, or nothing; return whether it was written.

        False only means that `write` may have to wait, or will fail. Must not be called
        while a task is in `write`.
        """

    async def write(self, data: bytes) -> None:
        """Pass `data` to the transport; may wait until the remote peer reads.

        Only one task may write at a time. A cancelled write leaves the stream unusable.

        Raises:
            PeerLostError: The stream has ended.
        """

    async def aclose(self) -> None:
        """Reset the stream in both directions. Idempotent and time-limited; never raises.

        Blocked reads and writes of both peers MUST end with `PeerLostError`.
        """


class HostListener(Protocol):
    """Callbacks through which a host notifies its owner.

    All but `stream_opened` are called synchronously: they MUST return immediately and
    MUST NOT raise. No unrelated span is current during these calls.
    """

    def protocols(self) -> frozenset[str]:
        """Return the protocols accepted for inbound streams; the result must be constant."""

    def admits(self, pending: PendingConnection) -> bool:
        """Return whether to admit a connection; the host silently closes a rejected one.

        Called when a connection comes in, and for each connection after the handshake
        has authenticated the peer.
        """

    def is_restricted(self, peer_id: PeerId) -> bool:
        """Return whether a connected peer may use only `GROUP_PROTOCOL` and ping."""

    def connected(self, peer_id: PeerId) -> None:
        """Handle the first connection to `peer_id`, which starts its session."""

    def disconnected(self, peer_id: PeerId) -> None:
        """Handle the loss of the last connection to `peer_id`, which ends its session.

        Also called if the peer was killed and reconnected before the loss was noticed;
        `connected` follows immediately then.
        """

    async def stream_opened(self, stream: Stream, protocol: str) -> None:
        """Serve an inbound stream for one of `protocols`; it is closed on return."""

    def gossip_arrived(self, topic: str, forwarder: PeerId, data: bytes) -> bool:
        """Handle another peer's gossip message and return whether to forward it.

        `forwarder` is the neighbour that sent it, which is not necessarily the author.
        """


@dataclass(frozen=True, slots=True, kw_only=True)
class RelayLimits:
    """The limits of a relay, in total and for each circuit."""

    max_reservations: int

    max_circuits: int

    max_circuits_per_peer: int

    circuit_s: float

    circuit_bytes: int
    """Maximum bytes per circuit, in both directions combined."""

    reservation_s: float
    """Lifetime of a reservation unless it is renewed, in seconds."""


class RelayListener(Protocol):
    """Callbacks for relay policy and relay events.

    All are called synchronously, MUST return immediately and MUST NOT raise. The
    context managers are entered with no unrelated current span, and exit with the
    operation's exception, if any.
    """

    def relays_for(self, peer_id: PeerId) -> bool:
        """Return whether `peer_id` may use this relay."""

    def granted(self, peer_id: PeerId) -> None:
        """Report that a reservation was granted or renewed."""

    def forwarding(
        self, source: PeerId, destination: PeerId
    ) -> AbstractContextManager[object]:
        """Wrap the relay's connection attempt to `destination` on behalf of `source`.

        Not called for requests that were already rejected.
        """

    def refused(self, peer_id: PeerId, reason: str) -> None:
        """Report a rejected reservation or circuit request from `peer_id`.

        `reason` is the protocol's status name, from a fixed set.
        """

    def circuit_ended(self, passed_bytes: int, reason: str) -> None:
        """Report the end of a circuit that this peer relayed.

        Args:
            passed_bytes: Bytes forwarded in both directions combined.
            reason: ``closed`` by a peer or the network, ``time_up`` or ``bytes_up``.
        """

    def accepting(
        self, relay: PeerId, source: PeerId
    ) -> AbstractContextManager[object]:
        """Wrap the handshake of an inbound connection through `relay`."""


class RelayHost(Protocol):
    """Relay operations of a `Host`. Every operation has a timeout.

    Relaying follows version 2 of libp2p's circuit relay
    (https://github.com/libp2p/specs, relay).
    """

    def start(self, listener: RelayListener, limits: RelayLimits | None) -> None:
        """Start accepting relayed connections and, if `limits` is set, relaying.

        Must be called once, before the other methods. Connections are accepted only
        through relays where `reserve` has succeeded. The remote peer is authenticated
        end to end: the relay can neither impersonate it nor read the content.
        """

    async def reserve(self, relay: PeerId) -> float:
        """Make or renew a reservation at a connected relay.

        The reservation ends with the connection to the relay.

        Returns:
            The lifetime of the reservation in seconds, which is positive.

        Raises:
            RelayRefusedError: The relay is full or denies this peer.
            ProtocolNotSpokenError: The peer is not a relay.
            PeerUnreachableError: The relay is not connected, or the request timed out.
        """


class Host(Protocol):
    """One peer's network transport. Every operation has a timeout."""

    @property
    def addresses(self) -> tuple[str, ...]:
        """Full addresses, ``/ip4/…/tcp/…/p2p/<peer id>``, with the actual ports."""

    @property
    def dht(self) -> DhtHost:
        """This peer's DHT node, initially not started."""

    async def connect(self, address: str) -> None:
        """Dial the peer at `address` and authenticate it.

        Returns immediately if it is connected already, unless `address` is direct and
        the connection is relayed. The listener is notified before this returns. If two
        peers dial each other concurrently, they have one session. The relay in
        `address` must be connected.

        Raises:
            RelayRefusedError: The relay is full or cannot reach the peer.
            PeerUnreachableError: The dial timed out, or a different peer responded.
        """

    @property
    def relays(self) -> RelayHost:
        """Relay client and server, initially not started."""

    def path(self, peer_id: PeerId) -> ConnectionPath | None:
        """Return the route to `peer_id`, or None if it is not connected.

        With several connections, this is the one that new streams use, preferably direct.
        """

    async def disconnect(self, peer_id: PeerId) -> None:
        """Close all connections with `peer_id`, even if it is unresponsive.

        The listener is notified before this returns. Does nothing if not connected.
        """

    def connected(self) -> frozenset[PeerId]:
        """Return the connected peers."""

    async def open_stream(
        self, peer_id: PeerId, protocol: str = MESSAGE_PROTOCOL
    ) -> Stream:
        """Open a stream to a connected peer. Never dials.

        Raises:
            ProtocolNotSpokenError: The peer does not support `protocol`.
            PeerUnreachableError: The peer is not connected, or the request timed out.
        """

    async def ping(self, peer_id: PeerId) -> float:
        """Return the round-trip time in seconds, waiting indefinitely.

        The caller sets the deadline; only one ping to a peer may run at a time.

        Raises:
            PeerLostError: The connection was lost, or the response was invalid.
        """

    def last_received_s(self, peer_id: PeerId) -> float:
        """Return the trio time at which data last arrived from a peer.

        The result is negative infinity if the peer is disconnected.
        """

    async def subscribe(self, topic: str) -> None:
        """Receive the messages of `topic` and forward them.

        Raises:
            P2PError: Subscribing timed out and was rolled back.
        """

    async def unsubscribe(self, topic: str) -> None:
        """Leave `topic`, even if not all neighbours can be notified in time.

        Does nothing if not subscribed.
        """

    async def publish(self, topic: str, data: bytes) -> int:
        """Publish `data` to the mesh of `topic`; delivery is best effort.

        Returns:
            The number of neighbours for which it was queued; receipt is not confirmed.

        Raises:
            P2PError: The transport did not accept it.
        """

    def topic_peers(self, topic: str) -> frozenset[PeerId]:
        """Return the neighbours that would currently receive a message on `topic`."""

    def stats(self) -> Mapping[str, int]:
        """Return the transport's own counters, named ``transport.<what>``.

        A failure while serving one peer MUST NOT end more than that peer's stream or
        connection. It is counted as ``transport.streams_failed`` or
        ``transport.tasks_failed``, with ``broken`` for ``failed`` if it was caused by
        the network. Excessive use is counted too: ``transport.unread_limit`` for a
        connection closed because of it, and ``transport.streams_refused``.
        """


class HostOpener(Protocol):
    """Factory for a running `Host`."""

    def __call__(self, listener: HostListener, /) -> AbstractAsyncContextManager[Host]:
        """Return a context manager that runs a listening host and closes it on exit.

        Raises:
            PortInUseError: On entry, if a listen address is in use.
        """
