"""Thread-safe status snapshots of a node, and event loop lag monitoring."""

import logging
import time
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final, final

import trio

from zerostate.ids import PeerId
from zerostate.node.account import AccountStatus
from zerostate.node.layers import Layers
from zerostate.node.storage.earnings import UnpaidSummary
from zerostate.p2p import HealthReport
from zerostate.p2p.address import parse_peer_address
from zerostate.p2p.health import RoundTrips
from zerostate.telemetry import TelemetryHandle
from zerostate.telemetry.export.snapshot import Histogram

TICK_S: Final = 0.5

LAG_WINDOW_TICKS: Final = 120
"""Number of ticks in the window for the maximum lag: one minute."""

_logger: Final = logging.getLogger("zerostate.node.ops")


@dataclass(frozen=True, slots=True, kw_only=True)
class StatusSnapshot:
    """Immutable snapshot of the node's status, taken on the event loop at each tick."""

    at_unix_ns: int

    peer_id: PeerId

    addresses: tuple[str, ...]

    connected: frozenset[PeerId]

    bootstrap: frozenset[PeerId]

    health: Mapping[PeerId, HealthReport]
    """Latest health report of each connected peer that has one."""

    round_trips: RoundTrips
    """Cumulative round-trip time histogram."""

    p2p_counts: Mapping[str, int]

    guild_counts: Mapping[str, int]

    guilds: int
    """Number of open guilds that this peer belongs to."""

    payment_counts: Mapping[str, int]

    debts: int
    """Number of completed tasks that this peer has yet to pay for."""

    unpaid: UnpaidSummary | None
    """Executed tasks that are unpaid; None on a non-executor."""

    account: AccountStatus | None = None

    problems: tuple[str, ...] = ()
    """Why this executor cannot run tasks."""

    task_durations: Mapping[str, Histogram] = field(default_factory=dict)
    """Durations of the executed tasks in seconds, by outcome."""


def snapshot_status(bootstrap: Iterable[str], layers: Layers) -> StatusSnapshot:
    """Take a status snapshot. Must be called on the node's event loop."""
    peers = layers.peers
    connected = peers.connected()
    reports = peers.health.reports()
    executing, health = layers.executing, layers.executor_health
    return StatusSnapshot(
        at_unix_ns=layers.clock.wall_ns(),
        peer_id=peers.peer_id,
        addresses=peers.addresses,
        connected=connected,
        bootstrap=frozenset(
            parse_peer_address(address).peer_id for address in bootstrap
        ),
        health={peer_id: reports[peer_id] for peer_id in connected & reports.keys()},
        round_trips=peers.health.round_trips(),
        p2p_counts=peers.stats(),
        guild_counts=layers.guilds.stats(),
        guilds=sum(view.state == "open" for view in layers.guilds.list()),
        payment_counts=layers.payment_counts(),
        debts=len(layers.debts),
        account=layers.account.status(),
        unpaid=None if layers.earnings is None else layers.earnings.all_unpaid(),
        problems=() if health is None else tuple(health.problems.values()),
        task_durations={} if executing is None else dict(executing.durations),
    )


@final
class LoopMonitor:
    """Event loop lag monitor, readable from any thread."""

    def __init__(self, monotonic_s: Callable[[], float] = time.monotonic) -> None:
        self._monotonic_s = monotonic_s
        self._ticked_at_s = monotonic_s()
        self._lags_s: deque[float] = deque([0.0], maxlen=LAG_WINDOW_TICKS)

    async def run(self, on_tick: Callable[[], None]) -> None:
        """Tick until cancelled, and call `on_tick` each time."""
        while True:
            on_tick()
            slept_from_s = trio.current_time()
            await trio.sleep(TICK_S)
            lag_s = trio.current_time() - slept_from_s - TICK_S
            self._lags_s.append(max(lag_s, 0.0))
            self._ticked_at_s = self._monotonic_s()

    def silence_s(self) -> float:
        return self._monotonic_s() - self._ticked_at_s

    def lag_s(self) -> float:
        return self._lags_s[-1]

    def worst_lag_s(self) -> float:
        """Return the maximum tick delay in the last minute."""
        return max(self._lags_s.copy())


@final
class NodeStatus:
    """Node status, written by the event loop and read by other threads.

    The loop is considered stuck when it has not ticked for `stuck_after_s`.

    Attributes:
        failed_ticks: Number of failed snapshots; each failure is logged.
    """

    def __init__(
        self,
        telemetry: TelemetryHandle,
        *,
        stuck_after_s: float,
        monitor: LoopMonitor | None = None,
    ) -> None:
        self.monitor: Final = monitor if monitor is not None else LoopMonitor()
        self.telemetry: Final = telemetry
        self.failed_ticks = 0
        self._stuck_after_s = stuck_after_s
        self._take_snapshot: Callable[[], StatusSnapshot] | None = None
        self._snapshot: StatusSnapshot | None = None
        self._was_bootstrapped = False

    @property
    def snapshot(self) -> StatusSnapshot | None:
        """The latest snapshot; None until the node is listening."""
        return self._snapshot

    async def run(self) -> None:
        """Tick and refresh the snapshot until cancelled."""
        await self.monitor.run(self._refresh)

    def observe(self, take_snapshot: Callable[[], StatusSnapshot]) -> None:
        """Register `take_snapshot` to be called on each tick, and mark the node as listening."""
        self._take_snapshot = take_snapshot
        self._refresh()

    def _refresh(self) -> None:
        if self._take_snapshot is None:
            return
        try:
            self._snapshot = self._take_snapshot()
        except Exception:  # a failed snapshot must not stop the node
            self.failed_ticks += 1
            _logger.exception("failed to take a status snapshot")
            return
        if self._snapshot.bootstrap & self._snapshot.connected:
            self._was_bootstrapped = True

    def stuck(self) -> str | None:
        """Return the reason why the liveness check fails, or None."""
        silence_s = self.monitor.silence_s()
        if silence_s <= self._stuck_after_s:
            return None
        return f"the event loop has been blocked for {silence_s:.1f} s"

    def missing(self) -> list[str]:
        """Return the reasons why the node is not ready.

        Reaching a bootstrap peer once is enough, since other peers are discovered
        through it.
        """
        missing = [reason for reason in [self.stuck()] if reason]
        if self._snapshot is None:
            return [*missing, "the node is not listening yet"]
        if self._snapshot.bootstrap and not self._was_bootstrapped:
            missing.append("no bootstrap peer has been reached yet")
        return [*missing, *self._snapshot.problems]
