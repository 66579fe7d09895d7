"""SQL expressions for span fields in segments; implements `queries.expressions.Fields`.

Most attributes have typed columns. The others are stored as JSON and may be arrays. A
span can also have several events and links, so these values are all treated as JSON
lists.
"""

from collections.abc import Callable, Sequence
from functools import cache
from typing import Final, final

from sqlglot import exp, select

from zerostate.stack.otlp import SpanKind, StatusCode
from zerostate.stack.patterns import anchored
from zerostate.stack.store.evaluation.matching import SERVICE_NAME
from zerostate.stack.store.model.sampling_weight import DUCKDB_WEIGHT
from zerostate.stack.store.queries.backend import CLIENTS
from zerostate.stack.store.queries.expressions import (
    Test,
    call,
    indexable,
    indexable_unless,
    joined,
    not_null,
    substitute,
)
from zerostate.stack.store.segments.format.columns import (
    OVERFLOW,
    column_name,
)
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.format.segment_files import SegmentFiles
from zerostate.stack.store.segments.format.segment_metadata import (
    Listing,
    SegmentLabels,
)
from zerostate.stack.store.segments.read.json_sql import (
    SCALARS,
    any_of,
    as_type,
    elements,
    first_item,
    first_scalar,
    for_each,
    is_type,
    member_if_named,
    nested_members,
    or_false,
    struct_field,
)
from zerostate.stack.store.segments.read.resource_lookup import OriginLookups
from zerostate.stack.store.segments.read.tag_filter import TagFilter
from zerostate.stack.store.segments.read.text_search import text_condition
from zerostate.stack.traceql.syntax import (
    Attribute,
    Field,
    Intrinsic,
    Scope,
    TextSearch,
    Type,
)
from zerostate.stack.traceql.tags import TagCondition

_SUFFIXES: Final = {
    Type.STRING: "s",
    Type.NUMBER: "id",
    Type.INTEGER: "i",
    Type.BOOLEAN: "b",
}
SCOPE_FIELDS: Final = {
    Intrinsic.INSTRUMENTATION_NAME: "name",
    Intrinsic.INSTRUMENTATION_VERSION: "version",
}
_SERVICE: Final = "service.name"
_LISTS: Final = (
    *(Intrinsic.EVENT_NAME, Intrinsic.EVENT_TIME),
    *(Intrinsic.LINK_SPAN_ID, Intrinsic.LINK_TRACE_ID),
)
"""Intrinsics that can have several values per span."""

EXACT_DURATION: Final = exp.condition(
    f"greatest((start_ns::HUGEINT + duration_ns + {2**64}) % {2**64} - start_ns, 0)",
    dialect="duckdb",
)
"""Span duration. The stored column is a signed 64-bit difference, which overflows for
times past the year 2262."""


@final
class SegmentFields:
    def __init__(
        self, segments: Sequence[Segment], files: SegmentFiles | None = None
    ) -> None:
        self._segments = segments
        self._labels = [segment.labels for segment in segments]
        self._lookups = OriginLookups(segments, files)

    def any(self, field: Attribute | Field, kind: Type, test: Test) -> exp.Expr:
        if (direct := self._column_test(field, kind, test)) is not None:
            return direct
        if isinstance(field, Field):
            if kind is not _kind(field):
                return exp.false()
            values = self._intrinsic(field.intrinsic)
            if field.intrinsic is Intrinsic.NESTED_SET_PARENT:
                # Skip the client span lookup for spans that have a parent id.
                by_name = exp.or_(_has_no_parent(), test(exp.convert(1)))
                return exp.and_(by_name, test(values))
            is_list = field.intrinsic in _LISTS
            return any_of(values, test) if is_list else or_false(test(values))
        if field.scope is Scope.ANY:
            own, shared = _scoped(field)
            return (
                exp.case()
                .when(self.has(own), self.any(own, kind, test))
                .else_(self.any(shared, kind, test))
            )
        terms = [or_false(test(column)) for column in self._typed(field, kind)]
        terms += [
            any_of(
                values,
                lambda item: exp.and_(is_type(item, kind), test(as_type(item, kind))),
            )
            for values in self._json(field)
        ]
        return exp.or_(*terms) if terms else exp.false()

    def has(self, field: Attribute | Field) -> exp.Expr:
        if isinstance(field, Field):
            return self.any(field, _kind(field), not_null)
        return joined("||", (self.any(field, kind, not_null) for kind in SCALARS))

    def first_value(self, field: Attribute | Field, kind: Type) -> exp.Expr:
        if isinstance(field, Field):
            if kind is not _kind(field):
                return exp.null()
            value = self._intrinsic(field.intrinsic)
            return first_item(value) if field.intrinsic in _LISTS else value
        if field.scope is Scope.ANY:
            own, shared = _scoped(field)
            return (
                exp.case()
                .when(self.has(own), self.first_value(own, kind))
                .else_(self.first_value(shared, kind))
            )
        candidates = [
            *self._typed(field, kind),
            *(first_scalar(values, kind) for values in self._json(field)),
        ]
        if len(candidates) > 1:
            return exp.func("coalesce", *candidates)
        return candidates[0] if candidates else exp.null()

    def of_items(self, sql: exp.Expr, scope: Scope, where: exp.Expr) -> exp.Expr:
        column, item = exp.column(f"{scope}s"), exp.to_identifier("item")
        test = substitute(where, {column: exp.Array(expressions=[item])})
        return substitute(sql, {column: for_each(item, item, column, test)})

    def mentions(self, search: TextSearch) -> exp.Expr:
        return text_condition(search, self._labels)

    def has_tag(self, tag: TagCondition) -> exp.Expr:
        return TagFilter(tag).condition(self._segments)

    def prefix(self, text: exp.Expr, chars: int) -> exp.Expr:
        return exp.Left(this=text, expression=exp.convert(chars))

    def matches(self, text: exp.Expr, pattern: str) -> exp.Expr:
        return call("regexp_full_match", text, exp.convert(anchored(pattern)))

    def _column_test(
        self, field: Attribute | Field, kind: Type, test: Test
    ) -> exp.Expr | None:
        """Return a condition that DuckDB can push down, if the field has a dedicated column."""
        match field, kind:
            case Attribute(Scope.RESOURCE, "service.name"), Type.STRING:
                return indexable(exp.column("service"), test)
            case Field(Intrinsic.NAME), Type.STRING:
                return indexable(exp.column("operation"), test)
            case Field(Intrinsic.KIND), Type.KIND:
                return _enum_test(exp.column("kind"), max(SpanKind), test)
            case Field(Intrinsic.STATUS), Type.STATUS:
                return _enum_test(exp.column("status"), max(StatusCode), test)
            case Field(Intrinsic.DURATION), Type.NUMBER:
                duration = exp.column("duration_ns")
                may_wrap: exp.Expr = duration < 0
                if any(segment.last_start_ns >= 2**63 for segment in self._segments):
                    may_wrap = exp.true()
                return indexable_unless(may_wrap, duration, EXACT_DURATION.copy(), test)
        return None

    def _intrinsic(self, intrinsic: Intrinsic) -> exp.Expr:
        name = SCOPE_FIELDS.get(intrinsic)
        # There are no values if there are too many scopes, or no segments.
        if name and (values := self._lookups.scope_fields.values(name, Type.STRING)):
            return values[0]
        return _intrinsic(intrinsic).copy()

    def _typed(self, field: Attribute, kind: Type) -> list[exp.Expr]:
        if field == SERVICE_NAME:
            return [exp.column("service")] if kind is Type.STRING else []
        if lookup := self._lookups.get(field.scope):
            return lookup.values(field.name, kind)
        if field.scope is not Scope.SPAN:
            return []
        return [
            exp.case().when(call("isfinite", column), column)
            if suffix == "d"
            else column
            for suffix in _SUFFIXES.get(kind, "")
            for column in self._column(field.name, suffix)
        ]

    def _column(self, name: str, suffix: str) -> list[exp.Expr]:
        column = column_name(name, suffix)
        exists = any(column in labels.columns.values for labels in self._labels)
        return [exp.column(column, quoted=True)] if exists else []

    def _json(self, field: Attribute) -> list[exp.Expr]:
        scope, name = field.scope, field.name
        if lookup := self._lookups.get(scope):
            if lookup.can_resolve(name) or name == _SERVICE:
                return []
            return [elements(member_if_named(lookup.column, name, "attributes"))]
        match scope:
            case Scope.EVENT if self._may_contain(
                name, lambda labels: labels.event_keys
            ):
                return [nested_members("events", name)]
            case Scope.LINK if self._may_contain(name, lambda labels: labels.link_keys):
                return [nested_members("links", name)]
            case Scope.SPAN:
                return self._json_of_span(name)
        return []

    def _json_of_span(self, name: str) -> list[exp.Expr]:
        lists = [elements(column) for column in self._column(name, "j")]
        if self._may_contain(name, lambda labels: labels.rest_keys):
            lists.append(elements(member_if_named(OVERFLOW, name)))
        return lists

    def _may_contain(
        self, name: str, keys: Callable[[SegmentLabels], Listing[str]]
    ) -> bool:
        return any(keys(labels).may_contain(name) for labels in self._labels)


def _enum_test(column: exp.Expr, last: int, test: Test) -> exp.Expr:
    is_unknown = exp.or_(column < 0, column > int(last))
    return indexable_unless(is_unknown, column, exp.convert(0), test)


def _scoped(field: Attribute) -> tuple[Attribute, Attribute]:
    return Attribute(Scope.SPAN, field.name), Attribute(Scope.RESOURCE, field.name)


def _kind(field: Field) -> Type:
    return Type.NUMBER if field.type is Type.DURATION else field.type


@cache
def _intrinsic(intrinsic: Intrinsic) -> exp.Expr:
    """Return a shared expression, to be copied; a list for event and link intrinsics."""
    column, item = exp.column, exp.to_identifier("one")
    start = exp.cast(column("start_ns"), "HUGEINT")
    of_event = {
        Intrinsic.EVENT_NAME: struct_field(item, "name"),
        Intrinsic.EVENT_TIME: exp.cast(struct_field(item, "time_ns"), "HUGEINT")
        - start,
    }
    of_link = {
        Intrinsic.LINK_SPAN_ID: _hex(struct_field(item, "span_id")),
        Intrinsic.LINK_TRACE_ID: _hex(struct_field(item, "trace_id")),
    }
    for name, values in (("events", of_event), ("links", of_link)):
        if intrinsic in values:
            return for_each(values[intrinsic], item, column(name))
    kinds, codes = (exp.convert(max(enum)) for enum in (SpanKind, StatusCode))
    return {
        Intrinsic.DURATION: call("greatest", column("duration_ns"), exp.convert(0)),
        Intrinsic.ID: _hex(column("span_id")),
        Intrinsic.INSTRUMENTATION_NAME: _text_in_scope("name"),
        Intrinsic.INSTRUMENTATION_VERSION: _text_in_scope("version"),
        Intrinsic.KIND: _clamp_enum(column("kind"), kinds),
        Intrinsic.NAME: column("operation"),
        Intrinsic.NESTED_SET_PARENT: exp.case()
        .when(exp.and_(_has_no_parent(), exp.not_(_shares_id())), exp.convert(-1))
        .else_(exp.convert(1)),
        Intrinsic.PARENT_ID: _or_empty(_hex(column("parent_id"))),
        Intrinsic.STATUS: _clamp_enum(column("status"), codes),
        Intrinsic.STATUS_MESSAGE: _or_empty(column("status_message")),
        Intrinsic.TRACE_ID: _hex(column("trace_id")),
        Intrinsic.TRACE_STATE: _or_empty(column("trace_state")),
        Intrinsic.WEIGHT: exp.condition(DUCKDB_WEIGHT, dialect="duckdb"),
    }[intrinsic]


def _has_no_parent() -> exp.Expr:
    return exp.column("parent_id").is_(exp.null())


def _shares_id() -> exp.Expr:
    """Return a test for server spans that share their id with their parent client span."""
    # Comparing hashes takes half the time.
    id_ = call("hash", exp.column("trace_id"), exp.column("span_id"))
    is_server = exp.column("kind").eq(int(SpanKind.SERVER))
    return exp.and_(is_server, id_.isin(query=select(id_.copy()).from_(CLIENTS)))


def _clamp_enum(number: exp.Expr, last: exp.Expr) -> exp.Expr:
    within = exp.Between(this=number, low=exp.convert(0), high=last)
    return exp.case().when(within, number.copy()).else_(exp.convert(0))


def _text_in_scope(name: str) -> exp.Expr:
    text = call("json_extract_string", exp.column("scope"), exp.convert(f"/{name}"))
    return _or_empty(text)


def _hex(value: exp.Expr) -> exp.Expr:
    return exp.func("lower", call("hex", value))


def _or_empty(text: exp.Expr) -> exp.Expr:
    return exp.func("coalesce", text, exp.convert(""))
