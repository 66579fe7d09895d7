"""Liveness monitoring of connected peers: a ping watchdog and periodic health checks.

The watchdog pings frequently and disconnects unresponsive peers. Health checks only
measure round-trip time and clock offset.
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
from cachetools import FIFOCache

from zerostate.errors import P2PError, PeerUnreachableError, RequestTimeoutError
from zerostate.ids import PeerId
from zerostate.p2p.clock_offset import ClockMeasurer
from zerostate.p2p.connections import Connections
from zerostate.p2p.context import PeerContext
from zerostate.p2p.host import Host
from zerostate.p2p.messages.message import MAX_CLOCK_SKEW_S
from zerostate.p2p.sessions import Session
from zerostate.units import NS_PER_S

if TYPE_CHECKING:
    from collections.abc import MutableMapping

SLICES_PER_MISS: Final = 8
"""Number of slices into which ``ping_timeout_s`` is divided.

A local stall (busy or suspended process) counts as at most one slice, so that it is not
attributed to the remote peer.
"""

LATE_SHARE: Final = 1 / 16
"""Fraction of its length by which a slice must overrun to count as late.

The process was starved of CPU, so a response may be waiting unread.
"""

LATE_SLICES_PER_SLICE: Final = 8
"""Number of late slices that count as one.

A permanently starved process still detects a lost peer, after about 30 s by default.
"""

WAITING_SHARE: Final = 1 / 10
"""Extra fraction of the ping interval that the peer with the greater id waits.

Otherwise both peers would always ping simultaneously.
"""

PING_TIMEOUT_S: Final = 5.0
"""Timeout of a health check's ping; with default settings the watchdog fires earlier."""

FIRST_CHECK_S: Final = 1.0
"""Minimum delay before a new peer's first check, so that application traffic goes first."""

FIRST_SPREAD_S: Final = 4.0
"""Window over which the first checks are staggered.

It is short enough that clock offsets are known before a user opens the traces.
"""

NODE_REPORT_S: Final = 45.0
CONNECTION_REPORT_S: Final = 240.0
"""A periodic check is exempt from sampling if none of this node, or of its connection, has
been for this long. The stack can then tell an idle network from one that has stopped."""

MAX_REPORTS: Final = 1024

MAX_NAMED_PEERS: Final = 3
"""Maximum number of peers that a description of wrong clocks names."""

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
"""Upper bounds of the histogram buckets, followed by an implicit overflow bucket."""

_logger: Final = logging.getLogger("zerostate.p2p")


@final
class Pings:
    """Per-peer serialisation of `Host.ping` between the watchdog and health checks."""

    def __init__(self, host: Host) -> None:
        self._host = host
        # Weak: a lock exists while a task holds it or waits for it.
        self._locks: Final[MutableMapping[PeerId, trio.Lock]] = WeakValueDictionary()

    async def ping(self, peer_id: PeerId) -> float:
        """Return the round-trip time in seconds, excluding the wait for the lock.

        The caller sets the deadline.

        Raises:
            P2PError: As `Host.ping`.
        """
        lock = self._locks.setdefault(peer_id, trio.Lock())
        async with lock:
            return await self._host.ping(peer_id)


@final
class Watchdog:
    """Keepalive that pings idle peers and disconnects unresponsive ones.

    TCP does not detect a frozen process, and py-libp2p's Yamux sends no keepalives. Any
    data from a peer proves liveness, so only one of two idle peers pings, and neither
    does while they exchange messages.

    Each ``ping_timeout_s`` without any data is one miss. The ping stays open, so a
    late response still counts. After ``ping_misses`` misses the peer is disconnected.
    Local stalls are excluded and accumulated in ``ping.late_ms``.
    """

    def __init__(
        self, context: PeerContext, connections: Connections, pings: Pings
    ) -> None:
        self._context = context
        self._connections = connections
        self._pings = pings
        self._interval_s = context.config.ping_interval_s
        self._slice_s = context.config.ping_timeout_s / SLICES_PER_MISS
        self._max_slices = context.config.ping_misses * SLICES_PER_MISS

    async def guard(self, peer_id: PeerId) -> None:
        """Watch `peer_id` until its current session ends."""
        is_silent = False
        async with trio.open_nursery() as nursery:

            async def stop_when_lost() -> None:
                await self._context.presence.wait_lost(peer_id)
                nursery.cancel_scope.cancel()

            nursery.start_soon(stop_when_lost)
            while await self._is_responsive(peer_id):
                await self._wait_for_silence(peer_id)
            is_silent = True
            nursery.cancel_scope.cancel()
        # The session may have ended at the same moment.
        if is_silent and (session := self._context.presence.session(peer_id)):
            session.silent.set()
            self._context.counts["peers.lost"] += 1
            _logger.warning("peer %s is unresponsive; disconnecting", peer_id)
            await self._connections.close(peer_id, "watchdog")

    async def _wait_for_silence(self, peer_id: PeerId) -> None:
        """Wait until `peer_id` has been idle for one ping interval."""
        is_second = self._context.me > peer_id
        interval_s = self._interval_s * (1 + WAITING_SHARE * is_second)
        due_s = trio.current_time() + interval_s
        while trio.current_time() < due_s:
            await trio.sleep_until(due_s)
            due_s = self._context.host.last_received_s(peer_id) + interval_s

    async def _is_responsive(self, peer_id: PeerId) -> bool:
        host, responded, failed = self._context.host, trio.Event(), trio.Event()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._ping_until_response, peer_id, responded, failed)
            silent_slices = 0.0
            while not responded.is_set() and silent_slices < self._max_slices:
                received_s = host.last_received_s(peer_id)
                due_s = trio.current_time() + self._slice_s
                with trio.move_on_at(due_s):
                    await responded.wait()
                late_s = trio.current_time() - due_s
                is_late = late_s > self._slice_s * LATE_SHARE
                silent_slices += 1 / LATE_SLICES_PER_SLICE if is_late else 1
                # The response may queue behind other data. A rejection is data too.
                if host.last_received_s(peer_id) > received_s and not failed.is_set():
                    silent_slices = 0
                if is_late:
                    lost_s = late_s + self._slice_s * (1 - 1 / LATE_SLICES_PER_SLICE)
                    self._context.counts["ping.late_ms"] += math.ceil(lost_s * 1000)
            nursery.cancel_scope.cancel()
        return responded.is_set()

    async def _ping_until_response(
        self, peer_id: PeerId, responded: trio.Event, failed: trio.Event
    ) -> None:
        while True:
            try:
                await self._pings.ping(peer_id)
            except P2PError:
                failed.set()
                self._context.counts["ping.failed"] += 1
                await trio.sleep(self._slice_s)
            else:
                responded.set()
                return


@dataclass(frozen=True, slots=True, kw_only=True)
class HealthReport:
    """The result of one health check."""

    peer_id: PeerId
    """The peer that was checked."""

    at_unix_ns: int
    """Completion time of the check, in nanoseconds since the Unix epoch."""

    round_trip_s: float | None = None
    """Round-trip time of one ping, in seconds; None if it failed."""

    clock_offset_ns: int | None = None
    """Remote clock minus local clock; None if it could not be measured."""

    clock_error_ns: int | None = None
    """Error bound of `clock_offset_ns`, assuming that the peer is honest."""

    failure: str | None = None
    """Error code of the failure; None if the peer responded."""


@dataclass(frozen=True, slots=True)
class RoundTrips:
    """Histogram of round-trip times, bucketed by `ROUND_TRIP_BOUNDS_S`."""

    counts: tuple[int, ...]
    """Non-cumulative bucket counts."""

    sum_s: float


@final
class Health:
    def __init__(self, context: PeerContext, pings: Pings) -> None:
        self._context = context
        self._pings = pings
        self._clocks = ClockMeasurer(context.host, context.clock, counts=context.counts)
        self._interval_s = context.config.health_interval_s
        self._reports: FIFOCache[PeerId, HealthReport] = FIFOCache(MAX_REPORTS)
        self._buckets = [0] * (len(ROUND_TRIP_BOUNDS_S) + 1)
        self._sum_s = 0.0
        self._check_lock = trio.Lock()
        self._reported_s: FIFOCache[PeerId, float] = FIFOCache(MAX_REPORTS)
        self._duplicated = frozenset[PeerId]()

    def set_duplicated(self, peer_ids: frozenset[PeerId]) -> None:
        """Set the identities that several processes use. The next checks report a change."""
        for peer_id in peer_ids ^ self._duplicated:
            self._reported_s.pop(peer_id, None)
        self._duplicated = peer_ids

    async def check(self, peer_id: PeerId) -> HealthReport:
        """Check a connected peer now.

        Takes at most `PING_TIMEOUT_S`, and two seconds more for the clock. The result,
        or the failure, becomes the peer's last report.

        Raises:
            PeerUnreachableError: Not connected.
            RequestTimeoutError: The ping timed out.
            PeerLostError: The connection was lost.
        """
        return await self._check(peer_id, is_background=False)

    def reports(self) -> Mapping[PeerId, HealthReport]:
        """Return the latest report of each peer, including some disconnected peers."""
        return dict(self._reports)

    @property
    def _max_offset_s(self) -> float:
        # A request expires by the receiver's clock, so its timeout also limits the offset.
        return min(MAX_CLOCK_SKEW_S, self._context.config.request_timeout_s)

    def is_skewed(self, report: HealthReport) -> bool:
        """Return whether a peer's clock is certainly too far off to exchange messages."""
        offset_ns = abs(report.clock_offset_ns or 0) - (report.clock_error_ns or 0)
        return offset_ns > self._max_offset_s * NS_PER_S

    def describe_skew(self, *, only_if_all: bool = False) -> str:
        """Name the connected peers whose clocks are too far off to exchange messages.

        The result is empty if there are none or, with `only_if_all`, if any measured
        clock is close enough.
        """
        limit_s, claims = self._max_offset_s, []
        for peer_id in sorted(self._context.presence.peers() & self._reports.keys()):
            report = self._reports[peer_id]
            if report.clock_offset_ns is None:
                continue
            if self.is_skewed(report):
                offset_s = abs(report.clock_offset_ns) / NS_PER_S
                side = "ahead of" if report.clock_offset_ns > 0 else "behind"
                claims.append(
                    f"{peer_id} reports a clock {offset_s:,.0f} s {side} this node's"
                )
            elif only_if_all:
                return ""
        if (omitted := len(claims) - MAX_NAMED_PEERS) > 0:
            claims[MAX_NAMED_PEERS:] = [f"and {omitted} more"]
        return f"{', '.join(claims)} (the limit is {limit_s:g} s)" if claims else ""

    def round_trips(self) -> RoundTrips:
        return RoundTrips(tuple(self._buckets), self._sum_s)

    async def watch(self, peer_id: PeerId) -> None:
        """Check `peer_id` regularly until its current session ends.

        The first check is traced like an on-demand one, so that every session records
        the clock offset once. Later checks are marked as background work. Only one peer
        is checked at a time.
        """
        if not self._interval_s:
            return
        session = self._context.presence.session(peer_id)
        if session is None:
            return
        # Give each pair of peers its own phase. Otherwise peers that connected together
        # would always be checked together, and the load would trigger their watchdogs.
        phase = crc32(f"{self._context.me} {peer_id}".encode()) / (1 << 32)
        for check, delay_s in enumerate(self._delays_s(phase)):
            with trio.move_on_after(delay_s) as scope:
                await session.ended.wait()
            if not scope.cancelled_caught:
                break
            await self._run_scheduled_check(peer_id, session, is_background=check > 0)
        self._clocks.forget(peer_id)

    def _delays_s(self, phase: float) -> Iterator[float]:
        yield min(FIRST_CHECK_S, self._interval_s) + phase * min(
            FIRST_SPREAD_S, self._interval_s
        )
        # The second delay permanently staggers the checks over half of the interval.
        yield self._interval_s * (1 + phase) / 2
        yield from repeat(self._interval_s)

    async def _run_scheduled_check(
        self, peer_id: PeerId, session: Session, *, is_background: bool
    ) -> None:
        try:
            async with self._check_lock:
                await self._check(peer_id, is_background=is_background)
        except P2PError as exc:
            if not await _has_left(session):
                _logger.warning("health check of %s failed: %s", peer_id, exc)
        except Exception:  # a background failure must not stop the node
            self._context.counts["health.errors"] += 1
            _logger.exception("health check of %s failed", peer_id)

    def _take_report(self, peer_id: PeerId) -> bool:
        """Return whether a periodic check is due to be exempt from sampling, and note it."""
        now_s, reported_s = trio.current_time(), self._reported_s
        is_due = (
            now_s - reported_s.get(peer_id, -math.inf) >= CONNECTION_REPORT_S
            or now_s - max(reported_s.values()) >= NODE_REPORT_S
        )
        if is_due:
            reported_s[peer_id] = now_s
        return is_due

    async def _check(self, peer_id: PeerId, *, is_background: bool) -> HealthReport:
        session = self._context.presence.session(peer_id)
        with self._context.tracer.trace_health_check(
            peer_id,
            is_background=is_background,
            stood_s=session.duration_s() if session else None,
            relay=self._context.relay_to(peer_id),
            is_report=is_background and self._take_report(peer_id),
            is_duplicated=peer_id in self._duplicated,
        ) as span:
            try:
                round_trip_s = await self._ping(peer_id)
            except P2PError as exc:
                self._reported_s.pop(peer_id, None)  # a recovery must be reported
                self._context.counts[f"health.failed.{exc.code}"] += 1
                self._reports[peer_id] = HealthReport(
                    peer_id=peer_id,
                    at_unix_ns=self._context.clock.wall_ns(),
                    failure=exc.code,
                )
                raise
            reading = await self._clocks.measure(peer_id)
            report = self._reports[peer_id] = HealthReport(
                peer_id=peer_id,
                at_unix_ns=self._context.clock.wall_ns(),
                round_trip_s=round_trip_s,
                clock_offset_ns=reading.offset_ns if reading else None,
                clock_error_ns=reading.error_ns if reading else None,
            )
            self._context.tracer.record_health(
                span,
                round_trip_s,
                clock_offset_ns=report.clock_offset_ns,
                clock_error_ns=report.clock_error_ns,
            )
            self._context.counts["health.checked"] += 1
            self._buckets[bisect_left(ROUND_TRIP_BOUNDS_S, round_trip_s)] += 1
            self._sum_s += round_trip_s
            return report

    async def _ping(self, peer_id: PeerId) -> float:
        if peer_id not in self._context.presence:
            raise PeerUnreachableError(f"{peer_id} is not connected")
        with trio.move_on_after(PING_TIMEOUT_S):
            return await self._pings.ping(peer_id)
        raise RequestTimeoutError(
            f"{peer_id} did not respond to a ping within {PING_TIMEOUT_S:g} s"
        )


async def _has_left(session: Session) -> bool:
    """Return whether a check failed because the peer disconnected; streams close first."""
    with trio.move_on_after(PING_TIMEOUT_S):
        await session.ended.wait()
    return session.ended.is_set() and not session.silent.is_set()
