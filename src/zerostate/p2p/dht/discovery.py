"""Finds peers by capability, and advertises our own.

The first peers are those of ``p2p.bootstrap``, with which `zerostate.p2p.redial` keeps
this peer connected. All others are found through them.
"""

import logging
from collections.abc import Awaitable, Callable, Iterable
from typing import Final, final

import trio

from zerostate.errors import P2PError
from zerostate.ids import PeerId
from zerostate.p2p.context import Parts
from zerostate.p2p.dht.table import Dht, capability_key
from zerostate.p2p.dht_host import MAX_PROVIDERS, Contact

ADVERTISE_AFTER_S: Final = 2.0
"""From the start, or a change of capabilities, to their advertisement, in seconds: the
first connections exist by then, and the start is not slowed down. Also the pause before
another attempt if no peer is connected, or none lists us."""

ADVERTISE_PAUSE_S: Final = 1.25
"""Between two capabilities, in seconds: py-libp2p accepts ten registrations of one peer
in 10 s, and resets the others."""

MAX_CAPABILITIES: Final = 64
"""Capabilities of one peer; advertising them takes 80 s."""

MAX_CONCURRENT_DIALS: Final = 4
"""Concurrent dials of one `find`."""

MAX_FOUND: Final = MAX_PROVIDERS
"""Largest `limit` of one `find`: no holder lists more."""

_logger: Final = logging.getLogger("zerostate.p2p")


@final
class Discovery:
    """Advertises and finds capabilities through the DHT."""

    def __init__(
        self,
        parts: Parts,
        dht: Dht,
        *,
        addresses: Callable[[], tuple[str, ...]],
        connect: Callable[[str], Awaitable[PeerId]],
    ) -> None:
        self._parts = parts
        self._dht = dht
        self._addresses = addresses
        self._connect = connect
        self._advertised: tuple[str, ...] = ()
        self._changed = trio.Event()
        self._has_moved = False

    def advertise(self, capabilities: Iterable[str]) -> None:
        """Advertise `capabilities` from now on, in place of earlier ones.

        Returns immediately. They are registered in the DHT in the background, and again
        every ``advertise_interval_s``. Earlier ones that are missing now are forgotten
        by other peers within two days, or as soon as twenty peers register for them.

        Raises:
            ValueError: One of them is malformed, or there are too many; nothing was
                changed.
        """
        advertised = tuple(dict.fromkeys(capabilities))
        if len(advertised) > MAX_CAPABILITIES:
            raise ValueError(
                f"{len(advertised)} capabilities; the limit is {MAX_CAPABILITIES}"
            )
        for capability in advertised:
            capability_key(capability)
        self._advertised = advertised
        self._changed.set()

    def readdress(self) -> None:
        """Send our changed addresses to other peers soon. Returns immediately."""
        self._has_moved = True
        self._changed.set()

    async def find(self, capability: str, *, limit: int = 8) -> tuple[PeerId, ...]:
        """Return up to `limit` connected peers that are listed for `capability`.

        Peers that are connected already come first. If there are not enough, others are
        dialled, four concurrently. Peers that are unreachable or denied are left out.
        Nothing proves that a listed peer has the capability.

        Args:
            capability: The capability.
            limit: 1 to 20.

        Raises:
            ValueError: `capability` or `limit` is invalid.
            P2PError: As `Dht`.
        """
        if not 1 <= limit <= MAX_FOUND:
            raise ValueError(f"limit is {limit}; it is 1 to {MAX_FOUND}")
        presence = self._parts.presence
        listed = await self._dht.find_providers(capability, limit=MAX_FOUND)
        here = [peer.peer_id for peer in listed if peer.peer_id in presence]
        away = [peer for peer in listed if peer.peer_id not in presence]
        if len(here) < limit:
            here += await self._dial(away, limit - len(here))
        return tuple(here[:limit])

    async def _dial(self, peers: list[Contact], needed: int) -> list[PeerId]:
        reached: list[PeerId] = []
        waiting = iter(peers)

        async def dial_next() -> None:
            for peer in waiting:
                if await self._reaches(peer):
                    reached.append(peer.peer_id)
                if len(reached) >= needed:
                    nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            for _ in range(min(MAX_CONCURRENT_DIALS, needed)):
                nursery.start_soon(dial_next)
        return reached

    async def _reaches(self, peer: Contact) -> bool:
        for address in peer.addresses:
            try:
                await self._connect(address)
            except (P2PError, ValueError) as exc:
                self._parts.counts["discovery.unreachable"] += 1
                _logger.info("%s, found through the DHT: %s", peer.peer_id, exc)
            else:
                return True
        return False

    async def keep(self) -> None:
        """Register our addresses and capabilities regularly, until cancelled."""
        while self._dht.is_on:
            # A peer may never advertise anything.
            if not (self._advertised or self._has_moved):
                await self._changed.wait()
            self._changed = trio.Event()
            await trio.sleep(ADVERTISE_AFTER_S)
            if self._has_moved:
                self._has_moved = False
                await self._announce()
            # Without an address we cannot be listed; `readdress` is called with the
            # first.
            can_advertise = self._parts.presence.peers() and self._addresses()
            if can_advertise and await self._advertise_all():
                with trio.move_on_after(self._parts.config.advertise_interval_s):
                    await self._changed.wait()

    async def _announce(self) -> None:
        try:
            await self._dht.announce()
        except Exception:  # top of a background task: the node keeps running
            self._parts.counts["discovery.errors"] += 1
            _logger.exception("our addresses were not announced")

    async def _advertise_all(self) -> bool:
        counts = self._parts.counts
        listed_by = 0
        for capability in self._advertised:
            try:
                peers = await self._dht.provide(capability, is_background=True)
                listed_by += peers
                if not peers:
                    counts["discovery.advertise_failed"] += 1
            except P2PError as exc:
                counts["discovery.advertise_failed"] += 1
                _logger.warning("%s was not advertised: %s", capability, exc)
            except Exception:  # top of a background task: the node keeps running
                counts["discovery.errors"] += 1
                _logger.exception("%s was not advertised", capability)
            await trio.sleep(ADVERTISE_PAUSE_S)
        return listed_by > 0
