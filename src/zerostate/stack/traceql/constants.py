"""Evaluation of operators on literals, at parse time."""

import math
import operator
from collections.abc import Callable
from typing import Any, Final

from zerostate.stack.patterns import full_match
from zerostate.stack.traceql.syntax import Literal, Type

MAX_INTEGER: Final = 2**63 - 1
MIN_INTEGER: Final = -(2**63)

_OPERATORS: Final[dict[str, Callable[[Any, Any], Any]]] = {
    "+": operator.add,
    "-": operator.sub,
    "*": operator.mul,
    "/": operator.truediv,
    "%": math.fmod,
    "^": math.pow,
    "=": operator.eq,
    "!=": operator.ne,
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
    "=~": lambda text, pattern: full_match(pattern, text),
    "!~": lambda text, pattern: not full_match(pattern, text),
    "&&": operator.and_,
    "||": operator.or_,
}


def fold(sign: str, left: Literal, right: Literal, result: Type) -> Literal | None:
    """Apply a type-checked operator. Return None if the result is infinite or undefined."""
    try:
        value = _OPERATORS[sign](left.value, right.value)
    except (ArithmeticError, ValueError):
        return None
    if not MIN_INTEGER <= value <= MAX_INTEGER:
        value = float(value)
    return Literal(value, result) if math.isfinite(value) else None
