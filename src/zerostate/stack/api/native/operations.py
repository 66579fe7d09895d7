"""How often each operation ran, how often it failed, and how long it took."""

from collections import defaultdict
from collections.abc import Iterable
from functools import partial
from typing import Final, final

from starlette.datastructures import QueryParams
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.clock import Clock
from zerostate.errors import InvalidQueryError
from zerostate.stack.api.jaeger.v1 import kind_name
from zerostate.stack.api.params import (
    first,
    parse_duration_ns,
)
from zerostate.stack.api.responses import answer, build_aside, v3_errors
from zerostate.stack.api.time_range import bounds_ns
from zerostate.stack.otlp import StatusCode
from zerostate.stack.store import Durations, MetricsQuery, OperationMetrics, Reader
from zerostate.stack.store.span_metrics import MINUTE_NS
from zerostate.units import NS_PER_S, NS_PER_US

MAX_POINTS: Final = 1_500
"""Points in time of one answer: a day of minutes."""

QUANTILES: Final = {"p50": 0.5, "p95": 0.95, "p99": 0.99}


@final
class OperationsApi:
    """``/api/zs/operations``."""

    def __init__(self, reader: Reader, clock: Clock) -> None:
        self._reader = reader
        self._clock = clock

    def routes(self) -> list[BaseRoute]:
        """Return the route, with its errors in the v3 envelope."""
        return [Route("/api/zs/operations", v3_errors(self._operations))]

    async def _operations(self, request: Request) -> Response:
        params = request.query_params
        query = read_query(params, self._clock.wall_ns())
        found = await self._reader.operation_metrics(query)
        return await build_aside(partial(_answer_operations, query, found))


def read_query(params: QueryParams, now_ns: int) -> MetricsQuery:
    """Return the query of ``service``, ``start``, ``end``, ``since`` and ``step``.

    Raises:
        InvalidQueryError: One of them is malformed, or there would be too many points.
    """
    start_ns, end_ns = bounds_ns(params, now_ns)
    last = end_ns // MINUTE_NS
    query = MetricsQuery(
        service=params.get("service") or None,
        first_minute=start_ns // MINUTE_NS,
        last_minute=last,
        step_minutes=_step_minutes(params),
    )
    minutes = last - query.first_minute + 1
    if query.step_minutes and minutes > MAX_POINTS * query.step_minutes:
        raise InvalidQueryError(
            f"parameter 'step' must be at least {-(-minutes // MAX_POINTS)}m for this "
            f"time: an answer has at most {MAX_POINTS} points"
        )
    return query


def _step_minutes(params: QueryParams) -> int | None:
    given = first(params, "step")
    if given is None:
        return None
    step, rest = divmod(parse_duration_ns(*given), MINUTE_NS)
    if rest or not step:
        raise InvalidQueryError("parameter 'step' must be whole minutes, such as 5m")
    return step


def time_fields(query: MetricsQuery) -> dict[str, int]:
    """Return which time an answer is about: whole minutes, as spans are added up."""
    return {
        "start": query.first_minute * MINUTE_NS // NS_PER_US,
        "end": (query.last_minute + 1) * MINUTE_NS // NS_PER_US,
    }


def sums(calls: Durations, errors: int, minutes: int) -> dict[str, object]:
    """Return rate, errors and durations as answers have them; durations are in us."""
    count = calls.span_count
    return {
        "calls": count,
        "errors": errors,
        "callsPerSecond": count / (minutes * MINUTE_NS / NS_PER_S),
        "errorRatio": errors / count if count else 0.0,
        "total": calls.total_ns / NS_PER_US,
        **quantiles(calls),
    }


def quantiles(durations: Durations) -> dict[str, float]:
    """Return the percentiles that answers have, in microseconds."""
    found_ns = durations.quantiles_ns(QUANTILES.values())
    return {
        name: round(one_ns / NS_PER_US, 3)
        for name, one_ns in zip(QUANTILES, found_ns, strict=True)
    }


def sums_of(found: Iterable[OperationMetrics], minutes: int) -> dict[str, object]:
    """Return `sums` of all that was found."""
    some = list(found)
    failed = (one.durations for one in some if one.status == StatusCode.ERROR)
    errors = sum(one.span_count for one in failed)
    return sums(Durations.union(one.durations for one in some), errors, minutes)


def _answer_operations(
    query: MetricsQuery, found: Iterable[OperationMetrics]
) -> Response:
    operations: defaultdict[tuple[str, str, int], list[OperationMetrics]]
    operations = defaultdict(list)
    for one in found:
        operations[one.service, one.operation, one.kind].append(one)
    minutes = query.last_minute - query.first_minute + 1
    answered = []
    for (service, operation, kind), some in sorted(operations.items()):
        fields: dict[str, object] = {
            "service": service,
            "operation": operation,
            "kind": kind_name(kind),
            **sums_of(some, minutes),
            "slowest": slowest_of(some),
        }
        if query.step_minutes:
            fields["points"] = points_of(some, query.step_minutes)
        answered.append(fields)
    return answer({**time_fields(query), "operations": answered})


def slowest_of(found: Iterable[OperationMetrics]) -> dict[str, object]:
    """Return which span took longest, and how long."""
    slowest = max(one.slowest for one in found)
    return {
        "traceID": slowest.trace_id.hex(),
        "spanID": slowest.span_id.hex(),
        "duration": slowest.duration_ns / NS_PER_US,
    }


def points_of(
    found: Iterable[OperationMetrics], minutes: int
) -> list[dict[str, object]]:
    """Return `sums_of` each point in time that has spans, given its length."""
    points: defaultdict[int, list[OperationMetrics]] = defaultdict(list)
    for one in found:
        points[one.minute].append(one)
    return [
        {"start": minute * MINUTE_NS // NS_PER_US, **sums_of(some, minutes)}
        for minute, some in sorted(points.items())
    ]
