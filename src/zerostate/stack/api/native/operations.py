"""Rate, error and duration (RED) metrics per operation."""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cache
from typing import Final, NamedTuple, TypeVar, cast, final

from starlette.datastructures import QueryParams
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.clock import Clock
from zerostate.errors import InvalidQueryError
from zerostate.stack.api.native.schemas import (
    Figures,
    OperationRow,
    Operations,
    Point,
    Quantiles,
    RedMetrics,
    RequestConditions,
    SlowestSpan,
    TimeRange,
)
from zerostate.stack.api.params import get_param, parse_duration_ns
from zerostate.stack.api.responses import build_in_thread, json_response, v3_errors
from zerostate.stack.api.shared_views import waits
from zerostate.stack.api.time_range import bounds_ns, range_minutes
from zerostate.stack.derived.request_counts import View
from zerostate.stack.otlp import StatusCode
from zerostate.stack.otlp.model import kind_name
from zerostate.stack.requests.figures import (
    Measured,
    Outcomes,
    RequestFigures,
    RequestMetrics,
    outcomes_of,
)
from zerostate.stack.requests.stored import StoredRequests
from zerostate.stack.selection.request_queries import (
    FAILED_SPAN,
    INNER_FAILURES,
    MARKED,
    REJECTED_SPAN,
    Scope,
    is_work_of,
    request_queries,
)
from zerostate.stack.store import Durations, MetricsQuery, OperationMetrics, Reader
from zerostate.stack.store.aggregates.call_metrics import RECEIVERS
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS, OTHER_OPERATIONS
from zerostate.stack.store.model.coverage import Coverage
from zerostate.stack.store.model.service_identity import Service, display_names
from zerostate.trace_analysis.reading.named_spans import recorded_as, renamed_to
from zerostate.trace_analysis.reading.query_text import any_of
from zerostate.trace_analysis.reading.requests import Outcome, Work
from zerostate.trace_analysis.reading.roles import (
    ID_IN_NAME,
    MAX_NAME_CHARS,
    is_health_check,
    operation_name,
)
from zerostate.trace_analysis.reading.work import WorkKind
from zerostate.units import NS_PER_US

MAX_POINTS: Final = 1_500
"""Maximum points per series: about a day at one-minute resolution."""

_SERVED: Final = (WorkKind.REQUEST, WorkKind.HEALTH_CHECK)

_SHARED_NAME: Final = (
    "The query also finds the requests of this name whose spans have another kind."
)

_MAX_CONDITION_CHARS: Final = 1_500
"""Keeps a condition within the length limit of a URL."""

_Row = TypeVar("_Row", bound=OperationMetrics)


@dataclass(frozen=True, slots=True, kw_only=True)
class RedQuery(MetricsQuery):
    """A metrics query, with the covered time by which its rates are divided."""

    coverage: Coverage = field(compare=False)
    separates_health_checks: bool = field(default=False, compare=False)

    def seconds(self, step_minute: int | None = None) -> float:
        """Return the covered time of the step that starts at a minute, or of the range."""
        first, end = self.first_minute, self.last_minute + 1
        if step_minute is not None and self.step_minutes:
            first, end = step_minute, min(step_minute + self.step_minutes, end)
        start_ns, end_ns = first * MINUTE_NS, end * MINUTE_NS
        if self.starts_ns is not None:
            start_ns = max(start_ns, self.starts_ns.start)
            end_ns = min(end_ns, self.starts_ns.stop)
        return self.coverage.seconds(start_ns, end_ns)


@final
class OperationsApi:
    """``/api/zs/operations`` for all spans, and ``/api/zs/endpoints`` for requests."""

    def __init__(self, reader: Reader, clock: Clock, requests: StoredRequests) -> None:
        self._reader = reader
        self._clock = clock
        self._requests = requests

    def routes(self) -> list[BaseRoute]:
        return [
            Route("/api/zs/operations", v3_errors(self._operations)),
            Route("/api/zs/endpoints", v3_errors(self._endpoints)),
            Route("/api/zs/request-conditions", _conditions),
        ]

    async def _operations(self, request: Request) -> Response:
        query = await parse_metrics_query(
            request, self._reader, self._requests, self._clock.wall_ns()
        )
        rows = await self._reader.operation_metrics(query)
        names = display_names((row.identity for row in rows), query.service)
        return await build_in_thread(
            lambda: json_response(_span_operations(query, rows, names))
        )

    async def _endpoints(self, request: Request) -> Response:
        query = await parse_metrics_query(
            request, self._reader, self._requests, self._clock.wall_ns()
        )
        spans = await self._reader.operation_metrics(replace(query, step_minutes=None))
        figures = await self._requests.figures(
            query, View.ENDPOINT, waits=waits(request)
        )

        def respond() -> Response:
            names = display_names((row.identity for row in spans), query.service)
            rows = [
                row
                for own in by_service(spans, names).values()
                for row in figures.measure(each.identity for each in own).rows
            ]
            body = _endpoints(query, rows, names)
            mark_incomplete(body, figures)
            return json_response(body)

        return await build_in_thread(respond)


async def _conditions(_request: Request) -> Response:
    return json_response(_request_conditions())


@cache
def _request_conditions() -> RequestConditions:
    return {
        "served": is_work_of(*_SERVED),
        "marked": MARKED,
        "rejected": REJECTED_SPAN,
        "innerFailures": INNER_FAILURES,
        "idInName": ID_IN_NAME,
        "maxNameChars": MAX_NAME_CHARS,
    }


def by_service(
    spans: Iterable[OperationMetrics], names: Mapping[Service, str]
) -> dict[str, list[OperationMetrics]]:
    groups: defaultdict[str, list[OperationMetrics]] = defaultdict(list)
    for row in spans:
        groups[names[row.identity]].append(row)
    return dict(sorted(groups.items()))


def mark_incomplete(body: TimeRange, figures: RequestFigures) -> None:
    if not figures.is_complete:
        body["incomplete"] = True


async def parse_metrics_query(
    request: Request, reader: Reader, requests: StoredRequests, now_ns: int
) -> RedQuery:
    """Parse the parameters ``service``, ``environment``, ``step``, ``separateHealthChecks`` and the time range.

    Raises:
        InvalidQueryError: A parameter is malformed, or there are too many points.
    """
    params = request.query_params
    start_ns, end_ns = bounds_ns(params, now_ns)
    last = range_minutes(params, start_ns, end_ns).stop - 1
    starts_ns = await requests.counted_range(start_ns, end_ns, waits=waits(request))
    if starts_ns is not None and not get_param(params, "end"):
        # The present instant may be the first of a minute.
        starts_ns = range(starts_ns.start, (last + 1) * MINUTE_NS)
    query = RedQuery(
        service=params.get("service") or None,
        environment=params.get("environment") or None,
        first_minute=start_ns // MINUTE_NS,
        last_minute=last,
        step_minutes=_step_minutes(params),
        starts_ns=starts_ns,
        coverage=Coverage.of(await reader.start_range(), end_ns, now_ns),
        separates_health_checks=params.get("separateHealthChecks") == "true",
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


def time_fields(query: RedQuery) -> TimeRange:
    """Return the bounds of the steps, which are whole minutes."""
    return {
        "start": query.first_minute * MINUTE_NS // NS_PER_US,
        "end": (query.last_minute + 1) * MINUTE_NS // NS_PER_US,
        "dataStart": query.coverage.start_ns // NS_PER_US,
    }


def red_fields(calls: Durations, outcomes: Outcomes, covered_s: float) -> RedMetrics:
    """Return the rate, error and duration fields; durations are in microseconds."""
    count = calls.weight
    errors = outcomes.failed
    fields: RedMetrics = {
        "calls": round(count),
        "errors": round(errors),
        "callsPerSecond": count / covered_s if count else 0.0,
        "errorRatio": min(errors / count, 1.0) if count else 0.0,
        "total": calls.total_ns / NS_PER_US,
        **quantiles(calls),  # type: ignore[typeddict-item]  # an optional key follows
    }
    if rejected := round(outcomes.rejected):
        fields["rejected"] = rejected
    if calls.is_estimate or outcomes.is_estimate:
        fields["estimated"] = True
    return fields


def quantiles(durations: Durations) -> Quantiles:
    """Return the quantiles in microseconds."""
    values_ns = durations.quantiles_ns((0.5, 0.95, 0.99))
    p50, p95, p99 = (round(value_ns / NS_PER_US, 3) for value_ns in values_ns)
    return {"p50": p50, "p95": p95, "p99": p99}


def aggregate_red_fields(
    rows: Iterable[OperationMetrics], covered_s: float
) -> RedMetrics:
    """Aggregate `rows` and return their `red_fields`."""
    group = list(rows)
    fields = red_fields(
        Durations.union(row.durations for row in group), outcomes_of(group), covered_s
    )
    unmarked = (row for row in group if row.status != StatusCode.ERROR)
    if fields["errors"] and outcomes_of(unmarked).failed:
        fields["hasUnmarkedErrors"] = True
    return fields


class Selection(NamedTuple):
    """Requests or spans, and the conditions that find them.

    Attributes:
        stored: A condition on stored names and kinds for nearly the same spans, if there is
            one. A comparison takes four to ten times as long with that of `scope`.
    """

    rows: Sequence[OperationMetrics]
    scope: Scope
    stored: str = ""

    @property
    def condition(self) -> str:
        if not self.stored:
            return self.scope.condition
        return f"{self.scope.service} && {self.stored}"

    @property
    def failed_condition(self) -> str:
        """The condition for the failed ones among the spans of `condition`."""
        is_status_right = all(
            (row.outcome is Outcome.FAILED) == (row.status == StatusCode.ERROR)
            for row in self.rows
            if isinstance(row, RequestMetrics)
        )
        return MARKED if is_status_right else FAILED_SPAN

    def figures(self, query: RedQuery) -> Figures:
        fields = cast("Figures", aggregate_red_fields(self.rows, query.seconds()))
        if self.rows:
            fields["traces"] = request_queries(
                self.scope,
                has_failures=fields["errors"] > 0,
                has_rejections="rejected" in fields,
            )
        return fields


def select_work(
    measured: Measured, service: Scope, query: RedQuery
) -> tuple[Selection, Selection | None]:
    """Return the requests or jobs of a service, and any health checks that the query separates."""
    rows = measured.rows
    if measured.work is Work.BACKGROUND:
        return Selection(rows, service), None
    kinds = _kinds_of(rows)
    if WorkKind.HEALTH_CHECK not in kinds or not query.separates_health_checks:
        stored = _by_name(rows) if measured.work is Work.JOB else _by_kind(rows)
        return Selection(rows, service.of_work(*kinds), stored), None
    checks = [row for row in rows if is_health_check(row.operation)]
    others = [row for row in rows if not is_health_check(row.operation)]
    of_others, of_checks = _by_kind(others), _by_name(checks)
    stored = f"{of_others} && !({of_checks})" if of_others and of_checks else ""
    return (
        Selection(others, service.of_work(WorkKind.REQUEST), stored),
        Selection(checks, service.of_work(WorkKind.HEALTH_CHECK)),
    )


def select_endpoint(
    rows: Sequence[RequestMetrics], related: Sequence[RequestMetrics], service: Scope
) -> Selection:
    """Return the requests of an endpoint, given at least all requests or spans with its name."""
    name = rows[0].operation
    kinds = {row.kind for row in rows}
    # An operation inside a request may be of any kind, whereas the query finds the request.
    may_be_carried = rows[0].work is Work.SERVED and not kinds <= set(RECEIVERS)
    work = _SERVED if may_be_carried else _kinds_of(rows)
    scope = service.of_work(*work).of_operation(name)
    if any(row.operation == name and row.kind not in kinds for row in related):
        scope = (
            scope.where(caveat=_SHARED_NAME)
            if may_be_carried
            else scope.of_kind(rows[0].kind)
        )
    hides_failures = may_be_carried and any(row.is_hidden_failure for row in rows)
    if hides_failures or any(row.recorded_name == name for row in related):
        return Selection(rows, scope)
    return Selection(rows, scope, _by_name(rows))


def _by_kind(rows: Sequence[RequestMetrics]) -> str:
    """Return the condition for the kinds of some requests, or "" if other spans have them too."""
    return _of_kinds(rows) if all(row.kind in RECEIVERS for row in rows) else ""


def _by_name(rows: Sequence[RequestMetrics]) -> str:
    """Return the condition for the names and kinds of some requests, or "" if none is short."""
    if any(row.operation == OTHER_OPERATIONS or row.has_borrowed_name for row in rows):
        return ""
    names = {(row.operation, bool(row.recorded_name)) for row in rows}
    named = any_of(
        (is_renamed and renamed_to(name)) or recorded_as(name)
        for name, is_renamed in sorted(names)
    )
    return f"{named} && {_of_kinds(rows)}" if len(named) <= _MAX_CONDITION_CHARS else ""


def _of_kinds(rows: Sequence[RequestMetrics]) -> str:
    names = {kind_name(row.kind) or "unspecified" for row in rows}
    return any_of(f"kind = {each}" for each in sorted(names))


def _kinds_of(rows: Sequence[RequestMetrics]) -> list[WorkKind]:
    if any(row.work is Work.JOB for row in rows):
        return [WorkKind.JOB]
    are_checks = set(map(is_health_check, {row.operation for row in rows}))
    return [
        WorkKind.HEALTH_CHECK if is_check else WorkKind.REQUEST
        for is_check in sorted(are_checks)
    ]


class _Operation(NamedTuple):
    service: str
    name: str
    kind: int


def _by_operation(
    rows: Iterable[_Row], names: Mapping[Service, str]
) -> dict[_Operation, list[_Row]]:
    groups = defaultdict(list)
    for row in rows:
        groups[_Operation(names[row.identity], row.operation, row.kind)].append(row)
    return dict(sorted(groups.items()))


def _span_operations(
    query: RedQuery, spans: Sequence[OperationMetrics], names: Mapping[Service, str]
) -> Operations:
    results = []
    for key, group in _by_operation(spans, names).items():
        service = Scope.of_service(key.service, query.environment)
        scope = service.of_span_name(key.name).of_kind(key.kind)
        row = _operation_row(key, Selection(group, scope), query)
        if (folded := operation_name(key.name)) != key.name:
            row["foldedName"] = folded
        results.append(row)
    return Operations(**time_fields(query), operations=results)


def _endpoints(
    query: RedQuery,
    requests: Sequence[RequestMetrics],
    names: Mapping[Service, str],
) -> Operations:
    results = []
    related = defaultdict[tuple[str, str], list[RequestMetrics]](list)
    for each in requests:
        for name in {each.operation, each.recorded_name} - {""}:
            related[names[each.identity], name].append(each)
    served = {
        (names[e.identity], e.operation) for e in requests if e.work is Work.SERVED
    }
    for key, group in _by_operation(requests, names).items():
        service = Scope.of_service(key.service, query.environment)
        selection = select_endpoint(group, related[key[:2]], service)
        row = _operation_row(key, selection, query)
        if key[:2] in served and is_health_check(key.name):
            row["healthCheck"] = True
        results.append(row)
    return Operations(**time_fields(query), operations=results)


def _operation_row(
    key: _Operation, selection: Selection, query: RedQuery
) -> OperationRow:
    row: OperationRow = {
        "service": key.service,
        "operation": key.name,
        "kind": kind_name(key.kind),
        **selection.figures(query),  # type: ignore[typeddict-item]  # optional keys follow
        "slowest": slowest_of(selection.rows),
    }
    if query.step_minutes:
        row["points"] = points_of(selection.rows, query)
    return row


def slowest_of(rows: Iterable[OperationMetrics]) -> SlowestSpan:
    """Return the ids and duration of the slowest span."""
    slowest = max(row.slowest for row in rows)
    return {
        "traceID": slowest.trace_id.hex(),
        "spanID": slowest.span_id.hex(),
        "duration": slowest.duration_ns / NS_PER_US,
    }


def points_of(rows: Iterable[OperationMetrics], query: RedQuery) -> list[Point]:
    """Return the aggregate of each non-empty step."""
    points: defaultdict[int, list[OperationMetrics]] = defaultdict(list)
    for row in rows:
        points[row.minute].append(row)
    figures: list[Point] = []
    for minute, group in sorted(points.items()):
        point = cast("Point", aggregate_red_fields(group, query.seconds(minute)))
        point["start"] = minute * MINUTE_NS // NS_PER_US
        figures.append(point)
    return figures
