"""Listing and charting of OTLP metrics."""

from functools import partial
from math import isfinite
from typing import Final, final

import numpy as np
from starlette.datastructures import QueryParams
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.clock import Clock, SystemClock
from zerostate.errors import InvalidQueryError
from zerostate.stack.api.native.metric_schemas import (
    MetricChart,
    MetricGroup,
    MetricList,
)
from zerostate.stack.api.native.runtime_metrics import runtime_charts
from zerostate.stack.api.params import (
    bounded,
    check_tags,
    get_param,
    parse_duration_ns,
    parse_tag_map,
)
from zerostate.stack.api.responses import build_in_thread, json_response, v3_errors
from zerostate.stack.api.time_range import range_ns
from zerostate.stack.store.metrics.charts import Chart, ChartQuery
from zerostate.stack.store.metrics.groups import Group
from zerostate.stack.store.metrics.store import MetricStore
from zerostate.stack.store.model.attribute_text import attribute_text
from zerostate.stack.store.model.service_identity import plain_names
from zerostate.units import NS_PER_S

MAX_STEPS: Final = 1_500
"""Steps per chart: a day in minutes, and about the width of a screen in pixels."""

MAX_GROUP_KEYS: Final = 5

_DEFAULT_STEPS: Final = 120
_MINUTE_NS: Final = 60 * NS_PER_S

_MAX_TIME_NS: Final = 2**32 * NS_PER_S
"""No data point is later; see `Admission`."""

_LIMITED: Final = (
    "the cardinality limit is rejecting new series of this metric, so totals are too low; "
    "remove attributes with many values"
)


@final
class MetricsApi:
    def __init__(self, store: MetricStore, clock: Clock | None = None) -> None:
        self._store = store
        self._clock = clock or SystemClock()

    def routes(self) -> list[BaseRoute]:
        return [
            Route("/api/zs/metrics", v3_errors(self._list)),
            Route("/api/zs/metrics/chart", v3_errors(self._chart)),
        ]

    async def _list(self, request: Request) -> Response:
        params = request.query_params
        service = _text(params, "service")
        listing = await self._store.listing(
            service,
            *range_ns(params, self._clock.wall_ns()),
            _text(params, "environment"),
        )
        names = {metric.name for metric in listing.metrics.get(service, ())}

        def body() -> MetricList:
            return {
                "metrics": [
                    {
                        "service": name,
                        "name": metric.name,
                        "kind": metric.kind,
                        "unit": metric.unit,
                        "description": metric.description,
                        "dataPoints": metric.point_count,
                        "lastTimeUnixNano": str(metric.last_ns),
                    }
                    for name, metrics in listing.metrics.items()
                    for metric in metrics
                ],
                "services": list(listing.metrics),
                "environments": listing.environments,
                "runtime": list(runtime_charts(names)),
                "truncated": listing.is_truncated,
            }

        return await build_in_thread(lambda: json_response(body()))

    async def _chart(self, request: Request) -> Response:
        query = _chart_query(request.query_params, self._clock.wall_ns())
        chart = await self._store.chart(query)
        is_limited = any(
            self._store.admission.is_limited(name, query.name)
            for name in plain_names(query.service)
        )
        warnings = [_LIMITED] if is_limited else []
        return await build_in_thread(partial(_chart_response, query, chart, warnings))


def _text(params: QueryParams, name: str) -> str:
    return bounded(name, params.get(name, ""))


def _chart_query(params: QueryParams, now_ns: int) -> ChartQuery:
    for name in ("service", "name"):
        if not params.get(name):
            raise InvalidQueryError(f"parameter '{name}' is required")
    start_ns, end_ns = range_ns(params, now_ns)
    if end_ns > _MAX_TIME_NS:
        raise InvalidQueryError("parameter 'end' must be before the year 2106")
    length_ns = end_ns - start_ns
    step_ns = -(-length_ns // (_DEFAULT_STEPS * _MINUTE_NS)) * _MINUTE_NS
    if step := get_param(params, "step"):
        step_ns = parse_duration_ns(*step)
        if step_ns * MAX_STEPS < length_ns:
            shortest_s = -(-length_ns // (MAX_STEPS * NS_PER_S))
            raise InvalidQueryError(
                f"parameter 'step' must be at least {shortest_s}s for this time range, "
                f"which may have {MAX_STEPS:,} steps; got {step[1][:80]!r}"
            )
    keys = tuple(dict.fromkeys(filter(None, params.getlist("groupBy"))))
    if len(keys) > MAX_GROUP_KEYS:
        raise InvalidQueryError(
            f"parameter 'groupBy' has {len(keys)} keys; the limit is {MAX_GROUP_KEYS}"
        )
    tags = get_param(params, "attributes")
    conditions = check_tags(parse_tag_map(*tags) if tags else ())
    return ChartQuery(
        service=_text(params, "service"),
        name=_text(params, "name"),
        start_ns=start_ns,
        end_ns=end_ns,
        step_ns=min(step_ns, _MAX_TIME_NS),
        environment=_text(params, "environment"),
        kind=params.get("kind") or None,
        unit=params.get("unit"),
        group_by=keys,
        filters={
            tag.key: attribute_text(value) if tag.text is None else tag.text
            for tag in conditions
            for _, value in tag.typed
        },
    )


def _chart_response(
    query: ChartQuery, chart: Chart | None, warnings: list[str]
) -> Response:
    content: MetricChart = {
        "startTimeUnixNano": str(query.start_ns),
        "stepNanos": query.step_ns,
        "groups": [],
        "warnings": [*warnings, *(chart.warnings if chart else ())],
    }
    if chart:
        content |= {
            "kind": chart.kind,
            "unit": chart.unit,
            "statistic": _default_statistic(chart),
            "attributes": chart.keys,
            "groups": [_group(query, group) for group in chart.groups],
            "omittedGroups": len(chart.omitted),
        }
        if chart.omitted and len(query.group_by) == 1:
            # The limit on the series of a chart also limits these.
            content["omittedValues"] = [v for [v] in chart.omitted if v is not None]
    return json_response(content)


def _default_statistic(chart: Chart) -> str:
    if chart.kind == "histogram":
        return "p95" if any("p95" in of.values for of in chart.groups) else "avg"
    if chart.kind == "counter":
        return "rate"
    # Bytes and counts of things are additive; ratios, durations and temperatures are not.
    is_additive = chart.unit.endswith("By") or chart.unit.startswith("{")
    return "sum" if chart.kind == "up_down_counter" or is_additive else "avg"


def _group(query: ChartQuery, group: Group) -> MetricGroup:
    return {
        "labels": dict(zip(query.group_by, group.labels, strict=True)),
        "seriesCount": group.series_count,
        "values": {
            name: [value if isfinite(value) else None for value in values.tolist()]
            for name, values in group.values.items()
        },
        "lowerBounds": {
            name: np.flatnonzero(is_bound).tolist()
            for name, is_bound in group.lower_bounds.items()
            if is_bound.any()
        },
        "exemplars": [
            {
                "timeUnixNano": str(exemplar.time_ns),
                "value": exemplar.value,
                "traceId": exemplar.trace_id,
                "spanId": exemplar.span_id,
            }
            for exemplar in group.exemplars
        ],
    }
