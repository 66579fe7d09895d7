"""Peer discovery and advertisement by capability.

The initial peers come from ``p2p.bootstrap`` and are kept connected by
`zerostate.p2p.redial`. All other peers are discovered through them.
"""

import logging
from collections.abc import Awaitable, Callable, Iterable
from typing import Final, final

import trio

from zerostate.errors import P2PError
from zerostate.ids import PeerId
from zerostate.p2p.context import PeerContext
from zerostate.p2p.dht.table import Dht, capability_key
from zerostate.p2p.dht_host import MAX_PROVIDERS, Contact

ADVERTISE_AFTER_S: Final = 2.0
"""Delay before advertising after startup or a capability change, and between retries.

It lets the first connections open without slowing down startup. Advertising is retried
if no peer is connected or none lists this peer.
"""

ADVERTISE_SPACING_S: Final = 1.25
"""Delay between capabilities; py-libp2p accepts ten registrations per peer in 10 s."""

MAX_CAPABILITIES: Final = 64
"""Maximum capabilities per peer; advertising them all takes 80 s."""

MAX_CONCURRENT_DIALS: Final = 4

MAX_FOUND: Final = MAX_PROVIDERS
"""Maximum `limit` of `find`; no DHT peer stores more providers."""

_logger: Final = logging.getLogger("zerostate.p2p")


@final
class Discovery:
    def __init__(
        self,
        context: PeerContext,
        dht: Dht,
        *,
        addresses: Callable[[], tuple[str, ...]],
        connect: Callable[[str], Awaitable[PeerId]],
    ) -> None:
        self._context = context
        self._dht = dht
        self._addresses = addresses
        self._connect = connect
        self._advertised: tuple[str, ...] = ()
        self._changed = trio.Event()
        self._addresses_changed = False

    def advertise(self, capabilities: Iterable[str]) -> None:
        """Replace the advertised capabilities.

        Returns immediately. The capabilities are registered in the DHT in the
        background and again every ``advertise_interval_s``. Removed ones expire on
        other peers within two days, or once 20 other peers register for them.

        Raises:
            ValueError: A capability is malformed, or there are too many. Nothing is
                changed.
        """
        advertised = tuple(dict.fromkeys(capabilities))
        if len(advertised) > MAX_CAPABILITIES:
            raise ValueError(
                f"too many capabilities: {len(advertised)} (maximum {MAX_CAPABILITIES})"
            )
        for capability in advertised:
            capability_key(capability)
        self._advertised = advertised
        self._changed.set()

    def readdress(self) -> None:
        """Schedule an announcement of this peer's changed addresses."""
        self._addresses_changed = True
        self._changed.set()

    async def find(
        self,
        capability: str,
        *,
        limit: int = 8,
        unreachable: dict[PeerId, str] | None = None,
    ) -> tuple[PeerId, ...]:
        """Return up to `limit` (1 to 20) connected providers of `capability`.

        Already connected peers come first. If there are too few, others are dialled,
        four at a time; unreachable and denied peers are omitted. The capability is
        self-declared and not verified. `unreachable` receives the reason for each
        provider that could not be dialled, even if the call is cancelled.

        Raises:
            ValueError: `capability` or `limit` is invalid.
            P2PError: The DHT lookup failed; see `Dht`.
        """
        if not 1 <= limit <= MAX_FOUND:
            raise ValueError(f"limit must be between 1 and {MAX_FOUND}, got {limit}")
        presence = self._context.presence
        providers = await self._dht.find_providers(capability, limit=MAX_FOUND)
        connected = [peer.peer_id for peer in providers if peer.peer_id in presence]
        disconnected = [peer for peer in providers if peer.peer_id not in presence]
        if len(connected) < limit:
            failures = {} if unreachable is None else unreachable
            connected += await self._dial(
                disconnected, limit - len(connected), failures
            )
        return tuple(connected[:limit])

    async def _dial(
        self, peers: list[Contact], needed: int, failures: dict[PeerId, str]
    ) -> list[PeerId]:
        reached: list[PeerId] = []
        waiting = iter(peers)

        async def dial_next() -> None:
            for peer in waiting:
                if await self._try_connect(peer, failures):
                    reached.append(peer.peer_id)
                if len(reached) >= needed:
                    nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            for _ in range(min(MAX_CONCURRENT_DIALS, needed)):
                nursery.start_soon(dial_next)
        return reached

    async def _try_connect(self, peer: Contact, failures: dict[PeerId, str]) -> bool:
        reasons: list[str] = []
        for address in peer.addresses:
            failures[peer.peer_id] = "; ".join(
                [*reasons, f"no response from {address}"]
            )
            try:
                await self._connect(address)
            except (P2PError, ValueError) as exc:
                self._context.counts["discovery.unreachable"] += 1
                _logger.info("cannot connect to provider %s: %s", peer.peer_id, exc)
                reasons.append(str(exc))
            else:
                failures.pop(peer.peer_id, None)
                return True
        failures[peer.peer_id] = "; ".join(reasons) or "it has no known address"
        return False

    async def keep(self) -> None:
        """Periodically advertise this peer's addresses and capabilities, until cancelled."""
        while self._dht.is_on:
            # A peer may never advertise anything.
            if not (self._advertised or self._addresses_changed):
                await self._changed.wait()
            self._changed = trio.Event()
            await trio.sleep(ADVERTISE_AFTER_S)
            if self._addresses_changed:
                self._addresses_changed = False
                await self._announce()
            # Providers need an address; `readdress` is called once there is one.
            can_advertise = self._context.presence.peers() and self._addresses()
            if can_advertise and await self._advertise_all():
                with trio.move_on_after(self._context.config.advertise_interval_s):
                    await self._changed.wait()

    async def _announce(self) -> None:
        try:
            await self._dht.announce()
        except Exception:  # a background failure must not stop the node
            self._context.counts["discovery.errors"] += 1
            _logger.exception("cannot announce this peer's addresses")

    async def _advertise_all(self) -> bool:
        counts = self._context.counts
        listed_by = 0
        for capability in self._advertised:
            try:
                peers = await self._dht.provide(capability, is_background=True)
                listed_by += peers
                if peers:
                    _logger.info(
                        "advertised %s; peers that list it: %d", capability, peers
                    )
                else:
                    counts["discovery.advertise_failed"] += 1
            except P2PError as exc:
                counts["discovery.advertise_failed"] += 1
                _logger.warning("cannot advertise %s: %s", capability, exc)
            except Exception:  # a background failure must not stop the node
                counts["discovery.errors"] += 1
                _logger.exception("cannot advertise %s", capability)
            await trio.sleep(ADVERTISE_SPACING_S)
        return listed_by > 0
