"""A node's metrics in Prometheus's text format."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
    InfoMetricFamily,
)
from prometheus_client.metrics_core import Metric
from prometheus_client.registry import Collector
from typing_extensions import override

import zerostate
from zerostate.node.account import AccountStatus
from zerostate.node.ops.status_snapshot import NodeStatus, StatusSnapshot
from zerostate.p2p.health import ROUND_TRIP_BOUNDS_S
from zerostate.telemetry.export.metrics import KINDS, MetricKind, MetricPoint
from zerostate.telemetry.export.snapshot import Histogram
from zerostate.units import NS_PER_S

CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"

MAX_PEER_SERIES: Final = 256
"""Maximum number of peers with per-peer series, in order of id. Totals include all peers."""

MAX_EVENT_SERIES: Final = 512
"""Maximum number of event series per layer, in order of name."""


def render_metrics(ops: NodeStatus) -> bytes:
    """Render all metrics. Layer metrics are absent until the node is listening."""
    telemetry = ops.telemetry.metrics()
    registry = CollectorRegistry()
    registry.register(
        _StaticCollector([*_node(ops), *_layers(ops.snapshot), *_telemetry(telemetry)])
    )
    return generate_latest(registry)


class _StaticCollector(Collector):
    def __init__(self, metrics: Iterable[Metric]) -> None:
        self._metrics = tuple(metrics)

    @override
    def collect(self) -> Iterator[Metric]:
        yield from self._metrics


def _node(ops: NodeStatus) -> Iterator[Metric]:
    monitor = ops.monitor
    yield InfoMetricFamily(
        "zerostate_node", "Node build information", {"version": zerostate.__version__}
    )
    yield GaugeMetricFamily(
        "zerostate_node_loop_lag_seconds",
        "Delay of the most recent event loop tick",
        monitor.lag_s(),
    )
    yield GaugeMetricFamily(
        "zerostate_node_loop_worst_lag_seconds",
        "Maximum event loop tick delay in the last minute",
        monitor.worst_lag_s(),
    )
    yield GaugeMetricFamily(
        "zerostate_node_loop_silence_seconds",
        "Time since the last event loop tick",
        monitor.silence_s(),
    )
    yield CounterMetricFamily(
        "zerostate_node_failed_ticks",
        "Ticks at which the status snapshot failed",
        ops.failed_ticks,
    )


def _layers(snapshot: StatusSnapshot | None) -> Iterator[Metric]:
    if snapshot is None:
        return
    yield GaugeMetricFamily(
        "zerostate_node_snapshot_timestamp_seconds",
        "Time of the last status snapshot",
        snapshot.at_unix_ns / NS_PER_S,
    )
    yield GaugeMetricFamily(
        "zerostate_p2p_connected_peers", "Connected peers", len(snapshot.connected)
    )
    yield _events("zerostate_p2p_events", "Peer-to-peer events", snapshot.p2p_counts)
    yield _round_trips(snapshot)
    yield from _clocks(snapshot)
    yield GaugeMetricFamily(
        "zerostate_guild_guilds", "Open guilds that this peer is in", snapshot.guilds
    )
    yield _events("zerostate_guild_events", "Guild events", snapshot.guild_counts)
    yield GaugeMetricFamily(
        "zerostate_payment_debts",
        "Completed tasks that this peer has yet to pay for",
        snapshot.debts,
    )
    if snapshot.unpaid is not None:
        yield GaugeMetricFamily(
            "zerostate_payment_unpaid_tasks",
            "Executed tasks with no confirmed payment",
            snapshot.unpaid.tasks,
        )
        yield GaugeMetricFamily(
            "zerostate_payment_unwanted_tasks",
            "Executed tasks whose requester no longer wanted the result",
            snapshot.unpaid.unwanted,
        )
    yield _events(
        "zerostate_payment_events",
        "Background payment events",
        snapshot.payment_counts,
    )
    if snapshot.account is not None:
        yield from _account(snapshot.account)
    yield from _executed_tasks(snapshot.task_durations)


def _account(account: AccountStatus) -> Iterator[Metric]:
    total = account.total
    gauges = [
        ("locked_wei", "Own deposits in unsettled channels", total.locked),
        ("redeemable_wei", "Own share of unsettled channels", total.redeemable),
    ]
    if (funds := account.funds) is not None:
        gauges += [
            (
                "balance_wei",
                "Balance of the account at its last reading",
                funds.balance,
            ),
            ("claimable_wei", "Unclaimed shares of settled channels", funds.claimable),
            (
                "balance_low",
                "1 if the account needs funds",
                int(bool(account.warnings)),
            ),
        ]
    for name, text, value in gauges:
        yield GaugeMetricFamily(f"zerostate_payment_{name}", text, value)
    # Gauges, because a settlement with an older state lowers both.
    paid = GaugeMetricFamily(
        "zerostate_payment_paid_wei", "Total paid to a peer", labels=["peer_id"]
    )
    earned = GaugeMetricFamily(
        "zerostate_payment_earned_wei", "Total earned from a peer", labels=["peer_id"]
    )
    for peer_id in sorted(account.peers)[:MAX_PEER_SERIES]:
        paid.add_metric([peer_id], account.peers[peer_id].paid)
        earned.add_metric([peer_id], account.peers[peer_id].earned)
    yield paid
    yield earned


def _executed_tasks(by_outcome: Mapping[str, Histogram]) -> Iterable[Metric]:
    tasks = CounterMetricFamily(
        "zerostate_executor_tasks", "Tasks executed for other peers", labels=["outcome"]
    )
    durations = HistogramMetricFamily(
        "zerostate_executor_task_duration_seconds",
        "Time from accepting a task to its outcome",
        labels=["outcome"],
    )
    for outcome, histogram in sorted(by_outcome.items()):
        tasks.add_metric([outcome], histogram.count)
        buckets = _cumulative(histogram.bounds, histogram.counts)
        durations.add_metric([outcome], buckets, histogram.sum)
    return tasks, durations


def _events(name: str, text: str, counts: Mapping[str, int]) -> Metric:
    family = CounterMetricFamily(name, f"{text}, by event name", labels=["event"])
    for event in sorted(counts)[:MAX_EVENT_SERIES]:
        family.add_metric([event], counts[event])
    return family


def _round_trips(snapshot: StatusSnapshot) -> Metric:
    counts, sum_s = snapshot.round_trips.counts, snapshot.round_trips.sum_s
    return HistogramMetricFamily(
        "zerostate_p2p_round_trip_seconds",
        "Round-trip time of successful health checks",
        _cumulative(ROUND_TRIP_BOUNDS_S, counts),
        sum_s,
    )


def _clocks(snapshot: StatusSnapshot) -> Iterator[Metric]:
    offset = GaugeMetricFamily(
        "zerostate_p2p_clock_offset_seconds",
        "Clock reported by a connected peer minus the local clock",
        labels=["peer_id"],
    )
    error = GaugeMetricFamily(
        "zerostate_p2p_clock_error_seconds",
        "Error bound of the measured clock offset",
        labels=["peer_id"],
    )
    for peer_id in sorted(snapshot.health)[:MAX_PEER_SERIES]:
        report = snapshot.health[peer_id]
        if report.clock_offset_ns is not None and report.clock_error_ns is not None:
            offset.add_metric([peer_id], report.clock_offset_ns / NS_PER_S)
            error.add_metric([peer_id], report.clock_error_ns / NS_PER_S)
    yield offset
    yield error


def _telemetry(points: Iterable[MetricPoint]) -> Iterator[Metric]:
    by_name: dict[str, list[MetricPoint]] = {}
    for point in points:
        by_name.setdefault(point.name, []).append(point)
    for kind in KINDS:
        yield _family(kind, by_name.get(kind.name, []))


def _family(kind: MetricKind, points: list[MetricPoint]) -> Metric:
    # Names follow OpenTelemetry's Prometheus compatibility specification.
    name = kind.name.replace(".", "_") + ("_seconds" if kind.unit == "s" else "")
    keys = sorted({key for point in points for key in point.attributes})
    labels = [key.replace(".", "_") for key in keys]
    if kind.instrument == "histogram":
        histogram = HistogramMetricFamily(name, kind.description, labels=labels)
        for point in points:
            if isinstance(point.value, Histogram):
                buckets = _cumulative(point.value.bounds, point.value.counts)
                histogram.add_metric(_values(point, keys), buckets, point.value.sum)
        return histogram
    family_type = (
        CounterMetricFamily if kind.instrument == "counter" else GaugeMetricFamily
    )
    family = family_type(name, kind.description, labels=labels)
    for point in points:
        if isinstance(point.value, int):
            family.add_metric(_values(point, keys), point.value)
    return family


def _values(point: MetricPoint, keys: list[str]) -> list[str]:
    return [str(point.attributes.get(key, "")) for key in keys]


def _cumulative(
    bounds: tuple[float, ...], counts: tuple[int, ...]
) -> list[tuple[str, float]]:
    total = 0
    buckets: list[tuple[str, float]] = []
    for bound, count in zip((*map(str, bounds), "+Inf"), counts, strict=True):
        total += count
        buckets.append((bound, total))
    return buckets
