"""Transport-independent DHT interface.

Implemented by ``p2p/_libp2p`` with Kademlia and by `zerostate.testing.memory_dht` in
memory. ``tests/contract/test_dht_contract.py`` verifies both.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Final, Protocol

from zerostate.ids import PeerId

REPLICAS: Final = 20
"""Number of closest peers that store a value (Kademlia's k; libp2p specs, kad-dht)."""

MAX_PROVIDERS: Final = 20
"""Maximum providers stored per key; the least recently registered is evicted."""


@dataclass(frozen=True, slots=True)
class StoredValue:
    value: bytes
    """The best value according to `RecordRules.select`."""

    peers: int
    """Number of other peers that confirmed storing exactly this value."""


@dataclass(frozen=True, slots=True)
class Contact:
    """A peer and its addresses as reported by other peers; unverified until connected."""

    peer_id: PeerId

    addresses: tuple[str, ...]
    """Dialable addresses; may be empty."""


class RecordRules(Protocol):
    """Record validation and selection. All methods MUST be fast and MUST NOT raise."""

    def valid(self, key: str, value: bytes) -> bool:
        """Return whether `value` is currently valid for `key`."""

    def select(self, key: str, values: Sequence[bytes]) -> int | None:
        """Return the index of the best valid value, or None if none is valid.

        Among equal values the last wins; otherwise the choice must not depend on order.
        """

    def refused(self, reason: str) -> None:
        """Report a rejected inbound request; `reason` is ``too_many`` or ``too_slow``."""


class DhtHost(Protocol):
    """One peer's DHT node.

    Every call is limited in duration and in the number of peers queried. Unresponsive
    peers cause no error; results come from the remaining peers. Calls may dial peers
    and leave them connected. No traffic is sent except by these calls.
    """

    def start(
        self,
        rules: RecordRules,
        *,
        addresses: Callable[[], tuple[str, ...]],
        connect: Callable[[str], Awaitable[object]],
    ) -> None:
        """Join the DHT and start serving other peers' requests.

        Must be called once, before the other methods.

        Args:
            rules: Validates and ranks records.
            addresses: Returns this peer's current addresses, including relayed ones.
            connect: Used for every dial. Raises `P2PError` or `ValueError` on failure.
        """

    async def put(self, key: str, value: bytes) -> StoredValue:
        """Store `value` locally and on the peers closest to `key`.

        Args:
            key: At most 128 bytes of UTF-8.
            value: Must be valid according to the rules.

        Returns:
            `value` and its replica count, or the existing value if the rules prefer it,
                in which case nothing is changed.
        """

    async def get(self, key: str) -> StoredValue | None:
        """Return the best value stored locally or on the peers closest to `key`.

        A local copy does not end the lookup, as it may be stale. Peers that store an
        inferior value are sent the best one.
        """

    async def find_peer(self, peer_id: PeerId) -> tuple[str, ...]:
        """Return the addresses of `peer_id`, or an empty tuple if none is known.

        Second-hand addresses may be stale. For a connected peer, its self-reported
        addresses are used.
        """

    async def provide(self, key: str) -> int:
        """Register as a provider of `key`; return the number of peers that confirmed.

        Returns 0 without sending requests if this peer has no address.
        """

    async def find_providers(self, key: str, limit: int) -> tuple[Contact, ...]:
        """Return up to `limit` other providers of `key`, as reported by the closest peers."""

    async def announce(self) -> None:
        """Push this peer's updated addresses to connected peers."""

    async def refresh(self) -> None:
        """Refresh the routing table with a self-lookup and remove expired entries."""

    def table_size(self) -> int:
        """Return the size of the routing table."""
