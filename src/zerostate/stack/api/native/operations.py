"""Rate, error and duration (RED) metrics per operation."""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import replace
from functools import partial
from typing import Final, final

from starlette.datastructures import QueryParams
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.clock import Clock
from zerostate.errors import InvalidQueryError
from zerostate.stack.api.jaeger.v1 import kind_name
from zerostate.stack.api.native.schemas import (
    OperationRow,
    Operations,
    Point,
    Quantiles,
    RedMetrics,
    SlowestSpan,
    TimeRange,
)
from zerostate.stack.api.params import get_param, parse_duration_ns
from zerostate.stack.api.responses import build_in_thread, json_response, v3_errors
from zerostate.stack.api.time_range import bounds_ns
from zerostate.stack.otlp import StatusCode
from zerostate.stack.store import Durations, MetricsQuery, OperationMetrics, Reader
from zerostate.stack.store.service_identity import display_names
from zerostate.stack.store.span_metrics import MINUTE_NS
from zerostate.units import NS_PER_S, NS_PER_US

MAX_POINTS: Final = 1_500
"""Maximum points per series: about a day at one-minute resolution."""


@final
class OperationsApi:
    """``/api/zs/operations``, with errors in the v3 envelope."""

    def __init__(self, reader: Reader, clock: Clock) -> None:
        self._reader = reader
        self._clock = clock

    def routes(self) -> list[BaseRoute]:
        return [Route("/api/zs/operations", v3_errors(self._operations))]

    async def _operations(self, request: Request) -> Response:
        params = request.query_params
        query = parse_metrics_query(params, self._clock.wall_ns())
        rows = await self._reader.operation_metrics(query)
        return await build_in_thread(partial(_operations_response, query, rows))


def parse_metrics_query(params: QueryParams, now_ns: int) -> MetricsQuery:
    """Parse the parameters ``service``, ``environment``, ``step`` and the time range.

    Raises:
        InvalidQueryError: A parameter is malformed, or there are too many points.
    """
    start_ns, end_ns = bounds_ns(params, now_ns)
    last = end_ns // MINUTE_NS
    query = MetricsQuery(
        service=params.get("service") or None,
        environment=params.get("environment") or None,
        first_minute=start_ns // MINUTE_NS,
        last_minute=last,
        step_minutes=_step_minutes(params),
    )
    minutes = last - query.first_minute + 1
    if query.step_minutes and minutes > MAX_POINTS * query.step_minutes:
        raise InvalidQueryError(
            f"parameter 'step' must be at least {-(-minutes // MAX_POINTS)}m for this "
            f"time range; the limit is {MAX_POINTS} points"
        )
    return query


async def in_environment(
    reader: Reader, query: MetricsQuery
) -> tuple[list[OperationMetrics], list[str]]:
    """Return the rows of `query`, and all environments that it could select."""
    rows = await reader.operation_metrics(replace(query, environment=None))
    selected = [row for row in rows if query.environment in (None, row.environment)]
    return selected, sorted({row.environment for row in rows} - {""})


def _step_minutes(params: QueryParams) -> int | None:
    param = get_param(params, "step")
    if param is None:
        return None
    step, rest = divmod(parse_duration_ns(*param), MINUTE_NS)
    if rest or not step:
        raise InvalidQueryError(
            "parameter 'step' must be a whole number of minutes, such as 5m"
        )
    return step


def time_fields(query: MetricsQuery) -> TimeRange:
    """Return the effective time range, widened to the whole minutes of the rollups."""
    return {
        "start": query.first_minute * MINUTE_NS // NS_PER_US,
        "end": (query.last_minute + 1) * MINUTE_NS // NS_PER_US,
    }


def red_fields(calls: Durations, errors: float, minutes: int) -> RedMetrics:
    """Return the rate, error and duration fields; durations are in microseconds."""
    count = calls.weight
    fields: RedMetrics = {
        "calls": round(count),
        "errors": round(errors),
        "callsPerSecond": count / (minutes * MINUTE_NS / NS_PER_S),
        "errorRatio": min(errors / count, 1.0) if count else 0.0,
        "total": calls.total_ns / NS_PER_US,
        **quantiles(calls),  # type: ignore[typeddict-item]  # an optional key follows
    }
    if calls.is_estimate:
        fields["estimated"] = True
    return fields


def quantiles(durations: Durations) -> Quantiles:
    """Return the quantiles in microseconds."""
    values_ns = durations.quantiles_ns((0.5, 0.95, 0.99))
    p50, p95, p99 = (round(value_ns / NS_PER_US, 3) for value_ns in values_ns)
    return {"p50": p50, "p95": p95, "p99": p99}


def aggregate_red_fields(rows: Iterable[OperationMetrics], minutes: int) -> RedMetrics:
    """Aggregate `rows` and return their `red_fields`."""
    group = list(rows)
    failed = (row.durations for row in group if row.status == StatusCode.ERROR)
    errors = sum(durations.weight for durations in failed)
    return red_fields(Durations.union(row.durations for row in group), errors, minutes)


def _operations_response(
    query: MetricsQuery, rows: Sequence[OperationMetrics]
) -> Response:
    names = display_names((row.identity for row in rows), query.service)
    operations: defaultdict[tuple[str, str, int], list[OperationMetrics]]
    operations = defaultdict(list)
    for row in rows:
        operations[names[row.identity], row.operation, row.kind].append(row)
    minutes = query.last_minute - query.first_minute + 1
    results = []
    for (service, operation, kind), group in sorted(operations.items()):
        fields: OperationRow = {
            "service": service,
            "operation": operation,
            "kind": kind_name(kind),
            **aggregate_red_fields(group, minutes),  # type: ignore[typeddict-item]  # optional keys follow
            "slowest": slowest_of(group),
        }
        if query.step_minutes:
            fields["points"] = points_of(group, query.step_minutes)
        results.append(fields)
    return json_response(Operations(**time_fields(query), operations=results))


def slowest_of(rows: Iterable[OperationMetrics]) -> SlowestSpan:
    """Return the ids and duration of the slowest span."""
    slowest = max(row.slowest for row in rows)
    return {
        "traceID": slowest.trace_id.hex(),
        "spanID": slowest.span_id.hex(),
        "duration": slowest.duration_ns / NS_PER_US,
    }


def points_of(rows: Iterable[OperationMetrics], minutes: int) -> list[Point]:
    """Return the aggregate of each non-empty step; `minutes` is the step length."""
    points: defaultdict[int, list[OperationMetrics]] = defaultdict(list)
    for row in rows:
        points[row.minute].append(row)
    return [
        {
            "start": minute * MINUTE_NS // NS_PER_US,
            **aggregate_red_fields(group, minutes),
        }
        for minute, group in sorted(points.items())
    ]
