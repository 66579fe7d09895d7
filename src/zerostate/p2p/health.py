"""How the connected peers are: pings, regular checks, and a watchdog.

The watchdog pings often, and disconnects a peer that no longer answers. Health checks
measure round trip and clock offset, and change nothing.
"""

import logging
import math
from bisect import bisect_left
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from itertools import repeat
from typing import TYPE_CHECKING, Final, final
from weakref import WeakValueDictionary
from zlib import crc32

import trio

from zerostate.errors import P2PError, PeerUnreachableError, RequestTimeoutError
from zerostate.ids import PeerId
from zerostate.p2p.clock_offset import ClockMeasurer
from zerostate.p2p.connections import Connections
from zerostate.p2p.context import Parts
from zerostate.p2p.host import Host
from zerostate.p2p.limits import RecentDict
from zerostate.p2p.presence import Session

if TYPE_CHECKING:
    from collections.abc import MutableMapping

SLICES_PER_MISS: Final = 8
"""Silence is counted in slices of ``ping_timeout_s / 8``. If this process did not run
itself (busy, suspended), the whole pause counts as one slice, so that it does not blame
its peers."""

LATE_SHARE: Final = 1 / 16
"""A slice that ends later than planned by this part of its length counts as late: this
process had too little processor time, and an answer may be waiting unread."""

LATE_SLICES_PER_SLICE: Final = 8
"""So many late slices count as one, so that even a process that is always late finds a
lost peer: after half a minute, with the default settings."""

WAITING_SHARE: Final = 1 / 10
"""Of two peers, the one with the greater id waits longer for the other's ping, by this
part of the interval. Otherwise both would always ping at the same time."""

PING_TIMEOUT_S: Final = 5.0
"""Longest wait for the ping of a health check, in seconds: by then the watchdog has
disconnected a silent peer (with the default settings)."""

FIRST_CHECK_S: Final = 1.0
"""Shortest time from a peer's connection to its first check, in seconds: the work that
it connected for comes first."""

FIRST_SPREAD_S: Final = 4.0
"""The first checks of peers that connected together are spread over this time, in
seconds: short enough that clocks are compared before a person looks at the traces."""

MAX_REPORTS: Final = 1024
"""Peers whose last report is kept."""

ROUND_TRIP_BOUNDS_S: Final = (
    0.0001,
    0.00025,
    0.0005,
    0.001,
    0.0025,
    0.005,
    0.01,
    0.025,
    0.05,
    0.1,
    0.25,
    0.5,
    1.0,
    2.5,
    5.0,
)
"""Upper bounds of the histogram's buckets, in seconds; one more bucket has none."""

_logger: Final = logging.getLogger("zerostate.p2p")


@final
class Pings:
    """Lets the watchdog and the health checks take turns with `Host.ping`."""

    def __init__(self, host: Host) -> None:
        self._host = host
        # Weak: a lock exists while a task holds it or waits for it.
        self._turns: Final[MutableMapping[PeerId, trio.Lock]] = WeakValueDictionary()

    async def ping(self, peer_id: PeerId) -> float:
        """Return the round trip in seconds, without the wait for our turn.

        The caller sets the deadline.

        Raises:
            P2PError: As `Host.ping`.
        """
        turn = self._turns.setdefault(peer_id, trio.Lock())
        async with turn:
            return await self._host.ping(peer_id)


@final
class Watchdog:
    """Pings each connected peer that is silent, and disconnects it if it stays silent.

    TCP never notices a frozen process, and Yamux in py-libp2p sends no keepalives. Any
    data from a peer proves that it is alive, so of two idle peers only one pings the
    other, and neither does while they exchange messages.

    A miss is ``ping_timeout_s`` of silence; the ping stays open meanwhile, so a late
    answer still counts. After ``ping_misses`` misses the peer is disconnected. Time in
    which this process did not run does not count; ``ping.late_ms`` adds it up.
    """

    def __init__(self, parts: Parts, connections: Connections, pings: Pings) -> None:
        self._parts = parts
        self._connections = connections
        self._pings = pings
        self._interval_s = parts.config.ping_interval_s
        self._slice_s = parts.config.ping_timeout_s / SLICES_PER_MISS
        self._max_slices = parts.config.ping_misses * SLICES_PER_MISS

    async def guard(self, peer_id: PeerId) -> None:
        """Watch `peer_id` until its current session ends."""
        is_silent = False
        async with trio.open_nursery() as nursery:

            async def stop_when_lost() -> None:
                await self._parts.presence.wait_lost(peer_id)
                nursery.cancel_scope.cancel()

            nursery.start_soon(stop_when_lost)
            while await self._answers(peer_id):
                await self._wait_for_silence(peer_id)
            is_silent = True
            nursery.cancel_scope.cancel()
        # The session may have ended at the same moment.
        if is_silent and (session := self._parts.presence.session(peer_id)):
            session.silent.set()
            self._parts.counts["peers.lost"] += 1
            _logger.warning("peer %s does not answer: disconnected", peer_id)
            await self._connections.close(peer_id, "watchdog")

    async def _wait_for_silence(self, peer_id: PeerId) -> None:
        """Return when nothing has come from `peer_id` for one ping interval."""
        is_second = self._parts.me > peer_id
        interval_s = self._interval_s * (1 + WAITING_SHARE * is_second)
        due_s = trio.current_time() + interval_s
        while trio.current_time() < due_s:
            await trio.sleep_until(due_s)
            due_s = self._parts.host.heard_s(peer_id) + interval_s

    async def _answers(self, peer_id: PeerId) -> bool:
        answered = trio.Event()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._ping_until_answered, peer_id, answered)
            silent_slices = 0.0
            while not answered.is_set() and silent_slices < self._max_slices:
                due_s = trio.current_time() + self._slice_s
                with trio.move_on_at(due_s):
                    await answered.wait()
                late_s = trio.current_time() - due_s
                is_late = late_s > self._slice_s * LATE_SHARE
                silent_slices += 1 / LATE_SLICES_PER_SLICE if is_late else 1
                if is_late:
                    lost_s = late_s + self._slice_s * (1 - 1 / LATE_SLICES_PER_SLICE)
                    self._parts.counts["ping.late_ms"] += math.ceil(lost_s * 1000)
            nursery.cancel_scope.cancel()
        return answered.is_set()

    async def _ping_until_answered(self, peer_id: PeerId, answered: trio.Event) -> None:
        while True:
            try:
                await self._pings.ping(peer_id)
            except P2PError:
                self._parts.counts["ping.failed"] += 1
                await trio.sleep(self._slice_s)
            else:
                answered.set()
                return


@dataclass(frozen=True, slots=True, kw_only=True)
class HealthReport:
    """The result of one health check."""

    peer_id: PeerId
    """The peer that was checked."""

    at_unix_ns: int
    """When the check ended, in nanoseconds since the Unix epoch."""

    round_trip_s: float | None = None
    """Of one ping, in seconds; None if it failed."""

    clock_offset_ns: int | None = None
    """Their clock minus ours; None if it could not be measured."""

    clock_error_ns: int | None = None
    """The true offset is within this of `clock_offset_ns`, if the peer was honest."""

    failure: str | None = None
    """The error's code; None if the peer answered."""


@dataclass(frozen=True, slots=True)
class RoundTrips:
    """A histogram of all round trips, by `ROUND_TRIP_BOUNDS_S`."""

    counts: tuple[int, ...]
    """Round trips in each bucket, not cumulative."""

    sum_s: float
    """Sum of all round trips, in seconds."""


@final
class Health:
    """Checks each connected peer regularly, and any peer on request."""

    def __init__(self, parts: Parts, pings: Pings) -> None:
        self._parts = parts
        self._pings = pings
        self._clocks = ClockMeasurer(parts.host, parts.clock, counts=parts.counts)
        self._interval_s = parts.config.health_interval_s
        self._reports: RecentDict[PeerId, HealthReport] = RecentDict(MAX_REPORTS)
        self._buckets = [0] * (len(ROUND_TRIP_BOUNDS_S) + 1)
        self._sum_s = 0.0
        self._one_at_a_time = trio.Lock()

    async def check(self, peer_id: PeerId) -> HealthReport:
        """Check a connected peer now.

        Takes at most `PING_TIMEOUT_S`, and two seconds more for the clock. The result,
        or the failure, becomes the peer's last report.

        Raises:
            PeerUnreachableError: Not connected.
            RequestTimeoutError: It did not answer the ping in time.
            PeerLostError: The connection was lost.
        """
        return await self._check(peer_id, is_background=False)

    def reports(self) -> Mapping[PeerId, HealthReport]:
        """Return the last report of each peer, some disconnected ones included."""
        return dict(self._reports)

    def round_trips(self) -> RoundTrips:
        """Return the distribution of all round trips so far."""
        return RoundTrips(tuple(self._buckets), self._sum_s)

    async def watch(self, peer_id: PeerId) -> None:
        """Check `peer_id` regularly until its current session ends.

        The first check is traced like a requested one, so that each session records
        once how far apart the clocks are. Later checks are marked as background work.
        Only one peer is checked at a time.
        """
        if not self._interval_s:
            return
        session = self._parts.presence.session(peer_id)
        if session is None:
            return
        # Each pair of peers has its own moment. Otherwise peers that connected together
        # would always be checked together, and keep each other so busy that watchdogs
        # consider them lost.
        share = crc32(f"{self._parts.me} {peer_id}".encode()) / (1 << 32)
        for check, pause_s in enumerate(self._pauses_s(share)):
            with trio.move_on_after(pause_s) as scope:
                await session.ended.wait()
            if not scope.cancelled_caught:
                break
            await self._check_in_turn(peer_id, session, is_background=check > 0)
        self._clocks.forget(peer_id)

    def _pauses_s(self, share: float) -> Iterator[float]:
        yield min(FIRST_CHECK_S, self._interval_s) + share * min(
            FIRST_SPREAD_S, self._interval_s
        )
        # The second pause spreads them over half of the interval, permanently.
        yield self._interval_s * (1 + share) / 2
        yield from repeat(self._interval_s)

    async def _check_in_turn(
        self, peer_id: PeerId, session: Session, *, is_background: bool
    ) -> None:
        try:
            async with self._one_at_a_time:
                await self._check(peer_id, is_background=is_background)
        except P2PError as exc:
            if not await _has_left(session):
                _logger.warning("health check of %s failed: %s", peer_id, exc)
        except Exception:  # top of a background task: the node keeps running
            self._parts.counts["health.errors"] += 1
            _logger.exception("health check of %s failed", peer_id)

    async def _check(self, peer_id: PeerId, *, is_background: bool) -> HealthReport:
        session = self._parts.presence.session(peer_id)
        with self._parts.tracer.trace_health_check(
            peer_id,
            is_background=is_background,
            stood_s=session.duration_s() if session else None,
            relay=self._parts.relay_to(peer_id),
        ) as span:
            try:
                round_trip_s = await self._ping(peer_id)
            except P2PError as exc:
                self._parts.counts[f"health.failed.{exc.code}"] += 1
                self._reports[peer_id] = HealthReport(
                    peer_id=peer_id,
                    at_unix_ns=self._parts.clock.wall_ns(),
                    failure=exc.code,
                )
                raise
            reading = await self._clocks.measure(peer_id)
            report = self._reports[peer_id] = HealthReport(
                peer_id=peer_id,
                at_unix_ns=self._parts.clock.wall_ns(),
                round_trip_s=round_trip_s,
                clock_offset_ns=reading.offset_ns if reading else None,
                clock_error_ns=reading.error_ns if reading else None,
            )
            self._parts.tracer.record_health(
                span,
                round_trip_s,
                clock_offset_ns=report.clock_offset_ns,
                clock_error_ns=report.clock_error_ns,
            )
            self._parts.counts["health.checked"] += 1
            self._buckets[bisect_left(ROUND_TRIP_BOUNDS_S, round_trip_s)] += 1
            self._sum_s += round_trip_s
            return report

    async def _ping(self, peer_id: PeerId) -> float:
        if peer_id not in self._parts.presence:
            raise PeerUnreachableError(f"{peer_id} is not connected")
        with trio.move_on_after(PING_TIMEOUT_S):
            return await self._pings.ping(peer_id)
        raise RequestTimeoutError(
            f"{peer_id} did not answer a ping within {PING_TIMEOUT_S:g} s"
        )


async def _has_left(session: Session) -> bool:
    """Return whether a check failed because the peer went: its streams end first."""
    with trio.move_on_after(PING_TIMEOUT_S):
        await session.ended.wait()
    return session.ended.is_set() and not session.silent.is_set()
