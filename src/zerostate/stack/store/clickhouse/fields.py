"""Mapping of TraceQL fields to ClickHouse columns; see `queries.expressions.Fields`.

The exporter's schema stores all attribute values as strings, and arrays as JSON. The
values of such an attribute are its text, followed by its elements.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Final, final

from sqlglot import exp, parse_one

from zerostate.stack.otlp import SpanKind
from zerostate.stack.otlp.model import UNKNOWN_SERVICE
from zerostate.stack.patterns import anchored, escape
from zerostate.stack.store.clickhouse.stringify import KINDS, STATUSES
from zerostate.stack.store.evaluation.matching import SERVICE_NAME
from zerostate.stack.store.evaluation.values import ARRAY_START
from zerostate.stack.store.model.sampling_weight import CLICKHOUSE_WEIGHT
from zerostate.stack.store.queries.backend import CLIENTS
from zerostate.stack.store.queries.expressions import (
    Test,
    call,
    indexable,
    indexable_unless,
    not_null,
    substitute,
)
from zerostate.stack.traceql.syntax import (
    Attribute,
    Field,
    Intrinsic,
    Scope,
    TextSearch,
    Type,
)
from zerostate.stack.traceql.tags import TagCondition

MAPS: Final = {
    Scope.SPAN: "SpanAttributes",
    Scope.RESOURCE: "ResourceAttributes",
    Scope.INSTRUMENTATION: "ScopeAttributes",
}
LISTS: Final = {Scope.EVENT: "Events", Scope.LINK: "Links"}
_ITEM_COLUMNS: Final = {
    Scope.EVENT: ("Attributes", "Name", "Timestamp"),
    Scope.LINK: ("Attributes", "SpanId", "TraceId"),
}
SPAN_VALUES: Final = exp.column("span_values")
"""The name for the result of `span_values`."""

_ITEM: Final = exp.column("one")
_START: Final = "toUnixTimestamp64Nano(Timestamp)"
KIND: Final = f"transform(SpanKind, {list(KINDS)}, {list(KINDS.values())}, 0)"
STATUS: Final = f"transform(StatusCode, {list(STATUSES)}, {list(STATUSES.values())}, 0)"
_ID: Final = "cityHash64(TraceId, SpanId)"
_CLIENT_IDS: Final = f"SELECT {_ID} FROM {CLIENTS}"  # noqa: S608  # our own names
_SHARES_ID: Final = (
    f"{KIND} = {int(SpanKind.SERVER)} AND {_ID} GLOBAL IN ({_CLIENT_IDS})"
)
"""Matches server spans that share their client's id and are therefore its children."""

_EXACT_DURATION: Final = f"if(Duration > bitNot(toUInt64({_START})), 0, Duration)"
"""Span duration. The stored column wraps around if a span ends before it starts."""

_STRING_COLUMNS: Final = {
    Intrinsic.ID: "SpanId",
    Intrinsic.INSTRUMENTATION_NAME: "ScopeName",
    Intrinsic.INSTRUMENTATION_VERSION: "ScopeVersion",
    Intrinsic.NAME: "SpanName",
    Intrinsic.PARENT_ID: "ParentSpanId",
    Intrinsic.STATUS_MESSAGE: "StatusMessage",
    Intrinsic.TRACE_ID: "TraceId",
    Intrinsic.TRACE_STATE: "TraceState",
}
_COMPUTED_COLUMNS: Final = {
    Intrinsic.DURATION: f"if(Duration >= {2**63}, 0, toInt64(Duration))",
    Intrinsic.KIND: KIND,
    Intrinsic.NESTED_SET_PARENT: (
        f"if(ParentSpanId = '' AND NOT ({_SHARES_ID}), -1, 1)"
    ),
    Intrinsic.STATUS: STATUS,
    Intrinsic.WEIGHT: CLICKHOUSE_WEIGHT,
}
_NESTED: Final = {
    Intrinsic.EVENT_NAME: "Events.Name",
    Intrinsic.EVENT_TIME: (
        f"arrayMap(at -> toUnixTimestamp64Nano(at) - {_START}, Events.Timestamp)"
    ),
    Intrinsic.LINK_SPAN_ID: "Links.SpanId",
    Intrinsic.LINK_TRACE_ID: "Links.TraceId",
}
_SEARCHABLE_STRINGS: Final = (
    "arrayConcat([SpanName, StatusMessage], Events.Name, "
    "mapKeys(SpanAttributes), mapValues(SpanAttributes), "
    "arrayFlatten(arrayMap(each -> arrayConcat(mapKeys(each), mapValues(each)), "
    "Events.Attributes)))"
)
"""An array of all strings that `TextSearch` searches."""

_JSON: Final = exp.column("json_text")
_ELEMENTS: Final = parse_one(
    "arrayMap(raw -> if(startsWith(raw, '\"'), JSONExtractString(raw), raw), "
    "arrayFilter(raw -> left(raw, 1) NOT IN ('[', '{', 'n'), "
    "JSONExtractArrayRaw(json_text)))",
    dialect="clickhouse",
)
"""The stringified scalars of the array `_JSON`."""

_SIMPLE_PATTERN: Final = re.compile(r"(?:[\w /:,=@.*+-]|\\\.)*", re.ASCII)
r"""Patterns that may use ClickHouse's substring prefilter, which is many times faster.

The prefilter has its own parser, which misreads ``\x41``, ``\pL`` and ``é*`` and then drops
matching rows. A leading ``(?-i)`` turns it off without changing the pattern's meaning.
"""


@final
class ClickHouseFields:
    def __init__(
        self,
        columns: frozenset[str],
        tags: Mapping[TagCondition, exp.Expr] | None = None,
        *,
        has_span_values: bool = False,
    ) -> None:
        """Take the table's column names, and precompiled SQL for each tag condition.

        With `has_span_values`, comparisons read `SPAN_VALUES`, which the caller must bind.
        """
        self._has_span_values = has_span_values
        self._columns = columns
        self._tags = tags or {}

    def any(self, field: Attribute | Field, kind: Type, test: Test) -> exp.Expr:
        if isinstance(field, Attribute) and field.scope is Scope.ANY:
            span_field, resource_field = _scoped(field)
            fallback = self.any(resource_field, kind, test)
            return (
                exp.case()
                .when(self.has(span_field), self.any(span_field, kind, test))
                .else_(fallback)
            )
        if kind is not _kind(field):
            return exp.false()
        if (direct := _column_test(field, test)) is not None:
            return direct
        return self._any_value(field, kind, test)

    def _any_value(self, field: Attribute | Field, kind: Type, test: Test) -> exp.Expr:
        if isinstance(field, Attribute) and MAPS.get(field.scope) in self._columns:
            key = exp.convert(field.name)
            if test is not_null:
                return call("mapContains", exp.column(MAPS[field.scope]), key)
            if self._has_span_values and field.scope is Scope.SPAN:
                lookup = exp.Bracket(this=SPAN_VALUES.copy(), expressions=[key])
                return _any_of(lookup, test)
        may_be_array = isinstance(field, Attribute) and test is not not_null
        if (values := self._list(field)) is not None:
            if test is not_null:
                return call("notEmpty", values)
            if may_be_array:
                values = call("arrayFlatten", _values_of_each(values))
            return _any_of(values, test)
        value = self.first_value(field, kind)
        matches = _null_as_false(test(value.copy()))
        if not may_be_array or value == exp.null():
            return matches
        text = exp.func("coalesce", value, exp.convert(""))
        return exp.paren(exp.or_(matches, _any_of(_elements(text), test)))

    def has(self, field: Attribute | Field) -> exp.Expr:
        return self.any(field, _kind(field), not_null)

    def first_value(self, field: Attribute | Field, kind: Type) -> exp.Expr:
        if kind is not _kind(field):
            return exp.null()
        if (values := self._list(field)) is not None:
            first = call("arrayElement", values, exp.convert(1))
            return exp.case().when(call("notEmpty", values), first)
        if isinstance(field, Field):
            return self._intrinsic(field.intrinsic)
        if field.scope is Scope.ANY:
            span_value, resource_value = (
                self.first_value(scoped, kind) for scoped in _scoped(field)
            )
            return exp.func("coalesce", span_value, resource_value)
        if field == SERVICE_NAME:
            return _sql(f"if(ServiceName = '', '{UNKNOWN_SERVICE}', ServiceName)")
        column = MAPS[field.scope]
        exists = column in self._columns
        return _in_map(exp.column(column), field.name) if exists else exp.null()

    def _intrinsic(self, intrinsic: Intrinsic) -> exp.Expr:
        if text := _STRING_COLUMNS.get(intrinsic):
            return _sql(text if text in self._columns else "''")
        return _sql(_COMPUTED_COLUMNS[intrinsic])

    def of_items(self, sql: exp.Expr, scope: Scope, where: exp.Expr) -> exp.Expr:
        columns = [exp.column(name, LISTS[scope]) for name in _ITEM_COLUMNS[scope]]
        items = [exp.to_identifier(f"item{column.name}") for column in columns]
        singletons: dict[exp.Column, exp.Expr] = {
            column: exp.Array(expressions=[item])
            for column, item in zip(columns, items, strict=True)
        }
        test = exp.Lambda(
            this=_null_as_false(substitute(where, singletons)),
            expressions=[exp.to_identifier("kept"), *items],
        )
        kept = {name: call("arrayFilter", test, name, *columns) for name in columns}
        return substitute(sql, kept)

    def mentions(self, search: TextSearch) -> exp.Expr:
        strings = _sql(_SEARCHABLE_STRINGS)
        if search.includes_resource:
            strings = call(
                "arrayConcat", strings, _sql("mapValues(ResourceAttributes)")
            )
        return _array_function("arrayExists", contains(_ITEM, search.text), strings)

    def has_tag(self, tag: TagCondition) -> exp.Expr:
        return self._tags[tag].copy()

    def prefix(self, text: exp.Expr, chars: int) -> exp.Expr:
        return exp.Anonymous(this="leftUTF8", expressions=[text, exp.convert(chars)])

    def matches(self, text: exp.Expr, pattern: str) -> exp.Expr:
        prefix = "" if _SIMPLE_PATTERN.fullmatch(pattern) else "(?-i)"
        return call("match", text, exp.convert(prefix + anchored(pattern)))

    def _list(self, field: Attribute | Field) -> exp.Expr | None:
        """Return the array of values of an event or link field, or None for other fields."""
        if isinstance(field, Field):
            nested = _NESTED.get(field.intrinsic)
            return None if nested is None else _sql(nested)
        if field.scope not in LISTS:
            return None
        maps = exp.column("Attributes", LISTS[field.scope])
        name = exp.convert(field.name)
        has_key = call("mapContains", _ITEM, name)
        value = exp.Bracket(this=_ITEM.copy(), expressions=[name.copy()])
        return _array_function(
            "arrayMap", value, _array_function("arrayFilter", has_key, maps)
        )


def contains(text: exp.Expr, word: str) -> exp.Expr:
    """Return a case-insensitive test for a substring."""
    if word.isascii():
        # Twice as fast as RE2, but its case folding differs for other letters.
        return call("positionCaseInsensitiveUTF8", text, exp.convert(word)) > 0
    return call("match", text, exp.convert(f"(?i){escape(word)}"))


def span_values(keys: Iterable[str]) -> exp.Expr:
    """Return a map from those of `keys` that a span has to the arrays of their values."""
    attributes, key = exp.column(MAPS[Scope.SPAN]), exp.column("map_key")
    all_keys, all_texts = call("mapKeys", attributes), call("mapValues", attributes)
    is_wanted = exp.Lambda(
        this=key.isin(*sorted(keys)), expressions=[_ITEM.this.copy(), key.this.copy()]
    )
    names = call("arrayFilter", is_wanted, all_keys, all_keys)
    texts = call("arrayFilter", is_wanted, all_texts, all_keys)
    return call("mapFromArrays", names, _values_of_each(texts))


def _values_of_each(texts: exp.Expr) -> exp.Expr:
    values = call("arrayPushFront", _elements(_ITEM), _ITEM)
    return _array_function("arrayMap", values, texts)


def _column_test(field: Attribute | Field, test: Test) -> exp.Expr | None:
    """Return a condition on the stored column, which can use an index, if there is one."""
    match field:
        case Attribute(Scope.RESOURCE, "service.name"):
            service = exp.column("ServiceName")
            return indexable_unless(
                service.eq(""), service, exp.convert(UNKNOWN_SERVICE), test
            )
        case Field(Intrinsic.NAME):
            return indexable(exp.column("SpanName"), test)
        case Field(Intrinsic.KIND):
            return _enum_test("SpanKind", KINDS, test)
        case Field(Intrinsic.STATUS):
            return _enum_test("StatusCode", STATUSES, test)
        case Field(Intrinsic.DURATION):
            duration = exp.column("Duration")
            return indexable_unless(
                duration >= 2**63, duration, _sql(_EXACT_DURATION), test
            )
    return None


def _enum_test(column: str, codes: Mapping[str, int], test: Test) -> exp.Expr | None:
    """Compare the stored names if possible, which is cheaper than converting them to codes."""
    if test is not_null:
        return exp.true()
    comparison = test(_ITEM.copy())
    if not (isinstance(comparison, exp.EQ) and comparison.right.is_int):
        return None
    wanted = int(comparison.right.name)
    names = [name for name, code in codes.items() if code == wanted]
    # Unknown names have the code 0 too.
    return exp.column(column).isin(*names) if wanted and names else None


def _scoped(field: Attribute) -> Iterator[Attribute]:
    for scope in (Scope.SPAN, Scope.RESOURCE):
        yield Attribute(scope, field.name)


def _kind(field: Attribute | Field) -> Type:
    if isinstance(field, Attribute):
        return Type.STRING
    return Type.NUMBER if field.type is Type.DURATION else field.type


def _in_map(attributes: exp.Expr, name: str) -> exp.Expr:
    """Look up a map key, yielding null instead of an empty string if it is missing."""
    key = exp.convert(name)
    value = exp.Bracket(this=attributes, expressions=[key])
    return exp.case().when(call("mapContains", attributes, key), value)


def _elements(text: exp.Expr) -> exp.Expr:
    is_array = call("match", text, exp.convert(ARRAY_START.pattern))
    array = exp.case().when(is_array, text).else_(exp.convert(""))
    return substitute(_ELEMENTS.copy(), {_JSON: array})


def _any_of(values: exp.Expr, test: Test) -> exp.Expr:
    return _array_function("arrayExists", _null_as_false(test(_ITEM)), values)


def _array_function(function: str, value: exp.Expr, array: exp.Expr) -> exp.Expr:
    mapper = exp.Lambda(this=value, expressions=[_ITEM.this.copy()])
    return call(function, mapper, array)


def _null_as_false(predicate: exp.Expr) -> exp.Expr:
    return exp.func("coalesce", predicate, exp.false())


def _sql(text: str) -> exp.Expr:
    """Parse a trusted SQL fragment. Never pass user input."""
    return exp.Paren(this=parse_one(text, dialect="clickhouse"))


def to_clickhouse_sql(tree: exp.Expr) -> str:
    """Render `tree` as ClickHouse SQL, replacing constructs that it lacks."""
    return tree.transform(_rewrite_node).sql("clickhouse")


def _nearest_rank(values: exp.Expr, share: str) -> exp.Expr:
    """Return SQL for the smallest value that at least `share` of the values do not exceed."""
    # The tolerance keeps a product such as 0.07 * 100 from being rounded up.
    rank = f"greatest(1, toInt64(ceil({share} * length(sorted) - 1e-6)))"
    select = exp.Lambda(
        this=_sql(f"sorted[{rank}]"), expressions=[exp.to_identifier("sorted")]
    )
    ordered = call("arraySort", call("groupArray", values))
    results = call("arrayMap", select, exp.Array(expressions=[ordered]))
    return call("arrayElement", results, exp.convert(1))


def _rewrite_node(node: exp.Expr) -> exp.Expr:
    match node:
        case exp.TryCast() if node.to.is_type("BOOLEAN"):
            return exp.EQ(this=node.this, expression=exp.convert("true"))
        case exp.TryCast():
            return call("toFloat64OrNull", node.this)
        case exp.PercentileDisc():
            return _nearest_rank(node.this, node.expression.sql())
    return node
