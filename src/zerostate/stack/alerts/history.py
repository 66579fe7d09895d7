"""Backtesting of alerting rules against stored spans."""

import asyncio
import math
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final, final

from zerostate.stack.alerts.evaluation import Alerts, update_alerts
from zerostate.stack.alerts.measurement import Measurement, Window
from zerostate.stack.alerts.rules import Group, Rule
from zerostate.stack.alerts.states import Alert, State
from zerostate.stack.store import Reader

MAX_FIRING_PERIODS: Final = 1_000
"""Maximum number of firing periods returned per rule. The most recent are kept."""

_MAX_PASSES: Final = 60
"""Maximum number of window alignments, each of which needs a separate query.

This allows a range of one hour at the default interval.
"""

_MAX_STEPS: Final = 300
"""Maximum number of steps per query, which limits memory use."""


@dataclass(frozen=True, slots=True)
class FiringPeriod:
    """A period during which an alert was firing.

    `alert` is its state at the start. `ended_ns` is None if it is still firing.
    """

    alert: Alert
    ended_ns: int | None = None


@dataclass(frozen=True, slots=True)
class BacktestRange:
    """The evaluation times to report, and the time from which the store has spans."""

    start_ns: int
    end_ns: int
    known_from_ns: int


def backtest_interval_ns(group: Group, rule: Rule) -> int:
    """Return the group's interval, or its least multiple that `_MAX_PASSES` allows."""
    alignments = rule.range_ns // math.gcd(rule.range_ns, group.interval_ns)
    passes = next(n for n in range(_MAX_PASSES, 0, -1) if alignments % n == 0)
    return group.interval_ns * (alignments // passes)


async def firing_periods(
    group: Group, rule: Rule, reader: Reader, period: BacktestRange
) -> tuple[FiringPeriod, ...]:
    """Return the periods in which `rule` would have fired, in chronological order.

    Raises:
        QueryError: The query timed out or returned too many series.
        StoreUnavailableError: The store is unavailable.
    """
    interval_ns = backtest_interval_ns(group, rule)
    measurement = Measurement(rule, reader, period.known_from_ns)
    replay = _Replay(group, rule, measurement)
    # Start early, because an alert may already be pending or kept firing at the start.
    lead_ns = rule.hold_ns + rule.keep_firing_ns + interval_ns
    first_ns = max(period.start_ns - lead_ns, period.known_from_ns)
    first_ns += -first_ns % interval_ns
    ends_ns = range(
        first_ns - group.offset_ns, period.end_ns - group.offset_ns + 1, interval_ns
    )
    # Evaluations that are `passes` apart share a grid of windows, and so one query.
    passes = rule.range_ns // math.gcd(rule.range_ns, interval_ns)
    stride = passes * interval_ns // rule.range_ns
    chunk_size = passes * max(1, _MAX_STEPS // stride)
    for offset in range(0, len(ends_ns), chunk_size):
        chunk = ends_ns[offset : offset + chunk_size]
        windows: list[Window] = []
        for number, end_ns in enumerate(chunk[:passes]):
            count = (len(chunk[number::passes]) - 1) * stride + 1
            windows += (await measurement.windows(end_ns, count))[::stride]
        await asyncio.to_thread(replay.run, windows)
    periods = [item for item in replay.ended if (item.ended_ns or 0) > period.start_ns]
    periods += replay.firing.values()
    periods.sort(key=lambda item: item.alert.fired_ns)
    return tuple(periods[-MAX_FIRING_PERIODS:])


async def value_history(
    group: Group, rule: Rule, reader: Reader, period: BacktestRange
) -> list[tuple[int, float | None]]:
    """Return the rule's most extreme value in adjacent windows, as (end_ns, value) pairs.

    Raises:
        QueryError: The query timed out or returned too many series.
        StoreUnavailableError: The store is unavailable.
    """
    measurement = Measurement(rule, reader, period.known_from_ns)
    first_ns = max(period.start_ns, period.known_from_ns) + rule.range_ns
    ends_ns = range(first_ns, period.end_ns - group.offset_ns + 1, rule.range_ns)
    points: list[tuple[int, float | None]] = []
    for offset in range(0, len(ends_ns), _MAX_STEPS):
        chunk = ends_ns[offset : offset + _MAX_STEPS]
        points += [
            (window.end_ns, rule.expression.most_extreme(measurement.values(window)))
            for window in await measurement.windows(chunk[0], len(chunk))
        ]
    return points


@final
class _Replay:
    def __init__(self, group: Group, rule: Rule, measurement: Measurement) -> None:
        self._rule = rule
        self._offset_ns = group.offset_ns
        self._interval_ns = backtest_interval_ns(group, rule)
        self._measurement = measurement
        self._alerts: Alerts = {}
        self.firing: dict[str, FiringPeriod] = {}
        self.ended: list[FiringPeriod] = []

    def run(self, windows: Iterable[Window]) -> None:
        for window in sorted(windows, key=lambda window: window.end_ns):
            self._alerts = update_alerts(
                self._rule,
                self._alerts,
                self._measurement.values(window),
                now_ns=window.end_ns + self._offset_ns,
                interval_ns=self._interval_ns,
                may_resolve=self._measurement.is_complete(window),
                estimated=window.estimated,
            )
            for key, alert in self._alerts.items():
                if alert.state is State.FIRING and key not in self.firing:
                    self.firing[key] = FiringPeriod(alert)
                if alert.state is State.RESOLVED and key in self.firing:
                    started = self.firing.pop(key).alert
                    self.ended.append(FiringPeriod(started, alert.since_ns))
