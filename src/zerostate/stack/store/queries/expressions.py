"""Engine-independent compiler from TraceQL field expressions to SQL.

`evaluation.values` defines the semantics.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Final, Protocol

from sqlglot import exp

from zerostate.stack.store.evaluation.values import INTEGER, NUMBER
from zerostate.stack.traceql.integers import truncation_conditions
from zerostate.stack.traceql.items import item_scope
from zerostate.stack.traceql.syntax import (
    Attribute,
    Binary,
    Expression,
    Field,
    InSet,
    Literal,
    Scope,
    TextSearch,
    Type,
    Unary,
)
from zerostate.stack.traceql.tags import TagCondition

Test = Callable[[exp.Expr], exp.Expr]

_MAX_DOUBLE: Final = 1.7976931348623157e308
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
"""Two fields are compared as the first of these types that both have."""


_COERCIBLE: Final = {
    Type.NUMBER: NUMBER.pattern,
    Type.INTEGER: INTEGER.pattern,
    Type.BOOLEAN: "true|false",
}
"""Types that strings are coerced to, and the pattern that such a string must match."""

_SQL_TYPES: Final = {
    Type.NUMBER: "DOUBLE",
    Type.INTEGER: "DOUBLE",
    Type.BOOLEAN: "BOOLEAN",
}


@dataclass(frozen=True, slots=True)
class Column:
    """A column computed from a TraceQL expression for each span.

    Attributes:
        expression: The expression. None is a condition that is always true.
        type: The result type. The column is null for spans without a value of this
            type, except that conditions are never null.
        is_label: Whether it is a grouping label. Numeric strings are then not coerced.
        max_chars: The length to which a label is truncated, or 0.
        is_single: Whether a label is null for an array with different values.
    """

    expression: Expression | None
    type: Type
    is_label: bool = False
    max_chars: int = 0
    is_single: bool = False


class Fields(Protocol):
    """Engine-specific SQL for accessing span fields.

    `Type.NUMBER` includes durations. Trace-level fields such as
    `Intrinsic.TRACE_DURATION` are not supported, because they depend on other rows.
    """

    def any(self, field: Attribute | Field, kind: Type, test: Test) -> exp.Expr:
        """Return a non-null condition: any value of type `kind` passes `test`."""

    def has(self, field: Attribute | Field) -> exp.Expr:
        """Return a non-null condition: the field has a value."""

    def first_value(self, field: Attribute | Field, kind: Type) -> exp.Expr:
        """Return the field's first value if it has type `kind`, otherwise null."""

    def of_items(self, sql: exp.Expr, scope: Scope, where: exp.Expr) -> exp.Expr:
        """Restrict `sql` to the events or links that satisfy `where` on their own."""

    def mentions(self, search: TextSearch) -> exp.Expr:
        """Return a non-null condition that implements `TextSearch`."""

    def has_tag(self, tag: TagCondition) -> exp.Expr:
        """Return a non-null condition for `tag`, which may have false positives."""

    def prefix(self, text: exp.Expr, chars: int) -> exp.Expr:
        """Return the first `chars` code points of `text`."""

    def matches(self, text: exp.Expr, pattern: str) -> exp.Expr:
        """Return the condition that `text` matches; see `patterns.anchored`."""


def compile_column(column: Column, fields: Fields) -> exp.Expr:
    expression = column.expression
    if expression is None or column.type is Type.BOOLEAN:
        return condition(expression, fields)
    if column.is_label and isinstance(expression, (Attribute, Field)):
        label = _restrict(expression, _label(expression, column.type, fields), fields)
        if column.is_single and label != exp.null():
            has_other = fields.any(expression, column.type, label.neq)
            label = exp.case().when(_negated(has_other), label)
        is_cut = column.max_chars and label != exp.null()
        return fields.prefix(label, column.max_chars) if is_cut else label
    value = _finite_value(expression, column.type, fields)
    return _double(value) if column.type in (Type.NUMBER, Type.INTEGER) else value


def is_absent(column: exp.Expr) -> bool:
    """Return whether a compiled column is null or false for every span."""
    value = column.this if isinstance(column, exp.Cast) else column
    return value in (exp.null(), exp.false())


def _restrict(field: Attribute | Field, sql: exp.Expr, fields: Fields) -> exp.Expr:
    """Apply `field.where` to `sql`, which reads `field`."""
    scope = item_scope(field)
    if scope is None or field.where is None:
        return sql
    return fields.of_items(sql, scope, condition(field.where, fields))


def _label(field: Attribute | Field, kind: Type, fields: Fields) -> exp.Expr:
    value = fields.first_value(field, kind)
    boolean = fields.first_value(field, Type.BOOLEAN)
    if kind is not Type.STRING or boolean == exp.null():
        return value
    # Much cheaper than a cast.
    text = exp.case().when(boolean, exp.convert("true"))
    text = text.when(exp.not_(boolean), exp.convert("false"))
    return text if value == exp.null() else exp.func("coalesce", value, text)


def condition(  # noqa: C901, PLR0911  # a table
    expression: Expression | None, fields: Fields
) -> exp.Expr:
    """Compile a boolean `expression` to a SQL condition that is never null."""
    match expression:
        case None:
            return exp.true()
        case Literal(value=value):
            return exp.convert(bool(value))
        case InSet(field=field, strings=strings):
            if not strings:
                return exp.false()
            return fields.any(
                field, Type.STRING, lambda text: text.isin(*sorted(strings))
            )
        case TextSearch() as search:
            return fields.mentions(search)
        case TagCondition() as tag:
            return fields.has_tag(tag)
        case Unary(operand=operand):
            return _negated(condition(operand, fields))
        case Binary(operator="&&" | "||" as sign, left=left, right=right):
            return joined(sign, (condition(side, fields) for side in (left, right)))
        case Binary(operator=sign, left=Literal() as left, right=right) if (
            not isinstance(right, Literal)
        ):
            return _compare_with_literal(_MIRRORED.get(sign, sign), right, left, fields)
        case Binary(operator=sign, left=left, right=Literal() as right):
            return _compare_with_literal(sign, left, right, fields)
        case Binary(operator=sign, left=left, right=right):
            return exp.func(
                "coalesce",
                *(
                    _comparison(
                        sign,
                        *(_finite_value(side, kind, fields) for side in (left, right)),
                    )
                    for kind in _KINDS
                ),
                exp.false(),
            )
    raise TypeError(f"{expression} is not a boolean expression")


def joined(operator: str, terms: Iterable[exp.Expr]) -> exp.Expr:
    """Join conditions with ``&&`` or ``||``, and stop at a constant that decides the result.

    A backend compiles an attribute that no span has to a constant, so the alternative spellings
    in a query cost almost nothing.
    """
    is_any = operator == "||"
    kept = []
    for term in terms:
        if not isinstance(term, exp.Boolean):
            kept.append(term)
        elif term.this == is_any:
            return term
    join = exp.or_ if is_any else exp.and_
    return join(*kept, copy=False) if kept else exp.convert(not is_any)


def _negated(term: exp.Expr) -> exp.Expr:
    if isinstance(term, exp.Boolean):
        return exp.convert(not term.this)
    return exp.not_(term, copy=False)


def _comparison(sign: str, left: exp.Expr, right: exp.Expr) -> exp.Expr:
    if exp.null() in (left, right):
        return exp.null()
    return _OPERATORS[sign](this=left, expression=right)


def not_null(value: exp.Expr) -> exp.Expr:
    return value.copy().is_(exp.null()).not_()


def call(name: str, *arguments: exp.Expr) -> exp.Expr:
    """Build a function call that sqlglot does not translate between dialects."""
    return exp.Anonymous(
        this=name, expressions=[argument.copy() for argument in arguments]
    )


def substitute(sql: exp.Expr, columns: Mapping[exp.Column, exp.Expr]) -> exp.Expr:
    """Replace `columns` in `sql`, which is consumed."""
    result = exp.Paren(this=sql)
    for column in list(result.find_all(exp.Column)):
        if column in columns:
            column.replace(columns[column].copy())
    return result.this if isinstance(sql, exp.Null) else result


def indexable(column: exp.Expr, test: Test) -> exp.Expr:
    """Apply `test` to a column without nulls; the result is never null.

    A plain comparison is not wrapped in ``coalesce``, which would hide it from indexes
    and from filter pushdown.
    """
    result = test(column)
    is_plain = isinstance(result, exp.Predicate) and result.this == column
    return result if is_plain else _null_as_false(result)


def indexable_unless(
    is_special: exp.Expr, column: exp.Expr, special: exp.Expr, test: Test
) -> exp.Expr:
    """Like `indexable`, for a value that is `special` if `is_special`, else `column`.

    The first term can use the column's index or statistics; the second makes it exact.
    """
    candidate = exp.or_(indexable(column, test), is_special.copy(), copy=False)
    exact = exp.Case(
        ifs=[exp.If(this=is_special, true=_null_as_false(test(special)))],
        default=exp.true(),
    )
    return exp.and_(candidate, exact, copy=False)


def _first_value(expression: Expression, kind: Type, fields: Fields) -> exp.Expr:
    """Compile the first value of `expression`, or null if its type is not `kind`."""
    match expression:
        case Literal(value=literal, type=own) if kind is _storage_type(own):
            return _constant(literal)
        case Attribute() | Field():
            return _restrict(expression, _field(expression, kind, fields), fields)
        case Unary(operand=operand) if kind is Type.NUMBER:
            return exp.Neg(
                this=exp.Paren(this=_double(_first_value(operand, kind, fields)))
            )
        case Binary(operator=sign, left=left, right=right) if kind is Type.NUMBER:
            a, b = (_double(_first_value(side, kind, fields)) for side in (left, right))
            result = exp.Paren(this=_OPERATORS[sign](this=a, expression=b))
            return _truncated_if_integers(expression, result, fields)
    return exp.null()


def _truncated_if_integers(
    operation: Binary, result: exp.Expr, fields: Fields
) -> exp.Expr:
    if (attributes := truncation_conditions(operation)) is None:
        return result
    are_integers = exp.and_(
        exp.true(),
        *(
            not_null(_double(_first_value(each, Type.INTEGER, fields)))
            for each in attributes
        ),
    )
    truncated = exp.Anonymous(this="trunc", expressions=[result.copy()])
    return exp.case().when(are_integers, truncated).else_(result)


def _field(field: Attribute | Field, kind: Type, fields: Fields) -> exp.Expr:
    """Compile the first value of `field` as type `kind`, coercing strings if possible."""
    value = fields.first_value(field, kind)
    if kind not in _COERCIBLE:
        return value
    text = fields.first_value(field, Type.STRING)
    candidates = [
        value,
        exp.null() if text == exp.null() else _coerce(text, kind, fields),
    ]
    return exp.func(
        "coalesce",
        *(candidate for candidate in candidates if candidate != exp.null()),
        exp.null(),
    )


def _finite_value(expression: Expression, kind: Type, fields: Fields) -> exp.Expr:
    """Like `_first_value`, but map infinite and NaN results of arithmetic to null."""
    value = _first_value(expression, kind, fields)
    if kind is not Type.NUMBER or isinstance(expression, (Attribute, Field)):
        return value
    return exp.case().when(_is_finite(value), value.copy())


def _compare_with_literal(
    sign: str, left: Expression, right: Literal, fields: Fields
) -> exp.Expr:
    if right.value is None:
        exists = (
            _restrict(left, fields.has(left), fields)
            if isinstance(left, (Attribute, Field))
            else not_null(_first_value(left, Type.NUMBER, fields))
        )
        return exists if sign == "!=" else _negated(exists)
    kind = _storage_type(right.type)
    positive = {"!=": "=", "!~": "=~"}.get(sign, sign)

    def test(value: exp.Expr) -> exp.Expr:
        if positive == "=~":
            return fields.matches(value, str(right.value))
        return _OPERATORS[positive](
            this=value.copy(), expression=_constant(right.value)
        )

    def any_value(test: Test) -> exp.Expr:
        if not isinstance(left, (Attribute, Field)):
            value = _first_value(left, kind, fields)
            if kind is not Type.NUMBER:
                return _null_as_false(test(value))
            return _null_as_false(exp.and_(_is_finite(value), test(value)))
        matches = fields.any(left, kind, test)
        if kind in _COERCIBLE:
            coerced = fields.any(
                left, Type.STRING, lambda text: test(_coerce(text, kind, fields))
            )
            matches = joined("||", (matches, coerced))
        return _restrict(left, matches, fields)

    matches = any_value(test)
    return (
        matches
        if sign == positive
        else exp.and_(any_value(not_null), exp.not_(matches, copy=False), copy=False)
    )


def _coerce(text: exp.Expr, kind: Type, fields: Fields) -> exp.Expr:
    value = exp.TryCast(this=text.copy(), to=exp.DataType.build(_SQL_TYPES[kind]))
    return exp.case().when(fields.matches(text, _COERCIBLE[kind]), value)


def _constant(value: object) -> exp.Expr:
    if isinstance(value, float):
        return exp.cast(exp.convert(repr(value)), "DOUBLE")
    if isinstance(value, int) and not isinstance(value, bool):
        value = int(value)  # enum members would be rendered by name
    return exp.convert(value)


def _storage_type(kind: Type) -> Type:
    return Type.NUMBER if kind is Type.DURATION else kind


def _double(value: exp.Expr) -> exp.Expr:
    return exp.Cast(this=value, to=exp.DataType.build("DOUBLE"))


def _is_finite(value: exp.Expr) -> exp.Expr:
    largest = exp.cast(exp.convert(repr(_MAX_DOUBLE)), "DOUBLE")
    return exp.Between(this=value.copy(), low=exp.Neg(this=largest), high=largest)


def _null_as_false(predicate: exp.Expr) -> exp.Expr:
    return exp.func("coalesce", predicate, exp.false(), copy=False)
