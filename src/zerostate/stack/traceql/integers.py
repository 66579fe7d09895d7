"""Integer division, which Tempo applies if both operands are integers."""

from zerostate.stack.traceql.syntax import (
    Attribute,
    Binary,
    Expression,
    Field,
    Intrinsic,
    Literal,
    Type,
    Unary,
)


def truncation_conditions(operation: Binary) -> tuple[Attribute, ...] | None:
    """Return the attributes that must hold integers for `operation` to be truncated.

    Return None if it never is: it is not a division, or involves a float or a duration.
    """
    return _integer_conditions(operation) if operation.operator == "/" else None


def _integer_conditions(expression: Expression) -> tuple[Attribute, ...] | None:
    match expression:
        case Attribute():
            return (expression,)
        case Literal(value=int(), type=Type.NUMBER):
            return ()
        case Field(intrinsic=intrinsic) if expression.type is Type.NUMBER:
            return None if intrinsic is Intrinsic.WEIGHT else ()
        case Unary(operand=operand):
            return _integer_conditions(operand)
        case Binary(left=left, right=right):
            first, second = _integer_conditions(left), _integer_conditions(right)
            if first is not None and second is not None:
                return tuple(dict.fromkeys(first + second))
    return None
