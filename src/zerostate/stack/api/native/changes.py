"""Per-operation changes in latency, error ratio and call rate against a baseline."""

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
    MetricsFunction,
    Scope,
    Series,
    SpansetExpression,
)
from zerostate.units import NS_PER_S

MAX_OPERATIONS: Final = 100
"""Maximum operations reported, worst regressions first."""

Operation: TypeAlias = tuple[str, str, str]
"""Service, name and kind."""

_OPERATION: Final = (
    Attribute(Scope.RESOURCE, "service.name"),
    Field(Intrinsic.NAME),
    Field(Intrinsic.KIND),
)
_COUNTS: Final = MetricsFunction(
    "count_over_time", None, (), (*_OPERATION, Field(Intrinsic.STATUS))
)
_P95: Final = MetricsFunction(
    "quantile_over_time", Field(Intrinsic.DURATION), (0.95,), _OPERATION
)

_MIN_CALLS: Final = 10
"""Minimum calls in both ranges; with fewer, one slow call determines the percentile."""

_MIN_ERROR_INCREASE: Final = 0.05
"""Minimum increase in the error ratio that ranks above any latency regression."""


@dataclass(frozen=True, slots=True)
class Calls:
    """Aggregated metrics of one operation."""

    count: int
    errors: int
    p95_s: float

    @property
    def error_ratio(self) -> float:
        return self.errors / self.count


async def calls_of(
    reader: Reader, spans: SpansetExpression, times: tuple[int, int]
) -> Mapping[Operation, Calls]:
    """Return per-operation metrics of the spans that started in the range `times`.

    Raises:
        QueryDeadlineError: The query timed out.
    """

    async def fetch(measure: MetricsFunction) -> SeriesPage:
        start_ns, end_ns = times
        query = SeriesQuery(
            metrics=Series(spans, measure),
            start_ns=start_ns,
            end_ns=end_ns,
            step_ns=end_ns - start_ns,
        )
        page = await reader.series(query)
        if page.is_partial:
            raise QueryDeadlineError("query timed out; narrow the time range")
        return page

    counts: Counter[Operation] = Counter()
    errors: Counter[Operation] = Counter()
    for series in (await fetch(_COUNTS)).series:
        service, name, kind, status = (str(value) for _, value in series.labels)
        count = round(series.values[0] or 0)
        counts[service, name, kind] += count
        errors[service, name, kind] += count if status == "error" else 0
    calls = {}
    for series in (await fetch(_P95)).series:
        service, name, kind, _ = (str(value) for _, value in series.labels)
        key = service, name, kind
        # New spans may have arrived between the two queries.
        if counts[key]:
            calls[key] = Calls(counts[key], errors[key], series.values[0] or 0.0)
    return calls


def changes(
    now: Mapping[Operation, Calls],
    before: Mapping[Operation, Calls],
    lengths_s: Sequence[float],
) -> list[dict[str, object]]:
    """Return the JSON comparison of each operation.

    Operations are ordered by increased error ratio, then by increased latency. Those
    with too few calls in either range come before those that became faster.

    Args:
        now: Metrics of the selected range.
        before: Metrics of the baseline range.
        lengths_s: Lengths of the two ranges.
    """

    def order(key: Operation) -> tuple[float, float, int, Operation]:
        a, b = now.get(key), before.get(key)
        count = sum(calls.count for calls in (a, b) if calls)
        if a is None or b is None or min(a.count, b.count) < _MIN_CALLS:
            return 0.0, 0.0, -count, key
        more_errors = a.error_ratio - b.error_ratio
        slower = math.log(max(a.p95_s, 1 / NS_PER_S) / max(b.p95_s, 1 / NS_PER_S))
        return -more_errors * (more_errors >= _MIN_ERROR_INCREASE), -slower, -count, key

    return [
        {
            "service": key[0],
            "operation": key[1],
            "kind": key[2],
            "selection": _calls_json(now.get(key), lengths_s[0]),
            "baseline": _calls_json(before.get(key), lengths_s[1]),
        }
        for key in sorted(now.keys() | before.keys(), key=order)[:MAX_OPERATIONS]
    ]


def _calls_json(calls: Calls | None, length_s: float) -> dict[str, object] | None:
    if calls is None:
        return None
    return {
        "calls": calls.count,
        "callsPerSecond": calls.count / length_s,
        "errors": calls.errors,
        "errorRatio": calls.error_ratio,
        "p95": round(calls.p95_s * 10**6, 3),
    }
