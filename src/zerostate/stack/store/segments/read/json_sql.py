"""DuckDB expressions for JSON values and for lists of them."""

import itertools
from typing import Final

from sqlglot import exp

from zerostate.stack.store.model.json_text import key_text
from zerostate.stack.store.queries.expressions import Test, call, not_null
from zerostate.stack.traceql.syntax import Type

_JSON_TYPES: Final = {
    Type.STRING: ("VARCHAR",),
    Type.NUMBER: ("UBIGINT", "BIGINT", "DOUBLE"),
    Type.INTEGER: ("UBIGINT", "BIGINT"),
    Type.BOOLEAN: ("BOOLEAN",),
}
SCALARS: Final = (Type.STRING, Type.NUMBER, Type.BOOLEAN)


def _member(text: exp.Expr, key: str, *parents: str) -> exp.Expr:
    """Extract an object member with a JSON Pointer, which can express any key."""
    key = "$" + key if key.startswith("$") else key
    escaped = key.replace("~", "~0").replace("/", "~1")
    return call("json_extract", text, exp.convert("/" + "/".join((*parents, escaped))))


def member_if_named(column: str, key: str, *parents: str) -> exp.Expr:
    """Like `_member`, with a substring test that avoids parsing the JSON of most rows."""
    text, name = exp.column(column), exp.convert(f"{key_text(key)}:")
    return exp.case().when(call("contains", text, name), _member(text, key, *parents))


def nested_members(column: str, key: str) -> exp.Expr:
    item = exp.to_identifier("one")
    each = elements(_member(struct_field(item, "attributes"), key))
    return call("flatten", for_each(each, item, exp.column(column)))


def elements(value: exp.Expr) -> exp.Expr:
    """Return the elements of a JSON array, or any other JSON value as a list of one.

    A comprehension gives `value` a name. DuckDB would evaluate each mention of it
    separately, and retain the parsed documents of each.
    """
    item = exp.to_identifier("member")
    is_array = call("json_type", item).eq("ARRAY")
    elements = (
        exp.case()
        .when(is_array, exp.cast(item.copy(), "JSON[]", dialect="duckdb"))
        .else_(exp.Array(expressions=[item.copy()]))
    )
    single = exp.Array(expressions=[value])
    return first_item(for_each(elements, item, single, not_null(item)))


def is_type(value: exp.Expr, *kinds: Type) -> exp.Expr:
    names = itertools.chain(*(_JSON_TYPES.get(kind, ()) for kind in kinds))
    return call("json_type", value).isin(*names)


def as_type(value: exp.Expr, kind: Type) -> exp.Expr:
    if kind is Type.STRING:
        return call("json_extract_string", value, exp.convert("$"))
    # DuckDB may also cast values of other types, although the result is unused.
    kind_name = "BOOLEAN" if kind is Type.BOOLEAN else "DOUBLE"
    return exp.TryCast(this=value.copy(), to=exp.DataType.build(kind_name))


def any_of(values: exp.Expr, test: Test) -> exp.Expr:
    item = exp.to_identifier("found")
    matching = for_each(exp.convert(1), item, values, test(item))
    return or_false(call("len", matching) > 0)


def for_each(
    value: exp.Expr,
    item: exp.Identifier,
    iterable: exp.Expr,
    test: exp.Expr | None = None,
) -> exp.Expr:
    each = exp.Comprehension(
        this=value, expression=item, iterator=iterable, condition=test
    )
    return exp.Array(expressions=[each])


def first_scalar(values: exp.Expr, kind: Type) -> exp.Expr:
    """Return the first scalar in a list of JSON values, or null if it is of another type."""
    item = exp.to_identifier("plain")
    typed = exp.case().when(is_type(item, kind), as_type(item, kind))
    return first_item(for_each(typed, item, values, is_type(item, *SCALARS)))


def first_item(values: exp.Expr) -> exp.Expr:
    return call("list_extract", values, exp.convert(1))


def struct_field(struct: exp.Identifier, name: str) -> exp.Expr:
    return exp.Dot(this=struct.copy(), expression=exp.to_identifier(name))


def or_false(condition: exp.Expr) -> exp.Expr:
    return exp.func("coalesce", condition, exp.false())
