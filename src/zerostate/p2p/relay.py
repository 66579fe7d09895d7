"""Reachability through relays, and relaying for other peers."""

import logging
from collections.abc import Callable
from contextlib import AbstractContextManager
from itertools import count
from typing import Final, final

import trio

from zerostate.errors import P2PError
from zerostate.ids import PeerId
from zerostate.p2p.address import PeerAddress, parse_peer_address
from zerostate.p2p.config import P2PConfig
from zerostate.p2p.context import Parts
from zerostate.p2p.host import RelayLimits
from zerostate.p2p.redial import Backoff, Redial

RENEW_AT_RATIO: Final = 0.5
"""A reservation is renewed after this part of its duration, so that one failed renewal
does not end it."""

_logger: Final = logging.getLogger("zerostate.p2p")


@final
class Relay:
    """One peer's part in relaying: its reservations, and circuits that it relays.

    Stays connected with each relay of the configuration, makes a reservation there, and
    renews it in time and after each loss.
    """

    def __init__(self, parts: Parts, redial: Redial) -> None:
        self._parts = parts
        self._redial = redial
        self._reserved_until: dict[PeerId, float] = {}
        self._on_address_change: Callable[[], None] = lambda: None
        self._relays: dict[PeerId, PeerAddress] = {}

    def start(self) -> None:
        """Begin; called once."""
        config = self._parts.config
        self._parts.host.relays.start(self, _limits(config))
        for address in config.relays:
            self._redial.keep(address)
            relay = parse_peer_address(address)
            if relay.peer_id != self._parts.me and relay.peer_id not in self._relays:
                self._relays[relay.peer_id] = relay
                self._parts.start(self._keep_reservation, relay.peer_id)

    def watch_addresses(self, on_move: Callable[[], None]) -> None:
        """Call `on_move` synchronously whenever `addresses` changes."""
        self._on_address_change = on_move

    @property
    def addresses(self) -> tuple[str, ...]:
        """Where others can reach us through a relay now."""
        me = self._parts.me
        return tuple(
            str(self._relays[relay].circuit_to(me)) for relay in self._reserved_until
        )

    async def _keep_reservation(self, relay: PeerId) -> None:
        presence = self._parts.presence
        backoff = Backoff(self._parts.config)
        for attempt in count():
            await presence.wait_here(relay)
            # Background work from the second request on: a relay that refuses is asked
            # forever, and a reservation is renewed every half hour.
            pause_s = await self._reserve(relay, backoff, is_background=attempt > 0)
            with trio.move_on_after(pause_s):
                await presence.wait_lost(relay)
                self._end_reservation(relay)

    async def _reserve(
        self, relay: PeerId, backoff: Backoff, *, is_background: bool
    ) -> float:
        """Make or renew a reservation; return the pause until the next request."""
        counts = self._parts.counts
        me = self._parts.me
        try:
            with self._parts.tracer.trace_relay(
                "reserve", me, relay, relay=relay, is_background=is_background
            ):
                duration_s = await self._parts.host.relays.reserve(relay)
        except P2PError as exc:
            counts["relay.reservations.failed"] += 1
            _logger.info("no reservation at relay %s: %s", relay, exc)
            left_s = self._reserved_until.get(relay, 0.0) - trio.current_time()
            pause_s = backoff.next_s()
            if left_s > 0:
                return min(pause_s, left_s)
            self._end_reservation(relay)
            return pause_s
        if relay in self._parts.presence:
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
        """Return whether we relay for `peer_id`."""
        return self._parts.access.refusal(peer_id) is None

    def granted(self, peer_id: PeerId) -> None:
        """Count a reservation that we granted."""
        self._parts.counts["relay.reservations.granted"] += 1
        _logger.debug("relaying for %s", peer_id)

    def forwarding(
        self, source: PeerId, destination: PeerId
    ) -> AbstractContextManager[object]:
        """Cover the setup of a circuit through us.

        The content of the circuit is encrypted, including its trace context, so the
        span is a separate trace. It names both peers.
        """
        self._parts.counts["relay.circuits.asked"] += 1
        return self._parts.tracer.trace_relay(
            "forward", source, destination, relay=self._parts.me
        )

    def refused(self, peer_id: PeerId, reason: str) -> None:
        """Count a reservation or circuit that we refused."""
        self._parts.counts[f"relay.refused.{reason}"] += 1
        _logger.debug("not relaying for %s: %s", peer_id, reason)

    def circuit_ended(self, passed_bytes: int, reason: str) -> None:
        """Count a circuit through us that has ended."""
        self._parts.counts["relay.bytes"] += passed_bytes
        self._parts.counts[f"relay.circuits.ended.{reason}"] += 1

    def accepting(
        self, relay: PeerId, source: PeerId
    ) -> AbstractContextManager[object]:
        """Cover the handshake of a peer that connects to us through a relay."""
        return self._parts.tracer.trace_relay(
            "accept", source, self._parts.me, relay=relay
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
