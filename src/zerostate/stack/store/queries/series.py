"""TraceQL metrics queries for SQL backends."""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from time import monotonic
from typing import Any, Final, final

from sqlglot import exp, select

from zerostate.errors import QueryDeadlineError
from zerostate.stack.store.evaluation import sorted_series
from zerostate.stack.store.evaluation.links import followed
from zerostate.stack.store.evaluation.metrics import Measured, computed
from zerostate.stack.store.evaluation.series import (
    BUCKET,
    COMPARED_INTRINSICS,
    QUANTILE,
    length_s,
    scaled,
)
from zerostate.stack.store.evaluation.values import plain
from zerostate.stack.store.queries.backend import SPANS, Selection, Stored
from zerostate.stack.store.queries.comparison import compared
from zerostate.stack.store.queries.expressions import Column, not_null
from zerostate.stack.store.queries.links import StoredLinks
from zerostate.stack.store.queries.planner import started
from zerostate.stack.store.queries.points import (
    Point,
    label_columns,
    places,
    step_start,
    take_label,
)
from zerostate.stack.store.records import Labels, SeriesPage, SeriesQuery
from zerostate.stack.traceql.syntax import (
    Attribute,
    Compare,
    Field,
    Measure,
    Scope,
    Series,
    Type,
    is_of_one_span,
)

_GROWTH: Final = 4
"""Factor by which each successive window grows.

Windows are evaluated newest first, so a query that times out still has the latest steps.
"""

_COUNTING: Final = ("rate", "count_over_time", "histogram_over_time")
"""Functions that yield 0 for steps without spans."""

_AGGREGATES: Final[dict[str, type[exp.AggFunc]]] = {
    "avg_over_time": exp.Avg,
    "max_over_time": exp.Max,
    "min_over_time": exp.Min,
    "sum_over_time": exp.Sum,
}
_VALUE: Final = exp.column("value")


def find_series(stored: Stored, query: SeriesQuery) -> SeriesPage:
    """Implement `Reader.series`."""
    evaluator = _SeriesEvaluator(stored.until(monotonic() + query.timeout_s), query)
    series = computed(query.metrics, query, evaluator.evaluate)
    return SeriesPage(sorted_series(series), evaluator.is_partial)


@final
class _SeriesEvaluator:
    """Evaluates the metrics functions of one query."""

    def __init__(self, stored: Stored, query: SeriesQuery) -> None:
        self._stored = stored
        self._query = query
        self.is_partial = False

    def evaluate(self, series: Series) -> Measured:
        """Evaluate `series`. On timeout, return the steps completed so far."""
        query, measure = self._query, series.measure
        points: dict[Labels, dict[int, float]] = defaultdict(dict)
        first_complete = query.step_count
        try:
            spans = followed(series.spans, StoredLinks(self._stored))
            series = Series(spans, measure)
            for first, end in _windows(query.step_count, measure):
                for step, labels, value in self._points(series, first, end):
                    points[labels][step] = value
                first_complete = first
        except QueryDeadlineError:
            self.is_partial = True
            if isinstance(measure, Compare):
                first_complete = 0  # Fields processed before the timeout are complete.
        is_counted = isinstance(measure, Compare) or measure.function in _COUNTING
        absent = 0.0 if is_counted else None
        return {
            labels: (
                *(None for _ in range(first_complete)),
                *(
                    samples.get(step, absent)
                    for step in range(first_complete, query.step_count)
                ),
            )
            for labels, samples in points.items()
        }

    def _points(self, series: Series, first: int, end: int) -> Iterator[Point]:
        """Yield the samples for steps `first` to `end`, exclusive."""
        query = self._query
        first_ns = query.start_ns + first * query.step_ns
        end_ns = min(query.end_ns, query.start_ns + end * query.step_ns)
        measure = series.measure
        expressions = () if isinstance(measure, Compare) else (measure.of, *measure.by)
        of_traces = not all(map(is_of_one_span, expressions))
        spans = started(
            self._stored, series.spans, first_ns, end_ns - 1, of_traces=of_traces
        )
        if isinstance(measure, Compare):
            fields: list[Attribute | Field] = [*map(Field, COMPARED_INTRINSICS)]
            fields += self._comparable_attributes(spans)
            yield from compared(spans, measure, fields, query)
        else:
            yield from _function_points(spans, measure, query)

    def _comparable_attributes(self, spans: Selection) -> Iterable[Attribute]:
        known = self._stored.attributes()
        return spans.having(
            attribute
            for attribute in known
            if attribute.scope in (Scope.RESOURCE, Scope.SPAN)
        )


def _windows(steps: int, measure: Measure | Compare) -> Iterator[tuple[int, int]]:
    """Yield step ranges, newest first. ``compare()`` needs a single range."""
    size = steps if isinstance(measure, Compare) else max(1, steps // _GROWTH**2)
    while steps:
        yield max(0, steps - size), steps
        steps, size = max(0, steps - size), size * _GROWTH


def _function_points(
    spans: Selection, measure: Measure, query: SeriesQuery
) -> Iterator[Point]:
    """Evaluate a metrics function in SQL and yield its samples."""
    columns: dict[str, Column] = {}
    for number, field in enumerate(measure.by):
        columns |= label_columns(field, number)
    groups = [step_start(query), *map(exp.column, columns)]
    if measure.function == "histogram_over_time":
        groups.append(_bucket())
    statement = select(*groups, *_aggregates(measure)).from_(SPANS)
    statement = statement.group_by(*places(len(groups)))
    if measure.of is not None:
        columns[_VALUE.name] = Column(measure.of, Type.NUMBER)
        statement = statement.where(not_null(_VALUE))
    for start_ns, *values in spans.rows(statement, columns):
        step = (start_ns - query.start_ns) // query.step_ns
        labels = tuple((str(field), take_label(field, values)) for field in measure.by)
        for extra_labels, value in _values(measure, values, length_s(query, step)):
            yield step, labels + extra_labels, value


def _aggregates(measure: Measure) -> list[exp.Expr]:
    if measure.function == "quantile_over_time":
        return [
            exp.PercentileCont(this=_VALUE, expression=exp.convert(quantile))
            for quantile in measure.quantiles
        ]
    if aggregate := _AGGREGATES.get(measure.function):
        return [aggregate(this=_VALUE)]
    return [exp.Count(this=exp.Star())]


def _values(
    measure: Measure, values: list[Any], length_s: float
) -> Iterator[tuple[Labels, float]]:
    """Yield the values of one step, each with the labels that the function adds."""
    match measure.function:
        case "rate":
            yield (), values[0] / length_s
        case "count_over_time":
            yield (), float(values[0])
        case "histogram_over_time":
            yield ((BUCKET, plain(scaled(measure, values[0]))),), float(values[1])
        case "quantile_over_time":
            for quantile, value in zip(measure.quantiles, values, strict=True):
                yield ((QUANTILE, quantile),), scaled(measure, value)
        case _:
            yield (), float(scaled(measure, values[0]))


def _bucket() -> exp.Expr:
    """Return SQL for a value's histogram bucket; see `evaluation.series.bucket`."""
    log = exp.Ceil(this=exp.Anonymous(this="log2", expressions=[_VALUE]))
    power = exp.Pow(this=exp.cast(exp.convert(2), "DOUBLE"), expression=log)
    return exp.case().when(_VALUE > 0, power).else_(exp.convert(0))
