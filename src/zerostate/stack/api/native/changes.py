"""Which operations became slower, fail more often or run more often than before."""

import math
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final, TypeAlias

from zerostate.errors import QueryDeadlineError
from zerostate.stack.store import Reader, SeriesPage, SeriesQuery
from zerostate.stack.traceql.syntax import (
    Attribute,
    Field,
    Intrinsic,
    Measure,
    Scope,
    Series,
    Spans,
)
from zerostate.units import NS_PER_S

MAX_OPERATIONS: Final = 100
"""Operations told of: those that got worse the most."""

Operation: TypeAlias = tuple[str, str, str]
"""Service, name and kind."""

_OPERATION: Final = (
    Attribute(Scope.RESOURCE, "service.name"),
    Field(Intrinsic.NAME),
    Field(Intrinsic.KIND),
)
_COUNTS: Final = Measure(
    "count_over_time", None, (), (*_OPERATION, Field(Intrinsic.STATUS))
)
_P95: Final = Measure(
    "quantile_over_time", Field(Intrinsic.DURATION), (0.95,), _OPERATION
)

_LEAST_CALLS: Final = 10
"""Before and now: the percentile of fewer is one slow call."""

_LEAST_ERRORS: Final = 0.05
"""By how much the share of failed calls must have grown to come before whatever is slower."""


@dataclass(frozen=True, slots=True)
class Calls:
    """What the calls of an operation add up to."""

    count: int
    errors: int
    p95_s: float

    @property
    def error_ratio(self) -> float:
        """The share that failed."""
        return self.errors / self.count


async def calls_of(
    reader: Reader, spans: Spans, times: tuple[int, int]
) -> Mapping[Operation, Calls]:
    """Return what the spans that started in a range add up to, by operation.

    Raises:
        QueryDeadlineError: There are too many for the time that a question may take.
    """

    async def ask(measure: Measure) -> SeriesPage:
        start_ns, end_ns = times
        query = SeriesQuery(
            metrics=Series(spans, measure),
            start_ns=start_ns,
            end_ns=end_ns,
            step_ns=end_ns - start_ns,
        )
        page = await reader.series(query)
        if page.is_partial:
            raise QueryDeadlineError("this took too long; choose a shorter time")
        return page

    counts: Counter[Operation] = Counter()
    errors: Counter[Operation] = Counter()
    for one in (await ask(_COUNTS)).series:
        service, name, kind, status = (str(value) for _, value in one.labels)
        count = round(one.values[0] or 0)
        counts[service, name, kind] += count
        errors[service, name, kind] += count if status == "error" else 0
    found = {}
    for one in (await ask(_P95)).series:
        service, name, kind, _ = (str(value) for _, value in one.labels)
        key = service, name, kind
        # Spans may have come in between.
        if counts[key]:
            found[key] = Calls(counts[key], errors[key], one.values[0] or 0.0)
    return found


def changes(
    now: Mapping[Operation, Calls],
    before: Mapping[Operation, Calls],
    lengths_s: Sequence[float],
) -> list[dict[str, object]]:
    """Return what became of each operation, as answers have it.

    Those that fail more often come first, then those that became slower. Operations that
    hardly ran at one of the times come before those that became faster.

    Args:
        now: What ran.
        before: What ran at the time it is compared with.
        lengths_s: How long both times are.
    """

    def order(key: Operation) -> tuple[float, float, int, Operation]:
        a, b = now.get(key), before.get(key)
        count = sum(one.count for one in (a, b) if one)
        if a is None or b is None or min(a.count, b.count) < _LEAST_CALLS:
            return 0.0, 0.0, -count, key
        more_errors = a.error_ratio - b.error_ratio
        slower = math.log(max(a.p95_s, 1 / NS_PER_S) / max(b.p95_s, 1 / NS_PER_S))
        return -more_errors * (more_errors >= _LEAST_ERRORS), -slower, -count, key

    return [
        {
            "service": key[0],
            "operation": key[1],
            "kind": key[2],
            "selection": _told(now.get(key), lengths_s[0]),
            "baseline": _told(before.get(key), lengths_s[1]),
        }
        for key in sorted(now.keys() | before.keys(), key=order)[:MAX_OPERATIONS]
    ]


def _told(calls: Calls | None, length_s: float) -> dict[str, object] | None:
    if calls is None:
        return None
    return {
        "calls": calls.count,
        "callsPerSecond": calls.count / length_s,
        "errors": calls.errors,
        "errorRatio": calls.error_ratio,
        "p95": round(calls.p95_s * 10**6, 3),
    }
