"""TraceQL's ``compare()``: value frequencies in a selection and its baseline."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import accumulate
from typing import Any, Final

from sqlglot import exp, select

from zerostate.stack.store.context.result_memory import ResultTooLargeError, attempt
from zerostate.stack.store.evaluation.series import (
    BASELINE,
    META,
    SELECTION,
    TOTAL,
    Row,
    count_values,
    weight_in,
)
from zerostate.stack.store.evaluation.structure import TraceTree
from zerostate.stack.store.model.records import Label, SeriesQuery
from zerostate.stack.store.queries.attribute_rows import (
    KEY,
    NUMBER,
    TEXT,
    AttributeRows,
    as_attribute_rows,
)
from zerostate.stack.store.queries.backend import (
    SPANS,
    BackendSnapshot,
    Columns,
    Selection,
    TooManySpansError,
)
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
from zerostate.stack.store.queries.range_sample import SpanKey
from zerostate.stack.traceql.syntax import Attribute, Compare, Field, Scope, Type
from zerostate.units import NS_PER_US

_SELECTED: Final = exp.column("selected")
_FIELD: Final = exp.column("field_index")
_OWN: Final = "own_"
_COUNTS: Final = ("step", "chosen", "total", "spans")
"""The columns of `_top_values` between the field and its value."""

MAX_FEW_SPANS: Final = 10_000
"""Maximum number of spans that are compared in Python. SQL needs several statements,
whose fixed cost dominates for few spans."""

_MAX_BATCH_FIELDS: Final = 8
_MAX_BATCH_VALUES: Final = 500_000
"""Fields share a statement within these limits. A small selection spends most of a statement
on finding its spans, whereas the distinct values of a large one fill the memory."""

_RARE_SHARE: Final = 0.125
_MIN_RARE_ATTRIBUTES: Final = 8
"""A field costs time for every span, whether or not the span has it. If this many attributes
occur in at most this share of the spans, they are read as rows instead. That costs more
for each value, but nothing for an absent one."""

_LOAD_SPANS: Final = 500
"""Spans loaded at a time, which may have long values."""


def compare_few(
    snapshot: BackendSnapshot, spans: Selection, compare: Compare, query: SeriesQuery
) -> list[Point] | None:
    """Return the result of `compare_points` if the spans are few enough to load."""
    chosen, columns = chosen_column(compare)
    statement = (
        select("start_ns", "trace_id", "span_id", "kind", chosen)
        .from_(SPANS)
        .limit(MAX_FEW_SPANS + 1)
    )
    keys = spans.rows(statement, columns)
    if len(keys) > MAX_FEW_SPANS:
        return None
    return compare_keys(snapshot, [SpanKey(*key) for key in keys], compare, query)


def chosen_column(compare: Compare) -> tuple[exp.Expr, Columns]:
    """Return the column ``chosen``, and the columns that it references."""
    columns = {_SELECTED.name: Column(compare.selection.condition, Type.BOOLEAN)}
    return _is_selected(compare), columns


def compare_keys(
    snapshot: BackendSnapshot, keys: list[SpanKey], compare: Compare, query: SeriesQuery
) -> list[Point] | None:
    """Compare the spans at `keys`, unless they are too large to load."""
    try:
        series = count_values(compare, query.step_count, _load(snapshot, keys, query))
    except ResultTooLargeError:
        return None
    return [
        (step, labels, count)
        for labels, counts in series.items()
        for step, count in enumerate(counts)
        if count
    ]


def _load(
    snapshot: BackendSnapshot, keys: list[SpanKey], query: SeriesQuery
) -> Iterator[tuple[int, bool, Row]]:
    """Yield the spans at `keys` for `count_values`, once each."""
    # In order of time, so that a batch reads few segments.
    pending = list(
        {
            (key.trace_id, key.span_id, key.kind, key.start_ns // NS_PER_US): key
            for key in sorted(keys)
        }.items()
    )
    for offset in range(0, len(pending), _LOAD_SPANS):
        batch = dict(pending[offset : offset + _LOAD_SPANS])
        trace_ids, span_ids, _, _ = map(set, zip(*batch, strict=True))
        with attempt(keep=False):
            for trace in snapshot.traces(list(trace_ids), span_ids=span_ids).values():
                tree = TraceTree(trace)
                for row in trace.spans:
                    span = row.span
                    start_us = span.start_ns // NS_PER_US
                    key = span.trace_id, span.span_id, span.kind, start_us
                    if key in batch:
                        start_ns, *_, is_selected, factor = batch[key]
                        weight = weight_in(query, row, tree)
                        step = (start_ns - query.start_ns) // query.step_ns
                        yield step, is_selected, (row, tree, weight * factor)


def compare_points(
    spans: Selection,
    compare: Compare,
    fields: Sequence[Attribute | Field],
    query: SeriesQuery,
) -> Iterator[Point]:
    """Yield span counts per group, field and value.

    The top values are selected in SQL, so that the rest are never transferred.
    """
    columns = {_SELECTED.name: Column(compare.selection.condition, Type.BOOLEAN)}
    columns |= weight_columns(query)
    source = as_attribute_rows(spans)
    rare = _rare_attributes(source, fields) if source else set()
    common = [field for field in fields if field not in rare]
    yield from _compare_fields(spans, compare, common, columns, query)
    if source and rare:
        statement = _top_values(compare, query, _counted_rows(compare, query))
        for keys in _key_batches(source, rare):
            try:
                rows = source.attribute_rows(keys, statement, columns)
            except TooManySpansError:
                # Rows copy whole values, so long ones take less memory as fields.
                batch = [Attribute(Scope.SPAN, key) for key in sorted(keys)]
                yield from _compare_fields(spans, compare, batch, columns, query)
            else:
                yield from _attribute_points(rows, query)


def _compare_fields(
    spans: Selection,
    compare: Compare,
    fields: Sequence[Attribute | Field],
    base: Columns,
    query: SeriesQuery,
) -> Iterator[Point]:
    field_columns = [
        label_columns(field, number) for number, field in enumerate(fields)
    ]
    # Use the same columns in every statement, so that selections can cache them.
    columns = dict(base)
    for group in field_columns:
        columns |= group
    count = sum(row[0] for row in spans.rows(select("count(*)").from_(SPANS), columns))
    size = max(1, min(_MAX_BATCH_FIELDS, _MAX_BATCH_VALUES // max(1, count)))
    for first in range(0, len(fields), size):
        batch = fields[first : first + size]
        counted = _counted(compare, query, field_columns[first : first + size])
        candidates = spans
        if len(batch) == 1 and isinstance(batch[0], Attribute):
            candidates = spans.with_attribute(batch[0])
        rows = candidates.rows(_top_values(compare, query, counted), columns)
        yield from _field_points(rows, batch, query)


def _rare_attributes(
    source: AttributeRows, fields: Sequence[Attribute | Field]
) -> set[Attribute]:
    """Return the attributes to read as rows."""
    attributes = [
        field
        for field in fields
        if isinstance(field, Attribute) and field.scope is Scope.SPAN
    ]
    if len(attributes) < _MIN_RARE_ATTRIBUTES:
        return set()
    counts = source.key_counts()
    rare = {
        attribute
        for attribute in attributes
        if 0 < counts.by_key.get(attribute.name, 0) <= counts.spans * _RARE_SHARE
    }
    return rare if len(rare) >= _MIN_RARE_ATTRIBUTES else set()


def _key_batches(
    source: AttributeRows, attributes: Iterable[Attribute]
) -> Iterator[set[str]]:
    counts = source.key_counts()
    # A field that every span has needs as much memory.
    max_values = max(counts.spans, _MAX_BATCH_VALUES)
    keys: set[str] = set()
    values = 0
    for key in sorted(attribute.name for attribute in attributes):
        if keys and values + counts.by_key[key] > max_values:
            yield keys
            keys, values = set(), 0
        keys.add(key)
        values += counts.by_key[key]
    yield keys


def _field_points(
    rows: Iterable[tuple[Any, ...]],
    fields: Sequence[Attribute | Field],
    query: SeriesQuery,
) -> Iterator[Point]:
    """Convert the top values of `_counted`."""
    names = list(map(str, fields))
    widths = (len(label_columns(field, 0)) for field in fields)
    offsets = list(accumulate(widths, initial=0))
    for index, *row in rows:
        label = pop_label(fields[index], row[len(_COUNTS) + offsets[index] :])
        yield from _points(row, names[index], label, query)


def _attribute_points(
    rows: Iterable[tuple[Any, ...]], query: SeriesQuery
) -> Iterator[Point]:
    """Convert the top values of `_counted_rows`."""
    for key, *row in rows:
        attribute = Attribute(Scope.SPAN, key)
        label = pop_label(attribute, row[len(_COUNTS) :])
        yield from _points(row, str(attribute), label, query)


def _points(
    row: Sequence[Any], name: str, label: Label, query: SeriesQuery
) -> Iterator[Point]:
    start_ns, is_selected, total, count = row[: len(_COUNTS)]
    step = (start_ns - query.start_ns) // query.step_ns
    group = SELECTION if is_selected else BASELINE
    yield step, ((META, group), (name, label)), float(count)
    yield step, ((META, group + TOTAL), (name, None)), float(total)


def _is_selected(compare: Compare) -> exp.Expr:
    start = exp.column("start_ns")
    selected: list[exp.Expr] = [_SELECTED]
    if compare.start_ns is not None:
        selected.append(start >= compare.start_ns)
    if compare.end_ns is not None:
        selected.append(start < compare.end_ns)
    return exp.alias_(exp.and_(*selected), "chosen")


def _counted(
    compare: Compare, query: SeriesQuery, field_columns: Sequence[Iterable[str]]
) -> exp.Select:
    """Return the number of spans with each value of each field, from one scan.

    Every span is repeated for each field. In that row, the other fields' columns are null.
    """
    numbers: exp.Query = select(exp.alias_(exp.convert(0), _FIELD.name))
    for index in range(1, len(field_columns)):
        numbers = numbers.union(select(exp.convert(index)), distinct=False)
    own = {
        name: exp.case().when(_FIELD.eq(index), exp.column(name))
        for index, names in enumerate(field_columns)
        for name in names
    }
    counted = _count_by(compare, query, _FIELD, own)
    return counted.join(numbers.subquery("fields"), join_type="cross")


def _counted_rows(compare: Compare, query: SeriesQuery) -> exp.Select:
    """Return the equivalent of `_counted` for `AttributeRows.attribute_rows`."""
    key = exp.alias_(exp.column(KEY), _FIELD.name)
    own = {"text": exp.column(TEXT), "number": exp.column(NUMBER)}
    return _count_by(compare, query, key, own)


def _count_by(
    compare: Compare, query: SeriesQuery, field: exp.Expr, own: Mapping[str, exp.Expr]
) -> exp.Select:
    return (
        select(
            exp.alias_(step_start(query), "step"),
            _is_selected(compare),
            field,
            *(exp.alias_(value, _OWN + name) for name, value in own.items()),
            exp.alias_(span_count(query), "spans"),
        )
        .from_(SPANS)
        .where(exp.or_(*map(not_null, own.values())))
        .group_by(*group_by_ordinals(3 + len(own)))
    )


def _top_values(compare: Compare, query: SeriesQuery, counted: exp.Select) -> exp.Query:
    values = [
        exp.column(name) for name in counted.named_selects if name.startswith(_OWN)
    ]
    step, group, size = map(exp.column, ("step", "chosen", "spans"))
    # Rank by the count over all steps. A single step needs no window sum.
    weight = size if query.step_count == 1 else _sum_over(size, group, _FIELD, *values)
    weighed = select(
        "*",
        exp.alias_(_sum_over(size, step, group, _FIELD), "total"),
        exp.alias_(weight, "weight"),
    ).from_("counted")
    heaviest = exp.Ordered(this=exp.column("weight"), desc=True)
    rank = exp.Window(
        this=exp.DenseRank(),
        partition_by=[group, _FIELD.copy()],
        order=exp.Order(expressions=[heaviest, *values]),
    )
    return (
        select(_FIELD, *_COUNTS, *values)
        .from_(weighed.subquery("weighed"))
        .qualify(rank <= compare.top)
        # Otherwise each window sum would recompute the counts.
        .with_("counted", as_=counted, materialized=True)
    )


def _sum_over(size: exp.Expr, *partition: exp.Expr) -> exp.Expr:
    return exp.Window(
        this=exp.Sum(this=size.copy()), partition_by=[each.copy() for each in partition]
    )
