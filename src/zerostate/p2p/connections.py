"""Makes and ends connections, each with one span."""

from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Final, final

import trio

from zerostate.errors import OverloadedError, PeerUnreachableError
from zerostate.ids import PeerId
from zerostate.p2p.address import PeerAddress, parse_peer_address
from zerostate.p2p.context import Parts
from zerostate.p2p.limits import RecentDict
from zerostate.p2p.messages.requests import RequestStreams
from zerostate.p2p.presence import Session
from zerostate.p2p.tracing import CloseReason

MAX_DHT_SHARE: Final = 2
"""The DHT's own connections take at most this part, a half, of ``max_connections``."""

SPARED_S: Final = 20.0
"""A session is not ended in favour of another during this time, in seconds: longer than
any DHT operation takes."""

CLOSE_TIMEOUT_S: Final = 5.0
"""Longest that ending a session may take, in seconds: more than any host needs (1 s),
and a bound for a close that cannot be cancelled."""

MAX_REMEMBERED: Final = 1024
"""Peers whose last working direct address is remembered, some 300 KiB."""

Connect = Callable[[str], Awaitable[PeerId]]
"""Connects to the peer at an address."""


@final
class DhtSessions:
    """The sessions that the distributed hash table began and that nothing else uses.

    A lookup dials peers that others name. Without a limit, a few lookups would use up
    ``max_connections``, and strangers could cause that on purpose.
    """

    def __init__(self, parts: Parts, streams: RequestStreams) -> None:
        self._limit = max(1, parts.config.max_connections // MAX_DHT_SHARE)
        self._parts = parts
        self._streams = streams
        self._began: dict[PeerId, Session] = {}
        self._dials = 0

    @property
    def is_full(self) -> bool:
        """Whether there is no room for one more."""
        return len(self._current()) + self._dials >= self._limit

    @contextmanager
    def dialling(self, peer_id: PeerId) -> Iterator[None]:
        """Cover a dial for the DHT, and note the session that it begins."""
        self._dials += 1
        try:
            yield
        finally:
            self._dials -= 1
        session = self._parts.presence.session(peer_id)
        path = self._parts.host.path(peer_id)
        if session is not None and path is not None and path.dialled:
            self._began[peer_id] = session

    def adopt(self, peer_id: PeerId) -> None:
        """Note that the session has another use too."""
        self._began.pop(peer_id, None)

    def idle(self) -> PeerId | None:
        """Return the peer of the oldest session that can be ended, if there is one.

        A session that carries requests of ours, or relayed connections, is in use.
        """
        relays = {
            self._parts.relay_to(peer_id) for peer_id in self._parts.presence.peers()
        }
        for peer_id, session in self._current().items():
            is_used = self._streams.current(peer_id) is not None or peer_id in relays
            if not is_used and session.duration_s() >= SPARED_S:
                return peer_id
        return None

    def _current(self) -> dict[PeerId, Session]:
        self._began = {
            peer_id: session
            for peer_id, session in self._began.items()
            if self._parts.presence.session(peer_id) is session
        }
        return self._began


@final
class Connections:
    """Dials and disconnects peers, and cleans up after each session.

    Each session that ends has one ``p2p.connection.close`` span: below the caller's
    span, or as a root if the remote peer or the network ended it.
    """

    def __init__(self, parts: Parts, streams: RequestStreams) -> None:
        self._parts = parts
        self._max_connections = parts.config.max_connections
        self._host = parts.host
        self._presence = parts.presence
        self._tracer = parts.tracer
        self._streams = streams
        self._closing: set[PeerId] = set()
        self._direct: RecentDict[PeerId, PeerAddress] = RecentDict(MAX_REMEMBERED)
        self._dht_sessions = DhtSessions(parts, streams)
        parts.access.watch_bans(self._banned)

    async def connect(self, address: str) -> PeerId:
        """See `zerostate.p2p.node.PeerNode.connect`."""
        peer_id = await self._connect(address, self.connect)
        self._dht_sessions.adopt(peer_id)
        return peer_id

    async def connect_again(self, address: str) -> PeerId:
        """Connect like `connect`, to a peer that is kept connected.

        The spans are marked as background work: a dead peer is dialled forever.
        """
        peer_id = await self._connect(address, self.connect_again, is_background=True)
        self._dht_sessions.adopt(peer_id)
        return peer_id

    async def connect_for_dht(self, address: str) -> PeerId:
        """Connect like `connect`, for a request of the DHT.

        Such connections take only a part of ``max_connections``; for one more, the
        oldest unused one is ended.

        Raises:
            OverloadedError: As of `connect`; or the part is full, and all are in use.
        """
        peer_id = parse_peer_address(address).peer_id
        if peer_id in self._presence:
            return peer_id
        while self._dht_sessions.is_full:
            idle = self._dht_sessions.idle()
            if idle is None:
                self._parts.counts["connections.refused.dht_limit"] += 1
                raise OverloadedError("the DHT has its part of max_connections")
            self._parts.counts["connections.ended.dht_idle"] += 1
            await self.close(idle)
        with self._dht_sessions.dialling(peer_id):
            return await self._connect(address, self.connect_for_dht)

    async def _connect(
        self, address: str, connect: Connect, *, is_background: bool = False
    ) -> PeerId:
        parsed = parse_peer_address(address)
        peer_id = parsed.peer_id
        if self._parts.me in (peer_id, parsed.relay):
            raise ValueError(f"{address} is this peer's own address, or through it")
        self._parts.access.check_dial(peer_id)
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
        return address.relay is not None or not self._parts.relay_to(address.peer_id)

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
            self._check_room()
        with self._tracer.trace_connection(
            address.peer_id, "establish", address=address, is_background=is_background
        ):
            if address.relay is None:
                await self._host.connect(str(address))
                self._direct[address.peer_id] = address
                # New requests use the direct connection, even if there was a relayed
                # one.
                self._streams.renew(address.peer_id)
            else:
                await connect(str(address.of_relay()))
                with self._tracer.trace_relay(
                    "dial", self._parts.me, address.peer_id, relay=address.relay
                ):
                    await self._host.connect(str(address))

    def _check_room(self) -> None:
        connected = len(self._presence.peers())
        if connected >= self._max_connections:
            self._parts.counts["connections.refused.limit"] += 1
            raise OverloadedError(
                f"{connected} peers are connected; p2p.max_connections is "
                f"{self._max_connections}"
            )

    async def close(self, peer_id: PeerId, reason: CloseReason = "local") -> None:
        """Close all connections with `peer_id`, and end its session.

        Completes even if it is cancelled; bounded. Does nothing if the peer is not
        connected.
        """
        deadline = trio.current_time() + CLOSE_TIMEOUT_S
        with trio.CancelScope(deadline=deadline, shield=True):
            session = self._presence.session(peer_id)
            if session is None or peer_id in self._closing:
                # Another call has the span; this one waits for the same end.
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
        """End all sessions concurrently, because this peer stops."""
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
        self._presence.left(peer_id)
        self._streams.drop(peer_id)

    def _banned(self, peer_id: PeerId) -> None:
        # Not with an empty context: the close span belongs below the span of the ban.
        self._parts.nursery.start_soon(self.close, peer_id, "banned")
