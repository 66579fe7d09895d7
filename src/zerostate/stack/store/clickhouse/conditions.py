"""Translation of search conditions to ClickHouse WHERE clauses."""

from collections.abc import Iterator
from typing import Final

from sqlglot import exp

from zerostate.stack.store.clickhouse.fields import LISTS, MAPS, ClickHouseFields
from zerostate.stack.store.clickhouse.long_conditions import compile_condition
from zerostate.stack.store.queries.expressions import condition
from zerostate.stack.traceql.syntax import Expression, operands
from zerostate.stack.traceql.tags import TagCondition

_LATEST_NS: Final = 2**63 - 1
"""The largest timestamp that the table can hold, in the year 2262."""


def conditions(
    first_ns: int, last_ns: int, expression: Expression | None, columns: frozenset[str]
) -> Iterator[exp.Expr]:
    """Yield conditions whose union selects the spans in range that match `expression`.

    Without tags there is one condition. With tags, the first checks the indexed
    attributes and the second checks events and links, because combining them with OR
    would prevent index use.
    """
    in_range = started_between(first_ns, last_ns)
    if expression is None:
        yield in_range
        return
    tags = [
        term
        for term in operands(expression, "&&", "||")
        if isinstance(term, TagCondition)
    ]
    if not tags:
        yield exp.and_(in_range, compile_condition(expression, columns))
        return
    indexed = {tag: exp.or_(*_indexed(tag, columns)) for tag in tags}
    yield exp.and_(in_range, condition(expression, ClickHouseFields(columns, indexed)))
    nested = {tag: exp.or_(*_nested(tag)) for tag in tags}
    # A single tag is implied by `nested`, which saves reading the attribute maps.
    anywhere: dict[TagCondition, exp.Expr] = {
        tag: exp.or_(indexed[tag], nested[tag]) if len(nested) > 1 else exp.true()
        for tag in nested
    }
    matches = condition(expression, ClickHouseFields(columns, anywhere))
    yield exp.and_(in_range, exp.or_(*nested.values()), matches)


def started_between(first_ns: int, last_ns: int) -> exp.Expr:
    first, last = (
        timestamp_sql(min(bound_ns, _LATEST_NS)) for bound_ns in (first_ns, last_ns)
    )
    return exp.column("Timestamp").between(first, last)


def ended_since(at_ns: int) -> exp.Expr:
    # The duration wraps around for a span that ends before it starts.
    duration = f"if(Duration >= {2**63}, 0, Duration)"
    end = f"toUInt64(toUnixTimestamp64Nano(Timestamp)) + {duration}"
    return exp.condition(f"{end} >= {min(at_ns, _LATEST_NS)}", dialect="clickhouse")


def timestamp_sql(at_ns: int) -> exp.Expr:
    return exp.func("fromUnixTimestamp64Nano", exp.convert(at_ns), dialect="clickhouse")


def _indexed(tag: TagCondition, columns: frozenset[str]) -> Iterator[exp.Expr]:
    for name in MAPS.values():
        if name in columns:
            yield map_matches(exp.column(name), tag)


def _nested(tag: TagCondition) -> Iterator[exp.Expr]:
    for name in LISTS.values():
        predicate = exp.Lambda(
            this=map_matches(exp.column("one"), tag),
            expressions=[exp.to_identifier("one")],
        )
        yield exp.func(
            "arrayExists",
            predicate,
            exp.column("Attributes", name),
            dialect="clickhouse",
        )


def map_matches(attributes: exp.Expr, tag: TagCondition) -> exp.Expr:
    key = exp.convert(tag.key)
    value = exp.Bracket(this=attributes, expressions=[key])
    strings = tag.strings
    matches = exp.or_(*(value.copy().eq(text) for text in strings))
    if "" not in strings:
        return matches
    # A missing map key reads as an empty string.
    present = exp.func(
        "mapContains", attributes.copy(), key.copy(), dialect="clickhouse"
    )
    return exp.and_(present, matches)
