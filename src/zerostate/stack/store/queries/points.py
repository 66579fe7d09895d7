"""Step and label helpers shared by metrics queries."""

from typing import Any, Final, TypeAlias

from sqlglot import exp

from zerostate.stack.otlp import SpanKind, StatusCode
from zerostate.stack.store.evaluation.series import MAX_LABEL_CHARS, short_label
from zerostate.stack.store.evaluation.values import normalise_number
from zerostate.stack.store.model.records import Label, Labels, SeriesQuery
from zerostate.stack.store.queries.expressions import Column
from zerostate.stack.traceql.syntax import Attribute, Field, Intrinsic, Type

Point: TypeAlias = tuple[int, Labels, float]
"""A sample: step index, series labels and value."""

_CODES: Final = {Type.KIND: SpanKind, Type.STATUS: StatusCode}


WEIGHT: Final = exp.column("span_weight")


def weight_columns(query: SeriesQuery) -> dict[str, Column]:
    if not query.extrapolate:
        return {}
    return {WEIGHT.name: Column(Field(Intrinsic.WEIGHT), Type.NUMBER)} | {
        f"inferred{number}": Column(each.condition, Type.BOOLEAN)
        for number, each in enumerate(query.inferred_weights)
    }


def span_weight(query: SeriesQuery) -> exp.Expr:
    """Return the SQL equivalent of `weight_in`. The query must select `weight_columns`."""
    if not query.inferred_weights:
        return WEIGHT.copy()
    choice = exp.case()
    for number, (_, starts_ns, weight) in enumerate(query.inferred_weights):
        is_during = exp.column("start_ns").between(starts_ns[0], starts_ns[-1])
        applies = exp.and_(exp.column(f"inferred{number}"), is_during)
        choice = choice.when(applies, exp.cast(exp.convert(weight), "DOUBLE"))
    return exp.paren(WEIGHT * choice.else_(exp.convert(1)))


def span_count(query: SeriesQuery) -> exp.Expr:
    """Return the SQL span count aggregate. The query must select `weight_columns`."""
    return (
        exp.Sum(this=span_weight(query))
        if query.extrapolate
        else exp.Count(this=exp.Star())
    )


def label_columns(field: Attribute | Field, number: int) -> dict[str, Column]:
    """Return the columns that hold `field` as a label, with `number` as their suffix."""
    if field.type in _CODES:
        return {f"code{number}": Column(field, field.type)}
    return {
        f"text{number}": Column(
            field, Type.STRING, is_label=True, max_chars=MAX_LABEL_CHARS
        ),
        f"number{number}": Column(field, Type.NUMBER, is_label=True),
    }


def pop_label(field: Attribute | Field, values: list[Any]) -> Label:
    """Pop the values of `label_columns` from the front of `values` and return the label."""
    if codes := _CODES.get(field.type):
        return codes(values.pop(0)).name.lower()
    text, number = values.pop(0), values.pop(0)
    if text is None and number is not None:
        return normalise_number(number)
    return short_label(text)


def group_by_ordinals(count: int) -> list[exp.Expr]:
    return [exp.convert(number) for number in range(1, count + 1)]


def ended_before(end_ns: int) -> exp.Expr:
    # This form cannot overflow, whatever the span's times.
    start = exp.func("least", exp.column("start_ns"), exp.convert(end_ns))
    return exp.column("duration_ns") < exp.convert(end_ns) - start


def step_start(query: SeriesQuery) -> exp.Expr:
    """Return SQL for the start time of the step that contains a span."""
    if query.step_count == 1:
        return exp.cast(exp.convert(query.start_ns), "BIGINT")
    start: exp.Expr = exp.cast(exp.column("start_ns"), "BIGINT")
    if query.by_end:
        start = exp.paren(start + exp.cast(exp.column("duration_ns"), "BIGINT"))
    since = exp.paren(start - query.start_ns)
    return start - exp.paren(exp.Mod(this=since, expression=exp.convert(query.step_ns)))
