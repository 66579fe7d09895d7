"""Traced opening and closing of peer connections."""

import logging
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final, final

import trio
from cachetools import FIFOCache

from zerostate.errors import OverloadedError, PeerUnreachableError
from zerostate.ids import PeerId
from zerostate.p2p.address import PeerAddress, parse_peer_address
from zerostate.p2p.context import PeerContext
from zerostate.p2p.messages.requests import RequestStreams
from zerostate.p2p.sessions import Session
from zerostate.p2p.tracing import CloseReason

if TYPE_CHECKING:
    from zerostate.p2p.host import CircuitUsage

MAX_DHT_SHARE: Final = 2
"""Divisor of ``max_connections`` that gives the limit for DHT-only connections."""

EVICTION_GRACE_S: Final = 20.0
"""Minimum age before a DHT session can be evicted; longer than any DHT operation."""

CLOSE_TIMEOUT_S: Final = 5.0
"""Timeout for the shielded close of a session; hosts need at most 1 s."""

MAX_CACHED_ADDRESSES: Final = 1024
"""Maximum peers whose last working direct address is cached (about 300 KiB)."""

LIMIT_NOTE_S: Final = 120.0
"""How long after a disconnect a relay's limit is reported as its cause."""

Connect = Callable[[str], Awaitable[PeerId]]

_logger: Final = logging.getLogger("zerostate.p2p")


@final
class DhtSessions:
    """Tracker of the sessions that the DHT opened and nothing else uses.

    A lookup dials peers suggested by other peers. Without a limit, a few lookups could
    exhaust ``max_connections``, and an attacker could trigger that deliberately.
    """

    def __init__(self, context: PeerContext, streams: RequestStreams) -> None:
        self._limit = max(1, context.config.max_connections // MAX_DHT_SHARE)
        self._context = context
        self._streams = streams
        self._sessions: dict[PeerId, Session] = {}
        self._dials = 0

    @property
    def is_full(self) -> bool:
        return len(self._current()) + self._dials >= self._limit

    @contextmanager
    def dialling(self, peer_id: PeerId) -> Iterator[None]:
        """Count a DHT dial as in flight, then record the session that it opened."""
        self._dials += 1
        try:
            yield
        finally:
            self._dials -= 1
        session = self._context.presence.session(peer_id)
        path = self._context.host.path(peer_id)
        if session is not None and path is not None and path.dialled:
            self._sessions[peer_id] = session

    def adopt(self, peer_id: PeerId) -> None:
        """Mark the session as also used outside the DHT, which exempts it from eviction."""
        self._sessions.pop(peer_id, None)

    def idle(self) -> PeerId | None:
        """Return the peer of the oldest evictable session, if any.

        Sessions that carry outbound requests or relayed connections are not evictable.
        """
        relays = {
            self._context.relay_to(peer_id)
            for peer_id in self._context.presence.peers()
        }
        for peer_id, session in self._current().items():
            is_used = self._streams.current(peer_id) is not None or peer_id in relays
            if not is_used and session.duration_s() >= EVICTION_GRACE_S:
                return peer_id
        return None

    def _current(self) -> dict[PeerId, Session]:
        self._sessions = {
            peer_id: session
            for peer_id, session in self._sessions.items()
            if self._context.presence.session(peer_id) is session
        }
        return self._sessions


@final
class Connections:
    """Dials and disconnects peers, and cleans up after each session.

    Every session ends with one ``p2p.connection.close`` span: a child of the caller's
    span, or a root if the remote peer or the network closed it.
    """

    def __init__(self, context: PeerContext, streams: RequestStreams) -> None:
        self._context = context
        self._max_connections = context.config.max_connections
        self._host = context.host
        self._presence = context.presence
        self._tracer = context.tracer
        self._streams = streams
        self._closing: set[PeerId] = set()
        self._direct: FIFOCache[PeerId, PeerAddress] = FIFOCache(MAX_CACHED_ADDRESSES)
        self._dht_sessions = DhtSessions(context, streams)
        self._circuits: dict[PeerId, CircuitUsage] = {}
        self._limit_notes: FIFOCache[PeerId, tuple[str, float]] = FIFOCache(
            MAX_CACHED_ADDRESSES
        )
        context.access.watch_bans(self._banned)

    def arrived(self, peer_id: PeerId) -> None:
        """Start tracking the relay limits of a new session."""
        path = self._host.path(peer_id)
        if path is not None and path.circuit is not None:
            self._circuits[peer_id] = path.circuit

    def relay_limit(self, peer_id: PeerId) -> str | None:
        """Describe the relay limit that recently ended a session with `peer_id`, if any."""
        note, until_s = self._limit_notes.get(peer_id, (None, 0.0))
        return note if trio.current_time() < until_s else None

    async def connect(self, address: str) -> PeerId:
        peer_id = await self._connect(address, self.connect)
        self._dht_sessions.adopt(peer_id)
        return peer_id

    async def connect_again(self, address: str) -> PeerId:
        """Connect like `connect`, on behalf of the redial loop.

        The spans are marked as background work, because an unreachable peer is
        redialled indefinitely.
        """
        peer_id = await self._connect(address, self.connect_again, is_background=True)
        self._dht_sessions.adopt(peer_id)
        return peer_id

    async def connect_for_dht(self, address: str) -> PeerId:
        """Connect like `connect`, on behalf of the DHT.

        DHT connections are limited to a share of ``max_connections``. At the limit, the
        oldest unused one is closed.

        Raises:
            OverloadedError: As for `connect`, or all of the DHT's connections are in use.
        """
        peer_id = parse_peer_address(address).peer_id
        if peer_id in self._presence:
            return peer_id
        while self._dht_sessions.is_full:
            idle = self._dht_sessions.idle()
            if idle is None:
                self._context.counts["connections.refused.dht_limit"] += 1
                raise OverloadedError(
                    "DHT connection limit reached (a share of max_connections)"
                )
            self._context.counts["connections.ended.dht_idle"] += 1
            await self.close(idle)
        with self._dht_sessions.dialling(peer_id):
            return await self._connect(address, self.connect_for_dht)

    async def _connect(
        self, address: str, connect: Connect, *, is_background: bool = False
    ) -> PeerId:
        parsed = parse_peer_address(address)
        peer_id = parsed.peer_id
        if self._context.me in (peer_id, parsed.relay):
            raise ValueError(
                f"{address} is this peer's own address, or is relayed through it"
            )
        self._context.access.check_dial(peer_id)
        if self._is_connected(parsed):
            return peer_id
        if parsed.relay is not None and await self._connect_directly(
            peer_id, is_background=is_background
        ):
            return peer_id
        await self._dial(parsed, connect, is_background=is_background)
        return peer_id

    def _is_connected(self, address: PeerAddress) -> bool:
        if address.peer_id not in self._presence:
            return False
        return address.relay is not None or not self._context.relay_to(address.peer_id)

    async def _connect_directly(self, peer_id: PeerId, *, is_background: bool) -> bool:
        address = self._direct.get(peer_id)
        if address is None:
            return False
        try:
            await self._dial(address, self.connect, is_background=is_background)
        except PeerUnreachableError:
            self._direct.pop(peer_id, None)
            return False
        return True

    async def _dial(
        self, address: PeerAddress, connect: Connect, *, is_background: bool
    ) -> None:
        if address.peer_id not in self._presence:
            self._check_capacity()
        with self._tracer.trace_connection(
            address.peer_id, "establish", address=address, is_background=is_background
        ):
            if address.relay is None:
                await self._host.connect(str(address))
                self._direct[address.peer_id] = address
                self._circuits.pop(address.peer_id, None)
                # New requests use the direct connection, even if there was a relayed
                # one.
                self._streams.renew(address.peer_id)
            else:
                await connect(str(address.of_relay()))
                with self._tracer.trace_relay(
                    "dial", self._context.me, address.peer_id, relay=address.relay
                ):
                    await self._host.connect(str(address))

    def _check_capacity(self) -> None:
        connected = len(self._presence.peers())
        if connected >= self._max_connections:
            self._context.counts["connections.refused.limit"] += 1
            raise OverloadedError(
                f"connection limit reached: {connected} peers connected "
                f"(max_connections is {self._max_connections})"
            )

    async def close(self, peer_id: PeerId, reason: CloseReason = "local") -> None:
        """Close all connections with `peer_id`, and end its session.

        Shielded from cancellation and limited to `CLOSE_TIMEOUT_S`. Does nothing if the
        peer is not connected.
        """
        deadline = trio.current_time() + CLOSE_TIMEOUT_S
        with trio.CancelScope(deadline=deadline, shield=True):
            session = self._presence.session(peer_id)
            if session is None or peer_id in self._closing:
                # A concurrent call owns the span; just wait for the disconnect.
                await self._host.disconnect(peer_id)
                return
            self._closing.add(peer_id)
            try:
                with self._tracer.trace_connection(
                    peer_id, "close", reason=reason, stood_s=session.duration_s()
                ):
                    await self._host.disconnect(peer_id)
            finally:
                self._closing.discard(peer_id)

    async def close_all(self) -> None:
        async with trio.open_nursery() as nursery:
            for peer_id in self._presence.peers():
                nursery.start_soon(self.close, peer_id)

    def lost(self, peer_id: PeerId) -> None:
        """End the session with a peer whose last connection was lost."""
        session = self._presence.session(peer_id)
        if session is None:
            return
        if peer_id in self._closing:
            self._end_session(peer_id)
            return
        with self._tracer.trace_connection(
            peer_id, "close", reason="remote", stood_s=session.duration_s()
        ):
            self._end_session(peer_id)

    def _end_session(self, peer_id: PeerId) -> None:
        circuit = self._circuits.pop(peer_id, None)
        if circuit is not None and (note := circuit.exhausted_limit()):
            self._limit_notes[peer_id] = note, trio.current_time() + LIMIT_NOTE_S
            self._context.counts["connections.ended.relay_limit"] += 1
            _logger.warning("lost the connection to %s: %s", peer_id, note)
        self._presence.left(peer_id)
        self._streams.drop(peer_id)

    def _banned(self, peer_id: PeerId) -> None:
        # Keep the context, so that the close span is a child of the ban's span.
        self._context.nursery.start_soon(self.close, peer_id, "banned")
