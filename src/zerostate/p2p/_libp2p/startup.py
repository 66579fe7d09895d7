"""Construction, startup and shutdown of a libp2p host."""

import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Final, cast

import trio
from libp2p import new_host
from libp2p.abc import IHost
from libp2p.crypto.ed25519 import create_new_key_pair
from libp2p.crypto.x25519 import create_new_key_pair as create_x25519_key_pair
from libp2p.custom_types import TProtocol
from libp2p.network.config import ConnectionConfig
from libp2p.pubsub.gossipsub import GossipSub
from libp2p.pubsub.pubsub import Pubsub
from libp2p.security.noise.transport import PROTOCOL_ID as NOISE_PROTOCOL
from libp2p.security.noise.transport import Transport as NoiseTransport
from libp2p.tools.anyio_service import background_trio_service
from multiaddr import Multiaddr  # type: ignore[import-untyped]  # has no types

from zerostate.errors import P2PError
from zerostate.evidence.identity import Identity
from zerostate.p2p._libp2p.failures import ExceptionBarrier
from zerostate.p2p._libp2p.gossip import ReportingRouter, SequentialPubsub
from zerostate.p2p._libp2p.host import Libp2pHost
from zerostate.p2p.background import open_background, start_clean
from zerostate.p2p.config import P2PConfig
from zerostate.p2p.host import Host, HostListener, HostOpener
from zerostate.p2p.interfaces import announced_endpoints
from zerostate.p2p.logs import keep_libp2p_quiet

if TYPE_CHECKING:
    from libp2p.network.swarm import Swarm

GOSSIP_PROTOCOLS: Final = (TProtocol("/meshsub/1.2.0"), TProtocol("/meshsub/1.1.0"))
"""Supported gossipsub versions, the newest first."""

GOSSIP_DEGREE: Final = (6, 4, 12)
"""Target, minimum and maximum mesh degree (D, D_lo and D_hi in gossipsub 1.1)."""

GOSSIP_HEARTBEAT_S: Final = 1
"""Gossipsub heartbeat interval, as the specification recommends; py-libp2p uses 120 s."""

UNLIMITED: Final = 1 << 20
"""Connection limit that is never reached."""

STOP_TIMEOUT_S: Final = 3.0
"""Timeout for a graceful stop, which usually takes 0.3 s.

libp2p cannot simply be cancelled: its listening sockets belong to other tasks and would
stay open.
"""

_logger: Final = logging.getLogger("zerostate.p2p")


def build_host(
    identity: Identity, listen: tuple[str, ...], announce: tuple[str, ...] = ()
) -> IHost:
    """Build an unstarted host that supports only TCP, Noise and Yamux."""
    key_pair = create_new_key_pair(identity.seed)
    noise = NoiseTransport(key_pair, noise_privkey=create_x25519_key_pair().private_key)
    return new_host(
        key_pair=key_pair,
        # Explicit: the default also offers SECIO and plaintext.
        sec_opt={NOISE_PROTOCOL: noise},
        muxer_preference="YAMUX",
        listen_addrs=[Multiaddr(address) for address in listen],
        addrs_factory=lambda bound: [
            Multiaddr(endpoint)
            for endpoint in announced_endpoints(map(str, bound), announce)
        ],
        connection_config=ConnectionConfig(
            # 1, or every dial waits 250 ms for a second address family.
            max_connections_per_peer=1,
            min_connections=0,
            low_watermark=0,
            # `ConnectionGate` decides which connections may be used.
            max_connections=UNLIMITED,
            high_watermark=UNLIMITED,
        ),
    )


def build_gossip(
    host: IHost, guard: ExceptionBarrier
) -> tuple[Pubsub, ReportingRouter]:
    """Build the gossip services for `host`. Must be called before the first connection."""
    degree, degree_low, degree_high = GOSSIP_DEGREE
    router = ReportingRouter(
        guard,
        protocols=GOSSIP_PROTOCOLS,
        degree=degree,
        degree_low=degree_low,
        degree_high=degree_high,
        heartbeat_interval=GOSSIP_HEARTBEAT_S,
        # This non-standard feature silently drops messages beyond 10 per second from
        # one forwarder. The gossip layer applies and counts its own limits.
        spam_protection_enabled=False,
        eclipse_protection_enabled=False,
        adaptive_gossip_enabled=False,
    )
    return SequentialPubsub(host, router, guard), router


def libp2p_host(config: P2PConfig, identity: Identity) -> HostOpener:
    """Return a function that opens a libp2p host for `identity`."""
    keep_libp2p_quiet()

    @asynccontextmanager
    async def open_host(listener: HostListener) -> AsyncIterator[Host]:
        async with open_background() as nursery:
            guard = ExceptionBarrier()
            host = build_host(identity, config.listen, config.announce)
            pubsub, router = build_gossip(host, guard)
            wrapped = Libp2pHost(
                host,
                pubsub,
                router,
                listener=listener,
                guard=guard,
                nursery=nursery,
                connect_timeout_s=config.connect_timeout_s,
            )
            service = _Service(host, pubsub, router, guard)
            start_clean(nursery, service.run)
            try:
                await service.running.wait()
                await wrapped.stop_auto_dials()
                await wrapped.listen(config.listen)
                yield wrapped
            finally:
                deadline = trio.current_time() + STOP_TIMEOUT_S
                with trio.CancelScope(deadline=deadline, shield=True):
                    await wrapped.aclose()
                    await service.stop()

    return open_host


class _Service:
    def __init__(
        self, host: IHost, pubsub: Pubsub, router: GossipSub, guard: ExceptionBarrier
    ) -> None:
        self._host = host
        self._guard = guard
        self._pubsub = pubsub
        self._router = router
        self._stopping = trio.Event()
        self._stopped = trio.Event()
        self.running = trio.Event()

    async def run(self) -> None:
        try:
            async with (
                self._host.run(listen_addrs=[]),
                background_trio_service(self._pubsub) as pubsub,
                background_trio_service(self._router) as router,
            ):
                swarm = cast("Swarm", self._host.get_network())
                for manager in (swarm.manager, pubsub, router):
                    self._guard.watch_tasks(manager)
                await self._pubsub.wait_until_ready()
                self.running.set()
                await self._stopping.wait()
                # Exiting the block alone would leave the listening socket open.
                await self._host.close()
        except Exception as exc:
            _logger.exception("libp2p stopped unexpectedly")
            raise P2PError(f"libp2p stopped unexpectedly: {exc!r}") from exc
        finally:
            self._stopped.set()

    async def stop(self) -> None:
        self._stopping.set()
        await self._stopped.wait()
