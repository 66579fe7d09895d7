"""TraceQL metrics functions over traces in memory."""

import math
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from typing import Final

from zerostate.stack.store.evaluation.links import TraceLinks, resolve_links
from zerostate.stack.store.evaluation.metrics import (
    Points,
    SeriesByLabels,
    evaluate_metrics,
)
from zerostate.stack.store.evaluation.sets import selected
from zerostate.stack.store.evaluation.structure import TraceTree
from zerostate.stack.store.evaluation.values import (
    first_label,
    normalise_number,
    numbers,
    span_matches,
    values,
)
from zerostate.stack.store.records import Labels, SeriesQuery, StoredSpan, Trace
from zerostate.stack.traceql.syntax import (
    Attribute,
    Compare,
    Field,
    Intrinsic,
    MetricsFunction,
    Scope,
    Series,
    Type,
)
from zerostate.units import NS_PER_S

COMPARED_INTRINSICS: Final = (
    *(Intrinsic.NAME, Intrinsic.KIND, Intrinsic.STATUS, Intrinsic.STATUS_MESSAGE),
    *(Intrinsic.INSTRUMENTATION_NAME, Intrinsic.INSTRUMENTATION_VERSION),
)
"""The intrinsics that ``compare()`` includes in addition to attributes."""

META: Final = "__meta_type"
"""The label that assigns a ``compare()`` series to the selection or the baseline."""

SELECTION: Final = "selection"
BASELINE: Final = "baseline"
TOTAL: Final = "_total"
"""Group name suffix of the series that counts all spans that have the attribute."""

QUANTILE: Final = "p"
BUCKET: Final = "__bucket"
"""Labels added by the quantile and histogram functions."""

Row = tuple[StoredSpan, TraceTree]


def measured_series(query: SeriesQuery, traces: Iterable[Trace]) -> SeriesByLabels:
    trace_list = list(traces)
    return evaluate_metrics(
        query.metrics, query, partial(_evaluate_series, query, trace_list)
    )


def _evaluate_series(
    query: SeriesQuery, traces: Iterable[Trace], series: Series
) -> SeriesByLabels:
    steps: list[list[Row]] = [[] for _ in range(query.step_count)]
    spans = resolve_links(series.spans, TraceLinks(traces))
    for trace in traces:
        tree = TraceTree(trace)
        for row in selected(spans, trace):
            if query.start_ns <= row.span.start_ns < query.end_ns:
                step = (row.span.start_ns - query.start_ns) // query.step_ns
                steps[step].append((row, tree))
    if isinstance(series.measure, Compare):
        return _compare(series.measure, steps)
    return _aggregate_steps(query, series.measure, steps)


def _aggregate_steps(
    query: SeriesQuery, measure: MetricsFunction, steps: Sequence[Sequence[Row]]
) -> SeriesByLabels:
    groups: defaultdict[Labels, list[list[float]]] = defaultdict(
        lambda: [[] for _ in steps]
    )
    for number, rows in enumerate(steps):
        for row, tree in rows:
            labels = tuple(
                (str(field), first_label(values(field, row, tree)))
                for field in measure.by
            )
            if measure.of is None:
                groups[labels][number].append(1)
                continue
            if samples := tuple(numbers(values(measure.of, row, tree)))[:1]:
                if measure.function == "histogram_over_time":
                    upper = normalise_number(
                        to_series_unit(measure, bucket(samples[0]))
                    )
                    groups[(*labels, (BUCKET, upper))][number].append(1)
                else:
                    groups[labels][number].append(to_series_unit(measure, samples[0]))
    return dict(_reduce_groups(query, measure, groups.items()))


def to_series_unit(measure: MetricsFunction, value: float) -> float:
    """Convert nanoseconds to seconds if `measure` is applied to a duration."""
    is_duration = measure.of is not None and measure.of.type is Type.DURATION
    return value / NS_PER_S if is_duration else value


def bucket(value: float) -> float:
    """Return the histogram bucket of `value`: the smallest power of two >= `value`."""
    return 0.0 if value <= 0 else 2.0 ** math.ceil(math.log2(value))


def _reduce_groups(
    query: SeriesQuery,
    measure: MetricsFunction,
    groups: Iterable[tuple[Labels, list[list[float]]]],
) -> Iterator[tuple[Labels, Points]]:
    for labels, steps in groups:
        match measure.function:
            case "rate":
                yield (
                    labels,
                    tuple(
                        len(samples) / step_width_s(query, number)
                        for number, samples in enumerate(steps)
                    ),
                )
            case "count_over_time" | "histogram_over_time":
                yield labels, tuple(float(len(samples)) for samples in steps)
            case "quantile_over_time":
                for quantile in measure.quantiles:
                    points = (_quantile(sorted(samples), quantile) for samples in steps)
                    yield (*labels, (QUANTILE, quantile)), tuple(points)
            case function:
                reduce = _REDUCERS[function]
                yield (
                    labels,
                    tuple(reduce(samples) if samples else None for samples in steps),
                )


_REDUCERS: Final[dict[str, Callable[[Sequence[float]], float]]] = {
    "avg_over_time": lambda samples: math.fsum(samples) / len(samples),
    "max_over_time": max,
    "min_over_time": min,
    "sum_over_time": math.fsum,
}


def step_width_s(query: SeriesQuery, step: int) -> float:
    """Return the width of a step in seconds. The last step may be truncated."""
    start_ns = query.start_ns + step * query.step_ns
    return min(query.step_ns, query.end_ns - start_ns) / NS_PER_S


def _quantile(ordered: Sequence[float], quantile: float) -> float | None:
    """Return a quantile of sorted values, using linear interpolation."""
    if not ordered:
        return None
    rank = quantile * (len(ordered) - 1)
    below = math.floor(rank)
    above = min(below + 1, len(ordered) - 1)
    return ordered[below] + (rank - below) * (ordered[above] - ordered[below])


def _compare(compare: Compare, steps: Sequence[Sequence[Row]]) -> SeriesByLabels:
    counts: defaultdict[tuple[str, str], defaultdict[str | float, Counter[int]]]
    counts = defaultdict(lambda: defaultdict(Counter))
    for number, rows in enumerate(steps):
        for row, tree in rows:
            group = SELECTION if _is_selected(compare, row, tree) else BASELINE
            for name, value in _field_values(row, tree):
                counts[group, name][value][number] += 1
    series: dict[Labels, Points] = {}
    for (group, name), by_value in counts.items():
        ordered = sorted(by_value, key=lambda key: (-by_value[key].total(), str(key)))
        for value in ordered[: compare.top]:
            labels: Labels = ((META, group), (name, value))
            series[labels] = _points(by_value[value], len(steps))
        total = sum(by_value.values(), Counter[int]())
        series[(META, group + TOTAL), (name, None)] = _points(total, len(steps))
    return series


def _points(counted: Counter[int], steps: int) -> Points:
    return tuple(float(counted[number]) for number in range(steps))


def _is_selected(compare: Compare, row: StoredSpan, tree: TraceTree) -> bool:
    first_ns, end_ns = compare.start_ns, compare.end_ns
    return (
        (first_ns is None or first_ns <= row.span.start_ns)
        and (end_ns is None or row.span.start_ns < end_ns)
        and span_matches(compare.selection.condition, row, tree)
    )


def _field_values(
    row: StoredSpan, tree: TraceTree
) -> Iterator[tuple[str, str | float]]:
    """Yield the name and first value of each field of a span."""
    fields: list[Attribute | Field] = [
        Field(intrinsic) for intrinsic in COMPARED_INTRINSICS
    ]
    for scope, attributes in (
        (Scope.SPAN, row.span.attributes),
        (Scope.RESOURCE, (("service.name", ""), *row.origin.resource.attributes)),
    ):
        fields += [Attribute(scope, name) for name, _ in attributes]
    for field in dict.fromkeys(fields):
        if (value := first_label(values(field, row, tree))) is not None:
            yield str(field), value
