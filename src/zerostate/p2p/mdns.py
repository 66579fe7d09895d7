"""Peer discovery on the local network with multicast DNS (DNS-SD over IPv4).

A peer registers ``<peer id>._zerostate._tcp.local.`` with its port, its addresses and
the TXT entry ``id=<peer id>``. Records are unauthenticated: they only suggest what to
dial, and the handshake and the access list decide.
"""

import ipaddress
import logging
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final, final

import trio
from cachetools import FIFOCache
from typing_extensions import override
from zeroconf import Error as ZeroconfError
from zeroconf import IPVersion, ServiceInfo, ServiceListener, Zeroconf

from zerostate._base.backoff import Backoff
from zerostate.errors import P2PError
from zerostate.evidence.identity import parse_peer_id
from zerostate.ids import PeerId
from zerostate.p2p.address import PeerAddress, parse_peer_address
from zerostate.p2p.context import PeerContext
from zerostate.p2p.interfaces import Interface, local_interfaces
from zerostate.p2p.redial import (
    MAX_CONCURRENT_REDIALS,
    STABLE_SESSION_S,
    redial_backoff,
)

SERVICE_TYPE: Final = "_zerostate._tcp.local."

MAX_NEIGHBOURS: Final = 256
"""Maximum discovered peers to remember; the oldest is forgotten first."""

MAX_ADDRESSES: Final = 4
"""Maximum addresses dialled per discovered peer."""

POLL_INTERVAL_S: Final = 1.0
"""Interval for dialling discovered peers and checking this host's addresses."""

RETRY_INTERVAL_S: Final = 30.0
"""Delay before retrying after the multicast socket could not be opened."""

_logger: Final = logging.getLogger("zerostate.p2p")


def dialable_addresses(
    info: ServiceInfo, interfaces: Sequence[Interface]
) -> tuple[PeerAddress, ...]:
    """Return the addresses in a record that lie in one of this host's subnets.

    A forged record therefore cannot direct dials at loopback or at another network.
    """
    try:
        peer_id = parse_peer_id((info.properties.get(b"id") or b"").decode())
    except ValueError:
        return ()
    subnets = [entry.network for entry in interfaces if not entry.ip.is_loopback]
    return tuple(
        PeerAddress(ip, info.port, peer_id)
        for ip in info.parsed_addresses(IPVersion.V4Only)
        if info.port and any(ipaddress.ip_address(ip) in net for net in subnets)
    )[:MAX_ADDRESSES]


@final
class _Listener(ServiceListener):
    """Resolves services in the browser's thread; a removed one is reported as None."""

    def __init__(self, on_change: Callable[[str, ServiceInfo | None], None]) -> None:
        self._on_change = on_change

    @override
    def add_service(self, zc: Zeroconf, type_: str, name: str) -> None:
        try:
            # None is a timeout, not a removal; a later record triggers an update.
            if (info := zc.get_service_info(type_, name)) is not None:
                self._on_change(name, info)
        except ZeroconfError as exc:
            _logger.debug("cannot resolve %r: %r", name, exc)

    @override
    def update_service(self, zc: Zeroconf, type_: str, name: str) -> None:
        self.add_service(zc, type_, name)

    @override
    def remove_service(self, zc: Zeroconf, type_: str, name: str) -> None:
        self._on_change(name, None)


@dataclass(slots=True)
class _Neighbour:
    addresses: tuple[PeerAddress, ...]
    backoff: Backoff
    due_s: float = field(default_factory=trio.current_time)
    direct_since_s: float | None = None

    def track(self, *, is_direct: bool) -> None:
        """Reset the backoff once a direct connection has been stable."""
        if not is_direct:
            self.direct_since_s = None
        elif self.direct_since_s is None:
            self.direct_since_s = trio.current_time()
        elif trio.current_time() - self.direct_since_s >= STABLE_SESSION_S:
            self.backoff.reset()


@final
class LanDiscovery:
    """Advertises this peer on the local network and stays connected to the peers there."""

    def __init__(
        self, context: PeerContext, connect: Callable[[str], Awaitable[PeerId]]
    ) -> None:
        self._context = context
        self._connect = connect
        self._token = trio.lowlevel.current_trio_token()
        self._slots = trio.CapacityLimiter(MAX_CONCURRENT_REDIALS)
        self._neighbours: FIFOCache[str, _Neighbour] = FIFOCache(MAX_NEIGHBOURS)

    async def run(self) -> None:
        """Run until cancelled, and register again whenever the host's addresses change."""
        while True:
            own = self._own_addresses()
            responder = None
            try:
                if own:
                    responder = await trio.to_thread.run_sync(self._open, own)
                else:
                    _logger.warning(
                        "mDNS is idle: this peer listens on no IPv4 address of a local"
                        ' network; set listen = ["/ip4/0.0.0.0/tcp/0"]'
                    )
                async with trio.open_nursery() as nursery:
                    while own == self._own_addresses():
                        self._dial_due(nursery)
                        await trio.sleep(POLL_INTERVAL_S)
            except (OSError, ZeroconfError) as exc:
                self._context.counts["mdns.errors"] += 1
                _logger.warning("mDNS is unavailable: %r", exc)
                await trio.sleep(RETRY_INTERVAL_S)
            finally:
                if responder is not None:
                    with trio.CancelScope(shield=True):
                        await trio.to_thread.run_sync(responder.close)
            # They belong to the previous network, and no responder reports their removal.
            self._neighbours.clear()

    def _own_addresses(self) -> list[PeerAddress]:
        ips = {
            str(entry.ip)
            for entry in local_interfaces()
            if isinstance(entry, ipaddress.IPv4Interface) and not entry.ip.is_loopback
        }
        addresses = map(parse_peer_address, self._context.host.addresses)
        return [address for address in addresses if address.ip in ips]

    def _open(self, own: Sequence[PeerAddress]) -> Zeroconf:
        # Listen addresses follow announced ones, whose port may be a forwarded one.
        me, port = self._context.me, own[-1].port
        ips = list(dict.fromkeys(a.ip for a in own if a.port == port))
        responder = Zeroconf(interfaces=ips, ip_version=IPVersion.V4Only)
        try:
            responder.add_service_listener(SERVICE_TYPE, _Listener(self._on_change))
            info = ServiceInfo(
                SERVICE_TYPE,
                f"{me}.{SERVICE_TYPE}",
                port=port,
                properties={"id": me},
                server=f"{me}.local.",
                parsed_addresses=ips,
            )
            # A peer id is unique, so probing for a name conflict is unnecessary.
            responder.register_service(info, cooperating_responders=True)
        except BaseException:
            responder.close()
            raise
        return responder

    def _on_change(self, name: str, info: ServiceInfo | None) -> None:
        addresses = () if info is None else dialable_addresses(info, local_interfaces())
        self._token.run_sync_soon(self._update, name, addresses)

    def _update(self, name: str, addresses: tuple[PeerAddress, ...]) -> None:
        known = self._neighbours.get(name)
        if not addresses or addresses[0].peer_id == self._context.me:
            self._neighbours.pop(name, None)
        elif known is None or known.addresses != addresses:
            self._context.counts["mdns.discovered"] += 1
            backoff = redial_backoff(self._context.config)
            self._neighbours[name] = _Neighbour(addresses, backoff)

    def _dial_due(self, nursery: trio.Nursery) -> None:
        context = self._context
        for neighbour in self._neighbours.values():
            peer_id = neighbour.addresses[0].peer_id
            is_direct = peer_id in context.presence and not context.relay_to(peer_id)
            neighbour.track(is_direct=is_direct)
            is_due = neighbour.due_s <= trio.current_time()
            if is_due and not is_direct and context.access.refusal(peer_id) is None:
                neighbour.due_s = float("inf")
                nursery.start_soon(self._redial, neighbour)

    async def _redial(self, neighbour: _Neighbour) -> None:
        async with self._slots:
            await self._dial(neighbour.addresses)
        neighbour.due_s = trio.current_time() + neighbour.backoff.next_s()

    async def _dial(self, addresses: Iterable[PeerAddress]) -> None:
        for address in addresses:
            try:
                await self._connect(str(address))
            except P2PError as exc:
                self._context.counts["mdns.unreachable"] += 1
                _logger.info("cannot connect to a peer found by mDNS: %s", exc)
            else:
                return
