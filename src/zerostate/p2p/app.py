"""Starts and stops a peer."""

import gc
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from zerostate.clock import Clock
from zerostate.evidence.identity import Identity
from zerostate.p2p.background import open_background
from zerostate.p2p.config import P2PConfig
from zerostate.p2p.context import Parts
from zerostate.p2p.host import HostOpener
from zerostate.p2p.node import PeerNode
from zerostate.p2p.presence import HostEvents, Presence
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
    """Run a peer: it listens inside the block, and everything is closed after it.

    Message handlers that are still running at the end of the block are cancelled.

    Args:
        config: Its settings.
        identity: Our key, which determines the peer id.
        tracer: Opens the layer's spans.
        clock: Stamps our messages, and checks the times of others.
        opener: The transport; None for libp2p.

    Yields:
        The peer, ready to connect and to accept connections.

    Raises:
        PortInUseError: An address to listen on is taken.
    """
    async with open_background() as nursery:
        presence = Presence()
        counts: Counter[str] = Counter()
        access = AccessList(config, me=identity.peer_id, counts=counts)
        events = HostEvents(presence, access)
        open_host = opener if opener is not None else _libp2p(config, identity)
        async with open_host(events) as host:
            parts = Parts(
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
            node = PeerNode(parts, events)
            try:
                yield node
            finally:
                await node.disconnect_all()


def _libp2p(config: P2PConfig, identity: Identity) -> HostOpener:
    # Importing libp2p takes most of a second, so only a process that opens a peer does.
    # A seventh of that was spent on collecting garbage that an import does not create.
    collecting = gc.isenabled()
    gc.disable()
    try:
        from zerostate.p2p._libp2p import libp2p_host  # noqa: PLC0415  # see above
    finally:
        if collecting:
            gc.enable()
    return libp2p_host(config, identity)
