"""Parser and type checker for TraceQL field expressions, the contents of ``{ … }``."""

import difflib
import math
import re
from typing import Final

from zerostate.stack.otlp import SpanKind, StatusCode
from zerostate.stack.patterns import anchored
from zerostate.stack.traceql.constants import MAX_INTEGER, MIN_INTEGER, fold
from zerostate.stack.traceql.cursor import LOGIC, NOT, SUM, Cursor
from zerostate.stack.traceql.integers import truncation_conditions
from zerostate.stack.traceql.items import per_item
from zerostate.stack.traceql.syntax import (
    Attribute,
    Binary,
    Expression,
    Field,
    Intrinsic,
    Literal,
    Scope,
    TextSearch,
    Type,
    Unary,
)
from zerostate.stack.traceql.tokens import Token, surrogate_error
from zerostate.stack.traceql.tree import check_size
from zerostate.trace_analysis.reading.work import WorkKind, WorkOutcome
from zerostate.units import RULE_UNITS, parse_duration

MAX_QUANTIFIERS: Final = 2_000
"""Maximum number of quantifiers per pattern. RE2 can take quadratic time to compile them."""

MAX_SEARCH_CHARS: Final = 1_000
"""Maximum length of the text in ``contains(…)``, which is compiled for each column."""

CONSTANTS: Final = {
    "nil": Literal(None, Type.NIL),
    "true": Literal(value=True, type=Type.BOOLEAN),
    "false": Literal(value=False, type=Type.BOOLEAN),
    "minInt": Literal(MIN_INTEGER, Type.NUMBER),
    "maxInt": Literal(MAX_INTEGER, Type.NUMBER),
    **{member.name.lower(): Literal(member, Type.STATUS) for member in StatusCode},
    **{member.name.lower(): Literal(member, Type.KIND) for member in SpanKind},
    **{
        str(each): Literal(str(each), Type.STRING) for each in (*WorkKind, *WorkOutcome)
    },
}

INFERRED_VALUES: Final = {
    Intrinsic.OUTCOME: tuple(map(str, WorkOutcome)),
    Intrinsic.WORK_KIND: tuple(map(str, WorkKind)),
    Intrinsic.WORK_OUTCOME: tuple(map(str, WorkOutcome)),
}
"""The intrinsics that have few values. A comparison with any other is a mistake."""

INTRINSICS: Final = {
    **{str(member): member for member in Intrinsic},
    **{
        str(member).removeprefix("span:"): member
        for member in (
            *(Intrinsic.CHILD_COUNT, Intrinsic.DURATION, Intrinsic.KIND),
            *(Intrinsic.NAME, Intrinsic.STATUS, Intrinsic.STATUS_MESSAGE),
        )
    },
    "rootName": Intrinsic.TRACE_ROOT_NAME,
    "rootServiceName": Intrinsic.TRACE_ROOT_SERVICE,
    "traceDuration": Intrinsic.TRACE_DURATION,
}

_SELECT_ONLY: Final = (
    Intrinsic.NESTED_SET_LEFT,
    Intrinsic.NESTED_SET_RIGHT,
)

_ID_DIGITS: Final = {
    Intrinsic.ID: 16,
    Intrinsic.LINK_SPAN_ID: 16,
    Intrinsic.LINK_TRACE_ID: 32,
    Intrinsic.PARENT_ID: 16,
    Intrinsic.TRACE_ID: 32,
}
_MIRRORED: Final = {"=": "=", "!=": "!=", "<": ">", "<=": ">=", ">": "<", ">=": "<="}

_ESCAPE: Final = re.compile(
    rb"\\(?:(?P<hex>x[0-9a-fA-F]{2})|(?P<octal>[0-3][0-7]{2})"
    rb"|(?P<utf16>u[0-9a-fA-F]{4}(?:\\u[0-9a-fA-F]{4})*)|(?P<utf32>U[0-9a-fA-F]{8})|.)",
    re.DOTALL,
)
_SIMPLE_ESCAPES: Final = dict(zip(b'abfnrtv\\"/', b'\a\b\f\n\r\t\v\\"/', strict=True))
_ESCAPED: Final = re.compile(r'\\(["\\])')
_QUOTED: Final = re.compile(r'"((?:[^"\\]|\\["\\])*)"')
_SERVICE: Final = "resource.service.name"
_SERVICE_NAMES: Final = ("service", "service.name", "serviceName", "service_name")
"""Names for the service field in Jaeger, OpenTelemetry, Tempo responses and Prometheus."""
_NUMERIC_TYPES: Final = (Type.ANY, Type.NUMBER, Type.DURATION)


def parse_expression(cursor: Cursor) -> Expression:
    return per_item(check_size(_parse_binary(cursor, LOGIC)))


def parse_condition(cursor: Cursor) -> Expression:
    start = cursor.token
    condition = as_condition(parse_expression(cursor))
    if condition.type is not Type.BOOLEAN:
        raise cursor.error(start, f"expected a condition, found {condition.type}")
    return condition


def as_condition(operand: Expression) -> Expression:
    """Rewrite a bare attribute in a boolean context as ``attribute = true``."""
    if not isinstance(operand, Attribute):
        return operand
    return Binary("=", operand, CONSTANTS["true"], Type.BOOLEAN)


def parse_field(cursor: Cursor) -> Attribute | Field:
    field = _operand(cursor) if cursor.token.kind in ("attribute", "word") else None
    if not isinstance(field, (Attribute, Field)):
        raise cursor.unexpected("an attribute such as span.http.route")
    return field


def parse_selected(cursor: Cursor) -> Attribute | Field:
    """Like `parse_field`, but also accept intrinsics that are only valid in ``select()``."""
    intrinsic = INTRINSICS.get(cursor.token.text)
    if intrinsic is None or intrinsic not in _SELECT_ONLY:
        return parse_field(cursor)
    cursor.take()
    return Field(intrinsic)


def unquote_name(name: str) -> str:
    return _QUOTED.sub(lambda quoted: _ESCAPED.sub(r"\1", quoted[1]), name)


def parse_literal(cursor: Cursor) -> Literal | None:
    """Parse a number, duration or string. Return None if the next token is none of these.

    Raises:
        QuerySyntaxError: The literal is malformed or out of range.
    """
    token = cursor.token
    if token.kind == "number":
        value = float(token.text)
        if math.isinf(value):
            raise cursor.error(token, f"number {token} does not fit in 64 bits")
        if token.text.isdigit():
            value = int(token.text.lstrip("0") or "0")
            if value > MAX_INTEGER + (cursor.previous == "-"):
                raise cursor.error(token, f"integer {token} does not fit in 64 bits")
        literal = Literal(value, Type.NUMBER)
    elif token.kind == "duration":
        try:
            total_ns = parse_duration(token.text, RULE_UNITS)
        except ValueError as error:
            raise cursor.error(token, str(error)) from error
        if total_ns > MAX_INTEGER:
            raise cursor.error(token, f"duration {token} exceeds 292 years")
        literal = Literal(total_ns, Type.DURATION)
    elif token.kind == "string":
        literal = Literal(_decode_string(cursor, token), Type.STRING)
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
            inner = _parse_binary(cursor, LOGIC)
            cursor.expect(")")
            return inner
        if cursor.accept("!"):
            operand = as_condition(_parse_binary(cursor, NOT))
            return _build_unary(cursor, token, operand, (Type.BOOLEAN,), Type.BOOLEAN)
        if cursor.accept("-"):
            operand = _parse_binary(cursor, SUM + 1)
            result = Type.NUMBER if operand.type is Type.ANY else operand.type
            return _build_unary(cursor, token, operand, _NUMERIC_TYPES, result)
        raise cursor.unexpected("a value")


def _parse_binary(cursor: Cursor, level: int) -> Expression:
    return cursor.binary(
        lambda: _operand(cursor), lambda *parts: _build_binary(cursor, *parts), level
    )


def _build_unary(
    cursor: Cursor,
    sign: Token,
    operand: Expression,
    allowed: tuple[Type, ...],
    result: Type,
) -> Expression:
    if operand.type not in allowed:
        raise cursor.error(sign, f"{sign} cannot be applied to {operand.type}")
    if isinstance(operand, Literal) and isinstance(operand.value, (int, float)):
        value = not operand.value if sign.text == "!" else -operand.value
        return Literal(value, operand.type)
    return Unary(sign.text, operand, result)


def _build_binary(
    cursor: Cursor, operator: Token, left: Expression, right: Expression
) -> Expression:
    sign = operator.text
    if sign in ("=", "!="):
        _check_value(cursor, operator, left, right)
        _check_value(cursor, operator, right, left)
    if sign in ("&&", "||"):
        left, right = as_condition(left), as_condition(right)
        is_valid = left.type is right.type is Type.BOOLEAN
        result = Type.BOOLEAN
    elif sign in ("+", "-", "*", "/", "%", "^"):
        is_valid = left.type in _NUMERIC_TYPES and right.type in _NUMERIC_TYPES
        result = arithmetic_type(sign, left.type, right.type)
    elif sign in ("=~", "!~"):
        is_valid = left.type in (Type.ANY, Type.STRING) and _is_string_literal(right)
        result = Type.BOOLEAN
    elif sign in ("=", "!="):
        is_valid = are_comparable(left.type, right.type) or Type.NIL in (
            left.type,
            right.type,
        )
        result = Type.BOOLEAN
    elif sign in ("<", "<=", ">", ">="):
        is_valid = are_comparable(left.type, right.type) and not {
            left.type,
            right.type,
        } & {*(Type.BOOLEAN, Type.KIND, Type.STATUS, Type.NIL)}
        result = Type.BOOLEAN
    else:
        problem = f"{operator} is a spanset operator; use {{ … }} {sign} {{ … }}"
        raise cursor.error(operator, problem)
    if is_valid and sign in ("=~", "!~"):
        _check_pattern(cursor, operator, right)
    if not is_valid:
        problem = f"{operator} cannot be applied to {left.type} and {right.type}"
        raise cursor.error(operator, problem)
    return _normalised(cursor, operator, Binary(sign, left, right, result))


def _check_value(
    cursor: Cursor, operator: Token, field: Expression, value: Expression
) -> None:
    match field, value:
        case Field(intrinsic), Literal(value=text) if intrinsic in INFERRED_VALUES:
            *others, last = known = INFERRED_VALUES[intrinsic]
            if text is not None and text not in known:
                problem = f"{intrinsic} can only be {', '.join(others)} or {last}"
                raise cursor.error(operator, problem)


def _normalised(cursor: Cursor, operator: Token, node: Binary) -> Expression:
    """Fold constants, and rewrite comparisons to the forms that evaluators implement."""
    sign, left, right = node.operator, node.left, node.right
    if isinstance(left, Literal) and isinstance(right, Literal):
        folded = fold(sign, left, right, node.type)
        if folded and truncation_conditions(node) is not None:
            return Literal(int(folded.value or 0), node.type)
        return folded or node
    if sign not in _MIRRORED:
        return node
    if isinstance(left, Literal):
        sign, left, right = _MIRRORED[sign], right, left
    match left, right:
        case Field(intrinsic), Literal(value=str(text)) if (
            text and intrinsic in _ID_DIGITS
        ):
            # Tempo and Jaeger display ids without leading zeros.
            digits = text.lower().removeprefix("0x")
            right = Literal(digits.rjust(_ID_DIGITS[intrinsic], "0"), Type.STRING)
        case _, Literal(value=bool(value)) if left.type is Type.BOOLEAN:
            return left if value == (sign == "=") else Unary("!", left, Type.BOOLEAN)
        case _ if any(
            side.type is Type.BOOLEAN and not isinstance(side, Literal)
            for side in (left, right)
        ):
            problem = "a condition can only be compared with true or false"
            raise cursor.error(operator, problem)
    return Binary(sign, left, right, node.type)


def are_comparable(left: Type, right: Type) -> bool:
    return (
        left is right
        or Type.ANY in (left, right)
        or {left, right} <= set(_NUMERIC_TYPES)
    )


def arithmetic_type(operator: str, left: Type, right: Type) -> Type:
    durations = (left, right).count(Type.DURATION)
    is_ratio = operator == "/" and right is Type.DURATION
    return (
        Type.DURATION if durations and not is_ratio and operator != "^" else Type.NUMBER
    )


def _is_string_literal(operand: Expression) -> bool:
    return isinstance(operand, Literal) and operand.type is Type.STRING


def _check_pattern(cursor: Cursor, operator: Token, right: Expression) -> None:
    pattern = str(right.value) if isinstance(right, Literal) else ""
    if sum(map(pattern.count, "?*+{")) > MAX_QUANTIFIERS:
        problem = f"the regular expression has more than {MAX_QUANTIFIERS} quantifiers"
        raise cursor.error(operator, problem)
    try:
        anchored(pattern)
    except ValueError as error:
        problem = f"invalid RE2 regular expression after {operator}: {error!s:.120}"
        raise cursor.error(operator, problem) from error


def _attribute(cursor: Cursor, token: Token) -> Attribute:
    scope, _, name = token.text.partition(".")
    if scope == "parent":
        raise cursor.error(token, "“parent.” is not supported; use { … } > { … }")
    return Attribute(Scope(scope), unquote_name(name))


def _word(cursor: Cursor, token: Token) -> Expression:
    if token.text == "contains" and cursor.accept("("):
        return _text_search(cursor)
    if constant := CONSTANTS.get(token.text):
        return constant
    if intrinsic := INTRINSICS.get(token.text):
        if intrinsic in _SELECT_ONLY:
            raise cursor.error(token, f"{token} is only allowed in select(…)")
        return Field(intrinsic)
    following = cursor.token
    is_part = following.kind == "attribute" and following.start == token.start + len(
        token.text
    )
    name = (token.text + following.text if is_part else token.text)[:80]
    suggestion = _SERVICE if name in _SERVICE_NAMES else f".{name}"
    if not is_part and suggestion != _SERVICE:
        known = (*CONSTANTS, *INTRINSICS)
        suggestion = next(iter(difflib.get_close_matches(name, known, n=1)), suggestion)
    raise cursor.error(token, f"unknown field “{name}”; did you mean “{suggestion}”?")


def _text_search(cursor: Cursor) -> TextSearch:
    """Parse the rest of ``contains("text")``."""
    if cursor.token.kind != "string":
        raise cursor.unexpected("a string in double quotes")
    token = cursor.take()
    text = _decode_string(cursor, token)
    if not 0 < len(text) <= MAX_SEARCH_CHARS:
        problem = (
            f"the text has {len(text)} characters; expected 1 to {MAX_SEARCH_CHARS}"
        )
        raise cursor.error(token, problem)
    cursor.expect(")")
    return TextSearch(text, includes_resource=True)


def _decode_string(cursor: Cursor, token: Token) -> str:
    """Decode a string literal, with the escape sequences of Go and JSON."""
    if token.text.startswith("`"):
        return token.text[1:-1]
    try:
        encoded = _ESCAPE.sub(_unescape, token.text[1:-1].encode())
        text = encoded.decode(errors="surrogatepass")
    except (KeyError, OverflowError, ValueError):
        problem = 'invalid escape sequence; use \\" \\\\ \\n \\r \\t \\x41 \\u00e9'
        raise cursor.error(token, f"{problem} or a raw string in `…`") from None
    if invalid := surrogate_error(text):
        raise cursor.error(token, invalid)
    return text


def _unescape(escape: re.Match[bytes]) -> bytes:
    digits = escape[0][2:].decode(errors="replace")
    match escape.lastgroup:
        case "hex":
            return bytes.fromhex(digits)
        case "octal":
            return bytes([int(escape["octal"], 8)])
        case "utf16":
            units = bytes.fromhex(digits.replace("\\u", ""))
            text = units.decode("utf-16-be", "surrogatepass")
        case "utf32":
            text = chr(int(digits, 16))
        case _:
            text = chr(_SIMPLE_ESCAPES[escape[0][1]])
    return text.encode(errors="surrogatepass")
