"""TraceQL metrics queries for SQL backends."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from time import monotonic
from typing import Any, Final, final

import numpy as np
from sqlglot import exp, select

from zerostate.errors import QueryDeadlineError
from zerostate.stack.store.aggregates.span_metrics import RANK_TOLERANCE
from zerostate.stack.store.context.result_memory import (
    MAX_RESULT_BYTES,
    ResultTooLargeError,
    attempt,
    limited,
    max_reservations,
    reserve,
)
from zerostate.stack.store.evaluation import sorted_series
from zerostate.stack.store.evaluation.links import resolve_links
from zerostate.stack.store.evaluation.metrics import SeriesByLabels, evaluate_metrics
from zerostate.stack.store.evaluation.series import (
    BUCKET,
    COMPARED_INTRINSICS,
    QUANTILE,
    ROOT_FIELDS,
    step_width_s,
    to_series_unit,
)
from zerostate.stack.store.evaluation.values import normalise_number
from zerostate.stack.store.model.records import (
    Labels,
    SeriesPage,
    SeriesQuery,
    SpanSample,
)
from zerostate.stack.store.queries.backend import (
    SPANS,
    BackendSnapshot,
    Selection,
    TooManySpansError,
)
from zerostate.stack.store.queries.comparison import (
    chosen_column,
    compare_few,
    compare_keys,
    compare_points,
)
from zerostate.stack.store.queries.expressions import Column, not_null
from zerostate.stack.store.queries.links import SqlLinks
from zerostate.stack.store.queries.planner import select_in_range
from zerostate.stack.store.queries.points import (
    Point,
    ended_before,
    group_by_ordinals,
    label_columns,
    pop_label,
    span_count,
    span_weight,
    step_start,
    weight_columns,
)
from zerostate.stack.store.queries.range_sample import Counts, count_groups, draw
from zerostate.stack.traceql.syntax import (
    Attribute,
    Compare,
    Field,
    Filter,
    MetricsFilter,
    MetricsFunction,
    Pipeline,
    Scope,
    SeriesExpression,
    SpansetExpression,
    Top,
    Type,
    is_span_level,
)
from zerostate.stack.traceql.tree import has_inferred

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
_POINT_BYTES: Final = 200
_SERIES_BYTES: Final = 800
_STEP_BYTES: Final = 16
"""The memory for a row of a result, for each series, and for each step of a series."""

_MIN_CANDIDATES: Final = 10_000
"""The most frequent groups that ``topk`` receives. It breaks ties among them by label."""

_VALUE: Final = exp.column("value")
_WEIGHT: Final = exp.column("value_weight")


def find_series(snapshot: BackendSnapshot, query: SeriesQuery) -> SeriesPage:
    evaluator = _SeriesEvaluator(
        snapshot.with_deadline(monotonic() + query.timeout_s), query
    )
    try:
        with limited(MAX_RESULT_BYTES), attempt(keep=False):
            series = evaluate_metrics(query.metrics, query, evaluator.evaluate)
    except ResultTooLargeError as error:
        raise ResultTooLargeError(
            "the series exceed the memory for results; group by an attribute with fewer "
            "values, or use a longer step"
        ) from error
    return SeriesPage(
        sorted_series(series),
        evaluator.is_partial,
        frozenset(evaluator.estimated),
        evaluator.samples,
    )


@final
class _SeriesEvaluator:
    def __init__(self, snapshot: BackendSnapshot, query: SeriesQuery) -> None:
        self._snapshot = snapshot
        self._query = query
        self.is_partial = False
        self.estimated: set[tuple[int, Labels]] = set()
        self.samples: dict[str, SpanSample] = {}

    def evaluate(self, series: SeriesExpression) -> SeriesByLabels:
        """Evaluate `series`. On timeout, return the steps completed so far."""
        query, measure = self._query, series.measure
        points: dict[Labels, dict[int, float]] = defaultdict(dict)
        first_complete = query.step_count
        try:
            spans = resolve_links(series.spans, SqlLinks(self._snapshot))
            series = SeriesExpression(spans, measure)
            for first, end in _windows(query.step_count, measure):
                for step, labels, value in self._points(series, first, end):
                    if labels not in points:
                        reserve(_SERIES_BYTES + query.step_count * _STEP_BYTES)
                    points[labels][step] = value
                first_complete = first
        except QueryDeadlineError:
            self.is_partial = True
            if isinstance(measure, Compare):
                first_complete = 0  # Fields processed before the timeout are complete.
            if not points:
                # Unknown, as opposed to an empty result, which is 0 in arithmetic.
                return {(): (None,) * query.step_count}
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

    def _points(
        self, series: SeriesExpression, first: int, end: int
    ) -> Iterator[Point]:
        """Yield the samples for steps `first` to `end`, exclusive."""
        query = self._query
        first_ns = query.start_ns + first * query.step_ns
        end_ns = min(query.end_ns, query.start_ns + end * query.step_ns)
        if (
            query.sample_spans
            and (sampled := self._sample(series, first_ns, end_ns)) is not None
        ):
            yield from sampled
            return
        measure = series.measure
        expressions = (
            (measure.selection.condition,)
            if isinstance(measure, Compare)
            else (measure.of, *measure.by)
        )
        select_spans = partial(
            select_in_range,
            self._snapshot,
            series.spans,
            first_ns,
            end_ns - 1,
            overlap=query.by_end,
        )
        spans = select_spans(of_traces=not all(map(is_span_level, expressions)))
        if isinstance(measure, Compare):
            yield from self._span_comparison(spans, replace(measure, with_roots=False))
            if measure.with_roots:
                try:
                    traces = select_spans(of_traces=True)
                    yield from compare_points(traces, measure, ROOT_FIELDS, query)
                except TooManySpansError:
                    self.is_partial = True
        else:
            yield from _function_points(spans, measure, query, end_ns, self.estimated)

    def _sample(
        self, series: SeriesExpression, first_ns: int, end_ns: int
    ) -> list[Point] | None:
        """Draw `samples` and return their points, or None if the spans are too large."""
        snapshot, query, measure = self._snapshot, self._query, series.measure
        compare = (
            measure
            if isinstance(measure, Compare)
            else Compare(Filter(None), 0, None, None)
        )
        keys, samples = draw(
            partial(
                select_in_range, snapshot, series.spans, of_traces=has_inferred(compare)
            ),
            [*snapshot.slice_starts(first_ns, end_ns - 1), end_ns],
            chosen_column(compare),
            query.sample_spans,
            partial(self._count_groups, series.spans, compare),
        )
        if compare is measure:
            # The search for causes reads the traces of these spans too.
            snapshot.prefetch([key.trace_id for key in keys])
        points = (
            compare_keys(snapshot, keys, compare, query) if compare is measure else []
        )
        if points is not None:
            self.samples = samples
        return points

    def _count_groups(
        self, spans: SpansetExpression, compare: Compare, edges_ns: Sequence[int]
    ) -> Counts:
        def count(own: SpansetExpression, split: Compare) -> Counts:
            times = edges_ns[0], edges_ns[-1] - 1
            selection = select_in_range(self._snapshot, own, *times, of_traces=False)
            return count_groups(selection, edges_ns, chosen_column(split))

        if not has_inferred(compare):
            return count(spans, compare)
        # Counted apart, the selected spans need only the traces that may have one.
        by_time = replace(compare, selection=Filter(None))
        total = count(spans, by_time)
        _, selected = count(Pipeline(spans, (compare.selection,)), by_time).spans
        others = (total.spans.sum(axis=0) - selected).clip(0)
        return total._replace(spans=np.stack([others, selected]))

    def _span_comparison(self, spans: Selection, compare: Compare) -> Iterable[Point]:
        points = compare_few(self._snapshot, spans, compare, self._query)
        if points is not None:
            return points
        fields: list[Attribute | Field] = [*map(Field, COMPARED_INTRINSICS)]
        fields += self._comparable_attributes(spans)
        return compare_points(spans, compare, fields, self._query)

    def _comparable_attributes(self, spans: Selection) -> Iterable[Attribute]:
        known = self._snapshot.attributes()
        return spans.present_attributes(
            attribute
            for attribute in known
            if attribute.scope in (Scope.RESOURCE, Scope.SPAN)
        )


def _windows(
    steps: int, measure: MetricsFunction | Compare
) -> Iterator[tuple[int, int]]:
    """Yield step ranges, newest first. ``compare()`` needs a single range."""
    size = steps if isinstance(measure, Compare) else max(1, steps // _GROWTH**2)
    while steps:
        yield max(0, steps - size), steps
        steps, size = max(0, steps - size), size * _GROWTH


def _function_points(
    spans: Selection,
    measure: MetricsFunction,
    query: SeriesQuery,
    end_ns: int,
    estimated: set[tuple[int, Labels]],
) -> Iterator[Point]:
    columns: dict[str, Column] = {}
    for number, field in enumerate(measure.by):
        columns |= label_columns(field, number)
    groups = [step_start(query), *map(exp.column, columns)]
    if measure.function == "histogram_over_time":
        groups.append(_bucket())
    source = select().from_(SPANS)
    if query.by_end:
        source = source.where(ended_before(end_ns))
    columns |= weight_columns(query)
    if measure.of is not None:
        columns[_VALUE.name] = Column(measure.of, Type.NUMBER)
        source = source.where(not_null(_VALUE))
    weight = span_weight(query)
    if query.extrapolate and measure.function == "quantile_over_time":
        statement = _weighted_quantiles(source, groups, measure.quantiles, weight)
        weight = _WEIGHT.copy()
    else:
        statement = source.select(*groups, *_aggregates(measure, query))
    if query.extrapolate:
        statement = statement.select(exp.Max(this=weight))
    statement = statement.group_by(*group_by_ordinals(len(groups)))
    rows = spans.rows(_bounded(statement, query), columns)
    reserve(len(rows) * _POINT_BYTES)
    for start_ns, *values in rows:
        step = (start_ns - query.start_ns) // query.step_ns
        labels = tuple((str(field), pop_label(field, values)) for field in measure.by)
        if query.extrapolate and values.pop() != 1:
            estimated.add((step, labels))
        for extra_labels, value in _values(measure, values, step_width_s(query, step)):
            yield step, labels + extra_labels, value


def _bounded(statement: exp.Select, query: SeriesQuery) -> exp.Select:
    """Limit the groups to those that ``topk`` may select, or to one more than fit in memory."""
    limit = (max_reservations(_POINT_BYTES) or 0) + 1
    match query.metrics:
        case MetricsFilter(
            SeriesExpression(measure=MetricsFunction("rate" | "count_over_time")),
            Top(count, is_bottom=False),
        ) if query.step_count == 1:
            most_frequent = exp.Ordered(this=span_count(query), desc=True)
            ties = statement.args["group"].expressions[1:]
            statement = statement.order_by(most_frequent, *ties)
            limit = min(limit, max(count, _MIN_CANDIDATES))
    return statement.limit(limit)


def _weighted_quantiles(
    source: exp.Select,
    groups: list[exp.Expr],
    quantiles: Iterable[float],
    weight: exp.Expr,
) -> exp.Select:
    """Return the SQL equivalent of `nearest_rank`, without its GROUP BY."""
    names = [f"group{number}" for number in range(len(groups))]
    rows = source.select(
        *map(exp.alias_, groups, names), _VALUE, exp.alias_(weight, _WEIGHT.name)
    )
    window = f"sum({_WEIGHT.name}) OVER (PARTITION BY {', '.join(names)}"
    ranked = select(
        "*", f"{window} ORDER BY value) AS reached", f"{window}) AS total"
    ).from_(rows.subquery("weighted"))
    results = [
        f"coalesce(min(CASE WHEN reached >= {quantile!r} * total - {RANK_TOLERANCE} "
        "THEN value END), max(value))"
        for quantile in quantiles
    ]
    return select(*names, *results).from_(ranked.subquery("ranked"))


def _aggregates(measure: MetricsFunction, query: SeriesQuery) -> list[exp.Expr]:
    if query.extrapolate and measure.function in ("sum_over_time", "avg_over_time"):
        total = exp.Sum(this=_VALUE * span_weight(query))
        is_sum = measure.function == "sum_over_time"
        return [total if is_sum else total / span_count(query)]
    if measure.function == "quantile_over_time":
        return [
            exp.PercentileDisc(this=_VALUE, expression=exp.convert(quantile))
            for quantile in measure.quantiles
        ]
    if aggregate := _AGGREGATES.get(measure.function):
        return [aggregate(this=_VALUE)]
    return [span_count(query)]


def _values(
    measure: MetricsFunction, values: list[Any], step_width_s: float
) -> Iterator[tuple[Labels, float]]:
    """Yield the values of one step, each with the labels that the function adds."""
    match measure.function:
        case "rate":
            yield (), values[0] / step_width_s
        case "count_over_time":
            yield (), float(values[0])
        case "histogram_over_time":
            yield (
                ((BUCKET, normalise_number(to_series_unit(measure, values[0]))),),
                float(values[1]),
            )
        case "quantile_over_time":
            for quantile, value in zip(measure.quantiles, values, strict=True):
                yield ((QUANTILE, quantile),), to_series_unit(measure, value)
        case _:
            yield (), float(to_series_unit(measure, values[0]))


def _bucket() -> exp.Expr:
    log = exp.Ceil(this=exp.Anonymous(this="log2", expressions=[_VALUE]))
    power = exp.Pow(this=exp.cast(exp.convert(2), "DOUBLE"), expression=log)
    return exp.case().when(_VALUE > 0, power).else_(exp.convert(0))
