"""Alert expressions: TraceQL metrics queries that end in a comparison."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from zerostate.errors import (
    InvalidQueryError,
    QueryDeadlineError,
    QuerySyntaxError,
)
from zerostate.stack.store import Reader, SeriesQuery
from zerostate.stack.store.evaluation.metrics import (
    Points,
    SeriesByLabels,
    evaluate_metrics,
)
from zerostate.stack.store.evaluation.values import COMPARISONS
from zerostate.stack.store.records import Labels
from zerostate.stack.traceql import parse
from zerostate.stack.traceql.syntax import (
    Compare,
    Literal,
    Metrics,
    MetricsArithmetic,
    MetricsFilter,
    Series,
    Threshold,
)

MAX_SERIES: Final = 1_000
"""Maximum number of series per rule, to prevent alert floods."""

_COUNTING: Final = ("rate", "count_over_time")


@dataclass(frozen=True, slots=True)
class Expression:
    """A query split at its final comparison, so that values are available when not firing."""

    text: str
    measured: Metrics
    threshold: Threshold

    @classmethod
    def parse(cls, text: str) -> "Expression":
        match parse(text).root:
            case MetricsFilter(metrics=measured, to=Threshold() as threshold):
                expression = cls(text, measured, threshold)
            case _:
                raise QuerySyntaxError(
                    "expected a metrics query with a comparison, such as "
                    "({ status = error } | rate()) > 0.1",
                    start=0,
                )
        if any(isinstance(leaf.measure, Compare) for leaf in expression._leaves()):
            raise QuerySyntaxError("compare(…) is not supported in alerts", start=0)
        return expression

    @property
    def first(self) -> Series:
        """The leftmost metrics function."""
        return next(self._leaves())

    @property
    def label_names(self) -> frozenset[str]:
        """The label names that the resulting series can have."""
        names = set()
        for leaf in self._leaves():
            if isinstance(leaf.measure, Compare):
                continue
            names |= {label_name(str(field)) for field in leaf.measure.by}
            names |= {"p"} if leaf.measure.quantiles else set()
            if leaf.measure.function == "histogram_over_time":
                names.add("__bucket")
        return frozenset(names)

    def holds(self, value: float | None) -> bool:
        return value is not None and COMPARISONS[self.threshold.operator](
            value, self.threshold.value
        )

    def most_extreme(self, values: Mapping[Labels, float]) -> float | None:
        """Return the most extreme value in the direction of the threshold."""
        return (min if "<" in self.threshold.operator else max)(
            values.values(), default=None
        )

    async def values(
        self, reader: Reader, query: SeriesQuery, known_from_ns: int
    ) -> SeriesByLabels:
        """Evaluate the left-hand side for each step of `query`.

        Counts without ``by`` are 0 for empty steps that start at or after
        `known_from_ns`. Earlier empty steps have no value, because spans may be
        missing.

        Raises:
            QueryDeadlineError: The query timed out.
            InvalidQueryError: The result has more than `MAX_SERIES` series.
        """
        leaf_results: dict[Series, SeriesByLabels] = {}
        for leaf in self._leaves():
            if leaf in leaf_results:
                continue
            page = await reader.series(_leaf_query(query, leaf))
            if page.is_partial:
                raise QueryDeadlineError(
                    f"query timed out after {query.timeout_s:.0f} s; shorten the rule's range"
                )
            by_labels = {series.labels: series.values for series in page.series}
            leaf_results[leaf] = _with_zeros(leaf, by_labels, query, known_from_ns)
        result = evaluate_metrics(self.measured, query, leaf_results.__getitem__)
        if len(result) > MAX_SERIES:
            raise InvalidQueryError(
                f"query returned {len(result)} series, the limit is {MAX_SERIES}; "
                "group by fewer labels or add filters"
            )
        return result

    def _leaves(self) -> Iterator[Series]:
        stack = [self.measured]
        while stack:
            match stack.pop():
                case Series() as series:
                    yield series
                case MetricsFilter(metrics=inner):
                    stack.append(inner)
                case MetricsArithmetic(left=left, right=right):
                    stack += [right, left]
                case Literal():
                    pass


def label_name(field: str) -> str:
    """Return the label name for a field, without the leading dot of unscoped attributes."""
    return field.removeprefix(".")


def label_strings(labels: Labels) -> dict[str, str]:
    return {
        label_name(name): format_number(value)
        if isinstance(value, float)
        else str(value)
        for name, value in labels
        if value not in (None, "")
    }


def format_number(value: float) -> str:
    """Format a number for display: integers in full, others to six significant digits."""
    return f"{value:.0f}" if value.is_integer() else f"{value:.6g}"


def _leaf_query(query: SeriesQuery, leaf: Series) -> SeriesQuery:
    return SeriesQuery(
        metrics=leaf,
        start_ns=query.start_ns,
        end_ns=query.end_ns,
        step_ns=query.step_ns,
        timeout_s=query.timeout_s,
    )


def _with_zeros(
    leaf: Series, series: SeriesByLabels, query: SeriesQuery, known_from_ns: int
) -> SeriesByLabels:
    measure = leaf.measure
    if isinstance(measure, Compare) or measure.by or measure.function not in _COUNTING:
        return series
    points: Points = series.get((), (None,) * query.step_count)
    return {
        (): tuple(
            # The store reports 0 for every empty step, even where spans may be missing.
            (value or 0.0)
            if query.start_ns + step * query.step_ns >= known_from_ns
            else (value or None)
            for step, value in enumerate(points)
        )
    }
