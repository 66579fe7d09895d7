"""Latency time series and heat map of a service."""

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import replace
from typing import Final, TypeVar, final

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.clock import Clock
from zerostate.errors import InvalidQueryError
from zerostate.stack.api.native.operations import (
    RedQuery,
    Selection,
    aggregate_red_fields,
    in_environment,
    mark_incomplete,
    parse_metrics_query,
    select_endpoint,
    select_work,
    slowest_of,
    time_fields,
)
from zerostate.stack.api.native.schemas import DurationHistory, VersionRow
from zerostate.stack.api.params import get_param, parse_kind
from zerostate.stack.api.responses import build_in_thread, json_response, v3_errors
from zerostate.stack.api.shared_views import waits
from zerostate.stack.derived.request_counts import (
    View,
)
from zerostate.stack.requests.figures import RequestMetrics
from zerostate.stack.requests.stored import StoredRequests
from zerostate.stack.selection.request_queries import Scope
from zerostate.stack.store import OperationMetrics, Reader
from zerostate.stack.store.aggregates.call_metrics import RECEIVERS
from zerostate.stack.store.aggregates.span_metrics import (
    BUCKETS_PER_OCTAVE,
    MINUTE_NS,
    bucket_lower_bound_ns,
)
from zerostate.trace_analysis.reading.requests import Work
from zerostate.trace_analysis.reading.work import WorkKind
from zerostate.units import NS_PER_US

ROWS_PER_OCTAVE: Final = 4
"""Heat map rows per doubling of the duration."""

_BUCKETS_PER_ROW: Final = BUCKETS_PER_OCTAVE // ROWS_PER_OCTAVE

_Row = TypeVar("_Row", bound=OperationMetrics)


@final
class DurationsApi:
    """``/api/zs/durations``, with errors in the v3 envelope."""

    def __init__(self, reader: Reader, clock: Clock, requests: StoredRequests) -> None:
        self._reader = reader
        self._clock = clock
        self._requests = requests

    def routes(self) -> list[BaseRoute]:
        return [Route("/api/zs/durations", v3_errors(self._durations))]

    async def _durations(self, request: Request) -> Response:
        params = request.query_params
        query = await parse_metrics_query(
            request, self._reader, self._requests, self._clock.wall_ns()
        )
        if query.service is None:
            raise InvalidQueryError("parameter 'service' is required")
        spans, environments = await in_environment(
            self._reader, replace(query, step_minutes=None)
        )
        view = View.ENDPOINT if "operation" in params else View.SERVICE
        figures = await self._requests.figures(query, view, waits=waits(request))
        measured = figures.measure(figures.services)
        service = Scope.of_service(query.service, query.environment)
        operation = params.get("operation")
        param = get_param(params, "kind")
        kind = parse_kind(*param) if param else None
        is_service = operation is None and kind is None
        checks = None
        if is_service:
            selection, checks = select_work(measured, service, query)
        elif operation is not None and (
            requests := _select(measured.rows, operation, kind)
        ):
            selection = select_endpoint(requests, measured.rows, service)
        else:
            # A kind alone selects spans, as does an operation that is no endpoint.
            rows = _select(await self._reader.operation_metrics(query), operation, kind)
            scope = service if operation is None else service.of_span_name(operation)
            selection = Selection(rows, scope.of_kind(kind))

        def respond() -> Response:
            body = _history(
                query, selection, environments, measured.jobs if is_service else []
            )
            if is_service and spans and measured.work is Work.BACKGROUND:
                body["background"] = Selection(spans, service).figures(query)
            if checks:
                body["healthChecks"] = checks.figures(query)
            if is_service and (
                sessions := figures.separate(figures.services, Work.SESSION)
            ):
                of_sessions = service.of_work(WorkKind.SESSION)
                body["sessions"] = Selection(sessions, of_sessions).figures(query)
            if is_service and (
                retries := figures.separate(figures.services, Work.RETRY)
            ):
                of_retries = service.of_work(WorkKind.RETRY)
                body["retries"] = Selection(retries, of_retries).figures(query)
            mark_incomplete(body, figures)
            return json_response(body)

        return await build_in_thread(respond)


def _select(
    metrics: Iterable[_Row], operation: str | None, kind: int | None
) -> list[_Row]:
    return [
        item
        for item in metrics
        if operation in (None, item.operation) and kind in (None, item.kind)
    ]


def _versions(query: RedQuery, selection: Selection) -> list[VersionRow]:
    groups = defaultdict(list)
    for row in selection.rows:
        if isinstance(row, RequestMetrics) and row.version:
            groups[row.version].append(row)
    return [
        {
            "version": version,
            **Selection(rows, selection.scope.of_version(version)).figures(query),
        }
        for version, rows in sorted(groups.items())
    ]


def _history(
    query: RedQuery,
    selection: Selection,
    environments: list[str],
    roots: list[str],
) -> DurationHistory:
    metrics = selection.rows
    points: defaultdict[int, list[OperationMetrics]] = defaultdict(list)
    for item in metrics:
        points[item.minute].append(item)
    rows = {minute: _rows(group) for minute, group in sorted(points.items())}
    numbers = {row for counts in rows.values() for row in counts}
    row_range = range(min(numbers), max(numbers) + 1) if numbers else range(0)
    body: DurationHistory = {
        **time_fields(query),
        **selection.figures(query),  # type: ignore[typeddict-item]  # optional keys follow
        "condition": selection.condition,
        "failedCondition": selection.failed_condition,
        "receivesCalls": any(item.kind in RECEIVERS for item in metrics),
        "slowest": slowest_of(metrics) if metrics else None,
        "bounds": [
            bucket_lower_bound_ns(row * _BUCKETS_PER_ROW) / NS_PER_US
            for row in (*row_range, row_range.stop)
            if numbers
        ],
        "points": [
            {
                "start": minute * MINUTE_NS // NS_PER_US,
                **aggregate_red_fields(points[minute], query.seconds(minute)),  # type: ignore[typeddict-item]  # an optional key follows
                "counts": [round(counts[row]) for row in row_range],
            }
            for minute, counts in rows.items()
        ],
    }
    if versions := _versions(query, selection):
        body["versions"] = versions
    if environments:
        body["environments"] = environments
    if roots:
        body["rootOperations"] = roots
    return body


def _rows(metrics: Iterable[OperationMetrics]) -> defaultdict[int, float]:
    """Return the span count of each heat map row."""
    counts: defaultdict[int, float] = defaultdict(int)
    for item in metrics:
        durations = item.durations
        for bucket, count in zip(durations.buckets, durations.counts, strict=True):
            counts[bucket // _BUCKETS_PER_ROW] += count
    return counts
