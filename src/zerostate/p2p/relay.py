"""Reachability through relays, and relaying for other peers."""

import logging
from collections.abc import Callable
from contextlib import AbstractContextManager
from itertools import count
from typing import Final, final

import trio

from zerostate._base.backoff import Backoff
from zerostate.errors import P2PError
from zerostate.ids import PeerId
from zerostate.p2p.address import PeerAddress, parse_peer_address
from zerostate.p2p.config import P2PConfig
from zerostate.p2p.context import PeerContext
from zerostate.p2p.host import RelayLimits
from zerostate.p2p.redial import Redialler, redial_backoff

RENEW_AT_RATIO: Final = 0.5
"""Fraction of its lifetime after which a reservation is renewed, leaving time to retry."""

_logger: Final = logging.getLogger("zerostate.p2p")


@final
class Relay:
    """Relay client and server of one peer.

    It stays connected to each configured relay, makes a reservation there, and renews
    it before expiry and after each reconnect.
    """

    def __init__(self, parts: PeerContext, redial: Redialler) -> None:
        self._context = parts
        self._redial = redial
        self._reserved_until: dict[PeerId, float] = {}
        self._on_address_change: Callable[[], None] = lambda: None
        self._relays: dict[PeerId, PeerAddress] = {}

    def start(self) -> None:
        """Start the relay service and the reservation loops. Call once."""
        config = self._context.config
        self._context.host.relays.start(self, _limits(config))
        for address in config.relays:
            self._redial.keep(address)
            relay = parse_peer_address(address)
            if relay.peer_id != self._context.me and relay.peer_id not in self._relays:
                self._relays[relay.peer_id] = relay
                self._context.start(self._keep_reservation, relay.peer_id)

    def watch_addresses(self, on_move: Callable[[], None]) -> None:
        """Call `on_move` synchronously whenever `addresses` changes."""
        self._on_address_change = on_move

    @property
    def addresses(self) -> tuple[str, ...]:
        """This peer's current relayed addresses."""
        me = self._context.me
        return tuple(
            str(self._relays[relay].circuit_to(me)) for relay in self._reserved_until
        )

    async def _keep_reservation(self, relay: PeerId) -> None:
        presence = self._context.presence
        backoff = redial_backoff(self._context.config)
        for attempt in count():
            await presence.wait_here(relay)
            # Requests after the first are background work: rejections are retried
            # forever, and reservations are renewed every half hour.
            delay_s = await self._reserve(relay, backoff, is_background=attempt > 0)
            with trio.move_on_after(delay_s):
                await presence.wait_lost(relay)
                self._end_reservation(relay)

    async def _reserve(
        self, relay: PeerId, backoff: Backoff, *, is_background: bool
    ) -> float:
        """Make or renew a reservation; return the delay until the next request."""
        counts = self._context.counts
        me = self._context.me
        try:
            with self._context.tracer.trace_relay(
                "reserve", me, relay, relay=relay, is_background=is_background
            ):
                duration_s = await self._context.host.relays.reserve(relay)
        except P2PError as exc:
            counts["relay.reservations.failed"] += 1
            _logger.info("cannot reserve a slot at relay %s: %s", relay, exc)
            remaining_s = self._reserved_until.get(relay, 0.0) - trio.current_time()
            delay_s = backoff.next_s()
            if remaining_s > 0:
                return min(delay_s, remaining_s)
            self._end_reservation(relay)
            return delay_s
        if relay in self._context.presence:
            is_new = relay not in self._reserved_until
            self._reserved_until[relay] = trio.current_time() + duration_s
            if is_new:
                self._on_address_change()
            counts["relay.reservations.made"] += 1
        backoff.reset()
        return RENEW_AT_RATIO * duration_s

    def _end_reservation(self, relay: PeerId) -> None:
        if self._reserved_until.pop(relay, None) is not None:
            self._on_address_change()

    def relays_for(self, peer_id: PeerId) -> bool:
        return self._context.access.refusal(peer_id) is None

    def granted(self, peer_id: PeerId) -> None:
        self._context.counts["relay.reservations.granted"] += 1
        _logger.debug("relaying for %s", peer_id)

    def forwarding(
        self, source: PeerId, destination: PeerId
    ) -> AbstractContextManager[object]:
        """Trace the setup of a circuit through this relay.

        The circuit's content, including its trace context, is encrypted, so the span
        starts a new trace. It identifies both peers.
        """
        self._context.counts["relay.circuits.asked"] += 1
        return self._context.tracer.trace_relay(
            "forward", source, destination, relay=self._context.me
        )

    def refused(self, peer_id: PeerId, reason: str) -> None:
        self._context.counts[f"relay.refused.{reason}"] += 1
        _logger.debug("not relaying for %s: %s", peer_id, reason)

    def circuit_ended(self, passed_bytes: int, reason: str) -> None:
        self._context.counts["relay.bytes"] += passed_bytes
        self._context.counts[f"relay.circuits.ended.{reason}"] += 1

    def accepting(
        self, relay: PeerId, source: PeerId
    ) -> AbstractContextManager[object]:
        """Trace the handshake of an inbound relayed connection."""
        return self._context.tracer.trace_relay(
            "accept", source, self._context.me, relay=relay
        )


def _limits(config: P2PConfig) -> RelayLimits | None:
    if not config.relay_service:
        return None
    return RelayLimits(
        max_reservations=config.relay_max_reservations,
        max_circuits=config.relay_max_circuits,
        max_circuits_per_peer=config.relay_max_circuits_per_peer,
        circuit_s=config.relay_circuit_s,
        circuit_bytes=config.relay_circuit_bytes,
        reservation_s=config.relay_reservation_s,
    )
