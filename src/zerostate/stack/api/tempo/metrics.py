"""TraceQL metrics endpoints."""

from collections.abc import Collection, Iterable, Iterator
from dataclasses import replace
from typing import Final, final

from starlette.datastructures import QueryParams
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.clock import Clock
from zerostate.stack.api.params import MAX_TIME_NS, get_param, parse_int
from zerostate.stack.api.responses import build_in_thread, json_response
from zerostate.stack.api.tempo.errors import text_errors
from zerostate.stack.api.tempo.exemplars import exemplars, find_exemplar_traces
from zerostate.stack.api.tempo.params import parse_metrics, step_ns, wants_estimates
from zerostate.stack.api.tempo.values import JsonDict, label, timestamp_ms
from zerostate.stack.api.time_range import parse_tempo_time_ns, range_ns
from zerostate.stack.store import Labels, Reader, SeriesPage, SeriesQuery, Trace
from zerostate.stack.store.model.coverage import Coverage
from zerostate.stack.store.model.records import is_in_groups
from zerostate.stack.traceql.syntax import (
    Compare,
    Metrics,
    MetricsFilter,
    MetricsFunction,
    SeriesExpression,
)

MAX_POINTS: Final = 1_000_000
"""Maximum points per response, about 50 MB of JSON. Further series are dropped."""

_TIMED_OUT: Final = "query timed out; the earliest steps are missing"
_COUNT: Final = MetricsFunction("count_over_time", None, (), ())


@final
class MetricsApi:
    """``/api/metrics/query_range``, and ``/api/metrics/query`` for a single value."""

    def __init__(self, reader: Reader, clock: Clock) -> None:
        self._reader = reader
        self._clock = clock

    def routes(self) -> list[BaseRoute]:
        return [
            Route("/api/metrics/query_range", text_errors(self._range)),
            Route("/api/metrics/query", text_errors(self._instant)),
        ]

    async def _range(self, request: Request) -> Response:
        params = request.query_params
        start_ns, end_ns = range_ns(
            params, self._clock.wall_ns(), parse_time=parse_tempo_time_ns
        )
        length_ns = step_ns(params, end_ns - start_ns)
        length_ns = min(length_ns, end_ns - start_ns)
        if length_ns < end_ns - start_ns:
            # Align to the step, so that points are stable across refreshes.
            start_ns -= start_ns % length_ns
        metrics, extrapolate = parse_metrics(params)
        query = SeriesQuery(
            metrics=metrics,
            extrapolate=extrapolate,
            start_ns=start_ns,
            end_ns=end_ns,
            step_ns=length_ns,
        )
        page, warnings = await self._series(params, query)
        traces: tuple[Trace, ...] = ()
        if page.series and params.get("exemplars") != "0":
            traces = await find_exemplar_traces(self._reader, query, page)
        return await build_in_thread(
            lambda: _series_response(_with_points(query, page, traces), warnings)
        )

    async def _instant(self, request: Request) -> Response:
        params = request.query_params
        start_ns, end_ns = range_ns(
            params, self._clock.wall_ns(), parse_time=parse_tempo_time_ns
        )
        metrics, extrapolate = parse_metrics(params)
        query = SeriesQuery(
            metrics=metrics,
            extrapolate=extrapolate,
            start_ns=start_ns,
            end_ns=end_ns,
            step_ns=end_ns - start_ns,
        )
        page, warnings = await self._series(params, query)
        return await build_in_thread(
            lambda: _series_response(_with_value(query, page), warnings)
        )

    async def _series(
        self, params: QueryParams, query: SeriesQuery
    ) -> tuple[SeriesPage, list[str]]:
        """Return the series, truncated to the limit, and a warning for any missing data."""
        now_ns = self._clock.wall_ns()
        coverage = Coverage.of(await self._reader.start_range(), now_ns, now_ns)
        page = await self._reader.series(replace(query, coverage=coverage))
        max_series = max(1, MAX_POINTS // query.step_count)
        if param := get_param(params, "maxSeries"):
            max_series = min(
                parse_int(*param, 0, MAX_TIME_NS) or max_series, max_series
            )
        warnings = [_TIMED_OUT] if page.is_partial else []
        if len(page.series) > max_series:
            warnings.append(
                f"result truncated to {max_series} of {len(page.series)} series"
            )
        # Tempo's clients may reject a field that they do not know.
        estimated = (
            await self._estimated(query, page) if wants_estimates(params) else ()
        )
        page = replace(
            page, series=page.series[:max_series], estimated=frozenset(estimated)
        )
        return page, warnings

    async def _estimated(
        self, query: SeriesQuery, page: SeriesPage
    ) -> frozenset[tuple[int, Labels]]:
        """Return `SeriesPage.estimated`, also for ``compare()``."""
        match query.metrics:
            case SeriesExpression(spans, Compare()) if query.extrapolate:
                count = replace(query, metrics=SeriesExpression(spans, _COUNT))
                return (await self._reader.series(count)).estimated
        return page.estimated


def _series_response(series: Iterable[JsonDict], warnings: list[str]) -> Response:
    status = {"status": "PARTIAL", "message": "; ".join(warnings)} if warnings else {}
    return json_response({"series": list(series), "metrics": {}, **status})


def _with_value(query: SeriesQuery, page: SeriesPage) -> Iterator[JsonDict]:
    estimated = {group for _, group in page.estimated}
    for series in page.series:
        yield {
            "labels": _labels(series.labels, query.metrics),
            "value": series.values[0],
            **_marker(series.labels, estimated),
        }


def _with_points(
    query: SeriesQuery, page: SeriesPage, traces: tuple[Trace, ...]
) -> Iterator[JsonDict]:
    times = [timestamp_ms(query, step) for step in range(query.step_count)]
    by_labels = exemplars(traces, query, page)
    estimated = {group for _, group in page.estimated}
    for series in page.series:
        points = zip(times, series.values, strict=True)
        yield {
            "labels": _labels(series.labels, query.metrics),
            "samples": [
                {"timestampMs": time, "value": value}
                for time, value in points
                if value is not None
            ],
            "exemplars": by_labels.get(series.labels, []),
            **_marker(series.labels, estimated),
        }


def _marker(labels: Labels, estimated: Collection[Labels]) -> JsonDict:
    return {"estimated": True} if is_in_groups(labels, estimated) else {}


def _labels(labels: Labels, metrics: Metrics) -> list[JsonDict]:
    """Return the labels of a series; an unlabelled series is named after its function."""
    if labels:
        return [label(*pair) for pair in labels]
    while isinstance(metrics, MetricsFilter):
        metrics = metrics.metrics
    match metrics:
        case SeriesExpression(measure=MetricsFunction(function=name)):
            return [label("__name__", name)]
    return []
