"""Startup and shutdown of a peer node."""

import gc
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from zerostate.clock import Clock
from zerostate.evidence.identity import Identity
from zerostate.p2p.background import open_background
from zerostate.p2p.config import P2PConfig
from zerostate.p2p.context import PeerContext
from zerostate.p2p.host import HostOpener
from zerostate.p2p.node import PeerNode
from zerostate.p2p.sessions import HostEvents, SessionTracker
from zerostate.p2p.tracing import P2PTracer
from zerostate.p2p.trust import AccessList, Trust


@asynccontextmanager
async def open_peer_node(
    config: P2PConfig,
    identity: Identity,
    *,
    tracer: P2PTracer,
    clock: Clock,
    opener: HostOpener | None = None,
) -> AsyncIterator[PeerNode]:
    """Run a peer node for the duration of the block.

    On exit, all connections are closed and running message handlers are cancelled.

    Args:
        config: Network settings.
        identity: The peer's key, which determines its id.
        tracer: Creates the layer's spans.
        clock: Timestamps outbound messages and validates inbound ones.
        opener: Transport factory; defaults to libp2p.

    Yields:
        The node, ready to dial and accept connections.

    Raises:
        PortInUseError: A listen address is in use.
    """
    async with open_background() as nursery:
        presence = SessionTracker()
        counts: Counter[str] = Counter()
        access = AccessList(config, me=identity.peer_id, counts=counts)
        events = HostEvents(presence, access)
        open_host = opener if opener is not None else _libp2p(config, identity)
        async with open_host(events) as host:
            context = PeerContext(
                config=config,
                identity=identity,
                host=host,
                presence=presence,
                access=access,
                trust=Trust(config.known, config.trust, clock),
                tracer=tracer,
                clock=clock,
                nursery=nursery,
                counts=counts,
            )
            node = PeerNode(context, events)
            try:
                yield node
            finally:
                await node.disconnect_all()


def _libp2p(config: P2PConfig, identity: Identity) -> HostOpener:
    # Importing libp2p takes almost a second, so it is deferred. Disabling the garbage
    # collector, which has nothing to collect here, saves a seventh of that.
    collecting = gc.isenabled()
    gc.disable()
    try:
        from zerostate.p2p._libp2p import libp2p_host  # noqa: PLC0415  # see above
    finally:
        if collecting:
            gc.enable()
    return libp2p_host(config, identity)
