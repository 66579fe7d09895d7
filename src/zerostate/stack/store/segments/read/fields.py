"""Where a span's fields are in segments: see `queries.expressions.Fields`.

Most attributes are columns with a type. The others are JSON, and may be arrays; so may be
those of events and links, of which a span can have several: they are lists of JSON here.
"""

import itertools
from collections.abc import Callable, Sequence
from functools import cache, cached_property
from json.encoder import encode_basestring
from typing import Final, final

from sqlglot import exp, select

from zerostate.stack.otlp import Attributes, SpanKind, StatusCode
from zerostate.stack.patterns import anchored
from zerostate.stack.store.matching import SERVICE_NAME
from zerostate.stack.store.queries.backend import CLIENTS
from zerostate.stack.store.queries.expressions import (
    Test,
    indexable,
    indexable_unless,
    not_null,
)
from zerostate.stack.store.segments.format.columns import (
    REST,
    attribute_key,
    column_name,
)
from zerostate.stack.store.segments.format.json_text import (
    key_text,
    resource_from_text,
    scope_from_text,
)
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.format.segment_metadata import Labels, Listing
from zerostate.stack.store.segments.read.resource_lookup import Described
from zerostate.stack.store.segments.read.tag_filter import SoughtTag
from zerostate.stack.traceql.syntax import Attribute, Field, Intrinsic, Scope, Type
from zerostate.stack.traceql.tags import TagCondition

_SHAPES: Final = {Type.STRING: "s", Type.NUMBER: "id", Type.BOOLEAN: "b"}
"""The shapes of the columns that hold values of a type."""

_JSON_TYPES: Final = {
    Type.STRING: ("VARCHAR",),
    Type.NUMBER: ("UBIGINT", "BIGINT", "DOUBLE"),
    Type.BOOLEAN: ("BOOLEAN",),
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
"""Of which a span can have several."""

_EXACT_DURATION: Final = exp.condition(
    f"greatest((start_ns::HUGEINT + duration_ns + {2**64}) % {2**64} - start_ns, 0)",
    dialect="duckdb",
)
"""The column is a signed 64-bit difference, which wraps for times past the year 2262."""


@final
class SegmentFields:
    """The fields of spans in some segments."""

    def __init__(self, segments: Sequence[Segment]) -> None:
        """Look for them where these segments may have them."""
        self._segments = segments
        self._labels = [one.labels for one in segments]

    @cached_property
    def _described(self) -> dict[Scope, Described]:
        return {
            Scope.RESOURCE: Described(
                "resource",
                (one.resources for one in self._labels),
                lambda text: resource_from_text(text)[0].attributes,
            ),
            Scope.INSTRUMENTATION: Described(
                "scope",
                (one.scopes for one in self._labels),
                lambda text: scope_from_text(text)[0].attributes,
            ),
        }

    def any(self, field: Attribute | Field, kind: Type, test: Test) -> exp.Expr:
        """See `Fields.any`."""
        if (direct := self._column_test(field, kind, test)) is not None:
            return direct
        if isinstance(field, Field):
            if kind is not _kind(field):
                return exp.false()
            values = self._intrinsic(field.intrinsic)
            if field.intrinsic is Intrinsic.NESTED_SET_PARENT:
                # Spans that name a parent need not be looked for among the clients.
                by_name = exp.or_(_names_no_parent(), test(exp.convert(1)))
                return exp.and_(by_name, test(values))
            is_list = field.intrinsic in _LISTS
            return _some(values, test) if is_list else _true(test(values))
        if field.scope is Scope.ANY:
            own, shared = _scoped(field)
            return (
                exp.case()
                .when(self.has(own), self.any(own, kind, test))
                .else_(self.any(shared, kind, test))
            )
        found = [_true(test(column)) for column in self._typed(field, kind)]
        found += [
            _some(values, lambda one: exp.and_(_is(one, kind), test(_value(one, kind))))
            for values in self._json(field)
        ]
        return exp.or_(*found) if found else exp.false()

    def has(self, field: Attribute | Field) -> exp.Expr:
        """See `Fields.has`."""
        if isinstance(field, Field):
            return self.any(field, _kind(field), not_null)
        return exp.or_(*(self.any(field, kind, not_null) for kind in _SHAPES))

    def single(self, field: Attribute | Field, kind: Type) -> exp.Expr:
        """See `Fields.single`."""
        if isinstance(field, Field):
            if kind is not _kind(field):
                return exp.null()
            value = self._intrinsic(field.intrinsic)
            return _first(value) if field.intrinsic in _LISTS else value
        if field.scope is Scope.ANY:
            own, shared = _scoped(field)
            return (
                exp.case()
                .when(self.has(own), self.single(own, kind))
                .else_(self.single(shared, kind))
            )
        firsts = (_first(_plain(values)) for values in self._json(field))
        found = [
            *self._typed(field, kind),
            *(exp.case().when(_is(one, kind), _value(one, kind)) for one in firsts),
        ]
        if len(found) > 1:
            return exp.func("coalesce", *found)
        return found[0] if found else exp.null()

    def mentions(self, text: str) -> exp.Expr:
        """See `Fields.mentions`."""
        wanted = text.lower()
        columns = sorted({name for one in self._labels for name in one.columns.values})
        found = [
            # A name that fits does so for every span that has the attribute.
            not_null(exp.column(name, quoted=True))
            if wanted in attribute_key(name).lower()
            else _contains(exp.column(name, quoted=True), wanted)
            for name in columns
        ]
        found += [
            _contains(exp.column(n), wanted) for n in ("operation", "status_message")
        ]
        # As it is written within JSON.
        written = encode_basestring(wanted)[1:-1]
        found.append(_contains(exp.column(REST), written))
        one = exp.to_identifier("one")
        found.append(
            _some(
                _each(one, one, exp.column("events")),
                lambda event: exp.or_(
                    _contains(
                        _call("struct_extract", event, exp.convert("name")), wanted
                    ),
                    _contains(
                        _call("struct_extract", event, exp.convert("attributes")),
                        written,
                    ),
                ),
            )
        )
        return _true(exp.or_(*found))

    def has_tag(self, tag: TagCondition) -> exp.Expr:
        """See `Fields.has_tag`."""
        return SoughtTag(tag).condition(self._segments)

    def matches(self, text: exp.Expr, pattern: str) -> exp.Expr:
        """See `Fields.matches`."""
        return _call("regexp_full_match", text, exp.convert(anchored(pattern)))

    def _column_test(
        self, field: Attribute | Field, kind: Type, test: Test
    ) -> exp.Expr | None:
        """Return a condition that DuckDB can push down, if the field has its own column."""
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
                return indexable_unless(
                    may_wrap, duration, _EXACT_DURATION.copy(), test
                )
        return None

    def _intrinsic(self, intrinsic: Intrinsic) -> exp.Expr:
        if name := SCOPE_FIELDS.get(intrinsic):
            listings = (one.scopes for one in self._labels)
            known = Described("scope", listings, _names_of_scope)
            if known.can_tell(name):
                return known.values(name, Type.STRING)[0]
        return _intrinsic(intrinsic).copy()

    def _typed(self, field: Attribute, kind: Type) -> list[exp.Expr]:
        """Return the columns that have a type and may hold the attribute."""
        if field == SERVICE_NAME:
            return [exp.column("service")] if kind is Type.STRING else []
        if described := self._described.get(field.scope):
            return described.values(field.name, kind)
        if field.scope is not Scope.SPAN:
            return []
        return [
            _finite(column) if shape == "d" else column
            for shape in _SHAPES.get(kind, "")
            for column in self._column(field.name, shape)
        ]

    def _column(self, name: str, shape: str) -> list[exp.Expr]:
        column = column_name(name, shape)
        is_there = any(column in one.columns.values for one in self._labels)
        return [exp.column(column, quoted=True)] if is_there else []

    def _json(self, field: Attribute) -> list[exp.Expr]:
        """Return lists of JSON values that the attribute may be among."""
        scope, name = field.scope, field.name
        if described := self._described.get(scope):
            if described.can_tell(name) or name == _SERVICE:
                return []
            member = _member(exp.column(described.column), name, "attributes")
            return [_elements(member)]
        match scope:
            case Scope.EVENT if self._may_hold(name, lambda one: one.event_keys):
                return [_nested("events", name)]
            case Scope.LINK if self._may_hold(name, lambda one: one.link_keys):
                return [_nested("links", name)]
            case Scope.SPAN:
                return self._json_of_span(name)
        return []

    def _json_of_span(self, name: str) -> list[exp.Expr]:
        found = [_elements(one) for one in self._column(name, "j")]
        if self._may_hold(name, lambda one: one.rest_keys):
            # Most texts lack the name, and are not parsed.
            text, key = exp.column(REST), exp.convert(f"{key_text(name)}:")
            member = exp.case().when(_call("contains", text, key), _member(text, name))
            found.append(_elements(member))
        return found

    def _may_hold(self, name: str, keys: Callable[[Labels], Listing[str]]) -> bool:
        return any(keys(one).may_hold(name) for one in self._labels)


def _enum_test(column: exp.Expr, last: int, test: Test) -> exp.Expr:
    """Apply `test` to an enumeration, whose unknown values count as 0."""
    is_unknown = exp.or_(column < 0, column > int(last))
    return indexable_unless(is_unknown, column, exp.convert(0), test)


def _contains(value: exp.Expr, text: str) -> exp.Expr:
    """Return the condition that a value has a text in lower case in it; never null."""
    written = exp.func("lower", exp.cast(value, "VARCHAR"))
    return _true(_call("contains", written, exp.convert(text)))


def _names_of_scope(text: str) -> Attributes:
    scope, _ = scope_from_text(text)
    return (("name", scope.name), ("version", scope.version))


def _scoped(field: Attribute) -> tuple[Attribute, Attribute]:
    return Attribute(Scope.SPAN, field.name), Attribute(Scope.RESOURCE, field.name)


def _kind(field: Field) -> Type:
    return Type.NUMBER if field.type is Type.DURATION else field.type


@cache
def _intrinsic(intrinsic: Intrinsic) -> exp.Expr:
    """Return a value, or the list of those that a span's events or links have.

    It is the same object each time: making it takes ten times as long as to copy it.
    """
    column, one = exp.column, exp.to_identifier("one")
    start = exp.cast(column("start_ns"), "HUGEINT")
    of_event = {
        Intrinsic.EVENT_NAME: _part(one, "name"),
        Intrinsic.EVENT_TIME: exp.cast(_part(one, "time_ns"), "HUGEINT") - start,
    }
    of_link = {
        Intrinsic.LINK_SPAN_ID: _hex(_part(one, "span_id")),
        Intrinsic.LINK_TRACE_ID: _hex(_part(one, "trace_id")),
    }
    for name, values in (("events", of_event), ("links", of_link)):
        if intrinsic in values:
            return _each(values[intrinsic], one, column(name))
    kinds, codes = (exp.convert(max(every)) for every in (SpanKind, StatusCode))
    return {
        Intrinsic.DURATION: _call("greatest", column("duration_ns"), exp.convert(0)),
        Intrinsic.ID: _hex(column("span_id")),
        Intrinsic.INSTRUMENTATION_NAME: _text_in_scope("name"),
        Intrinsic.INSTRUMENTATION_VERSION: _text_in_scope("version"),
        Intrinsic.KIND: _known(column("kind"), kinds),
        Intrinsic.NAME: column("operation"),
        Intrinsic.NESTED_SET_PARENT: exp.case()
        .when(exp.and_(_names_no_parent(), exp.not_(_shares_id())), exp.convert(-1))
        .else_(exp.convert(1)),
        Intrinsic.PARENT_ID: _or_empty(_hex(column("parent_id"))),
        Intrinsic.STATUS: _known(column("status"), codes),
        Intrinsic.STATUS_MESSAGE: _or_empty(column("status_message")),
        Intrinsic.TRACE_ID: _hex(column("trace_id")),
    }[intrinsic]


def _names_no_parent() -> exp.Expr:
    return exp.column("parent_id").is_(exp.null())


def _shares_id() -> exp.Expr:
    """Return the condition for server spans under their client's id, which is its parent."""
    # Hashes are compared in half the time.
    id_ = _call("hash", exp.column("trace_id"), exp.column("span_id"))
    is_server = exp.column("kind").eq(int(SpanKind.SERVER))
    return exp.and_(is_server, id_.isin(query=select(id_.copy()).from_(CLIENTS)))


def _known(number: exp.Expr, last: exp.Expr) -> exp.Expr:
    """Return a number of an enumeration, 0 for those that are not in it."""
    within = exp.Between(this=number, low=exp.convert(0), high=last)
    return exp.case().when(within, number.copy()).else_(exp.convert(0))


def _text_in_scope(name: str) -> exp.Expr:
    text = _call("json_extract_string", exp.column("scope"), exp.convert(f"/{name}"))
    return _or_empty(text)


def _member(text: exp.Expr, key: str, *above: str) -> exp.Expr:
    """Return a member of a JSON object by a pointer, which can hold any key."""
    key = "$" + key if key.startswith("$") else key
    escaped = key.replace("~", "~0").replace("/", "~1")
    return _call("json_extract", text, exp.convert("/" + "/".join((*above, escaped))))


def _nested(column: str, key: str) -> exp.Expr:
    """Return the values of an attribute of all events, or links, of a span."""
    one = exp.to_identifier("one")
    each = _elements(_member(_part(one, "attributes"), key))
    return _call("flatten", _each(each, one, exp.column(column)))


def _elements(value: exp.Expr) -> exp.Expr:
    """Return the elements of an array, and of any other value itself."""
    is_array = _call("json_type", value).eq("ARRAY")
    return (
        exp.case()
        .when(is_array, exp.cast(value.copy(), "JSON[]", dialect="duckdb"))
        .when(not_null(value), exp.Array(expressions=[value.copy()]))
    )


def _is(value: exp.Expr, *kinds: Type) -> exp.Expr:
    names = itertools.chain(*(_JSON_TYPES.get(kind, ()) for kind in kinds))
    return _call("json_type", value).isin(*names)


def _value(value: exp.Expr, kind: Type) -> exp.Expr:
    if kind is Type.STRING:
        return _call("json_extract_string", value, exp.convert("$"))
    # Values of other types may be converted too, though what comes of it is not used.
    kind_name = "BOOLEAN" if kind is Type.BOOLEAN else "DOUBLE"
    return exp.TryCast(this=value.copy(), to=exp.DataType.build(kind_name))


def _some(values: exp.Expr, test: Test) -> exp.Expr:
    """Return the condition that an element of a list passes `test`; never null."""
    one = exp.to_identifier("found")
    fitting = _each(exp.convert(1), one, values, test(one))
    return _true(_call("len", fitting) > 0)


def _each(
    value: exp.Expr, one: exp.Identifier, among: exp.Expr, test: exp.Expr | None = None
) -> exp.Expr:
    each = exp.Comprehension(this=value, expression=one, iterator=among, condition=test)
    return exp.Array(expressions=[each])


def _plain(values: exp.Expr) -> exp.Expr:
    """Return a list of JSON without maps, bytes and what else no query can mean."""
    one = exp.to_identifier("plain")
    return _each(one, one, values, _is(one, *_JSON_TYPES))


def _first(values: exp.Expr) -> exp.Expr:
    return _call("list_extract", values, exp.convert(1))


def _part(one: exp.Identifier, name: str) -> exp.Expr:
    return exp.Dot(this=one.copy(), expression=exp.to_identifier(name))


def _hex(value: exp.Expr) -> exp.Expr:
    return exp.func("lower", _call("hex", value))


def _finite(column: exp.Expr) -> exp.Expr:
    return exp.case().when(_call("isfinite", column), column.copy())


def _or_empty(text: exp.Expr) -> exp.Expr:
    return exp.func("coalesce", text, exp.convert(""))


def _true(found: exp.Expr) -> exp.Expr:
    return exp.func("coalesce", found, exp.false())


def _call(name: str, *arguments: exp.Expr) -> exp.Expr:
    """Return a function by its name here, which no other dialect translates."""
    return exp.Anonymous(this=name, expressions=[one.copy() for one in arguments])
