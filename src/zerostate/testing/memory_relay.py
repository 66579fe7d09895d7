"""Direct and relayed connections of the in-memory network."""

from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, Protocol, TypeVarTuple, final

import trio

from zerostate.errors import (
    PeerUnreachableError,
    ProtocolNotSpokenError,
    RelayRefusedError,
)
from zerostate.ids import PeerId
from zerostate.p2p.host import ConnectionPath, RelayLimits, RelayListener

RESPONSE_TIMEOUT_S: Final = 3.0
"""Timeout for a request to a frozen relay."""

_Args = TypeVarTuple("_Args")


class LinkEnd(Protocol):
    """The in-memory host interface that connections use."""

    @property
    def peer_id(self) -> PeerId:
        """The host's peer id."""

    @property
    def port(self) -> int:
        """The host's listen port."""

    @property
    def links(self) -> Mapping[PeerId, Sequence["MemoryLink"]]:
        """The host's connections, by peer."""

    @property
    def relays(self) -> "MemoryRelays":
        """The host's relay client and server."""

    async def awake(self) -> None:
        """Wait until the host is not frozen."""

    def start(self, run: Callable[[*_Args], Awaitable[object]], *args: *_Args) -> None:
        """Start a background task that is cancelled when the host stops."""

    def admits(self, peer_id: PeerId | None, *, inbound: bool) -> bool:
        """Return whether the host's listener admits the connection."""

    def hold(self, peer_id: PeerId, link: "MemoryLink") -> None:
        """Add a new connection."""

    async def remove_link(self, peer_id: PeerId, link: "MemoryLink") -> None:
        """Remove a lost connection."""

    def direct_link(self, peer_id: PeerId) -> "MemoryLink | None":
        """Return a direct connection with `peer_id`."""


@dataclass(frozen=True, slots=True, eq=False)
class MemoryLink:
    """One connection between two hosts."""

    dialler: LinkEnd
    accepter: LinkEnd
    relay: LinkEnd | None = None
    """The relaying host; None for a direct connection."""

    def path(self, seen_from: LinkEnd) -> ConnectionPath:
        """Return the connection path from the perspective of `seen_from`."""
        address = f"/ip4/127.0.0.1/tcp/{self.other(seen_from).port}"
        if self.relay is not None:
            address = f"/p2p/{self.relay.peer_id}/p2p-circuit"
        return ConnectionPath(
            relay=None if self.relay is None else self.relay.peer_id,
            address=address,
            dialled=seen_from is self.dialler,
        )

    @property
    def ends(self) -> tuple[PeerId, PeerId]:
        return self.dialler.peer_id, self.accepter.peer_id

    def other(self, host: LinkEnd) -> LinkEnd:
        return self.accepter if host is self.dialler else self.dialler

    async def cut(self) -> None:
        """Close the connection and any circuits relayed over it."""
        await self.dialler.remove_link(self.accepter.peer_id, self)
        await self.accepter.remove_link(self.dialler.peer_id, self)
        if self.relay is not None:
            self.relay.relays.ended(self)
            return
        for host in (self.dialler, self.accepter):
            open_links = [link for links in host.links.values() for link in links]
            for circuit in open_links:
                if circuit.relay is self.other(host):
                    await circuit.cut()

    async def passes(self, *, exempt: LinkEnd | None = None) -> None:
        """Wait until neither host nor the relay is frozen, ignoring the host `exempt`.

        Unlike a frozen process, a frozen in-memory host keeps running, and must not
        consider its peers unresponsive.
        """
        for host in (self.dialler, self.accepter, self.relay):
            if host is not None and host is not exempt:
                await host.awake()


def join(
    dialler: LinkEnd, accepter: LinkEnd, relay: LinkEnd | None = None
) -> MemoryLink:
    """Connect two hosts; raise `PeerUnreachableError` if either rejects the connection."""
    if not (
        accepter.admits(None, inbound=True)
        and dialler.admits(accepter.peer_id, inbound=False)
        and accepter.admits(dialler.peer_id, inbound=True)
    ):
        raise PeerUnreachableError(
            f"connection with {accepter.peer_id} was not admitted"
        )
    link = MemoryLink(dialler, accepter, relay)
    accepter.hold(dialler.peer_id, link)
    dialler.hold(accepter.peer_id, link)
    return link


@dataclass(frozen=True, slots=True)
class _Reservation:
    until: float
    link: MemoryLink


@final
class MemoryRelays:
    """Relay support of an in-memory host; it does not count bytes."""

    def __init__(self, host: LinkEnd) -> None:
        self._host = host
        self._listener: RelayListener | None = None
        self._limits: RelayLimits | None = None
        self._reservations: dict[PeerId, _Reservation] = {}
        self._reserved_until: dict[PeerId, float] = {}
        self._circuits: set[MemoryLink] = set()

    def start(self, listener: RelayListener, limits: RelayLimits | None) -> None:
        self._listener = listener
        self._limits = limits

    async def reserve(self, relay: PeerId) -> float:
        link = self._host.direct_link(relay)
        if link is None:
            raise PeerUnreachableError(f"relay {relay} is not connected")
        with trio.move_on_after(RESPONSE_TIMEOUT_S):
            await link.passes()
            duration_s = link.other(self._host).relays.grant(self._host.peer_id, link)
            self._reserved_until[relay] = trio.current_time() + duration_s
            return duration_s
        raise PeerUnreachableError(f"relay {relay} did not respond in time")

    def grant(self, source: PeerId, link: MemoryLink) -> float:
        """Grant `source` a reservation; return its duration in seconds."""
        listener, limits = self._serving()
        if not listener.relays_for(source):
            raise self._rejection(listener, source, "permission_denied")
        for peer_id in [p for p in self._reservations if not self._has_reserved(p)]:
            del self._reservations[peer_id]
        has_capacity = len(self._reservations) < limits.max_reservations
        if source not in self._reservations and not has_capacity:
            raise self._rejection(listener, source, "reservation_refused")
        until = trio.current_time() + limits.reservation_s
        self._reservations[source] = _Reservation(until, link)
        listener.granted(source)
        return limits.reservation_s

    def forward(self, source: LinkEnd, destination: LinkEnd) -> None:
        """Relay a connection from `source` to `destination`."""
        listener, limits = self._serving()
        ends = (source.peer_id, destination.peer_id)
        if not all(map(listener.relays_for, ends)):
            raise self._rejection(listener, source.peer_id, "permission_denied")
        if not self._has_reserved(destination.peer_id):
            raise self._rejection(listener, source.peer_id, "no_reservation")
        of_peer = Counter(end for link in self._circuits for end in link.ends)
        if (
            len(self._circuits) >= limits.max_circuits
            or max(of_peer[end] for end in ends) >= limits.max_circuits_per_peer
        ):
            raise self._rejection(listener, source.peer_id, "resource_limit_exceeded")
        with listener.forwarding(*ends):
            link = destination.relays.take(source, self._host)
        self._circuits.add(link)
        self._host.start(self._expire_circuit, link, limits.circuit_s)

    def take(self, source: LinkEnd, relay: LinkEnd) -> MemoryLink:
        """Accept a connection from `source` through `relay`."""
        if self._listener is None or not self._has_reservation_at(relay.peer_id):
            raise RelayRefusedError("this peer has no reservation at the relay")
        with self._listener.accepting(relay.peer_id, source.peer_id):
            return join(source, self._host, relay)

    def ended(self, link: MemoryLink) -> None:
        """Remove a circuit through this host."""
        if link in self._circuits:
            self._circuits.discard(link)
            if self._listener is not None:
                self._listener.circuit_ended(0, "closed")

    async def _expire_circuit(self, link: MemoryLink, circuit_s: float) -> None:
        await trio.sleep(circuit_s)
        if link in self._circuits and self._listener is not None:
            self._circuits.discard(link)
            self._listener.circuit_ended(0, "time_up")
            await link.cut()

    def _serving(self) -> tuple[RelayListener, RelayLimits]:
        if self._listener is None or self._limits is None:
            raise ProtocolNotSpokenError(f"{self._host.peer_id} is not a relay")
        return self._listener, self._limits

    def _has_reserved(self, peer_id: PeerId) -> bool:
        reservation = self._reservations.get(peer_id)
        return (
            reservation is not None
            and trio.current_time() < reservation.until
            and reservation.link in self._host.links.get(peer_id, [])
        )

    def _has_reservation_at(self, relay: PeerId) -> bool:
        until = self._reserved_until.get(relay, 0.0)
        return trio.current_time() < until and relay in self._host.links

    def _rejection(
        self, listener: RelayListener, peer_id: PeerId, reason: str
    ) -> RelayRefusedError:
        listener.refused(peer_id, reason)
        return RelayRefusedError(f"relay request failed with status {reason}")
