"""Exemplars for TraceQL metrics, which link peaks in a series to traces."""

import asyncio
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from operator import itemgetter
from typing import Final, TypeAlias

from zerostate.stack.api.tempo.values import JsonDict, attribute, timestamp_ms
from zerostate.stack.store import (
    Labels,
    Reader,
    SeriesPage,
    SeriesQuery,
    Trace,
    TraceQuery,
)
from zerostate.stack.store.evaluation import measured_series
from zerostate.stack.traceql.syntax import (
    Metrics,
    MetricsFilter,
    MetricsFunction,
    SeriesExpression,
)

MAX_EXEMPLARS: Final = 15
"""Maximum exemplars per response, across all series."""

_PARTS: Final = 3
"""Number of intervals in the range. Exemplars come from the peak step of each interval."""

_TIMEOUT_S: Final = 0.25
"""Search timeout per step; short, so that exemplars do not delay the series."""

_Points: TypeAlias = Mapping[Labels, tuple[float | None, ...]]


async def find_exemplar_traces(
    reader: Reader, query: SeriesQuery, page: SeriesPage
) -> tuple[Trace, ...]:
    """Return a sample of the traces that contribute to the peaks of the series."""
    series = _base_series(query.metrics)
    if series is None:
        return ()
    by_id: dict[bytes, Trace] = {}
    for step in await asyncio.to_thread(_peak_steps, query, page):
        start_ns = query.start_ns + step * query.step_ns
        traces = await reader.find_page(
            TraceQuery(
                traceql=series.spans,
                start_min_ns=start_ns,
                start_max_ns=min(start_ns + query.step_ns, query.end_ns) - 1,
                limit=MAX_EXEMPLARS // _PARTS,
                timeout_s=_TIMEOUT_S,
            )
        )
        by_id |= {trace.trace_id: trace for trace in traces.traces}
        if traces.is_partial:
            # The store is busy or the search is expensive, so skip the remaining steps.
            break
    return tuple(by_id.values())


def _peak_steps(query: SeriesQuery, page: SeriesPage) -> list[int]:
    """Return the peak step of each part of the range."""
    highest = [0.0] * query.step_count
    for series in page.series:
        for step, value in enumerate(series.values):
            highest[step] = max(highest[step], value or 0)
    length = -(-query.step_count // _PARTS)
    parts = (
        range(first, min(first + length, query.step_count))
        for first in range(0, query.step_count, length)
    )
    peaks = (max(part, key=highest.__getitem__) for part in parts)
    return [step for step in peaks if highest[step]]


def exemplars(
    traces: Iterable[Trace], query: SeriesQuery, page: SeriesPage
) -> Mapping[Labels, list[JsonDict]]:
    """Return the exemplars by series, assigning each trace to the point closest in value."""
    by_labels: defaultdict[Labels, list[JsonDict]] = defaultdict(list)
    if (series := _base_series(query.metrics)) is None:
        return by_labels
    base_query = replace(query, metrics=series)
    points = {result.labels: result.values for result in page.series}
    for trace in traces:
        candidates = _candidate_points(trace, base_query, points)
        if nearest := min(candidates, key=itemgetter(0), default=None):
            _, labels, step, value = nearest
            by_labels[labels].append(
                {
                    "labels": [attribute("trace:id", trace.trace_id.hex())],
                    "value": value,
                    "timestampMs": timestamp_ms(query, step),
                }
            )
    return by_labels


def _candidate_points(
    trace: Trace, query: SeriesQuery, points: _Points
) -> Iterator[tuple[float, Labels, int, float]]:
    """Yield (distance, labels, step, value) for each point that `trace` contributes to."""
    measured = measured_series(query, [trace])
    for labels, values in measured.items():
        pairs = zip(values, points.get(labels, ()), strict=False)
        for step, (trace_value, point_value) in enumerate(pairs):
            # Grafana hides exemplars whose value is 0.
            if trace_value and point_value:
                value = point_value if _is_counted(query.metrics) else trace_value
                yield abs(value - point_value), labels, step, value


def _is_counted(metrics: Metrics) -> bool:
    """Return whether the metric counts spans, so that an exemplar takes the point's value."""
    match metrics:
        case SeriesExpression(
            measure=MetricsFunction(of=None)
            | MetricsFunction(function="histogram_over_time")
        ):
            return True
    return False


def _base_series(metrics: Metrics) -> SeriesExpression | None:
    """Return the underlying aggregation of `metrics`, or None for derived series."""
    while isinstance(metrics, MetricsFilter):
        metrics = metrics.metrics
    match metrics:
        case SeriesExpression(measure=MetricsFunction()):
            return metrics
    return None
