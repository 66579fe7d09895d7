"""What a node knows of itself, in a form that other threads may read."""

import logging
import time
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Final, final

import trio

from zerostate.ids import PeerId
from zerostate.node.layers import Layers
from zerostate.node.storage.earnings import Unpaid
from zerostate.p2p import HealthReport
from zerostate.p2p.address import parse_peer_address
from zerostate.p2p.health import RoundTrips
from zerostate.telemetry import TelemetryHandle

TICK_S: Final = 0.5
"""Between two ticks of the loop, in seconds."""

LAG_WINDOW_TICKS: Final = 120
"""Ticks over which the worst lag is remembered: a minute of them."""

_logger: Final = logging.getLogger("zerostate.node.ops")


@dataclass(frozen=True, slots=True, kw_only=True)
class Vitals:
    """Taken in the loop at each tick; never changed afterwards."""

    at_unix_ns: int
    """When it was taken, in nanoseconds since the Unix epoch."""

    peer_id: PeerId
    """Our own peer id."""

    addresses: tuple[str, ...]
    """Where others can dial us."""

    connected: frozenset[PeerId]
    """Peers that are connected."""

    bootstrap: frozenset[PeerId]
    """Peers that are configured to begin with."""

    health: Mapping[PeerId, HealthReport]
    """The last report of each connected peer that has one."""

    round_trips: RoundTrips
    """All round trips so far."""

    p2p_counts: Mapping[str, int]
    """Counters of the peer-to-peer layer."""

    guild_counts: Mapping[str, int]
    """Counters of the guild layer."""

    guilds: int
    """Guilds that this peer is in; none that have ended."""

    payment_counts: Mapping[str, int]
    """Counters of what was done, or failed, about money in the background."""

    debts: int
    """Tasks that are done and still to be paid."""

    unpaid: Unpaid | None
    """What others owe for; None if this peer runs no tasks."""


def take_vitals(bootstrap: Iterable[str], layers: Layers) -> Vitals:
    """Return what is known now; to be called in the loop.

    Args:
        bootstrap: Addresses of the peers that are configured to begin with.
        layers: The node's.
    """
    peers = layers.peers
    connected = peers.connected()
    reports = peers.health.reports()
    return Vitals(
        at_unix_ns=layers.clock.wall_ns(),
        peer_id=peers.peer_id,
        addresses=peers.addresses,
        connected=connected,
        bootstrap=frozenset(
            parse_peer_address(address).peer_id for address in bootstrap
        ),
        health={one: reports[one] for one in connected & reports.keys()},
        round_trips=peers.health.round_trips(),
        p2p_counts=peers.stats(),
        guild_counts=layers.guilds.stats(),
        guilds=sum(view.state == "open" for view in layers.guilds.list()),
        payment_counts=layers.payment_counts(),
        debts=len(layers.debts),
        unpaid=None if layers.earnings is None else layers.earnings.all_unpaid(),
    )


@final
class Pulse:
    """The loop ticks; any thread can see when it last did."""

    def __init__(self, monotonic_s: Callable[[], float] = time.monotonic) -> None:
        self._monotonic_s = monotonic_s
        self._ticked_at_s = monotonic_s()
        self._lags_s: deque[float] = deque([0.0], maxlen=LAG_WINDOW_TICKS)

    async def beat(self, on_tick: Callable[[], None]) -> None:
        """Tick until cancelled, and call `on_tick` each time."""
        while True:
            on_tick()
            slept_from_s = trio.current_time()
            await trio.sleep(TICK_S)
            lag_s = trio.current_time() - slept_from_s - TICK_S
            self._lags_s.append(max(lag_s, 0.0))
            self._ticked_at_s = self._monotonic_s()

    def silence_s(self) -> float:
        """Return for how long the loop has not ticked, in seconds."""
        return self._monotonic_s() - self._ticked_at_s

    def lag_s(self) -> float:
        """Return by how much the last tick was late, in seconds."""
        return self._lags_s[-1]

    def worst_lag_s(self) -> float:
        """Return by how much the latest of a minute's ticks was late, in seconds."""
        return max(self._lags_s.copy())


@final
class Ops:
    """Written by the node's loop, read by other threads.

    Args:
        telemetry: The node's.
        stuck_after_s: Silence of the loop that counts as being stuck, in seconds.
        pulse: Shows whether the loop turns; None makes one.

    Attributes:
        pulse: Whether the loop turns.
        telemetry: What became of the spans; safe to read from any thread.
        failed_ticks: How often `vitals` could not be taken; each is logged.
    """

    def __init__(
        self,
        telemetry: TelemetryHandle,
        *,
        stuck_after_s: float,
        pulse: Pulse | None = None,
    ) -> None:
        self.pulse: Final = pulse if pulse is not None else Pulse()
        self.telemetry: Final = telemetry
        self.failed_ticks = 0
        self._stuck_after_s = stuck_after_s
        self._take: Callable[[], Vitals] | None = None
        self._vitals: Vitals | None = None
        self._was_bootstrapped = False

    @property
    def vitals(self) -> Vitals | None:
        """The last ones; None before the node listens."""
        return self._vitals

    async def beat(self) -> None:
        """Show that the loop turns, and what the node is like, until cancelled."""
        await self.pulse.beat(self._look)

    def observe(self, take: Callable[[], Vitals]) -> None:
        """Call `take` at each tick from now on: the node listens."""
        self._take = take
        self._look()

    def _look(self) -> None:
        if self._take is None:
            return
        try:
            self._vitals = self._take()
        except (
            Exception
        ):  # the top of a tick: a node that cannot count itself continues
            self.failed_ticks += 1
            _logger.exception("the node's own numbers could not be taken")
            return
        if self._vitals.bootstrap & self._vitals.connected:
            self._was_bootstrapped = True

    def stuck(self) -> str | None:
        """Return why the node is not alive; None if it is."""
        silence_s = self.pulse.silence_s()
        if silence_s <= self._stuck_after_s:
            return None
        return f"the event loop has not turned for {silence_s:.1f} s"

    def missing(self) -> list[str]:
        """Return what is missing before the node can serve others.

        A bootstrap peer need not stay: the node has met others through it.
        """
        missing = [why for why in [self.stuck()] if why]
        if self._vitals is None:
            missing.append("the node does not listen yet")
        elif self._vitals.bootstrap and not self._was_bootstrapped:
            missing.append("none of the bootstrap peers was reached yet")
        return missing
