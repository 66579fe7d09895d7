"""State shared by the components of a peer node."""

from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import TypeVarTuple

import trio

from zerostate.clock import Clock
from zerostate.evidence.identity import Identity
from zerostate.ids import PeerId
from zerostate.p2p.background import start_clean
from zerostate.p2p.config import P2PConfig
from zerostate.p2p.host import Host
from zerostate.p2p.sessions import SessionTracker
from zerostate.p2p.tracing import P2PTracer
from zerostate.p2p.trust import AccessList, Trust

_Args = TypeVarTuple("_Args")


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerContext:
    config: P2PConfig
    identity: Identity
    host: Host
    presence: SessionTracker
    access: AccessList
    trust: Trust
    tracer: P2PTracer
    clock: Clock
    nursery: trio.Nursery
    """Runs background tasks until the peer stops."""

    counts: Counter[str]
    """Counters reported by `PeerNode.stats`."""

    @property
    def me(self) -> PeerId:
        return self.identity.peer_id

    def relay_to(self, peer_id: PeerId) -> PeerId | None:
        """Return the relay through which `peer_id` is connected, if any."""
        path = self.host.path(peer_id)
        return path.relay if path else None

    def start(self, run: Callable[[*_Args], Awaitable[object]], *args: *_Args) -> None:
        """Start ``run(*args)`` in the background with an empty trace context."""
        start_clean(self.nursery, run, *args)
