"""TraceQL's expressions about one span as SQL, for any engine.

What they mean, `evaluation.values` says.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, Protocol

from sqlglot import exp

from zerostate.stack.store.evaluation.values import NUMBER
from zerostate.stack.traceql.syntax import (
    Among,
    Attribute,
    Binary,
    Expression,
    Field,
    Literal,
    Mention,
    Type,
    Unary,
)
from zerostate.stack.traceql.tags import TagCondition

Test = Callable[[exp.Expr], exp.Expr]

_LARGEST: Final = 1.7976931348623157e308
_OPERATORS: Final[dict[str, type[exp.Binary]]] = {
    "=": exp.EQ,
    "!=": exp.NEQ,
    "<": exp.LT,
    "<=": exp.LTE,
    ">": exp.GT,
    ">=": exp.GTE,
    "+": exp.Add,
    "-": exp.Sub,
    "*": exp.Mul,
    "/": exp.Div,
    "%": exp.Mod,
    "^": exp.Pow,
}
_MIRRORED: Final = {"<": ">", "<=": ">=", ">": "<", ">=": "<="}
_KINDS: Final = (Type.NUMBER, Type.BOOLEAN, Type.KIND, Type.STATUS, Type.STRING)
"""As what two fields are compared: the first of these that both are."""


_SPELLED: Final = {Type.NUMBER: NUMBER.pattern, Type.BOOLEAN: "true|false"}
"""Types that a text may spell, and how it does."""

_SQL_TYPES: Final = {Type.NUMBER: "DOUBLE", Type.BOOLEAN: "BOOLEAN"}


@dataclass(frozen=True, slots=True)
class Column:
    """What is to be computed of each span.

    Attributes:
        expression: Of TraceQL; None stands for the condition that all meet.
        type: As what. Where a span has no such value, the column holds null; a condition
            is true or false.
        is_label: Whether it names groups: a text that spells a number stays a text.
    """

    expression: Expression | None
    type: Type
    is_label: bool = False


class Fields(Protocol):
    """How an engine gets at what a span has.

    `Type.NUMBER` stands for durations too. What other spans of the trace decide, such as
    `Intrinsic.TRACE_DURATION`, no engine can tell by one row.
    """

    def any(self, field: Attribute | Field, kind: Type, test: Test) -> exp.Expr:
        """Return the condition that a value of a type passes `test`; never null."""

    def has(self, field: Attribute | Field) -> exp.Expr:
        """Return the condition that there is a value at all; never null."""

    def single(self, field: Attribute | Field, kind: Type) -> exp.Expr:
        """Return the first value if it is of a type; else null."""

    def mentions(self, text: str) -> exp.Expr:
        """Return the condition of `Mention`; never null."""

    def has_tag(self, tag: TagCondition) -> exp.Expr:
        """Return the condition for `tag`; never null, but it may have false positives."""

    def matches(self, text: exp.Expr, pattern: str) -> exp.Expr:
        """Return the condition that `text` matches; see `patterns.anchored`."""


def computed(column: Column, fields: Fields) -> exp.Expr:
    """Return what `column` stands for."""
    expression = column.expression
    if expression is None or column.type is Type.BOOLEAN:
        return condition(expression, fields)
    if column.is_label and isinstance(expression, (Attribute, Field)):
        return _label(expression, column.type, fields)
    value = _usable(expression, column.type, fields)
    return _double(value) if column.type is Type.NUMBER else value


def _label(field: Attribute | Field, kind: Type, fields: Fields) -> exp.Expr:
    value = fields.single(field, kind)
    truth = fields.single(field, Type.BOOLEAN)
    if kind is not Type.STRING or truth == exp.null():
        return value
    # Much cheaper than a cast.
    text = exp.case().when(truth, exp.convert("true"))
    text = text.when(exp.not_(truth), exp.convert("false"))
    return text if value == exp.null() else exp.func("coalesce", value, text)


def condition(  # noqa: C901, PLR0911  # a table
    expression: Expression | None, fields: Fields
) -> exp.Expr:
    """Return the condition for rows of which `expression` is true; never null."""
    match expression:
        case None:
            return exp.true()
        case Literal(value=value):
            return exp.convert(bool(value))
        case Among(field=field, texts=texts):
            if not texts:
                return exp.false()
            return fields.any(
                field, Type.STRING, lambda text: text.isin(*sorted(texts))
            )
        case Mention(text=text):
            return fields.mentions(text)
        case TagCondition() as tag:
            return fields.has_tag(tag)
        case Unary(operand=operand):
            return exp.not_(condition(operand, fields))
        case Binary(operator="&&", left=left, right=right):
            return exp.and_(
                condition(left, fields), condition(right, fields), copy=False
            )
        case Binary(operator="||", left=left, right=right):
            return exp.or_(
                condition(left, fields), condition(right, fields), copy=False
            )
        case Binary(operator=sign, left=Literal() as left, right=right) if (
            not isinstance(right, Literal)
        ):
            return _compared(_MIRRORED.get(sign, sign), right, left, fields)
        case Binary(operator=sign, left=left, right=Literal() as right):
            return _compared(sign, left, right, fields)
        case Binary(operator=sign, left=left, right=right):
            return exp.func(
                "coalesce",
                *(
                    _test(
                        sign, *(_usable(side, kind, fields) for side in (left, right))
                    )
                    for kind in _KINDS
                ),
                exp.false(),
            )
    raise TypeError(f"{expression} is no condition")


def _test(sign: str, left: exp.Expr, right: exp.Expr) -> exp.Expr:
    if exp.null() in (left, right):
        return exp.null()
    return _OPERATORS[sign](this=left, expression=right)


def not_null(value: exp.Expr) -> exp.Expr:
    """Return the condition that there is a value."""
    return value.copy().is_(exp.null()).not_()


def indexable(column: exp.Expr, test: Test) -> exp.Expr:
    """Apply `test` to a column without nulls; the result is never null.

    A plain comparison is not wrapped in ``coalesce``, which would hide it from indexes
    and from filter pushdown.
    """
    result = test(column)
    is_plain = isinstance(result, exp.Predicate) and result.this == column
    return result if is_plain else _true(result)


def indexable_unless(
    is_special: exp.Expr, column: exp.Expr, special: exp.Expr, test: Test
) -> exp.Expr:
    """Like `indexable`, for a value that is `special` if `is_special`, else `column`.

    The first term can use the column's index or statistics; the second makes it exact.
    """
    candidate = exp.or_(indexable(column, test), is_special.copy(), copy=False)
    exact = exp.Case(
        ifs=[exp.If(this=is_special, true=_true(test(special)))], default=exp.true()
    )
    return exp.and_(candidate, exact, copy=False)


def _single(expression: Expression, kind: Type, fields: Fields) -> exp.Expr:
    """Return the first value that `expression` yields for a row, null if of another type."""
    match expression:
        case Literal(value=literal, type=own) if kind is _plain(own):
            return _constant(literal)
        case Attribute() | Field():
            return _field(expression, kind, fields)
        case Unary(operand=operand) if kind is Type.NUMBER:
            return exp.Neg(this=exp.paren(_double(_single(operand, kind, fields))))
        case Binary(operator=sign, left=left, right=right) if kind is Type.NUMBER:
            a, b = (_double(_single(side, kind, fields)) for side in (left, right))
            return exp.paren(_OPERATORS[sign](this=a, expression=b))
    return exp.null()


def _field(field: Attribute | Field, kind: Type, fields: Fields) -> exp.Expr:
    """Return the first value of a field if it is of a type, or a text that spells it."""
    value = fields.single(field, kind)
    if kind not in _SPELLED:
        return value
    text = fields.single(field, Type.STRING)
    found = [value, exp.null() if text == exp.null() else _spelled(text, kind, fields)]
    return exp.func(
        "coalesce", *(one for one in found if one != exp.null()), exp.null()
    )


def _usable(expression: Expression, kind: Type, fields: Fields) -> exp.Expr:
    """Return what `_single` does, without what no calculation should yield."""
    value = _single(expression, kind, fields)
    if kind is not Type.NUMBER or isinstance(expression, (Attribute, Field)):
        return value
    return exp.case().when(_is_finite(value), value.copy())


def _compared(sign: str, left: Expression, right: Literal, fields: Fields) -> exp.Expr:
    if right.value is None:
        is_there = (
            fields.has(left)
            if isinstance(left, (Attribute, Field))
            else not_null(_single(left, Type.NUMBER, fields))
        )
        return is_there if sign == "!=" else exp.not_(is_there)
    kind = _plain(right.type)
    positive = {"!=": "=", "!~": "=~"}.get(sign, sign)

    def test(value: exp.Expr) -> exp.Expr:
        if positive == "=~":
            return fields.matches(value, str(right.value))
        return _OPERATORS[positive](
            this=value.copy(), expression=_constant(right.value)
        )

    def any_value(test: Test) -> exp.Expr:
        if not isinstance(left, (Attribute, Field)):
            value = _single(left, kind, fields)
            if kind is not Type.NUMBER:
                return _true(test(value))
            return _true(exp.and_(_is_finite(value), test(value)))
        found = fields.any(left, kind, test)
        if kind not in _SPELLED:
            return found
        spelled = fields.any(
            left, Type.STRING, lambda text: test(_spelled(text, kind, fields))
        )
        return exp.or_(found, spelled, copy=False)

    found = any_value(test)
    return found if sign == positive else exp.and_(any_value(not_null), exp.not_(found))


def _spelled(text: exp.Expr, kind: Type, fields: Fields) -> exp.Expr:
    value = exp.TryCast(this=text.copy(), to=exp.DataType.build(_SQL_TYPES[kind]))
    return exp.case().when(fields.matches(text, _SPELLED[kind]), value)


def _constant(value: object) -> exp.Expr:
    if isinstance(value, float):
        return exp.cast(exp.convert(repr(value)), "DOUBLE")
    if isinstance(value, int) and not isinstance(value, bool):
        value = int(value)  # enumerations have other texts
    return exp.convert(value)


def _plain(kind: Type) -> Type:
    return Type.NUMBER if kind is Type.DURATION else kind


def _double(value: exp.Expr) -> exp.Expr:
    return exp.cast(value, "DOUBLE")


def _is_finite(value: exp.Expr) -> exp.Expr:
    largest = exp.cast(exp.convert(repr(_LARGEST)), "DOUBLE")
    return exp.Between(this=value.copy(), low=exp.Neg(this=largest), high=largest)


def _true(found: exp.Expr) -> exp.Expr:
    return exp.func("coalesce", found, exp.false())
