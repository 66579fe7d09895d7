"""Where a span's fields are in the exporter's table: see `queries.expressions.Fields`.

Attributes are text there, whatever they were.
"""

import re
from collections.abc import Iterator, Mapping
from typing import Final, final

from sqlglot import exp, parse_one

from zerostate.stack.otlp import SpanKind
from zerostate.stack.otlp.model import UNKNOWN_SERVICE
from zerostate.stack.patterns import anchored
from zerostate.stack.store.clickhouse.stringify import KINDS, STATUSES
from zerostate.stack.store.matching import SERVICE_NAME
from zerostate.stack.store.queries.backend import CLIENTS
from zerostate.stack.store.queries.expressions import (
    Test,
    indexable,
    indexable_unless,
    not_null,
)
from zerostate.stack.traceql.syntax import Attribute, Field, Intrinsic, Scope, Type
from zerostate.stack.traceql.tags import TagCondition

MAPS: Final = {
    Scope.SPAN: "SpanAttributes",
    Scope.RESOURCE: "ResourceAttributes",
    Scope.INSTRUMENTATION: "ScopeAttributes",
}
LISTS: Final = {Scope.EVENT: "Events", Scope.LINK: "Links"}
_ONE: Final = exp.column("one")
_START: Final = "toUnixTimestamp64Nano(Timestamp)"
KIND: Final = f"transform(SpanKind, {list(KINDS)}, {list(KINDS.values())}, 0)"
STATUS: Final = f"transform(StatusCode, {list(STATUSES)}, {list(STATUSES.values())}, 0)"
_ID: Final = "cityHash64(TraceId, SpanId)"
_CLIENT_IDS: Final = f"SELECT {_ID} FROM {CLIENTS}"  # noqa: S608  # our own names
_SHARES_ID: Final = f"{KIND} = {int(SpanKind.SERVER)} AND {_ID} IN ({_CLIENT_IDS})"
"""The condition for server spans under their client's id, which is its parent."""

_EXACT_DURATION: Final = f"if(Duration > bitNot(toUInt64({_START})), 0, Duration)"
"""The column wraps around for a span that ends before it starts."""

_TEXTS: Final = {
    Intrinsic.ID: "SpanId",
    Intrinsic.INSTRUMENTATION_NAME: "ScopeName",
    Intrinsic.INSTRUMENTATION_VERSION: "ScopeVersion",
    Intrinsic.NAME: "SpanName",
    Intrinsic.PARENT_ID: "ParentSpanId",
    Intrinsic.STATUS_MESSAGE: "StatusMessage",
    Intrinsic.TRACE_ID: "TraceId",
}
_OTHERS: Final = {
    Intrinsic.DURATION: f"if(Duration >= {2**63}, 0, toInt64(Duration))",
    Intrinsic.KIND: KIND,
    Intrinsic.NESTED_SET_PARENT: (
        f"if(ParentSpanId = '' AND NOT ({_SHARES_ID}), -1, 1)"
    ),
    Intrinsic.STATUS: STATUS,
}
_NESTED: Final = {
    Intrinsic.EVENT_NAME: "Events.Name",
    Intrinsic.EVENT_TIME: (
        f"arrayMap(at -> toUnixTimestamp64Nano(at) - {_START}, Events.Timestamp)"
    ),
    Intrinsic.LINK_SPAN_ID: "Links.SpanId",
    Intrinsic.LINK_TRACE_ID: "Links.TraceId",
}
_SAID: Final = (
    "arrayConcat([SpanName, StatusMessage], Events.Name, "
    "mapKeys(SpanAttributes), mapValues(SpanAttributes), "
    "arrayFlatten(arrayMap(each -> arrayConcat(mapKeys(each), mapValues(each)), "
    "Events.Attributes)))"
)
"""All that a `Mention` may be in."""

_SIMPLE_PATTERN: Final = re.compile(r"(?:[\w /:,=@.*+-]|\\\.)*", re.ASCII)
r"""Patterns that may use ClickHouse's substring prefilter, which is many times faster.

The prefilter has its own parser, which misreads ``\x41``, ``\pL`` and ``é*`` and then drops
matching rows. A leading ``(?-i)`` turns it off without changing the pattern's meaning.
"""


@final
class TableFields:
    """The fields of the table's spans."""

    def __init__(
        self,
        columns: frozenset[str],
        tags: Mapping[TagCondition, exp.Expr] | None = None,
    ) -> None:
        """Use the existing `columns`, and for each tag its SQL in `tags`."""
        self._columns = columns
        self._tags = tags or {}

    def any(self, field: Attribute | Field, kind: Type, test: Test) -> exp.Expr:
        """See `Fields.any`."""
        if isinstance(field, Attribute) and field.scope is Scope.ANY:
            own, shared = _scoped(field)
            found = self.any(shared, kind, test)
            return (
                exp.case().when(self.has(own), self.any(own, kind, test)).else_(found)
            )
        if kind is not _kind(field):
            return exp.false()
        if (direct := _column_test(field, test)) is not None:
            return direct
        if (values := self._list(field)) is not None:
            one = exp.Lambda(this=_true(test(_ONE)), expressions=[_ONE.this.copy()])
            return _call("arrayExists", one, values)
        return _true(test(self.single(field, kind)))

    def has(self, field: Attribute | Field) -> exp.Expr:
        """See `Fields.has`."""
        return self.any(field, _kind(field), not_null)

    def single(self, field: Attribute | Field, kind: Type) -> exp.Expr:
        """See `Fields.single`."""
        if kind is not _kind(field):
            return exp.null()
        if (values := self._list(field)) is not None:
            first = _call("arrayElement", values, exp.convert(1))
            return exp.case().when(_call("notEmpty", values), first)
        if isinstance(field, Field):
            return self._intrinsic(field.intrinsic)
        if field.scope is Scope.ANY:
            own, shared = (self.single(one, kind) for one in _scoped(field))
            return exp.func("coalesce", own, shared)
        if field == SERVICE_NAME:
            return _sql(f"if(ServiceName = '', '{UNKNOWN_SERVICE}', ServiceName)")
        column = MAPS[field.scope]
        is_there = column in self._columns
        return _in_map(exp.column(column), field.name) if is_there else exp.null()

    def _intrinsic(self, intrinsic: Intrinsic) -> exp.Expr:
        if text := _TEXTS.get(intrinsic):
            return _sql(text if text in self._columns else "''")
        return _sql(_OTHERS[intrinsic])

    def mentions(self, text: str) -> exp.Expr:
        """See `Fields.mentions`."""
        found = _call("positionCaseInsensitiveUTF8", _ONE, exp.convert(text))
        one = exp.Lambda(this=found > 0, expressions=[_ONE.this.copy()])
        return _call("arrayExists", one, _sql(_SAID))

    def has_tag(self, tag: TagCondition) -> exp.Expr:
        """See `Fields.has_tag`."""
        return self._tags[tag].copy()

    def matches(self, text: exp.Expr, pattern: str) -> exp.Expr:
        """See `Fields.matches`."""
        prefix = "" if _SIMPLE_PATTERN.fullmatch(pattern) else "(?-i)"
        return _call("match", text, exp.convert(prefix + anchored(pattern)))

    def _list(self, field: Attribute | Field) -> exp.Expr | None:
        """Return the values of all events or links of a span, if it is about these."""
        if isinstance(field, Field):
            nested = _NESTED.get(field.intrinsic)
            return None if nested is None else _sql(nested)
        if field.scope not in LISTS:
            return None
        maps = exp.column("Attributes", LISTS[field.scope])
        name = exp.convert(field.name)
        holds = _call("mapContains", _ONE, name)
        value = exp.Bracket(this=_ONE.copy(), expressions=[name.copy()])
        return _each("arrayMap", value, _each("arrayFilter", holds, maps))


def _column_test(field: Attribute | Field, test: Test) -> exp.Expr | None:
    """Return a condition that can use an index, if the field's column has one."""
    match field:
        case Attribute(Scope.RESOURCE, "service.name"):
            service = exp.column("ServiceName")
            return indexable_unless(
                service.eq(""), service, exp.convert(UNKNOWN_SERVICE), test
            )
        case Field(Intrinsic.NAME):
            return indexable(exp.column("SpanName"), test)
        case Field(Intrinsic.DURATION):
            duration = exp.column("Duration")
            return indexable_unless(
                duration >= 2**63, duration, _sql(_EXACT_DURATION), test
            )
    return None


def _scoped(field: Attribute) -> Iterator[Attribute]:
    for scope in (Scope.SPAN, Scope.RESOURCE):
        yield Attribute(scope, field.name)


def _kind(field: Attribute | Field) -> Type:
    if isinstance(field, Attribute):
        return Type.STRING
    return Type.NUMBER if field.type is Type.DURATION else field.type


def _in_map(attributes: exp.Expr, name: str) -> exp.Expr:
    """Return a value of a map, null if the key is not there: it would be an empty text."""
    key = exp.convert(name)
    value = exp.Bracket(this=attributes, expressions=[key])
    return exp.case().when(_call("mapContains", attributes, key), value)


def _each(function: str, value: exp.Expr, among: exp.Expr) -> exp.Expr:
    one = exp.Lambda(this=value, expressions=[_ONE.this.copy()])
    return _call(function, one, among)


def _true(found: exp.Expr) -> exp.Expr:
    return exp.func("coalesce", found, exp.false())


def _call(name: str, *arguments: exp.Expr) -> exp.Expr:
    return exp.Anonymous(this=name, expressions=[one.copy() for one in arguments])


def _sql(text: str) -> exp.Expr:
    """Return our own words as they are."""
    return exp.Paren(this=parse_one(text, dialect="clickhouse"))


def in_clickhouse(tree: exp.Expr) -> str:
    """Return SQL with what has other names here than where it was written for."""
    return tree.transform(_renamed).sql("clickhouse")


def _quantile(values: exp.Expr, share: str) -> exp.Expr:
    """Return what lies at a share of the way from the first value to the last.

    The server's own functions take the nearest value instead.
    """
    place = f"{share} * (length(sorted) - 1)"
    below = f"toUInt64(floor({place}))"
    above = f"least({below} + 2, length(sorted))"
    between = f"(sorted[{above}] - sorted[{below} + 1]) * ({place} - {below})"
    found = exp.Lambda(
        this=_sql(f"sorted[{below} + 1] + {between}"),
        expressions=[exp.to_identifier("sorted")],
    )
    ordered = _call("arraySort", _call("groupArray", values))
    each = _call("arrayMap", found, exp.Array(expressions=[ordered]))
    return _call("arrayElement", each, exp.convert(1))


def _renamed(node: exp.Expr) -> exp.Expr:
    match node:
        case exp.TryCast() if node.to.is_type("BOOLEAN"):
            return exp.EQ(this=node.this, expression=exp.convert("true"))
        case exp.TryCast():
            return _call("toFloat64OrNull", node.this)
        case exp.PercentileCont():
            return _quantile(node.this, node.expression.sql())
    return node
