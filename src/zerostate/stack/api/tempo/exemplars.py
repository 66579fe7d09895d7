"""Traces that stand for points of series: one click leads from a peak to a cause of it."""

import asyncio
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from operator import itemgetter
from typing import Final, TypeAlias

from zerostate.stack.api.tempo.values import JsonDict, attribute
from zerostate.stack.store import (
    Labels,
    Reader,
    SeriesPage,
    SeriesQuery,
    Trace,
    TraceQuery,
)
from zerostate.stack.store.evaluation import measured_series
from zerostate.stack.traceql.syntax import Measure, Metrics, Narrowed, Series
from zerostate.units import NS_PER_MS

MAX_EXEMPLARS: Final = 15
"""Traces shown with all series of an answer: as many as people can tell apart."""

_PARTS: Final = 3
"""Parts of the range, from each of which traces of the highest step are shown."""

_TIMEOUT_S: Final = 0.25
"""How long to look for those of a step. Series are what is waited for."""

_Points: TypeAlias = Mapping[Labels, tuple[float | None, ...]]


async def find_examples(
    reader: Reader, query: SeriesQuery, page: SeriesPage
) -> tuple[Trace, ...]:
    """Return some of the traces that series are computed from, where these are high."""
    series = _measured(query.metrics)
    if series is None:
        return ()
    found: dict[bytes, Trace] = {}
    for step in await asyncio.to_thread(_high_steps, query, page):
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
        found |= {one.trace_id: one for one in traces.traces}
        if traces.is_partial:
            # The store is busy, or this is hard to find.
            break
    return tuple(found.values())


def _high_steps(query: SeriesQuery, page: SeriesPage) -> list[int]:
    """Return the step with the highest point of each part of the range."""
    highest = [0.0] * query.step_count
    for one in page.series:
        for step, value in enumerate(one.values):
            highest[step] = max(highest[step], value or 0)
    length = -(-query.step_count // _PARTS)
    parts = (
        range(first, min(first + length, query.step_count))
        for first in range(0, query.step_count, length)
    )
    found = (max(part, key=highest.__getitem__) for part in parts)
    return [step for step in found if highest[step]]


def exemplars(
    examples: Iterable[Trace], query: SeriesQuery, page: SeriesPage
) -> Mapping[Labels, list[JsonDict]]:
    """Return the exemplars of each series: each trace once, at the point next to it."""
    found: defaultdict[Labels, list[JsonDict]] = defaultdict(list)
    if (series := _measured(query.metrics)) is None:
        return found
    alone = replace(query, metrics=series)
    points = {one.labels: one.values for one in page.series}
    for trace in examples:
        places = _places(trace, alone, points)
        if nearest := min(places, key=itemgetter(0), default=None):
            _, labels, step, value = nearest
            at_ns = query.start_ns + step * query.step_ns
            found[labels].append(
                {
                    "labels": [attribute("trace:id", trace.trace_id.hex())],
                    "value": value,
                    "timestampMs": str(at_ns // NS_PER_MS),
                }
            )
    return found


def _places(
    trace: Trace, query: SeriesQuery, points: _Points
) -> Iterator[tuple[float, Labels, int, float]]:
    """Yield each point that a trace has a part in: how far off it is, which and where."""
    measured = measured_series(query, [trace])
    for labels, values in measured.items():
        pairs = zip(values, points.get(labels, ()), strict=False)
        for step, (own, common) in enumerate(pairs):
            # Grafana shows no exemplars that are 0.
            if own and common:
                value = common if _is_counted(query.metrics) else own
                yield abs(value - common), labels, step, value


def _is_counted(metrics: Metrics) -> bool:
    """Return whether spans have no value of their own, and belong where the point is."""
    match metrics:
        case Series(measure=Measure(of=None) | Measure(function="histogram_over_time")):
            return True
    return False


def _measured(metrics: Metrics) -> Series | None:
    """Return the series that metrics are a part of; None if they are computed from others."""
    while isinstance(metrics, Narrowed):
        metrics = metrics.metrics
    match metrics:
        case Series(measure=Measure()):
            return metrics
    return None
