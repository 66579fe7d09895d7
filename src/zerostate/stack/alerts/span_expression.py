"""Alert expressions about spans: TraceQL metrics queries that end in a comparison."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from typing_extensions import override

from zerostate.errors import QuerySyntaxError
from zerostate.stack.alerts.expression import Expression, label_name
from zerostate.stack.store import SeriesQuery
from zerostate.stack.store.evaluation.metrics import SeriesByLabels, evaluate_metrics
from zerostate.stack.store.model.records import Labels
from zerostate.stack.traceql import parse
from zerostate.stack.traceql.syntax import (
    Attribute,
    Binary,
    Compare,
    Filter,
    Literal,
    Metrics,
    MetricsArithmetic,
    MetricsFilter,
    SeriesExpression,
    Threshold,
)

_COUNTING: Final = ("rate", "count_over_time")


@dataclass(frozen=True, slots=True)
class SpanExpression(Expression):
    measured: Metrics
    extrapolate: bool = True

    @classmethod
    def parse(cls, text: str) -> "SpanExpression":
        query = parse(text)
        extrapolate = dict(query.hints).get("extrapolate") is not False
        match query.root:
            case MetricsFilter(metrics=measured, to=Threshold() as threshold):
                expression = cls(text, threshold, measured, extrapolate)
            case _:
                raise QuerySyntaxError(
                    "expected a metrics query with a comparison, such as "
                    "({ status = error } | rate()) > 0.1",
                    start=0,
                )
        if any(isinstance(leaf.measure, Compare) for leaf in expression.leaves()):
            raise QuerySyntaxError("compare(…) is not supported in alerts", start=0)
        return expression

    @property
    def first(self) -> SeriesExpression:
        """The leftmost metrics function."""
        return next(self.leaves())

    @property
    @override
    def label_names(self) -> frozenset[str]:
        names = set()
        for leaf in self.leaves():
            if isinstance(leaf.measure, Compare):
                continue
            names |= {label_name(str(field)) for field in leaf.measure.by}
            names |= {"p"} if leaf.measure.quantiles else set()
            if leaf.measure.function == "histogram_over_time":
                names.add("__bucket")
        return frozenset(names)

    @property
    @override
    def service(self) -> str:
        """The one service that the leftmost filter selects, or an empty string."""
        return _selected_service(self.first.spans)

    def evaluate(
        self, operands: Mapping[SeriesExpression, Mapping[Labels, float]]
    ) -> dict[Labels, float]:
        """Evaluate the left-hand side, given the values of its metrics functions."""

        def points(leaf: SeriesExpression) -> SeriesByLabels:
            series = {labels: (value,) for labels, value in operands[leaf].items()}
            # Arithmetic would treat a missing ungrouped count as 0.
            return series if series or grouping(leaf) else {(): (None,)}

        one_step = SeriesQuery(metrics=self.measured, start_ns=0, end_ns=1, step_ns=1)
        result = evaluate_metrics(self.measured, one_step, points)
        return {
            labels: value for labels, (value,) in result.items() if value is not None
        }

    def holds_for_silent_group(self) -> bool:
        """Return whether a group without any spans can satisfy the condition.

        Ungrouped operands may have any value, so this tries a small and a large one.
        """
        return any(
            self.holds(self.silent_value({leaf: {(): level} for leaf in self.leaves()}))
            for level in (1e-18, 1e18)
        )

    def silent_value(
        self, operands: Mapping[SeriesExpression, Mapping[Labels, float]]
    ) -> float | None:
        """Return the value of a group without any spans, given the ungrouped operands."""
        group: Labels = (("", ""),)
        silent = {
            leaf: {group: 0.0} if count_grouping(leaf) else {}
            for leaf in self.leaves()
            if grouping(leaf)
        }
        return self.evaluate({**operands, **silent}).get(group)

    def holds_without_spans(self) -> bool:
        """Return whether the loss of spans alone can satisfy the condition."""
        nothing: dict[SeriesExpression, dict[Labels, float]] = {
            leaf: {(): 0.0} if count_grouping(leaf) == () else {}
            for leaf in self.leaves()
        }
        return (
            self.holds(self.evaluate(nothing).get(())) or self.holds_for_silent_group()
        )

    def leaves(self) -> Iterator[SeriesExpression]:
        stack = [self.measured]
        while stack:
            match stack.pop():
                case SeriesExpression() as series:
                    yield series
                case MetricsFilter(metrics=inner):
                    stack.append(inner)
                case MetricsArithmetic(left=left, right=right):
                    stack += [right, left]
                case Literal():
                    pass


def _selected_service(node: object) -> str:
    match node:
        case Filter(condition):
            return _selected_service(condition)
        case Binary("&&", left, right):
            return _selected_service(left) or _selected_service(right)
        case Binary("=", Attribute(name="service.name"), Literal(str(name))):
            return name
    return ""


def grouping(leaf: SeriesExpression) -> tuple[str, ...]:
    """Return the fields of the ``by`` clause."""
    measure = leaf.measure
    return () if isinstance(measure, Compare) else tuple(map(str, measure.by))


def count_grouping(leaf: SeriesExpression) -> tuple[str, ...] | None:
    """Return the `grouping` of a function that counts spans, or None for any other."""
    measure = leaf.measure
    is_count = not isinstance(measure, Compare) and measure.function in _COUNTING
    return grouping(leaf) if is_count else None
