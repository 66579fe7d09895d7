"""What an expression of TraceQL yields for one span.

Where a span has several values, such as those of its events or of an array, a comparison
with a value in the query holds if it does for one of them; with ``!=`` and ``!~``, for all.
Elsewhere the first counts. What a span lacks meets no condition but ``= nil``.
"""

import itertools
import math
import operator
import re
from collections.abc import Callable, Iterable, Iterator
from typing import Final, TypeAlias

import numpy as np

from zerostate.stack.otlp import AnyValue, Attributes, SpanKind, StatusCode
from zerostate.stack.patterns import full_match
from zerostate.stack.store.evaluation.structure import TraceTree
from zerostate.stack.store.records import Label, StoredSpan
from zerostate.stack.traceql.syntax import (
    Among,
    Attribute,
    Binary,
    Expression,
    Field,
    Intrinsic,
    Literal,
    Mention,
    Scope,
    Unary,
    Value,
)
from zerostate.stack.traceql.tags import TagCondition

Values: TypeAlias = tuple[Value, ...]
"""All that a span has of something."""

COMPARISONS: Final[dict[str, Callable[[Value, Value], bool]]] = {
    "=": operator.eq,
    "!=": operator.ne,
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}
ARITHMETIC: Final[dict[str, Callable[..., np.float64]]] = {
    "+": np.add,
    "-": np.subtract,
    "*": np.multiply,
    "/": np.divide,
    "%": np.fmod,
    "^": np.power,
}

NUMBER: Final = re.compile(r"-?[0-9]{1,200}(\.[0-9]+)?([eE][-+]?[0-9]{1,2})?")
"""A text that spells a number, which it counts as where one is asked for: some programs
send numbers so, and some stores keep all attributes so."""

_SPELLED: Final = ("true", "false")
_KINDS: Final[tuple[type, ...]] = (float, bool, SpanKind, StatusCode, str)
"""As what two fields are compared: the first of these that both are."""


def meets(condition: Expression | None, one: StoredSpan, tree: TraceTree) -> bool:
    """Return whether a span of a trace meets a condition; all meet None."""
    return condition is None or values(condition, one, tree) == (True,)


def values(  # noqa: C901, PLR0911  # a table
    expression: Expression, one: StoredSpan, tree: TraceTree
) -> Values:
    """Return what `expression` yields for a span; nothing if it lacks what that takes."""
    match expression:
        case Literal(value=value):
            return () if value is None else (value,)
        case Attribute(scope=Scope.ANY, name=name):
            own = tuple(_attribute(Scope.SPAN, name, one))
            return own or tuple(_attribute(Scope.RESOURCE, name, one))
        case Attribute(scope=scope, name=name):
            return tuple(_attribute(scope, name, one))
        case Field(intrinsic=intrinsic):
            return tuple(_intrinsic(intrinsic, one, tree))
        case Among(field=field, texts=texts):
            return (any(one in texts for one in values(field, one, tree)),)
        case Mention(text=text):
            return (any(text.lower() in one.lower() for one in _said(one)),)
        case TagCondition() as tag:
            places = (place for scope in Scope for place in _places(scope, one))
            return (any(map(tag.accepts_any, places)),)
        case Unary(operator="!", operand=operand):
            return (not meets(operand, one, tree),)
        case Unary(operand=operand):
            sizes = _of_kind(float, values(operand, one, tree)[:1])
            return tuple(-float(value) for value in sizes)
        case Binary(operator="&&", left=left, right=right):
            return (meets(left, one, tree) and meets(right, one, tree),)
        case Binary(operator="||", left=left, right=right):
            return (meets(left, one, tree) or meets(right, one, tree),)
        case Binary(operator=sign, left=left, right=right):
            return _combined(
                sign, values(left, one, tree), values(right, one, tree), (left, right)
            )


def _said(one: StoredSpan) -> Iterator[str]:
    """Yield what a span says of itself: see `Mention`."""
    span = one.span
    yield span.name
    yield span.status.message
    for event in span.events:
        yield event.name
    for attributes in (span.attributes, *(event.attributes for event in span.events)):
        for key, value in attributes:
            yield key
            yield from map(str, _plain(value))


def _combined(
    sign: str, left: Values, right: Values, operands: tuple[Expression, Expression]
) -> Values:
    literals = [one.value for one in operands if isinstance(one, Literal)]
    if None in literals:
        return ((not left and not right) == (sign == "="),)
    if sign in ARITHMETIC:
        sizes = itertools.product(*(_of_kind(float, one[:1]) for one in (left, right)))
        return tuple(calculated(sign, a, b) for a, b in sizes)
    kinds = _KINDS
    if literals:
        kinds = (kind_of(literals[0]),)
    else:
        left, right = left[:1], right[:1]
    for kind in kinds:
        pairs = itertools.product(
            *(filter(_is_usable, _of_kind(kind, one)) for one in (left, right))
        )
        if found := [_is_true(sign, a, b) for a, b in pairs]:
            return (all(found) if sign in ("!=", "!~") else any(found),)
    return (False,)


def _is_true(sign: str, left: Value, right: Value) -> bool:
    if sign in ("=~", "!~"):
        return full_match(str(right), str(left)) == (sign == "=~")
    return COMPARISONS[sign](left, right)


def calculated(sign: str, left: Value, right: Value) -> float:
    """Return the result of a calculation, as machines do it: maybe an infinite one."""
    with np.errstate(all="ignore"):
        return float(ARITHMETIC[sign](np.float64(left), np.float64(right)))


def kind_of(value: Value | None) -> type:
    """Return the type by which values are comparable: all numbers are of one."""
    if isinstance(value, (bool, SpanKind, StatusCode)):
        return type(value)
    return float if isinstance(value, (int, float)) else str


def _of_kind(kind: type, found: Iterable[Value]) -> Iterator[Value]:
    """Yield those of some values that are of a kind, or are texts that spell one."""
    for value in found:
        if kind_of(value) is kind:
            yield value
        elif kind is float and isinstance(value, str) and NUMBER.fullmatch(value):
            yield float(value)
        elif kind is bool and value in _SPELLED:
            yield value == "true"


def numbers(found: Iterable[Value]) -> Iterator[float]:
    """Yield those of some values that are numbers, or spell one."""
    for value in filter(_is_usable, _of_kind(float, found)):
        yield float(value)


def plain(number: float) -> float:
    """Return a number as groups are named: a whole one without a point."""
    return int(number) if number == int(number) else number


def label(found: Values) -> Label:
    """Return the first of some values as groups are named: what is no number, as text."""
    match next(iter(found), None):
        case bool() as value:
            return str(value).lower()
        case SpanKind() | StatusCode() as value:
            return value.name.lower()
        case float() as value:
            return plain(value) if math.isfinite(value) else None
        case value:
            return value


def _is_usable(value: Value) -> bool:
    return not isinstance(value, float) or math.isfinite(value)


def _attribute(scope: Scope, name: str, one: StoredSpan) -> Iterator[Value]:
    if scope is Scope.RESOURCE and name == "service.name":
        # As the services are listed: also those that have no name.
        yield one.origin.service_name
        return
    for attributes in _places(scope, one):
        yield from _plain(next((v for key, v in attributes if key == name), None))


def _places(scope: Scope, one: StoredSpan) -> Iterable[Attributes]:
    span, origin = one.span, one.origin
    match scope:
        case Scope.SPAN:
            return (span.attributes,)
        case Scope.RESOURCE:
            return (origin.resource.attributes,)
        case Scope.INSTRUMENTATION:
            return (origin.scope.attributes,)
        case Scope.EVENT:
            return (event.attributes for event in span.events)
        case Scope.LINK:
            return (link.attributes for link in span.links)
        case Scope.ANY:
            return ()


def _plain(value: AnyValue) -> Iterator[Value]:
    for one in value if isinstance(value, tuple) else (value,):
        match one:
            case float() if not math.isfinite(one):
                pass
            case str() | bool() | int() | float():
                yield one


def _intrinsic(  # noqa: C901, PLR0912  # a table
    intrinsic: Intrinsic, one: StoredSpan, tree: TraceTree
) -> Iterator[Value]:
    span, root = one.span, tree.root
    match intrinsic:
        case Intrinsic.CHILD_COUNT:
            yield tree.child_count(span)
        case Intrinsic.DURATION:
            yield max(0, span.end_ns - span.start_ns)
        case Intrinsic.EVENT_NAME:
            yield from (event.name for event in span.events)
        case Intrinsic.EVENT_TIME:
            yield from (event.time_ns - span.start_ns for event in span.events)
        case Intrinsic.ID:
            yield span.span_id.hex()
        case Intrinsic.INSTRUMENTATION_NAME:
            yield one.origin.scope.name
        case Intrinsic.INSTRUMENTATION_VERSION:
            yield one.origin.scope.version
        case Intrinsic.KIND:
            yield SpanKind(span.kind if span.kind in tuple(SpanKind) else 0)
        case Intrinsic.LINK_SPAN_ID:
            yield from (link.span_id.hex() for link in span.links)
        case Intrinsic.LINK_TRACE_ID:
            yield from (link.trace_id.hex() for link in span.links)
        case Intrinsic.NAME:
            yield span.name
        case Intrinsic.NESTED_SET_LEFT:
            yield tree.intervals[span.span_id][0]
        case Intrinsic.NESTED_SET_RIGHT:
            yield tree.intervals[span.span_id][1]
        case Intrinsic.NESTED_SET_PARENT:
            yield 1 if span.parent_span_id else -1
        case Intrinsic.PARENT_ID:
            yield span.parent_span_id.hex()
        case Intrinsic.STATUS:
            yield StatusCode(
                span.status.code if span.status.code in tuple(StatusCode) else 0
            )
        case Intrinsic.STATUS_MESSAGE:
            yield span.status.message
        case Intrinsic.TRACE_DURATION:
            yield tree.duration_ns
        case Intrinsic.TRACE_ID:
            yield span.trace_id.hex()
        case Intrinsic.TRACE_ROOT_NAME if root:
            yield root.span.name
        case Intrinsic.TRACE_ROOT_SERVICE if root:
            yield root.origin.service_name
