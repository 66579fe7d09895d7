"""Session tracking for connected peers, driven by host events."""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import Final, final

import trio

from zerostate.ids import PeerId
from zerostate.p2p.clock_offset import CLOCK_PROTOCOL
from zerostate.p2p.host import (
    GROUP_PROTOCOL,
    MESSAGE_PROTOCOL,
    PendingConnection,
    Stream,
)
from zerostate.p2p.trust import AccessList

SERVED_PROTOCOLS: Final = frozenset({MESSAGE_PROTOCOL, CLOCK_PROTOCOL})
"""Protocols accepted for inbound streams, in addition to the transport's own."""

StreamServer = Callable[[Stream], Awaitable[None]]
"""Serves one stream until it ends. Never raises."""


@dataclass(frozen=True, slots=True, eq=False)
class Session:
    """A peer's session, which lasts while it has at least one connection."""

    started_at_s: float = field(default_factory=trio.current_time)

    ended: trio.Event = field(default_factory=trio.Event)

    silent: trio.Event = field(default_factory=trio.Event)
    """Set before `ended` if the session is closed because the peer is unresponsive."""

    def duration_s(self) -> float:
        return trio.current_time() - self.started_at_s


def _ignore(_peer_id: PeerId) -> None:
    pass


@final
class SessionTracker:
    """The sessions of the connected peers.

    Attributes:
        on_arrival: Called with each peer that connects; must be quick and must not
            raise.
    """

    def __init__(self) -> None:
        self._sessions: dict[PeerId, Session] = {}
        self._awaited: dict[PeerId, trio.Event] = {}
        self.on_arrival: Callable[[PeerId], None] = _ignore

    def arrived(self, peer_id: PeerId) -> bool:
        """Start a session with `peer_id`; return False if one already exists."""
        if peer_id in self._sessions:
            return False
        self._sessions[peer_id] = Session()
        awaited = self._awaited.pop(peer_id, None)
        if awaited is not None:
            awaited.set()
        self.on_arrival(peer_id)
        return True

    def left(self, peer_id: PeerId) -> None:
        """End the session with `peer_id`, if there is one."""
        session = self._sessions.pop(peer_id, None)
        if session is not None:
            session.ended.set()

    def session(self, peer_id: PeerId) -> Session | None:
        return self._sessions.get(peer_id)

    def __contains__(self, peer_id: PeerId) -> bool:
        return peer_id in self._sessions

    def peers(self) -> frozenset[PeerId]:
        return frozenset(self._sessions)

    async def wait_here(self, peer_id: PeerId) -> None:
        if peer_id in self._sessions:
            return
        awaited = self._awaited.setdefault(peer_id, trio.Event())
        try:
            await awaited.wait()
        finally:
            is_last = not awaited.statistics().tasks_waiting
            if is_last and self._awaited.get(peer_id) is awaited:
                del self._awaited[peer_id]

    async def wait_lost(self, peer_id: PeerId) -> None:
        """Wait until the current session with `peer_id`, if any, ends.

        It returns even if the peer has reconnected in the meantime.
        """
        session = self._sessions.get(peer_id)
        if session is not None:
            await session.ended.wait()


@final
class HostEvents:
    """`HostListener` that can receive events before the peer node is assembled.

    Until `attach` is called, connections are only recorded, streams wait and gossip is
    dropped.

    Attributes:
        invitees: The sessions of invites' keys. These are no peers, so they are absent
            from the node's sessions, its hooks and its spans.
    """

    def __init__(self, presence: SessionTracker, access: AccessList) -> None:
        self._presence = presence
        self._access = access
        self.invitees: Final = SessionTracker()
        self._attached: Final = trio.Event()
        self._on_arrival: Callable[[PeerId], None] = lambda _peer_id: None
        self._on_loss: Callable[[PeerId], None] = presence.left
        self._on_gossip: Callable[[str, PeerId, bytes], bool] = lambda *_: False
        self._servers: Mapping[str, StreamServer] = {}

    def attach(
        self,
        *,
        on_arrival: Callable[[PeerId], None],
        on_loss: Callable[[PeerId], None],
        on_gossip: Callable[[str, PeerId, bytes], bool],
        servers: Mapping[str, StreamServer],
    ) -> None:
        """Start forwarding events, calling `on_arrival` for already connected peers."""
        self._on_arrival = on_arrival
        self._on_loss = on_loss
        self._on_gossip = on_gossip
        self._servers = servers
        for peer_id in self._presence.peers():
            on_arrival(peer_id)
        self._attached.set()

    def admits(self, pending: PendingConnection) -> bool:
        return self._access.admits(pending)

    def is_restricted(self, peer_id: PeerId) -> bool:
        # The only denied peers that `admits` lets in are invitees.
        return self._access.refusal(peer_id) is not None

    def connected(self, peer_id: PeerId) -> None:
        if self.is_restricted(peer_id):
            self.invitees.arrived(peer_id)
        elif self._presence.arrived(peer_id):
            self._on_arrival(peer_id)

    def disconnected(self, peer_id: PeerId) -> None:
        self.invitees.left(peer_id)
        self._on_loss(peer_id)

    def protocols(self) -> frozenset[str]:
        if self._access.group is None:
            return SERVED_PROTOCOLS
        return SERVED_PROTOCOLS | {GROUP_PROTOCOL}

    async def stream_opened(self, stream: Stream, protocol: str) -> None:
        await self._attached.wait()
        if self._access.admits_stream(stream.remote, protocol):
            await self._servers[protocol](stream)

    def gossip_arrived(self, topic: str, forwarder: PeerId, data: bytes) -> bool:
        return self._on_gossip(topic, forwarder, data)
