"""Operators on time series: thresholds, top-k and pointwise arithmetic."""

from collections.abc import Callable, Iterable, Mapping
from math import isfinite
from typing import TypeAlias

from zerostate.stack.store.evaluation.values import COMPARISONS, calculate
from zerostate.stack.store.model.records import Labels, MetricSeries, SeriesQuery
from zerostate.stack.traceql.syntax import (
    Literal,
    Metrics,
    MetricsArithmetic,
    MetricsFilter,
    MetricsFunction,
    SeriesExpression,
    Threshold,
    Top,
)

Points: TypeAlias = tuple[float | None, ...]

SeriesByLabels: TypeAlias = Mapping[Labels, Points]


def sorted_series(found: SeriesByLabels) -> tuple[MetricSeries, ...]:
    """Return the series sorted by label, omitting those without samples."""
    series = (
        MetricSeries(labels, _finite(points))
        for labels, points in found.items()
        if any(point is not None for point in points)
    )
    return tuple(sorted(series, key=lambda item: label_sort_key(item.labels)))


def label_sort_key(labels: Labels) -> tuple[tuple[str, str], ...]:
    return tuple((name, str(value)) for name, value in labels)


def evaluate_metrics(
    metrics: Metrics,
    query: SeriesQuery,
    measure: Callable[[SeriesExpression], SeriesByLabels],
) -> SeriesByLabels:
    """Evaluate `metrics`, calling `measure` for each metrics function in it."""
    match metrics:
        case SeriesExpression():
            return measure(metrics)
        case Literal(value=value):
            number = float(value) if isinstance(value, (int, float)) else None
            return {(): (number,) * query.step_count}
        case MetricsFilter(metrics=inner, to=selector):
            series = evaluate_metrics(inner, query, measure)
            return (
                _top(series, selector)
                if isinstance(selector, Top)
                else _apply_threshold(series, selector)
            )
        case MetricsArithmetic(operator=sign, left=left, right=right):
            return _apply_operator(
                sign, _operand(left, query, measure), _operand(right, query, measure)
            )


def _operand(
    metrics: Metrics,
    query: SeriesQuery,
    measure: Callable[[SeriesExpression], SeriesByLabels],
) -> SeriesByLabels:
    """Evaluate an operand of arithmetic. An ungrouped count of no spans is 0."""
    series = evaluate_metrics(metrics, query, measure)
    match metrics:
        case SeriesExpression(measure=MetricsFunction(of=None, by=())) if not series:
            return {(): (0.0,) * query.step_count}
    return series


def _apply_threshold(series: SeriesByLabels, threshold: Threshold) -> SeriesByLabels:
    compare = COMPARISONS[threshold.operator]
    return {
        labels: tuple(
            point if point is not None and compare(point, threshold.value) else None
            for point in points
        )
        for labels, points in series.items()
    }


def _top(series: SeriesByLabels, top: Top) -> SeriesByLabels:
    sign = 1 if top.is_bottom else -1
    ordered = sorted(series, key=label_sort_key)
    result: dict[Labels, list[float | None]] = {
        labels: [None] * len(series[labels]) for labels in ordered
    }
    for step, values in enumerate(zip(*(series[key] for key in ordered), strict=True)):
        present = [
            (sign * value, number)
            for number, value in enumerate(values)
            if value is not None
        ]
        for _, number in sorted(present)[: top.count]:
            result[ordered[number]][step] = values[number]
    return {labels: tuple(points) for labels, points in result.items()}


def _apply_operator(
    sign: str, left: SeriesByLabels, right: SeriesByLabels
) -> SeriesByLabels:
    """Apply an operator to series with equal labels, broadcasting an unlabelled one."""
    return {
        labels: _pointwise(sign, left[a], right[b])
        for labels, a, b in _pairs(left, right)
    }


def _pairs(
    left: SeriesByLabels, right: SeriesByLabels
) -> Iterable[tuple[Labels, Labels, Labels]]:
    if left.keys() == {()}:
        return [(labels, (), labels) for labels in right]
    if right.keys() == {()}:
        return [(labels, labels, ()) for labels in left]
    return [(labels, labels, labels) for labels in left if labels in right]


def _pointwise(sign: str, left: Points, right: Points) -> Points:
    results = (
        None if a is None or b is None else calculate(sign, a, b)
        for a, b in zip(left, right, strict=True)
    )
    return _finite(results)


def _finite(points: Iterable[float | None]) -> Points:
    return tuple(
        None if value is None or not isfinite(value) else value for value in points
    )
