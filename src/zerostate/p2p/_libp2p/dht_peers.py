"""Routing table maintenance and requests to other DHT peers."""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final, final

import trio
from cachetools import FIFOCache
from libp2p.abc import IHost, INetConn, INetwork
from libp2p.identity.identify.pb.identify_pb2 import Identify
from libp2p.identity.identify_push.identify_push import ID_PUSH
from libp2p.kad_dht.pb.kademlia_pb2 import Message
from libp2p.kad_dht.routing_table import RoutingTable
from libp2p.peer.id import ID
from libp2p.peer.peerstore import PeerStoreError
from multiaddr import Multiaddr  # type: ignore[import-untyped]  # has no types
from typing_extensions import override

from zerostate.errors import (
    OverloadedError,
    P2PError,
    PeerDeniedError,
    PeerUnreachableError,
)
from zerostate.ids import PeerId
from zerostate.p2p._libp2p.connection_tracker import Notifee
from zerostate.p2p._libp2p.dht_query import (
    KAD_PROTOCOL,
    MAX_ADDRESSES,
    addresses_of,
    exchange,
    framed,
)
from zerostate.p2p.background import start_clean
from zerostate.p2p.dht_host import REPLICAS, Contact
from zerostate.p2p.host import Host

PEER_TIMEOUT_S: Final = 2.0
"""Timeout for dialling a peer and receiving its response, or for pushing addresses.

An unresponsive peer delays an operation by this much, once.
"""

SKIP_UNRESPONSIVE_S: Final = 30.0
"""Time for which an unresponsive peer is skipped, unless it is connected.

Other peers keep referring to a dead peer for hours.
"""

MAX_UNRESPONSIVE: Final = 1024

RETRY_DELAY_S: Final = 0.1
"""Delay before retrying a request that a connected peer reset.

py-libp2p resets the 13th concurrent request.
"""

IDENTIFY_DELAYS_S: Final = (0.2, 1.0, 3.0)
"""Successive delays between checks of whether a new peer supports the DHT.

This is known only after libp2p's identify, which has no completion callback.
"""

ADDRESS_LIFETIME_S: Final = 7200
"""TTL of a connected peer's addresses, renewed on each refresh.

py-libp2p drops them after two hours, and identify sends them only once.
"""


@final
class KadPeers(Notifee):
    """Maintainer of py-libp2p's routing table, which connecting alone does not populate.

    `addresses` returns this peer's current addresses, including relayed ones. For
    `connect`, see `zerostate.p2p.dht_host.DhtHost.start`.
    """

    def __init__(
        self,
        host: IHost,
        network: Host,
        table: RoutingTable,
        nursery: trio.Nursery,
        *,
        addresses: Callable[[], Sequence[str]],
        connect: Callable[[str], Awaitable[object]],
    ) -> None:
        self._store = host.get_peerstore()
        self._network = network
        self._table = table
        self._nursery = nursery
        self._addresses = addresses
        self._connect = connect
        self._avoided_until: FIFOCache[PeerId, float] = FIFOCache(MAX_UNRESPONSIVE)
        host.get_network().register_notifee(self)

    async def query(self, peer: Contact, *requests: Message) -> Message | None:
        """Send `requests` to `peer`, dialling if needed, and return the last response.

        An unresponsive or misbehaving peer must not delay or fail the whole operation.

        Returns:
            None if the peer rejects the request or does not respond within
                `PEER_TIMEOUT_S`.
        """
        if self._is_avoided(peer.peer_id):
            return None
        response = None
        with trio.move_on_after(PEER_TIMEOUT_S) as scope:
            response = await self._query_with_retry(peer, requests)
        if scope.cancelled_caught:
            self._avoid(peer.peer_id)
        elif response is not None:
            await self._add(ID.from_string(peer.peer_id), is_kad=True)
        return response

    def near(self, target: bytes) -> list[Contact]:
        near = self._table.find_local_closest_peers(target, REPLICAS)
        connected = (ID.from_string(peer) for peer in self._network.connected())
        # Include connected peers that are not in the table yet, unless they are known
        # not to support the DHT.
        likely = (remote for remote in connected if self._is_kad(remote) is not False)
        return [self._contact(remote) for remote in dict.fromkeys([*near, *likely])]

    def own_addresses_of(self, remote: ID) -> tuple[str, ...]:
        try:
            addresses = self._store.addrs(remote)
        except PeerStoreError:
            return ()
        return addresses_of(PeerId(str(remote)), addresses)

    async def refresh(self) -> None:
        """Add all connected DHT peers and their addresses to the routing table."""
        for peer_id in self._network.connected():
            remote = ID.from_string(peer_id)
            if self._is_kad(remote) and await self._add(remote):
                info = self._table.get_peer_info(remote)
                if info is not None:
                    self._store.add_addrs(remote, info.addrs, ADDRESS_LIFETIME_S)

    async def announce(self) -> None:
        async with trio.open_nursery() as nursery:
            for peer_id in self._network.connected():
                if self._is_kad(ID.from_string(peer_id)):
                    nursery.start_soon(self._send_addresses, peer_id)

    async def _query_with_retry(
        self, peer: Contact, requests: Sequence[Message]
    ) -> Message | None:
        for delay_s in (RETRY_DELAY_S, 0.0):
            try:
                return await self._query_once(peer, requests)
            except PeerUnreachableError:
                self._avoid(peer.peer_id)
                return None
            except (OverloadedError, PeerDeniedError):
                # A local condition that will not clear before the retry.
                return None
            except P2PError:
                await trio.sleep(delay_s)
        return None

    async def _query_once(self, peer: Contact, requests: Sequence[Message]) -> Message:
        if peer.peer_id not in self._network.connected():
            await self._dial(peer)
        stream = await self._network.open_stream(peer.peer_id, KAD_PROTOCOL)
        try:
            return await exchange(stream, requests, response_type=requests[-1].type)
        finally:
            await stream.aclose()

    async def _dial(self, peer: Contact) -> None:
        for address in peer.addresses:
            try:
                await self._connect(address)
            except (PeerUnreachableError, ValueError):
                # The address is second-hand; it may even be a circuit through this
                # peer.
                continue
            return
        raise PeerUnreachableError(f"no reachable address for {peer.peer_id}")

    async def _add(self, remote: ID, *, is_kad: bool = False) -> bool:
        if is_kad and self._table.peer_in_table(remote):
            return True
        # The table does not update the addresses of an existing entry.
        self._table.remove_peer(remote)
        # A full table pings its oldest peer without a timeout.
        with trio.move_on_after(PEER_TIMEOUT_S):
            await self._table.add_peer(remote, skip_server_mode_check=is_kad)
        return self._table.peer_in_table(remote)

    def _contact(self, remote: ID) -> Contact:
        peer_id = PeerId(str(remote))
        info = self._table.get_peer_info(remote)
        known = addresses_of(peer_id, info.addrs) if info is not None else ()
        return Contact(peer_id, known or self.own_addresses_of(remote))

    def _is_kad(self, remote: ID) -> bool | None:
        try:
            protocols = self._store.get_protocols(remote)
        except PeerStoreError:
            return None
        return KAD_PROTOCOL in protocols if protocols else None

    def _avoid(self, peer_id: PeerId) -> None:
        self._table.remove_peer(ID.from_string(peer_id))
        self._avoided_until[peer_id] = trio.current_time() + SKIP_UNRESPONSIVE_S

    def _is_avoided(self, peer_id: PeerId) -> bool:
        if peer_id in self._network.connected():
            return False
        return self._avoided_until.get(peer_id, 0.0) > trio.current_time()

    @override
    async def connected(self, network: INetwork, conn: INetConn) -> None:
        """Schedule adding a newly connected peer to the routing table if it supports the DHT."""
        start_clean(self._nursery, self._introduce, conn.muxed_conn.peer_id)

    async def _introduce(self, remote: ID) -> None:
        peer_id = PeerId(str(remote))
        is_notified = False
        for delay_s in IDENTIFY_DELAYS_S:
            await trio.sleep(delay_s)
            if peer_id not in self._network.connected():
                return
            if not self._is_kad(remote):
                continue
            if not is_notified:
                # Not earlier: identify would have overwritten it.
                await self._send_addresses(peer_id)
                is_notified = True
            if await self._add(remote):
                return

    async def _send_addresses(self, peer_id: PeerId) -> None:
        """Push this peer's relayed addresses, if any, to a connected peer; best effort.

        py-libp2p's identify sends only listen addresses, and would report a relay's own
        address as this peer's, so identify/push is used. The receiver retains the
        addresses for two hours, even if they become invalid.
        """
        addresses = self._addresses()
        if not set(addresses) - set(self._network.addresses):
            return
        # Fields omitted from a push are left unchanged.
        push = Identify(
            listen_addrs=[
                # Without our id, as in identify.
                Multiaddr(address.rpartition("/p2p/")[0]).to_bytes()
                for address in addresses[:MAX_ADDRESSES]
            ]
        )
        with trio.move_on_after(PEER_TIMEOUT_S), suppress(P2PError):
            stream = await self._network.open_stream(peer_id, str(ID_PUSH))
            try:
                await stream.write(framed(push.SerializeToString()))
                # The peer closes the stream after reading. Our own close is a reset,
                # which could overtake the data.
                await stream.read_exactly(1)
            finally:
                await stream.aclose()
