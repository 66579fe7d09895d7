"""In-memory DHT for `zerostate.testing.network`.

Implements `zerostate.p2p.dht_host.DhtHost` (verified by ``tests/contract``) without
requests or routing tables: a peer reaches every participant that is connected to it
through a chain of participants.
"""

import hashlib
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Final, Protocol, final

import trio

from zerostate.ids import PeerId
from zerostate.p2p.dht_host import (
    MAX_PROVIDERS,
    REPLICAS,
    Contact,
    RecordRules,
    StoredValue,
)

PEER_TIMEOUT_S: Final = 2.0
"""Total time that an operation waits for frozen peers, in seconds."""


class Peer(Protocol):
    """The in-memory host interface that the DHT uses."""

    @property
    def peer_id(self) -> PeerId:
        """The host's peer id."""

    @property
    def addresses(self) -> tuple[str, ...]:
        """The host's direct addresses."""

    @property
    def neighbours(self) -> Mapping[PeerId, "Peer"]:
        """The connected hosts."""

    @property
    def dht(self) -> "MemoryDht":
        """The host's DHT node."""

    async def awake(self) -> None:
        """Wait until the host is not frozen."""


@final
class MemoryDht:
    """In-memory DHT node of one host."""

    def __init__(self, host: Peer) -> None:
        self._host = host
        self._rules: RecordRules | None = None
        self._addresses: Callable[[], tuple[str, ...]] = lambda: host.addresses
        self._values: dict[str, bytes] = {}
        self._providers: dict[str, dict[PeerId, Contact]] = {}

    def start(
        self,
        rules: RecordRules,
        *,
        addresses: Callable[[], tuple[str, ...]],
        connect: Callable[[str], Awaitable[object]],
    ) -> None:
        """Join the DHT without dialling any peer."""
        del connect
        self._rules = rules
        self._addresses = addresses

    @property
    def addresses(self) -> tuple[str, ...]:
        """The addresses that the host advertises."""
        return self._addresses()

    @property
    def rules(self) -> RecordRules:
        """The record rules; raises `RuntimeError` before `start` is called."""
        if self._rules is None:
            raise RuntimeError("the DHT has not been started")
        return self._rules

    def table_size(self) -> int:
        return len(self._reachable())

    async def put(self, key: str, value: bytes) -> StoredValue:
        closest = await self._closest(key)
        stored = self._seen(key, closest)
        best = self._best(key, [*stored.values(), value])
        if best is not None and best != value:
            return self._held(best, stored)
        self._values[key] = value
        return StoredValue(value, sum(peer.take(key, value) for peer in closest))

    async def get(self, key: str) -> StoredValue | None:
        closest = await self._closest(key)
        best = self._best(key, list(self._seen(key, closest).values()))
        if best is None:
            return None
        for peer in closest:
            if key in peer._values:  # noqa: SLF001  # same class
                peer.take(key, best)
        return self._held(best, self._seen(key, closest))

    async def find_peer(self, peer_id: PeerId) -> tuple[str, ...]:
        others = [self, *await self._closest(peer_id)]
        for other in others:
            host = other._host  # noqa: SLF001  # same class
            for known in (host, *host.neighbours.values()):
                if known.peer_id == peer_id:
                    return known.dht.addresses
        return ()

    async def provide(self, key: str) -> int:
        closest = await self._closest(key)
        contact = Contact(self._host.peer_id, self.addresses)
        if not contact.addresses:
            return 0
        for peer in (self, *closest):
            peer.list_provider(key, contact)
        return len(closest)

    async def find_providers(self, key: str, limit: int) -> tuple[Contact, ...]:
        providers: dict[PeerId, Contact] = {}
        for peer in (self, *await self._closest(key)):
            providers |= peer._providers.get(key, {})  # noqa: SLF001  # same class
        providers.pop(self._host.peer_id, None)
        return tuple(providers.values())[:limit]

    async def announce(self) -> None:
        """Do nothing: lookups always return the current addresses."""
        await trio.lowlevel.checkpoint()

    async def refresh(self) -> None:
        await trio.lowlevel.checkpoint()
        for key, value in list(self._values.items()):
            if self._best(key, [value]) is None:
                del self._values[key]

    def take(self, key: str, value: bytes) -> bool:
        """Store `value` on behalf of another peer; return False if the rules reject it."""
        if not self.rules.valid(key, value):
            return False
        own = self._values.get(key)
        if own is not None and self._best(key, [own, value]) != value:
            return False
        self._values[key] = value
        return True

    def list_provider(self, key: str, contact: Contact) -> None:
        """Store `contact` as the newest provider of `key`."""
        listed = self._providers.setdefault(key, {})
        listed.pop(contact.peer_id, None)
        listed[contact.peer_id] = contact
        while len(listed) > MAX_PROVIDERS:
            listed.pop(next(iter(listed)))

    def _seen(self, key: str, peers: Sequence["MemoryDht"]) -> dict[PeerId, bytes]:
        return {
            peer._host.peer_id: peer._values[key]  # noqa: SLF001  # same class
            for peer in (self, *peers)
            if key in peer._values and self.rules.valid(key, peer._values[key])  # noqa: SLF001  # same class
        }

    def _held(self, best: bytes, seen: dict[PeerId, bytes]) -> StoredValue:
        me = self._host.peer_id
        holders = [peer for peer, value in seen.items() if value == best]
        return StoredValue(best, len([peer for peer in holders if peer != me]))

    def _best(self, key: str, values: list[bytes]) -> bytes | None:
        index = self.rules.select(key, values)
        return None if index is None else values[index]

    def _reachable(self) -> dict[PeerId, Peer]:
        visited: dict[PeerId, Peer] = {self._host.peer_id: self._host}
        frontier = [self._host]
        while frontier:
            for peer_id, other in frontier.pop().neighbours.items():
                if peer_id not in visited and other.dht._rules is not None:  # noqa: SLF001  # same class
                    visited[peer_id] = other
                    frontier.append(other)
        del visited[self._host.peer_id]
        return visited

    async def _closest(self, key: str) -> list["MemoryDht"]:
        self.rules  # noqa: B018  # raises if not started
        awake: list[Peer] = []

        async def reach(host: Peer) -> None:
            await host.awake()
            awake.append(host)

        await self._host.awake()
        with trio.move_on_after(PEER_TIMEOUT_S):
            async with trio.open_nursery() as nursery:
                for host in self._reachable().values():
                    nursery.start_soon(reach, host)
        awake.sort(key=lambda host: _point(key) ^ _point(host.peer_id))
        return [host.dht for host in awake[:REPLICAS]]


def _point(text: str) -> int:
    return int.from_bytes(hashlib.sha256(text.encode()).digest(), "big")
