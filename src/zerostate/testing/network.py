"""In-memory peer-to-peer network for tests that control time and inject faults.

Implements `zerostate.p2p.host.Host` (checked by ``tests/contract``) without sockets and
real time, so it works under trio's virtual clocks.
"""

import hashlib
import itertools
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from math import inf
from typing import Final, TypeVarTuple, final

import trio
import trio.testing

from zerostate.errors import (
    PeerLostError,
    PeerUnreachableError,
    ProtocolNotSpokenError,
)
from zerostate.evidence.identity import Identity
from zerostate.ids import PeerId
from zerostate.p2p.address import PeerAddress, parse_peer_address
from zerostate.p2p.background import open_background, start_clean
from zerostate.p2p.host import (
    MESSAGE_PROTOCOL,
    ConnectionPath,
    Host,
    HostListener,
    HostOpener,
    PendingConnection,
)
from zerostate.testing.memory_dht import MemoryDht
from zerostate.testing.memory_relay import MemoryLink, MemoryRelays, join

_Args = TypeVarTuple("_Args")

CONNECT_TIMEOUT_S: Final = 3.0
"""Timeout for dialling or opening a stream to a frozen peer."""


_logger: Final = logging.getLogger("zerostate.testing")


@final
class MemoryStream:
    """One end of a stream between two `MemoryHost` instances."""

    def __init__(
        self,
        pipe: trio.StapledStream,
        near: "MemoryHost",
        far: "MemoryHost",
        link: MemoryLink,
    ) -> None:
        self._pipe = pipe
        self._near = near
        self.link: Final = link
        self.remote: Final = far.peer_id

    @property
    def ahead_bytes(self) -> int:
        return 0

    async def read_exactly(self, size_bytes: int) -> bytes:
        gathered = bytearray()
        try:
            while len(gathered) < size_bytes:
                part = await self._pipe.receive_some(size_bytes - len(gathered))
                if not part:
                    raise PeerLostError(f"{self.remote} closed the stream")
                gathered += part
        except (trio.ClosedResourceError, trio.BrokenResourceError) as exc:
            raise PeerLostError(f"stream to {self.remote} failed") from exc
        await self._near.awake()
        return bytes(gathered)

    def write_now(self, data: bytes) -> bool:
        """Return False, because every write must first check for frozen hosts."""
        del data
        return False

    async def write(self, data: bytes) -> None:
        """Send `data` once neither host is frozen."""
        await self.link.passes()
        try:
            await self._pipe.send_all(data)
        except (trio.ClosedResourceError, trio.BrokenResourceError) as exc:
            raise PeerLostError(f"stream to {self.remote} failed") from exc

    async def aclose(self) -> None:
        with trio.CancelScope(shield=True):
            await self._pipe.aclose()
        self._near.forget(self)


@final
class MemoryHost:
    """One peer of a `MemoryNetwork`."""

    def __init__(
        self,
        network: "MemoryNetwork",
        peer_id: PeerId,
        listener: HostListener,
        nursery: trio.Nursery,
        *,
        listens: bool,
    ) -> None:
        self.listens: Final = listens
        self.peer_id: Final = peer_id
        self.topics: Final[set[str]] = set()
        self.port: Final = network.next_port()
        self.relays: Final = MemoryRelays(self)
        self.links: Final[dict[PeerId, list[MemoryLink]]] = {}
        self.dht: Final = MemoryDht(self)
        self.listener: Final = listener
        self.nursery: Final = nursery
        self._network = network
        self.streams: Final[set[MemoryStream]] = set()
        self._thawed = trio.Event()
        self._thawed.set()
        self._seen: set[bytes] = set()
        self._failed_streams = 0
        self._last_received_s: dict[PeerId, float] = {}
        self.pings = 0
        """Number of pings sent."""

    @property
    def addresses(self) -> tuple[str, ...]:
        """The host's single address, valid only on this network."""
        own = (f"/ip4/127.0.0.1/tcp/{self.port}/p2p/{self.peer_id}",)
        return own if self.listens else ()

    @property
    def neighbours(self) -> Mapping[PeerId, "MemoryHost"]:
        return {peer_id: self._network.find(peer_id) for peer_id in self.links}

    async def connect(self, address: str) -> None:
        parsed = parse_peer_address(address)
        if self._is_connected(parsed):
            return
        other = self._network.find(parsed.peer_id)
        relay = None if parsed.relay is None else self._relay(parsed.relay)
        if relay is None and not other.listens:
            raise PeerUnreachableError(f"no peer is listening at {address}")
        with trio.move_on_after(CONNECT_TIMEOUT_S):
            for host in (relay, other):
                if host is not None:
                    await host.awake()
            # A concurrent local dial may have finished first; inbound dials do not
            # count.
            links = self.links.get(other.peer_id, [])
            if any(link.dialler is self and link.relay is relay for link in links):
                return
            try:
                if relay is None:
                    join(self, other)
                else:
                    relay.relays.forward(self, other)
            except PeerUnreachableError:
                # The remote peer's own connection may have used up the limit.
                if not self._is_connected(parsed):
                    raise
            return
        raise PeerUnreachableError(f"no response from {address}")

    def _is_connected(self, address: PeerAddress) -> bool:
        link = self._best_link(address.peer_id)
        return link is not None and (address.relay is not None or link.relay is None)

    def _relay(self, peer_id: PeerId) -> "MemoryHost":
        if self.direct_link(peer_id) is None:
            raise PeerUnreachableError(f"relay {peer_id} is not connected")
        return self._network.find(peer_id)

    def admits(self, peer_id: PeerId | None, *, inbound: bool) -> bool:
        of_peer = [] if peer_id is None else self.links.get(peer_id, [])
        return self.listener.admits(
            PendingConnection(
                peer_id,
                inbound=inbound,
                others=sum(map(len, self.links.values())),
                others_of_peer=len(of_peer),
            )
        )

    def hold(self, peer_id: PeerId, link: MemoryLink) -> None:
        """Add a connection; notify the listener if it is the peer's first."""
        is_first = peer_id not in self.links
        self.links.setdefault(peer_id, []).append(link)
        if is_first:
            self.listener.connected(peer_id)

    async def remove_link(self, peer_id: PeerId, link: MemoryLink) -> None:
        """Remove a connection; notify the listener if it was the peer's last."""
        links = self.links.get(peer_id, [])
        if link not in links:
            return
        links.remove(link)
        if not links:
            del self.links[peer_id]
        for stream in [s for s in self.streams if s.link is link]:
            await stream.aclose()
        if not links:
            self.listener.disconnected(peer_id)

    def path(self, peer_id: PeerId) -> ConnectionPath | None:
        link = self._best_link(peer_id)
        return None if link is None else link.path(self)

    def _best_link(self, peer_id: PeerId) -> MemoryLink | None:
        links = self.links.get(peer_id, [])
        return min(links, key=lambda link: link.relay is not None, default=None)

    async def disconnect(self, peer_id: PeerId) -> None:
        for link in list(self.links.get(peer_id, [])):
            await link.cut()

    def direct_link(self, peer_id: PeerId) -> MemoryLink | None:
        link = self._best_link(peer_id)
        return None if link is None or link.relay is not None else link

    def start(self, run: Callable[[*_Args], Awaitable[object]], *args: *_Args) -> None:
        """Start a background task that is cancelled when this host stops."""
        start_clean(self.nursery, run, *args)

    def connected(self) -> frozenset[PeerId]:
        return frozenset(self.links)

    async def open_stream(
        self, peer_id: PeerId, protocol: str = MESSAGE_PROTOCOL
    ) -> MemoryStream:
        link = self._best_link(peer_id)
        if link is None:
            raise PeerUnreachableError(f"{peer_id} is not connected")
        other = self._network.find(peer_id)
        with trio.move_on_after(CONNECT_TIMEOUT_S):
            await link.passes()
            if protocol not in other.listener.protocols():
                raise ProtocolNotSpokenError(f"{peer_id} does not support {protocol}")
            near_pipe, far_pipe = trio.testing.memory_stream_pair()
            near = MemoryStream(near_pipe, self, other, link)
            far = MemoryStream(far_pipe, other, self, link)
            self.streams.add(near)
            other.streams.add(far)
            start_clean(other.nursery, other.serve, far, protocol)
            return near
        raise PeerUnreachableError(f"cannot open a stream to {peer_id}")

    async def serve(self, stream: MemoryStream, protocol: str) -> None:
        """Pass an inbound stream to the listener, then close it."""
        try:
            await self.listener.stream_opened(stream, protocol)
        except Exception:
            _logger.exception("stream handler for %s failed", protocol)
            self._failed_streams += 1
        finally:
            await stream.aclose()

    def forget(self, stream: MemoryStream) -> None:
        """Remove a closed stream."""
        self.streams.discard(stream)

    async def ping(self, peer_id: PeerId) -> float:
        """Ping a peer, blocking while it is frozen."""
        link = self._best_link(peer_id)
        if link is None:
            raise PeerLostError(f"{peer_id} is not connected")
        started = trio.current_time()
        self.pings += 1
        await link.passes(exempt=self)
        now = trio.current_time()
        self.record_received(peer_id, now)
        if self._thawed.is_set():
            self._network.find(peer_id).record_received(self.peer_id, now)
        return now - started

    def record_received(self, peer_id: PeerId, at_s: float) -> None:
        self._last_received_s[peer_id] = at_s

    def last_received_s(self, peer_id: PeerId) -> float:
        """Return when a ping or ping response last arrived from a peer."""
        return self._last_received_s.get(peer_id, -inf)

    async def subscribe(self, topic: str) -> None:
        await trio.lowlevel.checkpoint()
        self.topics.add(topic)

    async def unsubscribe(self, topic: str) -> None:
        await trio.lowlevel.checkpoint()
        self.topics.discard(topic)

    async def publish(self, topic: str, data: bytes) -> int:
        """Send `data` to every neighbour on `topic`."""
        await trio.lowlevel.checkpoint()
        self._seen.add(hashlib.sha256(data).digest())
        queued = len(self.topic_peers(topic))
        self._forward(topic, data)
        return queued

    def topic_peers(self, topic: str) -> frozenset[PeerId]:
        neighbours = self.neighbours.values()
        return frozenset(peer.peer_id for peer in neighbours if topic in peer.topics)

    def stats(self) -> Mapping[str, int]:
        failed = self._failed_streams
        return {"transport.streams_failed": failed} if failed else {}

    def _forward(self, topic: str, data: bytes) -> None:
        for peer_id in sorted(self.topic_peers(topic)):
            if not self._network.loses(topic, self.peer_id, peer_id):
                other = self.neighbours[peer_id]
                start_clean(other.nursery, other.take, topic, self.peer_id, data)

    async def take(self, topic: str, forwarder: PeerId, data: bytes) -> None:
        """Deliver a gossip message unless it is a duplicate, and forward it if accepted."""
        await self.awake()
        digest = hashlib.sha256(data).digest()
        if topic not in self.topics or digest in self._seen:
            return
        self._seen.add(digest)
        if self.listener.gossip_arrived(topic, forwarder, data):
            self._forward(topic, data)

    def freeze(self) -> None:
        """Suspend the host, like SIGSTOP; its connections stay open."""
        self._thawed = trio.Event()

    def thaw(self) -> None:
        """Resume after `freeze`."""
        self._thawed.set()

    async def awake(self) -> None:
        """Wait until this host is not frozen."""
        await self._thawed.wait()

    async def vanish(self) -> None:
        """Lose all connections without notice, like a killed process."""
        for peer_id in list(self.links):
            await self.disconnect(peer_id)


@final
class MemoryNetwork:
    """A set of mutually reachable in-memory hosts, with fault injection.

    Attributes:
        loses: Called with ``(topic, from, to)`` for each gossip hop; True drops the
            message.
    """

    def __init__(self) -> None:
        self._hosts: dict[PeerId, MemoryHost] = {}
        self._ports = itertools.count(1)
        self.loses: Callable[[str, PeerId, PeerId], bool] = lambda *_: False

    def opener(self, identity: Identity, *, listens: bool = True) -> HostOpener:
        """Return a function that opens the host of `identity`, for ``open_peer_node``.

        Args:
            identity: Its key.
            listens: Whether others can dial it; otherwise it has no address.
        """

        @asynccontextmanager
        async def open_host(listener: HostListener) -> AsyncIterator[Host]:
            async with open_background() as nursery:
                host = MemoryHost(
                    self, identity.peer_id, listener, nursery, listens=listens
                )
                self._hosts[identity.peer_id] = host
                try:
                    yield host
                finally:
                    with trio.CancelScope(shield=True):
                        await host.vanish()
                    del self._hosts[identity.peer_id]

        return open_host

    def next_port(self) -> int:
        """Allocate an unused port."""
        return next(self._ports)

    def find(self, peer_id: PeerId) -> MemoryHost:
        """Return the running host of `peer_id`, or raise `PeerUnreachableError`."""
        host = self._hosts.get(peer_id)
        if host is None:
            raise PeerUnreachableError(f"no running host has peer id {peer_id}")
        return host
