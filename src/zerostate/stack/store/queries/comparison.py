"""SQL for TraceQL's ``compare()``: value frequencies in a selection and its baseline."""

from collections.abc import Iterator, Sequence
from typing import Final

from sqlglot import exp, select

from zerostate.stack.store.evaluation.series import BASELINE, META, SELECTION, TOTAL
from zerostate.stack.store.queries.backend import SPANS, Selection
from zerostate.stack.store.queries.expressions import Column, not_null
from zerostate.stack.store.queries.points import (
    Point,
    group_by_ordinals,
    label_columns,
    pop_label,
    span_count,
    step_start,
    weight_columns,
)
from zerostate.stack.store.records import SeriesQuery
from zerostate.stack.traceql.syntax import Attribute, Compare, Field, Type

_SELECTED: Final = exp.column("selected")


def compare_points(
    spans: Selection,
    compare: Compare,
    fields: Sequence[Attribute | Field],
    query: SeriesQuery,
) -> Iterator[Point]:
    """Yield span counts per group, field and value.

    The top values are selected in SQL, so that the rest are never transferred.
    """
    field_columns = [
        label_columns(field, number) for number, field in enumerate(fields)
    ]
    # Use the same columns in every statement, so that selections can cache them.
    columns = {_SELECTED.name: Column(compare.selection.condition, Type.BOOLEAN)}
    columns |= weight_columns(query)
    for group in field_columns:
        columns |= group
    for field, names in zip(fields, field_columns, strict=True):
        statement = _statement(compare, query, list(map(exp.column, names)))
        candidates = (
            spans.with_attribute(field) if isinstance(field, Attribute) else spans
        )
        for start_ns, is_selected, total, count, *values in candidates.rows(
            statement, columns
        ):
            step = (start_ns - query.start_ns) // query.step_ns
            name = SELECTION if is_selected else BASELINE
            label = (str(field), pop_label(field, values))
            yield step, ((META, name), label), float(count)
            yield step, ((META, name + TOTAL), (str(field), None)), float(total)


def _statement(
    compare: Compare, query: SeriesQuery, values: list[exp.Column]
) -> exp.Query:
    start = exp.column("start_ns")
    selected: list[exp.Expr] = [_SELECTED]
    if compare.start_ns is not None:
        selected.append(start >= compare.start_ns)
    if compare.end_ns is not None:
        selected.append(start < compare.end_ns)
    counted = (
        select(
            exp.alias_(step_start(query), "step"),
            exp.alias_(exp.and_(*selected), "chosen"),
            *values,
            exp.alias_(span_count(query), "spans"),
        )
        .from_(SPANS)
        .where(exp.or_(*map(not_null, values)))
        .group_by(*group_by_ordinals(2 + len(values)))
    )
    step, group, size = map(exp.column, ("step", "chosen", "spans"))
    # Rank by the count over all steps. A single step needs no window sum.
    weight = size if query.step_count == 1 else _sum_over(size, group, *values)
    weighed = select(
        "*",
        exp.alias_(_sum_over(size, step, group), "total"),
        exp.alias_(weight, "weight"),
    ).from_("counted")
    heaviest = exp.Ordered(this=exp.column("weight"), desc=True)
    rank = exp.Window(
        this=exp.DenseRank(),
        partition_by=[group],
        order=exp.Order(expressions=[heaviest, *values]),
    )
    return (
        select("step", "chosen", "total", "spans", *values)
        .from_(weighed.subquery("weighed"))
        .qualify(rank <= compare.top)
        # Otherwise each window sum would recompute the counts.
        .with_("counted", as_=counted, materialized=True)
    )


def _sum_over(size: exp.Expr, *partition: exp.Expr) -> exp.Expr:
    return exp.Window(this=exp.Sum(this=size.copy()), partition_by=list(partition))
