"""`zerostate.p2p.dht_host.DhtHost` implementation on py-libp2p's Kademlia.

py-libp2p's server, routing table and stores are reused. Its lookups are replaced by
`Lookup` and `KadPeers` because they reject keys over 50 bytes, ``put_value`` does not
report whether any peer accepted the value, ``get_value`` trusts a local copy, and they
wait 10 s for an unresponsive peer. Its service is not run, because it dials peers on
its own.
"""

import hashlib
from collections.abc import Awaitable, Callable, Iterable
from typing import Final, final

import trio
from libp2p.abc import IHost
from libp2p.custom_types import TProtocol
from libp2p.kad_dht.kad_dht import DHTMode, KadDHT
from libp2p.kad_dht.pb.kademlia_pb2 import Message
from libp2p.peer.id import ID
from libp2p.peer.peerinfo import PeerInfo
from multiaddr import Multiaddr  # type: ignore[import-untyped]  # has no types

from zerostate.ids import PeerId
from zerostate.p2p._libp2p.dht_peers import KadPeers
from zerostate.p2p._libp2p.dht_query import (
    CONCURRENT_REQUESTS,
    KAD_PROTOCOL,
    Lookup,
    Query,
    addresses_of,
    contacts,
)
from zerostate.p2p._libp2p.dht_server import (
    MAX_STREAMS,
    BoundedProviderStore,
    BoundedValueStore,
    KadServer,
    RecordValidator,
)
from zerostate.p2p.dht_host import Contact, RecordRules, StoredValue
from zerostate.p2p.host import Host

LOOKUP_TIMEOUT_S: Final = 6.0
"""Lookup timeout, after which the peers found so far are used.

Storing a value on 20 peers then takes up to 8 s more if none responds
(`PEER_TIMEOUT_S`, `CONCURRENT_REQUESTS`).
"""

_Kind = Message.MessageType


@final
class Libp2pDht:
    """DHT node of one host; inactive until `start` is called."""

    def __init__(self, host: IHost, network: Host, nursery: trio.Nursery) -> None:
        self._host = host
        self._network = network
        self._nursery = nursery
        self._me = PeerId(str(host.get_id()))

    def start(
        self,
        rules: RecordRules,
        *,
        addresses: Callable[[], tuple[str, ...]],
        connect: Callable[[str], Awaitable[object]],
    ) -> None:
        self._addresses = addresses
        kad = KadDHT(
            self._host,
            DHTMode.SERVER,
            validator=RecordValidator(rules),
            # Otherwise py-libp2p also accepts its built-in namespaces.
            validator_changed=True,
            strict_validation=True,
        )
        # py-libp2p's limit is global; `KadServer` applies per-peer limits first.
        kad._inbound_limiter = trio.CapacityLimiter(MAX_STREAMS)  # noqa: SLF001  # no public API
        server = KadServer(kad.handle_stream, rules.refused)
        self._host.set_stream_handler(TProtocol(KAD_PROTOCOL), server.handle)
        self._rules = rules
        self._values = kad.value_store = BoundedValueStore(
            self._host, self._host.get_id()
        )
        self._providers = kad.provider_store = BoundedProviderStore(self._host)
        self._table = kad.routing_table
        self._peers = KadPeers(
            self._host,
            self._network,
            kad.routing_table,
            self._nursery,
            addresses=addresses,
            connect=connect,
        )

    def table_size(self) -> int:
        return self._table.size()

    async def put(self, key: str, value: bytes) -> StoredValue:
        """Store `value` on the closest peers, unless an existing value takes precedence."""
        closest, seen = await self._look_up(key)
        better = self._best(key, [*seen.values(), value])
        if better is not None and better != value:
            return StoredValue(better, self._count_holders(seen, better))
        self._values.put(key.encode(), value)
        return StoredValue(value, len(await self._store(key, value, closest)))

    async def get(self, key: str) -> StoredValue | None:
        """Return the best value stored locally or on the closest peers."""
        closest, seen = await self._look_up(key)
        best = self._best(key, list(seen.values()))
        if best is None:
            return None
        outdated = [peer for peer in closest if seen.get(peer.peer_id, best) != best]
        corrected = await self._store(key, best, outdated)
        return StoredValue(best, self._count_holders(seen, best) + len(corrected))

    async def find_peer(self, peer_id: PeerId) -> tuple[str, ...]:
        if peer_id == self._me:
            return self._addresses()
        remote = ID.from_string(peer_id)
        if peer_id in self._network.connected() and (
            reported := self._peers.own_addresses_of(remote)
        ):
            return reported
        addresses: tuple[str, ...] = ()

        async def query(peer: Contact) -> Iterable[Contact] | None:
            nonlocal addresses
            closer = await self._query_closer(peer, remote.to_bytes())
            for contact in closer or ():
                if contact.peer_id == peer_id and contact.addresses:
                    addresses = contact.addresses
                    lookup.stop()
            return closer

        lookup = self._lookup(remote.to_bytes(), query)
        await _run(lookup)
        return addresses

    async def provide(self, key: str) -> int:
        """Register as a provider on the closest peers; return the number that confirmed."""
        addresses = [Multiaddr(address) for address in self._addresses()]
        if not addresses:
            return 0
        raw = _provider_key(key)
        own = PeerInfo(self._host.get_id(), addresses)
        self._providers.add_provider(raw, own)
        offer = Message(type=_Kind.ADD_PROVIDER, key=raw)
        offer.providerPeers.add(
            id=own.peer_id.to_bytes(), addrs=[a.to_bytes() for a in own.addrs]
        )
        # Verify on the same stream, because not all peers acknowledge ADD_PROVIDER.
        check = Message(type=_Kind.GET_PROVIDERS, key=raw)

        async def lists_us(peer: Contact) -> bool:
            response = await self._peers.query(peer, offer, check)
            listed = contacts(response.providerPeers) if response is not None else ()
            return any(provider.peer_id == self._me for provider in listed)

        async def query(peer: Contact) -> Iterable[Contact] | None:
            return await self._query_providers(peer, raw, {})

        return len(await _filter_peers(await _run(self._lookup(raw, query)), lists_us))

    async def find_providers(self, key: str, limit: int) -> tuple[Contact, ...]:
        raw = _provider_key(key)
        providers: dict[PeerId, Contact] = {}
        for info in self._providers.get_providers(raw):
            peer_id = PeerId(str(info.peer_id))
            providers[peer_id] = Contact(peer_id, addresses_of(peer_id, info.addrs))
        providers.pop(self._me, None)

        async def query(peer: Contact) -> Iterable[Contact] | None:
            closer = await self._query_providers(peer, raw, providers)
            if len(providers) >= limit:
                lookup.stop()
            return closer

        lookup = self._lookup(raw, query)
        if len(providers) < limit:
            await _run(lookup)
        return tuple(providers.values())[:limit]

    async def announce(self) -> None:
        await self._peers.announce()

    async def refresh(self) -> None:
        """Remove expired entries and refresh the routing table with a self-lookup."""
        self._values.remove_invalid(self._rules)
        self._providers.cleanup_expired()
        await self._peers.refresh()
        me = self._host.get_id().to_bytes()
        await _run(self._lookup(me, lambda peer: self._query_closer(peer, me)))

    def _lookup(self, target: bytes, query: Query) -> Lookup:
        return Lookup(target, me=self._me, start=self._peers.near(target), query=query)

    async def _look_up(
        self, key: str
    ) -> tuple[tuple[Contact, ...], dict[PeerId, bytes]]:
        raw = key.encode()
        own = self._values.get(raw)
        seen = {self._me: own.value} if own is not None else {}

        async def query(peer: Contact) -> Iterable[Contact] | None:
            response = await self._peers.query(
                peer, Message(type=_Kind.GET_VALUE, key=raw)
            )
            if response is None:
                return None
            value = response.record.value
            if value and self._rules.valid(key, value):
                seen[peer.peer_id] = value
            return contacts(response.closerPeers)

        return await _run(self._lookup(raw, query)), seen

    async def _store(
        self, key: str, value: bytes, peers: Iterable[Contact]
    ) -> list[Contact]:
        message = Message(type=_Kind.PUT_VALUE, key=key.encode())
        message.record.key = message.key
        message.record.value = value

        async def accepts(peer: Contact) -> bool:
            # A peer confirms the value by returning it, or resets the stream.
            response = await self._peers.query(peer, message)
            return (
                response is not None
                and response.key == message.key
                and (not response.HasField("record") or response.record.value == value)
            )

        return await _filter_peers(peers, accepts)

    async def _query_closer(
        self, peer: Contact, target: bytes
    ) -> Iterable[Contact] | None:
        response = await self._peers.query(
            peer, Message(type=_Kind.FIND_NODE, key=target)
        )
        return None if response is None else contacts(response.closerPeers)

    async def _query_providers(
        self, peer: Contact, raw: bytes, providers: dict[PeerId, Contact]
    ) -> Iterable[Contact] | None:
        response = await self._peers.query(
            peer, Message(type=_Kind.GET_PROVIDERS, key=raw)
        )
        if response is None:
            return None
        for provider in contacts(response.providerPeers):
            if provider.peer_id != self._me:
                providers.setdefault(provider.peer_id, provider)
        return contacts(response.closerPeers)

    def _best(self, key: str, values: list[bytes]) -> bytes | None:
        index = self._rules.select(key, values)
        return None if index is None else values[index]

    def _count_holders(self, seen: dict[PeerId, bytes], value: bytes) -> int:
        return sum(stored == value for peer, stored in seen.items() if peer != self._me)


async def _run(lookup: Lookup) -> tuple[Contact, ...]:
    with trio.move_on_after(LOOKUP_TIMEOUT_S):
        await lookup.run()
    return lookup.closest()


async def _filter_peers(
    peers: Iterable[Contact], action: Callable[[Contact], Awaitable[bool]]
) -> list[Contact]:
    """Run `action` concurrently on `peers`; return those for which it returned True."""
    slots = trio.Semaphore(CONCURRENT_REQUESTS)
    succeeded: list[Contact] = []

    async def run_one(peer: Contact) -> None:
        async with slots:
            if await action(peer):
                succeeded.append(peer)

    async with trio.open_nursery() as nursery:
        for peer in peers:
            nursery.start_soon(run_one, peer)
    return succeeded


def _provider_key(key: str) -> bytes:
    # A sha2-256 multihash, as other implementations expect of a provided key.
    return b"\x12\x20" + hashlib.sha256(key.encode()).digest()
