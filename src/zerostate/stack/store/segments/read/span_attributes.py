"""Queries over the attributes of spans whose cost does not depend on the number of keys."""

from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any, Final, TypeAlias

from sqlglot import exp, select

from zerostate.stack.store.evaluation.series import MAX_LABEL_CHARS
from zerostate.stack.store.model.json_text import key_text
from zerostate.stack.store.queries.attribute_rows import (
    KEY,
    NUMBER,
    SPAN_COLUMNS,
    TEXT,
    KeyCounts,
)
from zerostate.stack.store.queries.backend import SPANS
from zerostate.stack.store.queries.expressions import call
from zerostate.stack.store.segments.format.columns import OVERFLOW, attribute_key
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.read.json_sql import (
    SCALARS,
    as_type,
    elements,
    first_item,
    for_each,
    is_type,
)
from zerostate.stack.traceql.syntax import Type

Execute: TypeAlias = Callable[
    [exp.Query, Mapping[str, exp.Expr]], list[tuple[Any, ...]]
]
"""A function that runs a query of `SPANS` with additional columns."""

_OVERFLOW_KEYS: Final = (
    select("name", "count(*)")
    .from_(
        select(f"unnest(json_keys({OVERFLOW})) AS name", dialect="duckdb")
        .from_(SPANS)
        .subquery()
    )
    .group_by("name")
)

ATTRIBUTE_TABLE: Final = (
    select(*SPAN_COLUMNS, KEY, TEXT, NUMBER)
    .distinct(*SPAN_COLUMNS, KEY)
    .from_(select("*", "row_number() OVER () AS arrival").from_(SPANS).subquery())
    .order_by("arrival DESC")
)
"""The statement of `BackendAttributeRows.attribute_table`. Of the copies of a span, the
last counts, as in `span_ids.duplicate_rows`."""

_PRECEDENCE: Final = "sbidj"
"""The order of the type suffixes, for a duplicate key whose values have several types. The
columns do not record which came first, and labels prefer text."""

_KEYS: Final = exp.column("member_keys")
_VALUES: Final = exp.column("member_values")

_MEMBERS: Final = (
    select(
        "*",
        f"unnest({_KEYS}) AS member_key",
        f"unnest({_VALUES}) AS member_value",
        f"unnest(range(1, len({_KEYS}) + 1)) AS member_position",
        dialect="duckdb",
    )
    .from_(SPANS)
    .subquery()
)

_IS_FIRST: Final = exp.condition(
    f"list_position({_KEYS}, member_key) = member_position", dialect="duckdb"
)
"""Of duplicate keys, the first counts."""

_UNESCAPED_KEY: Final = exp.condition(
    "CASE WHEN starts_with(member_key, '$') THEN member_key[2:] ELSE member_key END",
    dialect="duckdb",
)


def count_keys(segments: Sequence[Segment], execute: Execute) -> KeyCounts:
    """Return how often each key occurs in the spans that `execute` queries."""
    names = _dedicated_columns(segments)
    columns = {
        f"a{index}": exp.column(name, quoted=True) for index, name in enumerate(names)
    }
    counts = (exp.Count(this=exp.column(name)) for name in columns)
    [row] = execute(select("count(*)", *counts).from_(SPANS), columns)
    occurrences: Counter[str] = Counter()
    for name, count in zip(names, row[1:], strict=True):
        occurrences[attribute_key(name)] += count
    for key, count in execute(_OVERFLOW_KEYS, {}):
        occurrences[key.removeprefix("$")] += count
    return KeyCounts(row[0], occurrences)


def member_columns(
    segments: Sequence[Segment], keys: Collection[str]
) -> dict[str, exp.Expr]:
    """Return the columns that `unpivoted` needs: parallel lists of keys and JSON values."""
    objects: list[exp.Expr] = [exp.column(OVERFLOW)]
    names = [
        name for name in _dedicated_columns(segments) if attribute_key(name) in keys
    ]
    names.sort(key=lambda name: _PRECEDENCE.index(name[-1]))
    if names:
        objects.insert(0, _json_object(names))
    key_lists = (call("json_keys", each) for each in objects)
    value_lists = (call("json_extract", each, exp.convert("$.*")) for each in objects)
    return {
        _KEYS.name: call("list_concat", *key_lists),
        _VALUES.name: call("list_concat", *value_lists),
    }


def unpivoted(statement: exp.Query, keys: Collection[str]) -> exp.Query:
    """Rewrite `statement` as `AttributeRows.attribute_rows` specifies."""
    item, scalar = exp.to_identifier("plain"), exp.column("member_scalar")
    scalars = for_each(
        item, item, elements(exp.column("member_value")), is_type(item, *SCALARS)
    )
    wanted = (
        select("*", exp.alias_(first_item(scalars), scalar.name))
        .from_(_MEMBERS)
        .where(_UNESCAPED_KEY.isin(*keys), _IS_FIRST)
    )
    # As labels, booleans are the strings "true" and "false".
    is_text = is_type(scalar, Type.STRING, Type.BOOLEAN)
    prefix = call("left", as_type(scalar, Type.STRING), exp.convert(MAX_LABEL_CHARS))
    text = exp.case().when(is_text, prefix)
    number = exp.case().when(is_type(scalar, Type.NUMBER), as_type(scalar, Type.NUMBER))
    rows = select(
        "*",
        exp.alias_(_UNESCAPED_KEY, KEY),
        exp.alias_(text, TEXT),
        exp.alias_(number, NUMBER),
    ).from_(wanted.subquery())
    rewritten = statement.copy()
    for table in list(rewritten.find_all(exp.Table)):
        if table.name == SPANS:
            table.replace(rows.subquery())
    return rewritten


def _dedicated_columns(segments: Sequence[Segment]) -> list[str]:
    return sorted(
        {name for segment in segments for name in segment.labels.columns.values}
    )


def _json_object(columns: Sequence[str]) -> exp.Expr:
    """Return the values of dedicated columns as a JSON object, like the overflow column.

    A column that a segment lacks is a constant NULL there, which costs nothing per span.
    """
    members = []
    for name in columns:
        value: exp.Expr = exp.column(name, quoted=True)
        if name.endswith(":d"):
            value = exp.case().when(call("isfinite", value), value)
        if name.endswith(":s"):
            value = call("to_json", call("left", value, exp.convert(MAX_LABEL_CHARS)))
        head = exp.convert(f",{key_text(attribute_key(name))}:")
        members.append(exp.DPipe(this=head, expression=exp.cast(value, "VARCHAR")))
    # Unlike ||, concat() skips nulls.
    text = call("substr", call("concat", *members), exp.convert(2))
    return call("concat", exp.convert("{"), text, exp.convert("}"))
