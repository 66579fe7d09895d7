"""Peer sessions and paths, derived from libp2p's connection notifications."""

from collections.abc import Collection
from itertools import combinations
from typing import TYPE_CHECKING, Final, cast, final

import trio
from libp2p.abc import INetConn, INetStream, INetwork, INotifee
from libp2p.connection_types import ConnectionType
from libp2p.rcmgr.metrics import Direction
from multiaddr import Multiaddr  # type: ignore[import-untyped]  # has no types
from typing_extensions import override

from zerostate.ids import PeerId
from zerostate.p2p._libp2p.packets import (
    last_received_s,
    packet_counts,
    remote_ipv6_address,
)
from zerostate.p2p.host import ConnectionPath, HostListener

if TYPE_CHECKING:
    from libp2p.network.connection.swarm_connection import SwarmConn

MAX_SILENCE_S: Final = 35.0
"""A running peer uses its connection within this time, at least for a health check."""


class Notifee(INotifee):
    """No-op `INotifee` base class; subclasses override the callbacks they need."""

    @override
    async def connected(self, network: INetwork, conn: INetConn) -> None:
        """Ignore a new connection."""

    @override
    async def disconnected(self, network: INetwork, conn: INetConn) -> None:
        """Ignore a lost connection."""

    @override
    async def opened_stream(self, network: INetwork, stream: INetStream) -> None:
        """Ignore a new stream."""

    @override
    async def closed_stream(self, network: INetwork, stream: INetStream) -> None:
        """Ignore a closed stream."""

    @override
    async def listen(self, network: INetwork, multiaddr: Multiaddr) -> None:
        """Ignore a new address."""

    @override
    async def listen_close(self, network: INetwork, multiaddr: Multiaddr) -> None:
        """Ignore a closed address."""


@final
class ConnectionTracker(Notifee):
    """Tracker that reports a peer as connected while it has at least one connection.

    A peer has two connections only after a simultaneous dial, since peers never dial an
    already connected peer. So if a peer opens a later connection and its older one then
    closes, it has restarted: its session ends and a new one starts.

    Args:
        listener: Notified when sessions start and end.
        dial_s: Dial timeout in seconds.
    """

    def __init__(self, listener: HostListener, *, dial_s: float) -> None:
        self._listener = listener
        self._dial_s = dial_s
        self._conns: dict[PeerId, dict[INetConn, float]] = {}

    def peers(self) -> frozenset[PeerId]:
        return frozenset(self._conns)

    def conns(self, peer_id: PeerId) -> frozenset[INetConn]:
        return frozenset(self._conns.get(peer_id, ()))

    def is_duplicated(self, peer_id: PeerId) -> bool:
        """Return whether two running processes are connected as `peer_id`.

        Both connections must stay in use, because a restart leaves a silent one behind.
        """
        conns = self._conns.get(peer_id, {})
        for old, new in combinations(conns, 2):
            is_upgrade = _is_relayed(old) != _is_relayed(new)
            is_simultaneous = conns[new] - conns[old] <= self._dial_s and (
                _is_dialled(old) or _is_dialled(new)
            )
            heard_s = min(last_received_s(each.muxed_conn) for each in (old, new))
            are_in_use = heard_s > max(
                conns[new] + self._dial_s, trio.current_time() - MAX_SILENCE_S
            )
            if are_in_use and not (is_upgrade or is_simultaneous):
                return True
        return False

    def added(self, conn: INetConn) -> None:
        """Register a connection if it is new; a peer's first connection starts a session."""
        if conn.is_closed:
            return
        peer_id = _peer_of(conn)
        is_first = peer_id not in self._conns
        self._conns.setdefault(peer_id, {}).setdefault(conn, trio.current_time())
        if is_first:
            self._listener.connected(peer_id)

    def removed(self, conn: INetConn) -> None:
        """Unregister a connection; a peer's last connection ends the session."""
        peer_id = _peer_of(conn)
        conns = self._conns.get(peer_id)
        if conns is None or conn not in conns:
            return
        since_s = conns.pop(conn)
        if not conns:
            del self._conns[peer_id]
            self._listener.disconnected(peer_id)
        elif not _is_relayed(conn) and any(
            added_s - since_s > self._dial_s and not other.is_closed
            for other, added_s in conns.items()
            if not _is_relayed(other)
        ):
            self._listener.disconnected(peer_id)
            self._listener.connected(peer_id)

    @override
    async def connected(self, network: INetwork, conn: INetConn) -> None:
        self.added(conn)

    @override
    async def disconnected(self, network: INetwork, conn: INetConn) -> None:
        self.removed(conn)


def _peer_of(conn: INetConn) -> PeerId:
    return PeerId(str(conn.muxed_conn.peer_id))


def path_of(conns: Collection[INetConn]) -> ConnectionPath | None:
    """Return the path of the connection that libp2p uses for new streams."""
    open_conns = [cast("SwarmConn", conn) for conn in conns if not conn.is_closed]
    if not open_conns:
        return None
    best = min(open_conns, key=_is_relayed)
    addresses = [str(address) for address in best.get_transport_addresses()]
    address = addresses[0] if addresses else remote_ipv6_address(best.muxed_conn)
    return ConnectionPath(
        relay=PeerId(address.split("/")[2]) if _is_relayed(best) else None,
        address=address,
        dialled=_is_dialled(best),
        packets=packet_counts(best.muxed_conn),
    )


def _is_relayed(conn: INetConn) -> bool:
    return conn.get_connection_type() is ConnectionType.RELAYED


def _is_dialled(conn: INetConn) -> bool:
    return cast("SwarmConn", conn).direction is Direction.OUTBOUND
