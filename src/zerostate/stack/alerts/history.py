"""When rules would have fired, had they been there: the same judging over stored spans."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from zerostate.stack.alerts.evaluation import Alerts, judged
from zerostate.stack.alerts.rules import Group, Rule
from zerostate.stack.alerts.states import Alert, State
from zerostate.stack.store import Reader, SeriesQuery
from zerostate.stack.store.records import Labels

MAX_EPISODES: Final = 1_000
"""Times that one rule fired, of which is told: the last ones."""

_PASSES: Final = 12
"""Evaluations in the time that a rule looks at, at most: each takes a query."""

_STEPS: Final = 300
"""Steps of one query: what it returns stays in memory until they are judged."""


@dataclass(frozen=True, slots=True)
class Episode:
    """Once that an alert fired.

    Attributes:
        alert: As it was when it began.
        ended_ns: When it ended; None if it has not.
    """

    alert: Alert
    ended_ns: int | None = None


async def episodes(
    group: Group, rule: Rule, reader: Reader, start_ns: int, end_ns: int
) -> tuple[Episode, ...]:
    """Return each time that a rule would have fired, in order.

    A rule that is evaluated more than `_PASSES` times in its range is looked at less often.

    Raises:
        QueryError: The query takes too long, or has too many series.
        StoreUnavailableError: The store cannot answer.
    """
    passes = max(1, min(_PASSES, rule.range_ns // group.interval_ns))
    interval_ns = rule.range_ns // passes
    before: Alerts = {}
    open_since: dict[str, Episode] = {}
    done: list[Episode] = []
    chunk_ns = _STEPS * rule.range_ns
    # A rule does not wait for a whole range of spans before it is evaluated.
    for from_ns in range(start_ns - rule.range_ns, end_ns, chunk_ns):
        found = [
            await _values(
                rule, reader, from_ns + number * interval_ns, end_ns, start_ns
            )
            for number in range(passes)
        ]
        for now_ns, values in _in_turn(found):
            after = judged(rule, before, values, now_ns=now_ns, interval_ns=interval_ns)
            for key, alert in after.items():
                if alert.state is State.FIRING and key not in open_since:
                    open_since[key] = Episode(alert)
                if alert.state is State.RESOLVED and key in open_since:
                    done.append(Episode(open_since.pop(key).alert, alert.since_ns))
            before = after
    every = [*done, *open_since.values()]
    every.sort(key=lambda one: one.alert.fired_ns)
    return tuple(every[-MAX_EPISODES:])


async def course(
    rule: Rule, reader: Reader, start_ns: int, end_ns: int
) -> list[tuple[int, float | None]]:
    """Return what a rule measured over time: when, in nanoseconds, and what came closest.

    Raises:
        QueryError: The query takes too long, or has too many series.
        StoreUnavailableError: The store cannot answer.
    """
    points: list[tuple[int, float | None]] = []
    for from_ns in range(start_ns, end_ns, _STEPS * rule.range_ns):
        found = await _values(rule, reader, from_ns, end_ns, start_ns)
        points += [
            (time_ns, rule.expression.strongest(values)) for time_ns, values in found
        ]
    return points


_Evaluations = list[tuple[int, dict[Labels, float]]]
"""Times, and what was measured then."""


async def _values(
    rule: Rule, reader: Reader, start_ns: int, end_ns: int, known_from_ns: int
) -> _Evaluations:
    count = min(_STEPS, (end_ns - start_ns) // rule.range_ns)
    if count < 1:
        return []
    query = SeriesQuery(
        metrics=rule.expression.measured,
        start_ns=start_ns,
        end_ns=start_ns + count * rule.range_ns,
        step_ns=rule.range_ns,
    )
    found = await rule.expression.values(reader, query, known_from_ns)
    evaluations: _Evaluations = [
        (start_ns + (step + 1) * rule.range_ns, {}) for step in range(count)
    ]
    for labels, points in found.items():
        for (_, values), value in zip(evaluations, points, strict=True):
            if value is not None:
                values[labels] = value
    return evaluations


def _in_turn(passes: list[_Evaluations]) -> Iterator[tuple[int, dict[Labels, float]]]:
    yield from sorted(
        (one for evaluations in passes for one in evaluations), key=lambda one: one[0]
    )
