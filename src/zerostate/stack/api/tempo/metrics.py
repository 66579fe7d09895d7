"""Series that are computed from spans."""

from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import Final, final

from starlette.datastructures import QueryParams
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.clock import Clock
from zerostate.stack.api.params import MAX_TIME_NS, first, parse_int
from zerostate.stack.api.responses import answer, build_aside
from zerostate.stack.api.tempo.errors import text_errors
from zerostate.stack.api.tempo.exemplars import exemplars, find_examples
from zerostate.stack.api.tempo.params import parse_metrics, step_ns
from zerostate.stack.api.tempo.values import JsonDict, label
from zerostate.stack.api.time_range import parse_tempo_time_ns, range_ns
from zerostate.stack.store import Labels, Reader, SeriesPage, SeriesQuery, Trace
from zerostate.stack.traceql.syntax import Measure, Metrics, Narrowed, Series
from zerostate.units import NS_PER_MS

MAX_POINTS: Final = 1_000_000
"""Most points of an answer, about 50 MB of JSON. Series beyond it are left out."""

_LATE: Final = "this took too long, so the first steps are missing"


@final
class MetricsApi:
    """``/api/metrics/query_range``, and ``/api/metrics/query`` for a single value."""

    def __init__(self, reader: Reader, clock: Clock) -> None:
        self._reader = reader
        self._clock = clock

    def routes(self) -> list[BaseRoute]:
        """Return the routes."""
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
        if length_ns < end_ns - start_ns:
            # So that points stay where they are while somebody reloads.
            start_ns -= start_ns % length_ns
        query = SeriesQuery(
            metrics=parse_metrics(params),
            start_ns=start_ns,
            end_ns=end_ns,
            step_ns=length_ns,
        )
        page, problems = await self._series(params, query)
        examples: tuple[Trace, ...] = ()
        if page.series and params.get("exemplars") != "0":
            examples = await find_examples(self._reader, query, page)
        return await build_aside(
            lambda: _answer(_with_points(query, page, examples), problems)
        )

    async def _instant(self, request: Request) -> Response:
        params = request.query_params
        start_ns, end_ns = range_ns(
            params, self._clock.wall_ns(), parse_time=parse_tempo_time_ns
        )
        query = SeriesQuery(
            metrics=parse_metrics(params),
            start_ns=start_ns,
            end_ns=end_ns,
            step_ns=end_ns - start_ns,
        )
        page, problems = await self._series(params, query)
        return await build_aside(lambda: _answer(_with_value(query, page), problems))

    async def _series(
        self, params: QueryParams, query: SeriesQuery
    ) -> tuple[SeriesPage, list[str]]:
        """Return as many series as an answer may have, and why some points are missing."""
        page = await self._reader.series(query)
        most = max(1, MAX_POINTS // query.step_count)
        if given := first(params, "maxSeries"):
            most = min(parse_int(*given, 0, MAX_TIME_NS) or most, most)
        problems = [_LATE] if page.is_partial else []
        if len(page.series) > most:
            problems.append(f"only {most} of {len(page.series)} series are here")
        return replace(page, series=page.series[:most]), problems


def _answer(series: Iterable[JsonDict], problems: list[str]) -> Response:
    status = {"status": "PARTIAL", "message": "; ".join(problems)} if problems else {}
    return answer({"series": list(series), "metrics": {}, **status})


def _with_value(query: SeriesQuery, page: SeriesPage) -> Iterator[JsonDict]:
    for one in page.series:
        yield {"labels": _labels(one.labels, query.metrics), "value": one.values[0]}


def _with_points(
    query: SeriesQuery, page: SeriesPage, examples: tuple[Trace, ...]
) -> Iterator[JsonDict]:
    """Yield series with their points, and with traces that are examples of these."""
    times = [
        str((query.start_ns + step * query.step_ns) // NS_PER_MS)
        for step in range(query.step_count)
    ]
    shown = exemplars(examples, query, page)
    for one in page.series:
        points = zip(times, one.values, strict=True)
        yield {
            "labels": _labels(one.labels, query.metrics),
            "samples": [
                {"timestampMs": time, "value": value}
                for time, value in points
                if value is not None
            ],
            "exemplars": shown.get(one.labels, []),
        }


def _labels(labels: Labels, metrics: Metrics) -> list[JsonDict]:
    """Return the labels of a series; one without any is named after its function."""
    if labels:
        return [label(*one) for one in labels]
    while isinstance(metrics, Narrowed):
        metrics = metrics.metrics
    match metrics:
        case Series(measure=Measure(function=name)):
            return [label("__name__", name)]
    return []
