"""The SQL that lists the classes of the spans in a range."""

from functools import cache

import pyarrow as pa
from sqlglot import exp, select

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
from zerostate.stack.store.queries.backend import (
    SPANS,
    BackendSelection,
    BackendSnapshot,
    Columns,
)
from zerostate.stack.store.queries.expressions import Column
from zerostate.stack.traceql.syntax import Field, Intrinsic, Type

_ARROW_TYPES = {Type.BOOLEAN: pa.bool_(), Type.STRING: pa.string()}


def classes_of(spans: SpanRange, snapshot: BackendSnapshot) -> SpanClasses:
    """Return the classes of some spans, and possibly those of spans that are stored with them."""
    statement, columns, schema = _query()

    def distinct(part: BackendSelection) -> pa.Table:
        return part.table(statement, columns, schema)

    spans = spans._replace(condition=all_of(spans.condition, notable()))
    classes: set[SpanClass] = set()
    for table in snapshot.partial_results(spans, "classes", distinct):
        classes.update(map(_span_class, table.to_pylist()))
        if max(len(table), len(classes)) > MAX_CLASSES:
            return SpanClasses(frozenset(classes), is_complete=False)
    return SpanClasses(frozenset(classes))


@cache
def _query() -> tuple[exp.Select, Columns, pa.Schema]:
    columns = {"span_kind": Column(Field(Intrinsic.KIND), Type.KIND)}
    for number, feature in enumerate(feature_conditions()):
        columns[f"feature{number}"] = Column(feature, Type.BOOLEAN)
    for number, field in enumerate(value_fields()):
        columns[f"text{number}"] = Column(field, Type.STRING, is_label=True)
        columns[f"number{number}"] = Column(field, Type.NUMBER, is_label=True)
    types = {
        n: _ARROW_TYPES.get(each.type, pa.float64()) for n, each in columns.items()
    }
    statement = select(*columns).distinct().from_(SPANS).limit(MAX_CLASSES + 1)
    return statement, columns, pa.schema(types)


def _span_class(row: dict[str, str | float | bool | None]) -> SpanClass:
    features = (bool(row[f"feature{n}"]) for n in range(len(feature_conditions())))
    labels = (
        normalise_number(number) if isinstance(number, float) else row[f"text{n}"]
        for n in range(len(value_fields()))
        for number in [row[f"number{n}"]]
    )
    return int(row["span_kind"] or 0), *features, *labels
