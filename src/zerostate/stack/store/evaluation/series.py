"""TraceQL metrics functions over traces in memory."""

import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from itertools import accumulate
from typing import Final

from zerostate._base.caches import memoise
from zerostate.stack.store.aggregates.span_metrics import nearest_rank
from zerostate.stack.store.evaluation.links import TraceLinks, resolve_links
from zerostate.stack.store.evaluation.metrics import (
    Points,
    SeriesByLabels,
    evaluate_metrics,
)
from zerostate.stack.store.evaluation.sets import selected
from zerostate.stack.store.evaluation.structure import TraceTree
from zerostate.stack.store.evaluation.values import (
    calculate,
    first_label,
    normalise_number,
    numbers,
    scalars,
    span_matches,
    values,
)
from zerostate.stack.store.model.records import (
    Label,
    Labels,
    SeriesQuery,
    StoredSpan,
    Trace,
)
from zerostate.stack.store.model.sampling_weight import weight_of
from zerostate.stack.traceql.syntax import (
    Attribute,
    Compare,
    Field,
    Intrinsic,
    MetricsFunction,
    Scope,
    SeriesExpression,
    Type,
)
from zerostate.units import NS_PER_S

COMPARED_INTRINSICS: Final = (
    *(Intrinsic.NAME, Intrinsic.KIND, Intrinsic.STATUS, Intrinsic.STATUS_MESSAGE),
    *(Intrinsic.INSTRUMENTATION_NAME, Intrinsic.INSTRUMENTATION_VERSION),
)
"""The intrinsics that ``compare()`` includes in addition to attributes."""

ROOT_FIELDS: Final = (
    Field(Intrinsic.TRACE_ROOT_NAME),
    Field(Intrinsic.TRACE_ROOT_SERVICE),
)
"""The fields that `Compare.with_roots` adds."""

META: Final = "__meta_type"
"""The label that assigns a ``compare()`` series to the selection or the baseline."""

SELECTION: Final = "selection"
BASELINE: Final = "baseline"
TOTAL: Final = "_total"
"""Group name suffix of the series that counts all spans that have the attribute."""

QUANTILE: Final = "p"
BUCKET: Final = "__bucket"
"""Labels added by the quantile and histogram functions."""

MAX_LABEL_CHARS: Final = 2_048
"""Length at which label values are truncated. Grouping by a prompt would retain all of them."""

_INTRINSIC_FIELDS: Final = {
    str(Field(name)): Field(name) for name in COMPARED_INTRINSICS
}
_WITH_ROOTS: Final = _INTRINSIC_FIELDS | {str(field): field for field in ROOT_FIELDS}

Row = tuple[StoredSpan, TraceTree, float]
"""A span, its trace and its weight."""

_Samples = list[tuple[float, float]]
"""Values with their weights."""


def measured_series(
    query: SeriesQuery,
    traces: Iterable[Trace],
    estimated: set[tuple[int, Labels]] | None = None,
) -> SeriesByLabels:
    """Evaluate `query`, and add the entries of `SeriesPage.estimated` to `estimated`."""
    collected = set() if estimated is None else estimated
    return evaluate_metrics(
        query.metrics, query, partial(_evaluate_series, query, list(traces), collected)
    )


def _evaluate_series(
    query: SeriesQuery,
    traces: Iterable[Trace],
    estimated: set[tuple[int, Labels]],
    series: SeriesExpression,
) -> SeriesByLabels:
    steps: list[list[Row]] = [[] for _ in range(query.step_count)]
    spans = resolve_links(series.spans, TraceLinks(traces))
    for trace in traces:
        tree = TraceTree(trace)
        for row in selected(spans, trace):
            at_ns = row.span.start_ns + (row.span.duration_ns if query.by_end else 0)
            if query.start_ns <= at_ns < query.end_ns:
                step = (at_ns - query.start_ns) // query.step_ns
                steps[step].append((row, tree, weight_in(query, row, tree)))
    if isinstance(series.measure, Compare):
        return _compare(series.measure, steps)
    return _aggregate_steps(query, series.measure, steps, estimated)


def weight_in(query: SeriesQuery, row: StoredSpan, tree: TraceTree) -> float:
    """Return the weight with which a span counts in a query."""
    # A row without a span id stands for a log record, which no sampler has dropped.
    if not (query.extrapolate and row.span.span_id):
        return 1
    recorded = weight_of(row.span.trace_state)
    for condition, starts_ns, weight in query.inferred_weights:
        if row.span.start_ns in starts_ns and span_matches(condition, row, tree):
            return recorded * weight
    return recorded


def _aggregate_steps(
    query: SeriesQuery,
    measure: MetricsFunction,
    steps: Sequence[Sequence[Row]],
    estimated: set[tuple[int, Labels]],
) -> SeriesByLabels:
    groups: defaultdict[Labels, list[_Samples]] = defaultdict(
        lambda: [[] for _ in steps]
    )
    for number, rows in enumerate(steps):
        for row, tree, weight in rows:
            labels = tuple(
                (str(field), short_label(first_label(values(field, row, tree))))
                for field in measure.by
            )
            if measure.of is None:
                groups[labels][number].append((1, weight))
                continue
            if samples := tuple(numbers(values(measure.of, row, tree)))[:1]:
                if measure.function == "histogram_over_time":
                    upper = normalise_number(
                        to_series_unit(measure, bucket(samples[0]))
                    )
                    groups[(*labels, (BUCKET, upper))][number].append((1, weight))
                else:
                    groups[labels][number].append(
                        (to_series_unit(measure, samples[0]), weight)
                    )
    estimated.update(
        (number, labels[: len(measure.by)])
        for labels, by_step in groups.items()
        for number, weighted in enumerate(by_step)
        if any(weight != 1 for _, weight in weighted)
    )
    return dict(_reduce_groups(query, measure, groups.items()))


def to_series_unit(measure: MetricsFunction, value: float) -> float:
    """Convert nanoseconds to seconds if `measure` is applied to a duration."""
    is_duration = measure.of is not None and measure.of.type is Type.DURATION
    return value / NS_PER_S if is_duration else value


def bucket(value: float) -> float:
    """Return the histogram bucket of `value`: the smallest power of two >= `value`."""
    return 0.0 if value <= 0 else calculate("^", 2, math.ceil(math.log2(value)))


def _reduce_groups(
    query: SeriesQuery,
    measure: MetricsFunction,
    groups: Iterable[tuple[Labels, list[_Samples]]],
) -> Iterator[tuple[Labels, Points]]:
    for labels, steps in groups:
        match measure.function:
            case "rate":
                yield (
                    labels,
                    tuple(
                        _weight(samples) / step_width_s(query, number)
                        for number, samples in enumerate(steps)
                    ),
                )
            case "count_over_time" | "histogram_over_time":
                yield labels, tuple(_weight(samples) for samples in steps)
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


def _weight(samples: _Samples) -> float:
    return math.fsum(weight for _, weight in samples)


def _sum(samples: _Samples) -> float:
    return sum(value * weight for value, weight in samples)


_REDUCERS: Final[dict[str, Callable[[_Samples], float]]] = {
    "avg_over_time": lambda samples: _sum(samples) / _weight(samples),
    "max_over_time": lambda samples: max(samples)[0],
    "min_over_time": lambda samples: min(samples)[0],
    "sum_over_time": _sum,
}


def step_width_s(query: SeriesQuery, step: int) -> float:
    """Return the covered time of a step in seconds. The last step may be truncated."""
    start_ns = query.start_ns + step * query.step_ns
    return query.coverage.seconds(start_ns, min(start_ns + query.step_ns, query.end_ns))


def _quantile(ordered: _Samples, quantile: float) -> float | None:
    """Return the weighted nearest-rank quantile of sorted values."""
    if not ordered:
        return None
    reached = list(accumulate(weight for _, weight in ordered))
    return ordered[nearest_rank(reached, quantile)][0]


def short_label(label: Label) -> Label:
    """Truncate a string that reaches `MAX_LABEL_CHARS`, and mark it with an ellipsis."""
    if isinstance(label, str) and len(label) >= MAX_LABEL_CHARS:
        return label[:MAX_LABEL_CHARS] + "…"
    return label


def _compare(compare: Compare, steps: Sequence[Sequence[Row]]) -> SeriesByLabels:
    spans = (
        (number, _is_selected(compare, *row[:2]), row)
        for number, rows in enumerate(steps)
        for row in rows
    )
    return count_values(compare, len(steps), spans)


def count_values(
    compare: Compare, step_count: int, spans: Iterable[tuple[int, bool, Row]]
) -> SeriesByLabels:
    """Evaluate ``compare()``, given the step of each span and whether it is selected."""
    counts: defaultdict[tuple[str, str], defaultdict[str | float, list[float]]]
    counts = defaultdict(lambda: defaultdict(lambda: [0.0] * step_count))
    intrinsics = _WITH_ROOTS if compare.with_roots else _INTRINSIC_FIELDS
    for number, is_selected, (row, tree, weight) in spans:
        group = SELECTION if is_selected else BASELINE
        for name, value in _field_values(intrinsics, row, tree):
            counts[group, name][value][number] += weight
    series: dict[Labels, Points] = {}
    for (group, name), by_value in counts.items():
        ordered = sorted(by_value, key=lambda key: (-sum(by_value[key]), str(key)))
        for value in ordered[: compare.top]:
            labels: Labels = ((META, group), (name, value))
            series[labels] = tuple(by_value[value])
        total = tuple(map(math.fsum, zip(*by_value.values(), strict=True)))
        series[(META, group + TOTAL), (name, None)] = total
    return series


def _is_selected(compare: Compare, row: StoredSpan, tree: TraceTree) -> bool:
    first_ns, end_ns = compare.start_ns, compare.end_ns
    return (
        (first_ns is None or first_ns <= row.span.start_ns)
        and (end_ns is None or row.span.start_ns < end_ns)
        and span_matches(compare.selection.condition, row, tree)
    )


def _field_values(
    intrinsics: dict[str, Field], row: StoredSpan, tree: TraceTree
) -> Iterator[tuple[str, str | float]]:
    """Yield the name and first value of each field of a span."""
    for name, field in intrinsics.items():
        if (label := short_label(first_label(values(field, row, tree)))) is not None:
            yield name, label
    service = ("service.name", row.origin.service_name)
    for scope, attributes in (
        (Scope.SPAN, row.span.attributes),
        (Scope.RESOURCE, (service, *row.origin.resource.attributes)),
    ):
        # The first of duplicate keys counts.
        for key, value in dict(reversed(attributes)).items():
            label = value if type(value) is str else first_label(tuple(scalars(value)))
            if (label := short_label(label)) is not None:
                yield _attribute_name(scope, key), label


@memoise(max_bytes=10**6)
def _attribute_name(scope: Scope, key: str) -> str:
    return str(Attribute(scope, key))
