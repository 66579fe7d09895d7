"""Evaluation of TraceQL field expressions on one span.

A field can have several values, for example an array or an event attribute. A
comparison with a literal is true if any value matches; ``!=`` and ``!~`` must hold for
all values. Other operations use the first value. A missing field matches only ``=
nil``.
"""

import itertools
import json
import math
import operator
import re
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from typing import Any, Final, TypeAlias

import numpy as np

from zerostate.stack.otlp import AnyValue, Attributes, SpanKind, StatusCode, ValueMap
from zerostate.stack.patterns import full_match
from zerostate.stack.store.evaluation.structure import TraceTree
from zerostate.stack.store.model.attribute_text import attribute_text
from zerostate.stack.store.model.records import Label, StoredSpan
from zerostate.stack.store.model.sampling_weight import weight_of
from zerostate.stack.traceql.integers import truncation_conditions
from zerostate.stack.traceql.items import item_scope
from zerostate.stack.traceql.syntax import (
    INFERRED,
    Attribute,
    Binary,
    Expression,
    Field,
    InSet,
    Intrinsic,
    Literal,
    Scope,
    TextSearch,
    Unary,
    Value,
)
from zerostate.stack.traceql.tags import TagCondition

Values: TypeAlias = tuple[Value, ...]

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
"""Strings that are coerced to numbers in numeric contexts.

Some clients send numbers as strings, and some stores convert all attributes to strings.
"""

INTEGER: Final = re.compile(r"-?[0-9]{1,200}")

ARRAY_START: Final = re.compile(r"^\[[^\[{]")
"""The start of a stringified array of scalars. Larger JSON documents are not parsed."""

_BOOLEAN_STRINGS: Final = ("true", "false")
_KINDS: Final[tuple[type, ...]] = (float, bool, SpanKind, StatusCode, str)
"""Two fields are compared as the first of these types that both have."""


def span_matches(
    condition: Expression | None, row: StoredSpan, tree: TraceTree
) -> bool:
    """Return whether a span matches `condition`. None matches every span."""
    return condition is None or values(condition, row, tree) == (True,)


def values(  # noqa: C901, PLR0911, PLR0912  # a table
    expression: Expression, one: StoredSpan, tree: TraceTree
) -> Values:
    """Evaluate `expression` for a span. The result is empty if a field is missing."""
    if isinstance(expression, (Attribute, Field)) and expression.where is not None:
        one = _with_items(one, item_scope(expression), expression.where, tree)
    match expression:
        case Literal(value=value):
            return () if value is None else (value,)
        case Attribute(scope=Scope.ANY, name=name):
            span_values = tuple(_attribute(Scope.SPAN, name, one))
            return span_values or tuple(_attribute(Scope.RESOURCE, name, one))
        case Attribute(scope=scope, name=name):
            return tuple(_attribute(scope, name, one))
        case Field(intrinsic=intrinsic):
            return tuple(_intrinsic(intrinsic, one, tree))
        case InSet(field=field, strings=strings):
            return (any(value in strings for value in values(field, one, tree)),)
        case TextSearch() as search:
            return (_mentions(one, search),)
        case TagCondition() as tag:
            attribute_lists = (
                attributes
                for scope in Scope
                for attributes in _attribute_lists(scope, one)
            )
            return (any(map(tag.accepts_any, attribute_lists)),)
        case Unary(operator="!", operand=operand):
            return (not span_matches(operand, one, tree),)
        case Unary(operand=operand):
            operands = _of_kind(float, values(operand, one, tree)[:1])
            return tuple(-float(value) for value in operands)
        case Binary(operator="&&", left=left, right=right):
            return (span_matches(left, one, tree) and span_matches(right, one, tree),)
        case Binary(operator="||", left=left, right=right):
            return (span_matches(left, one, tree) or span_matches(right, one, tree),)
        case Binary(operator=sign, left=left, right=right):
            results = _apply_binary(
                sign, values(left, one, tree), values(right, one, tree), (left, right)
            )
            if _is_truncated(expression, one, tree):
                return tuple(float(np.trunc(result)) for result in results)
            return results


def _is_truncated(operation: Binary, row: StoredSpan, tree: TraceTree) -> bool:
    attributes = truncation_conditions(operation)
    return attributes is not None and all(
        _is_integer(value)
        for attribute in attributes
        for value in values(attribute, row, tree)[:1]
    )


def _is_integer(value: object) -> bool:
    return type(value) is int or (
        isinstance(value, str) and bool(INTEGER.fullmatch(value))
    )


def _with_items(
    row: StoredSpan, scope: Scope | None, condition: Expression, tree: TraceTree
) -> StoredSpan:
    """Return `row` with only the events or links that satisfy `condition`."""
    name = "events" if scope is Scope.EVENT else "links"

    def having(*items: object) -> StoredSpan:
        members: dict[str, Any] = {name: items}
        return replace(row, span=replace(row.span, **members))

    items = getattr(row.span, name)
    return having(*(i for i in items if span_matches(condition, having(i), tree)))


def _mentions(row: StoredSpan, search: TextSearch) -> bool:
    text = search.text.lower()
    if search.includes_resource and values_contain(
        row.origin.resource.attributes, text
    ):
        return True
    return any(text in part.lower() for part in _searchable_strings(row))


def values_contain(attributes: Attributes, text: str) -> bool:
    """Return whether a value contains the lower-case `text`, in any case."""
    parts = (part for _, value in attributes for part in strings_in(value))
    return any(text in part.lower() for part in parts)


def _searchable_strings(row: StoredSpan) -> Iterator[str]:
    span = row.span
    yield span.name
    yield span.status.message
    for event in span.events:
        yield event.name
    for attributes in (span.attributes, *(event.attributes for event in span.events)):
        yield from strings_in(ValueMap(attributes))


def strings_in(value: AnyValue) -> Iterator[str]:
    """Yield the keys and scalars in `value`, as a text search sees them."""
    match value:
        case ValueMap(entries):
            for key, item in entries:
                yield key
                yield from strings_in(item)
        case tuple():
            for item in value:
                yield from strings_in(item)
        case bytes():
            yield attribute_text(value)
        case _:
            yield from map(str, scalars(value))


def _apply_binary(
    sign: str, left: Values, right: Values, operands: tuple[Expression, Expression]
) -> Values:
    literals = [operand.value for operand in operands if isinstance(operand, Literal)]
    if None in literals:
        return ((not left and not right) == (sign == "="),)
    if sign in ARITHMETIC:
        operand_pairs = itertools.product(
            *(_of_kind(float, side[:1]) for side in (left, right))
        )
        return tuple(calculate(sign, a, b) for a, b in operand_pairs)
    kinds = _KINDS
    if literals:
        kinds = (kind_of(literals[0]),)
    else:
        left, right = left[:1], right[:1]
    for kind in kinds:
        pairs = itertools.product(
            *(filter(_is_finite, _of_kind(kind, side)) for side in (left, right))
        )
        if results := [_compare(sign, a, b) for a, b in pairs]:
            return (all(results) if sign in ("!=", "!~") else any(results),)
    return (False,)


def _compare(sign: str, left: Value, right: Value) -> bool:
    if sign in ("=~", "!~"):
        return full_match(str(right), str(left)) == (sign == "=~")
    return COMPARISONS[sign](left, right)


def calculate(sign: str, left: Value, right: Value) -> float:
    """Apply an arithmetic operator with IEEE 754 semantics; the result may be non-finite."""
    with np.errstate(all="ignore"):
        return float(ARITHMETIC[sign](np.float64(left), np.float64(right)))


def kind_of(value: Value | None) -> type:
    """Return the type used to compare `value`. All numbers compare as `float`."""
    if isinstance(value, (bool, SpanKind, StatusCode)):
        return type(value)
    return float if isinstance(value, (int, float)) else str


def _of_kind(kind: type, candidates: Iterable[Value]) -> Iterator[Value]:
    """Yield the values of type `kind`, coercing strings where possible."""
    for value in candidates:
        if kind_of(value) is kind:
            yield value
        elif kind is float and isinstance(value, str) and NUMBER.fullmatch(value):
            yield float(value)
        elif kind is bool and value in _BOOLEAN_STRINGS:
            yield value == "true"


def numbers(candidates: Iterable[Value]) -> Iterator[float]:
    """Yield the finite numbers among `candidates`, coercing numeric strings."""
    for value in filter(_is_finite, _of_kind(float, candidates)):
        yield float(value)


def normalise_number(number: float) -> float:
    """Normalise a number for use as a label: integral floats become integers."""
    return int(number) if number % 1 == 0 else number


def first_label(results: Values) -> Label:
    """Convert the first value to a label. Non-numeric values become strings."""
    match next(iter(results), None):
        case bool() as value:
            return str(value).lower()
        case SpanKind() | StatusCode() as value:
            return value.name.lower()
        case float() as value:
            return normalise_number(value) if math.isfinite(value) else None
        case value:
            return value


def _is_finite(value: Value) -> bool:
    return not isinstance(value, float) or math.isfinite(value)


def _attribute(scope: Scope, name: str, row: StoredSpan) -> Iterator[Value]:
    if scope is Scope.RESOURCE and name == "service.name":
        # Match the service list, which has a placeholder for unnamed services.
        yield row.origin.service_name
        return
    for attributes in _attribute_lists(scope, row):
        value = next((v for key, v in attributes if key == name), None)
        yield from scalars(value)
        if row.origin.is_stringified and isinstance(value, str):
            yield from _elements(value)


def _elements(text: str) -> list[str]:
    """Return the stringified scalars of `text` if it is a JSON array."""
    try:
        items = json.loads(text) if ARRAY_START.match(text) else ()
    except (ValueError, RecursionError):
        return []
    return [
        attribute_text(item) for item in items if isinstance(item, str | int | float)
    ]


def _attribute_lists(scope: Scope, row: StoredSpan) -> Iterable[Attributes]:
    span, origin = row.span, row.origin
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


def scalars(value: AnyValue) -> Iterator[Value]:
    for item in value if isinstance(value, tuple) else (value,):
        match item:
            case float() if not math.isfinite(item):
                pass
            case str() | bool() | int() | float():
                yield item


def _intrinsic(  # noqa: C901, PLR0912, PLR0915  # a table
    intrinsic: Intrinsic, row: StoredSpan, tree: TraceTree
) -> Iterator[Value]:
    span, root = row.span, tree.root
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
            yield row.origin.scope.name
        case Intrinsic.INSTRUMENTATION_VERSION:
            yield row.origin.scope.version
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
        case Intrinsic.TRACE_STATE:
            yield span.trace_state
        case Intrinsic.WEIGHT:
            yield weight_of(span.trace_state)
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
        case _ if intrinsic in INFERRED:
            if (text := tree.inferred(intrinsic, span)) is not None:
                yield text
