"""The SQL that lists the classes of the spans in a range."""

from functools import cache
from typing import TypeAlias

import pyarrow as pa

from zerostate.stack.store.capabilities.analysis import SpanRange
from zerostate.stack.store.evaluation.matching import all_of
from zerostate.stack.store.evaluation.span_classes import (
    MAX_CLASSES,
    SpanClass,
    SpanClasses,
    feature_conditions,
    notable,
    value_fields,
)
from zerostate.stack.store.evaluation.values import normalise_number
from zerostate.stack.store.model.records import Label
from zerostate.stack.store.queries.backend import (
    BackendSelection,
    BackendSnapshot,
    Columns,
)
from zerostate.stack.store.queries.expressions import Column
from zerostate.stack.traceql.syntax import Field, Intrinsic, Type

_Row: TypeAlias = dict[str, str | float | bool | None]


def classes_of(spans: SpanRange, snapshot: BackendSnapshot) -> SpanClasses:
    """Return the classes of some spans, and possibly those of spans that are stored with them."""

    def distinct(part: BackendSelection) -> pa.Table:
        return part.distinct(_columns(), MAX_CLASSES + 1)

    spans = spans._replace(condition=all_of(spans.condition, notable()))
    classes: set[SpanClass] = set()
    for table in snapshot.partial_results(spans, "classes", distinct):
        classes.update(map(_span_class, table.to_pylist()))
        if max(len(table), len(classes)) > MAX_CLASSES:
            return SpanClasses(frozenset(classes), is_complete=False)
    return SpanClasses(frozenset(classes))


@cache
def _columns() -> Columns:
    columns = {"span_kind": Column(Field(Intrinsic.KIND), Type.KIND)}
    for number, feature in enumerate(feature_conditions()):
        columns[f"feature{number}"] = Column(feature, Type.BOOLEAN)
    for number, field in enumerate(value_fields()):
        columns[f"text{number}"] = Column(field, Type.STRING, is_label=True)
        columns[f"number{number}"] = Column(field, Type.NUMBER, is_label=True)
    return columns


def _span_class(row: _Row) -> SpanClass:
    features = (bool(row.get(f"feature{n}")) for n in range(len(feature_conditions())))
    labels = (_label(row, n) for n in range(len(value_fields())))
    return int(row["span_kind"] or 0), *features, *labels


def _label(row: _Row, position: int) -> Label:
    number = row.get(f"number{position}")
    if number is None:
        return row.get(f"text{position}")
    return normalise_number(float(number))
