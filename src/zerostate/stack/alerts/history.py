"""Backtesting of alerting rules against stored spans."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from zerostate.stack.alerts.evaluation import Alerts, update_alerts
from zerostate.stack.alerts.rules import Group, Rule
from zerostate.stack.alerts.states import Alert, State
from zerostate.stack.store import Reader, SeriesQuery
from zerostate.stack.store.records import Labels

MAX_FIRING_PERIODS: Final = 1_000
"""Maximum number of firing periods returned per rule. The most recent are kept."""

_MAX_PASSES: Final = 12
"""Maximum number of evaluations per rule range. Each needs a separate query."""

_MAX_STEPS: Final = 300
"""Maximum number of steps per query, which limits memory use."""


@dataclass(frozen=True, slots=True)
class FiringPeriod:
    """A period during which an alert was firing.

    `alert` is its state at the start. `ended_ns` is None if it is still firing.
    """

    alert: Alert
    ended_ns: int | None = None


async def firing_periods(
    group: Group, rule: Rule, reader: Reader, start_ns: int, end_ns: int
) -> tuple[FiringPeriod, ...]:
    """Return the periods in which `rule` would have fired, in chronological order.

    The evaluation interval is widened if there would be more than `_MAX_PASSES` evaluations
    per rule range.

    Raises:
        QueryError: The query timed out or returned too many series.
        StoreUnavailableError: The store is unavailable.
    """
    passes = max(1, min(_MAX_PASSES, rule.range_ns // group.interval_ns))
    interval_ns = rule.range_ns // passes
    before: Alerts = {}
    firing: dict[str, FiringPeriod] = {}
    ended: list[FiringPeriod] = []
    chunk_ns = _MAX_STEPS * rule.range_ns
    # Live evaluation starts before a full range of spans exists, so start early.
    for from_ns in range(start_ns - rule.range_ns, end_ns, chunk_ns):
        results = [
            await _values(
                rule, reader, from_ns + number * interval_ns, end_ns, start_ns
            )
            for number in range(passes)
        ]
        for now_ns, values in _chronological(results):
            after = update_alerts(
                rule, before, values, now_ns=now_ns, interval_ns=interval_ns
            )
            for key, alert in after.items():
                if alert.state is State.FIRING and key not in firing:
                    firing[key] = FiringPeriod(alert)
                if alert.state is State.RESOLVED and key in firing:
                    ended.append(FiringPeriod(firing.pop(key).alert, alert.since_ns))
            before = after
    periods = [*ended, *firing.values()]
    periods.sort(key=lambda period: period.alert.fired_ns)
    return tuple(periods[-MAX_FIRING_PERIODS:])


async def value_history(
    rule: Rule, reader: Reader, start_ns: int, end_ns: int
) -> list[tuple[int, float | None]]:
    """Return the rule's most extreme value over time, as (time_ns, value) pairs.

    Raises:
        QueryError: The query timed out or returned too many series.
        StoreUnavailableError: The store is unavailable.
    """
    points: list[tuple[int, float | None]] = []
    for from_ns in range(start_ns, end_ns, _MAX_STEPS * rule.range_ns):
        evaluations = await _values(rule, reader, from_ns, end_ns, start_ns)
        points += [
            (time_ns, rule.expression.most_extreme(values))
            for time_ns, values in evaluations
        ]
    return points


_Evaluations = list[tuple[int, dict[Labels, float]]]
"""Evaluation times, each with the value of every series."""


async def _values(
    rule: Rule, reader: Reader, start_ns: int, end_ns: int, known_from_ns: int
) -> _Evaluations:
    count = min(_MAX_STEPS, (end_ns - start_ns) // rule.range_ns)
    if count < 1:
        return []
    query = SeriesQuery(
        metrics=rule.expression.measured,
        start_ns=start_ns,
        end_ns=start_ns + count * rule.range_ns,
        step_ns=rule.range_ns,
    )
    series = await rule.expression.values(reader, query, known_from_ns)
    evaluations: _Evaluations = [
        (start_ns + (step + 1) * rule.range_ns, {}) for step in range(count)
    ]
    for labels, points in series.items():
        for (_, values), value in zip(evaluations, points, strict=True):
            if value is not None:
                values[labels] = value
    return evaluations


def _chronological(
    passes: list[_Evaluations],
) -> Iterator[tuple[int, dict[Labels, float]]]:
    yield from sorted(
        (entry for evaluations in passes for entry in evaluations),
        key=lambda entry: entry[0],
    )
