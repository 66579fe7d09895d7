"""The grammar of expressions about one span: what stands in braces."""

import difflib
import json
import re
from typing import Final

from zerostate.stack.otlp import SpanKind, StatusCode
from zerostate.stack.patterns import anchored
from zerostate.stack.traceql.cursor import LOGIC, NOT, SUM, Cursor
from zerostate.stack.traceql.syntax import (
    Attribute,
    Binary,
    Expression,
    Field,
    Intrinsic,
    Literal,
    Scope,
    Type,
    Unary,
)
from zerostate.stack.traceql.tokens import Token, surrogate_error
from zerostate.units import QUERY_UNITS, parse_duration

MAX_INTEGER: Final = 2**63 - 1
MIN_INTEGER: Final = -(2**63)

CONSTANTS: Final = {
    "nil": Literal(None, Type.NIL),
    "true": Literal(value=True, type=Type.BOOLEAN),
    "false": Literal(value=False, type=Type.BOOLEAN),
    "minInt": Literal(MIN_INTEGER, Type.NUMBER),
    "maxInt": Literal(MAX_INTEGER, Type.NUMBER),
    **{one.name.lower(): Literal(one, Type.STATUS) for one in StatusCode},
    **{one.name.lower(): Literal(one, Type.KIND) for one in SpanKind},
}

INTRINSICS: Final = {
    **{str(one): one for one in Intrinsic},
    **{
        str(one).removeprefix("span:"): one
        for one in (
            *(Intrinsic.CHILD_COUNT, Intrinsic.DURATION, Intrinsic.KIND),
            *(Intrinsic.NAME, Intrinsic.STATUS, Intrinsic.STATUS_MESSAGE),
        )
    },
    "rootName": Intrinsic.TRACE_ROOT_NAME,
    "rootServiceName": Intrinsic.TRACE_ROOT_SERVICE,
    "traceDuration": Intrinsic.TRACE_DURATION,
}
"""All intrinsics by each of their names."""

_SELECTED_ONLY: Final = (
    Intrinsic.NESTED_SET_LEFT,
    Intrinsic.NESTED_SET_RIGHT,
)

_ESCAPED: Final = re.compile(r'\\(["\\])')
_QUOTED: Final = re.compile(r'"((?:[^"\\]|\\["\\])*)"')
_SERVICE: Final = "resource.service.name"
_SERVICE_NAMES: Final = ("service", "service.name", "serviceName", "service_name")
"""What others call it: Jaeger, OpenTelemetry, Tempo's answers, Prometheus."""
_SIZES: Final = (Type.ANY, Type.NUMBER, Type.DURATION)


def parse_expression(cursor: Cursor) -> Expression:
    """Return the expression that comes next.

    Raises:
        QuerySyntaxError: None does, or its parts do not fit together.
    """
    return _tight(cursor, LOGIC)


def parse_condition(cursor: Cursor) -> Expression:
    """Return the expression that comes next, which is true or false.

    Raises:
        QuerySyntaxError: It is not, or there is none.
    """
    start = cursor.token
    condition = as_condition(parse_expression(cursor))
    if condition.type is not Type.BOOLEAN:
        raise cursor.error(start, f"expected a condition, found {condition.type}")
    return condition


def as_condition(operand: Expression) -> Expression:
    """Return an attribute as the comparison that it stands for among conditions."""
    if not isinstance(operand, Attribute):
        return operand
    return Binary("=", operand, CONSTANTS["true"], Type.BOOLEAN)


def parse_field(cursor: Cursor) -> Attribute | Field:
    """Return the attribute or intrinsic that comes next.

    Raises:
        QuerySyntaxError: None does.
    """
    found = _operand(cursor) if cursor.token.kind in ("attribute", "word") else None
    if not isinstance(found, (Attribute, Field)):
        raise cursor.unexpected("an attribute such as span.http.route")
    return found


def parse_selected(cursor: Cursor) -> Attribute | Field:
    """Return what `parse_field` does, or what can only be told of spans found.

    Raises:
        QuerySyntaxError: Neither comes next.
    """
    intrinsic = INTRINSICS.get(cursor.token.text)
    if intrinsic is None or intrinsic not in _SELECTED_ONLY:
        return parse_field(cursor)
    cursor.take()
    return Field(intrinsic)


def plain_name(name: str) -> str:
    """Return an attribute's name without the quotes that parts of it may stand in."""
    return _QUOTED.sub(lambda quoted: _ESCAPED.sub(r"\1", quoted[1]), name)


def parse_literal(cursor: Cursor) -> Literal | None:
    """Return the number, duration or text that comes next; None if none does.

    Raises:
        QuerySyntaxError: It is not one that can be compared with.
    """
    token = cursor.token
    if token.kind == "number":
        value = _number(token.text)
        if not MIN_INTEGER <= value <= MAX_INTEGER and isinstance(value, int):
            raise cursor.error(token, "an integer beyond 64 bits")
        literal = Literal(value, Type.NUMBER)
    elif token.kind == "duration":
        try:
            total_ns = parse_duration(token.text, QUERY_UNITS)
        except ValueError as error:
            raise cursor.error(token, str(error)) from error
        if total_ns > MAX_INTEGER:
            raise cursor.error(token, "longer than 292 years")
        literal = Literal(total_ns, Type.DURATION)
    elif token.kind == "string":
        literal = Literal(_text(cursor, token), Type.STRING)
    else:
        return None
    cursor.take()
    return literal


def _operand(cursor: Cursor) -> Expression:
    with cursor.nested():
        if literal := parse_literal(cursor):
            return literal
        token = cursor.token
        if token.kind == "attribute":
            return _attribute(cursor, cursor.take())
        if token.kind == "word":
            return _word(cursor, cursor.take())
        if cursor.accept("("):
            inner = parse_expression(cursor)
            cursor.expect(")")
            return inner
        if cursor.accept("!"):
            operand = as_condition(_tight(cursor, NOT))
            return _checked(cursor, token, operand, (Type.BOOLEAN,), Type.BOOLEAN)
        if cursor.accept("-"):
            operand = _tight(cursor, SUM + 1)
            result = Type.NUMBER if operand.type is Type.ANY else operand.type
            return _checked(cursor, token, operand, _SIZES, result)
        raise cursor.unexpected("a value")


def _tight(cursor: Cursor, level: int) -> Expression:
    return cursor.binary(
        lambda: _operand(cursor), lambda *parts: _combined(cursor, *parts), level
    )


def _checked(
    cursor: Cursor,
    sign: Token,
    operand: Expression,
    wanted: tuple[Type, ...],
    result: Type,
) -> Expression:
    if operand.type not in wanted:
        raise cursor.error(sign, f"{sign} cannot stand before {operand.type}")
    if isinstance(operand, Literal) and isinstance(operand.value, (int, float)):
        value = not operand.value if sign.text == "!" else -operand.value
        return Literal(value, operand.type)
    return Unary(sign.text, operand, result)


def _combined(
    cursor: Cursor, operator: Token, left: Expression, right: Expression
) -> Expression:
    sign = operator.text
    if sign in ("&&", "||"):
        left, right = as_condition(left), as_condition(right)
        fits = left.type is right.type is Type.BOOLEAN
        result = Type.BOOLEAN
    elif sign in ("+", "-", "*", "/", "%", "^"):
        fits = left.type in _SIZES and right.type in _SIZES
        result = arithmetic_type(sign, left.type, right.type)
    elif sign in ("=~", "!~"):
        fits = left.type in (Type.ANY, Type.STRING) and _is_text(right)
        result = Type.BOOLEAN
    elif sign in ("=", "!="):
        fits = are_comparable(left.type, right.type) or Type.NIL in (
            left.type,
            right.type,
        )
        result = Type.BOOLEAN
    elif sign in ("<", "<=", ">", ">="):
        fits = are_comparable(left.type, right.type) and not {left.type, right.type} & {
            *(Type.BOOLEAN, Type.KIND, Type.STATUS, Type.NIL)
        }
        result = Type.BOOLEAN
    else:
        problem = f"{operator} relates sets of spans: {{ … }} {sign} {{ … }}"
        raise cursor.error(operator, problem)
    if fits and sign in ("=~", "!~"):
        _check_pattern(cursor, operator, right)
    if not fits:
        problem = f"{operator} does not go with {left.type} and {right.type}"
        raise cursor.error(operator, problem)
    return Binary(sign, left, right, result)


def are_comparable(left: Type, right: Type) -> bool:
    """Return whether values of two types can be equal."""
    return left is right or Type.ANY in (left, right) or {left, right} <= set(_SIZES)


def arithmetic_type(operator: str, left: Type, right: Type) -> Type:
    """Return what a calculation with two types yields."""
    durations = (left, right).count(Type.DURATION)
    is_ratio = operator == "/" and right is Type.DURATION
    return (
        Type.DURATION if durations and not is_ratio and operator != "^" else Type.NUMBER
    )


def _is_text(operand: Expression) -> bool:
    return isinstance(operand, Literal) and operand.type is Type.STRING


def _check_pattern(cursor: Cursor, operator: Token, right: Expression) -> None:
    try:
        anchored(str(right.value) if isinstance(right, Literal) else "")
    except ValueError as error:
        problem = f"invalid RE2 regular expression after {operator}: {error!s:.120}"
        raise cursor.error(operator, problem) from error


def _attribute(cursor: Cursor, token: Token) -> Attribute:
    scope, _, name = token.text.partition(".")
    if scope == "parent":
        raise cursor.error(token, "“parent.” is not supported; write { … } > { … }")
    return Attribute(Scope(scope), plain_name(name))


def _word(cursor: Cursor, token: Token) -> Expression:
    if constant := CONSTANTS.get(token.text):
        return constant
    if intrinsic := INTRINSICS.get(token.text):
        if intrinsic in _SELECTED_ONLY:
            raise cursor.error(token, f"{token} can only stand in select(…)")
        return Field(intrinsic)
    following = cursor.token
    is_part = following.kind == "attribute" and following.start == token.start + len(
        token.text
    )
    name = (token.text + following.text if is_part else token.text)[:80]
    meant = _SERVICE if name in _SERVICE_NAMES else f".{name}"
    if not is_part and meant != _SERVICE:
        known = (*CONSTANTS, *INTRINSICS)
        meant = next(iter(difflib.get_close_matches(name, known, n=1)), meant)
    raise cursor.error(
        token, f"“{name}” is no field of a span; did you mean “{meant}”?"
    )


def _number(text: str) -> float:
    return int(text) if text.isdigit() else float(text)


def _text(cursor: Cursor, token: Token) -> str:
    """Return what a string stands for, with the escapes that JSON and Go share."""
    if token.text.startswith("`"):
        return token.text[1:-1]
    try:
        # Line breaks and tabs may stand for themselves.
        text = str(json.loads(token.text, strict=False))
    except ValueError:
        problem = (
            'only \\" \\\\ \\n \\r \\t \\b \\f \\/ and \\u0000 can follow a backslash'
        )
        raise cursor.error(token, f"{problem}; or use `…`") from None
    if invalid := surrogate_error(text):
        raise cursor.error(token, invalid)
    return text
