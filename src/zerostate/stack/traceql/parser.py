"""Parser for TraceQL spanset expressions, pipelines and metrics queries."""

from collections.abc import Callable
from typing import Final, TypeAlias, cast

from zerostate.stack.traceql.constants import fold
from zerostate.stack.traceql.cursor import LOGIC, STRUCTURAL, SUM, Cursor
from zerostate.stack.traceql.fields import (
    are_comparable,
    arithmetic_type,
    parse_condition,
    parse_expression,
    parse_field,
    parse_literal,
    parse_selected,
)
from zerostate.stack.traceql.items import of_matching_items
from zerostate.stack.traceql.syntax import (
    Aggregate,
    Arithmetic,
    Attribute,
    Coalesce,
    Compare,
    Expression,
    Field,
    Filter,
    GroupBy,
    Linked,
    Literal,
    Metrics,
    MetricsArithmetic,
    MetricsFilter,
    MetricsFunction,
    Pipeline,
    Query,
    Relation,
    Scalar,
    ScalarFilter,
    Select,
    SeriesExpression,
    SpansetAnd,
    SpansetExpression,
    SpansetOr,
    Stage,
    Structural,
    StructuralMode,
    Threshold,
    Top,
    Type,
)
from zerostate.stack.traceql.tokens import Token
from zerostate.stack.traceql.tree import can_split, check_size

DEFAULT_COMPARE_LIMIT: Final = 10
"""Default number of values per attribute that ``compare()`` returns."""

MAX_LABELS: Final = 32
"""Maximum number of grouping fields per function. Tempo allows 5."""

MAX_QUANTILES: Final = 32
"""Maximum number of quantiles per function. Each one buffers a copy of the values."""

_AGGREGATES: Final = ("count", "avg", "max", "min", "sum")
_COUNTING: Final = ("rate", "count_over_time")
_AGGREGATING: Final = (
    *("avg_over_time", "max_over_time", "min_over_time", "sum_over_time"),
    *("histogram_over_time", "quantile_over_time"),
)
_COMPARISONS: Final = ("=", "!=", "<", "<=", ">", ">=")
_NUMERIC_TYPES: Final = (Type.ANY, Type.NUMBER, Type.DURATION)

_Node: TypeAlias = SpansetExpression | Scalar | Metrics | ScalarFilter


def parse(query: str) -> Query:
    """Parse a TraceQL query into a syntax tree.

    Raises:
        QuerySyntaxError: The query is invalid. The message gives the position and what
            was expected.
    """
    cursor = Cursor(query)
    if cursor.is_at_end:
        return Query(Filter(None))
    start = cursor.token
    root = _pipeline(cursor)
    if isinstance(root, ScalarFilter):
        root = Pipeline(Filter(None), (root,))
    if not isinstance(
        root, SpansetExpression | SeriesExpression | MetricsFilter | MetricsArithmetic
    ):
        raise cursor.error(
            start, "a scalar is not a valid query; add a comparison such as > 1"
        )
    hints = _hints(cursor)
    cursor.expect_end("“|”")
    return Query(check_size(root), hints)


def condition_of(text: str) -> Expression | None:
    """Parse the condition of a span filter. Raises like `parse`."""
    return cast("Filter", parse(f"{{ {text} }}").root).condition


def _pipeline(cursor: Cursor) -> _Node:
    """Parse an expression and any pipeline stages that follow it."""
    first = _binary_expression(cursor)
    stages: list[Stage | SpansetExpression] = []
    while cursor.token.text == "|":
        bar = cursor.take()
        if isinstance(first, ScalarFilter):
            stages, first = [first], Filter(None)
        if isinstance(first, Metrics):
            first = _thresholds(cursor, MetricsFilter(first, _top_k(cursor)))
            continue
        if not isinstance(first, SpansetExpression):
            raise cursor.error(bar, "a scalar cannot be followed by a pipeline stage")
        stage = _stage(cursor)
        spans = check_size(Pipeline(first, tuple(stages)) if stages else first)
        if isinstance(stage, MetricsFunction | GroupBy | ScalarFilter):
            stage = of_matching_items(check_size(stage), spans)
        if isinstance(stage, (MetricsFunction, Compare)):
            first, stages = _thresholds(cursor, SeriesExpression(spans, stage)), []
        else:
            stages.append(stage)
    if isinstance(first, SpansetExpression) and stages:
        return Pipeline(first, tuple(stages))
    return first


def _thresholds(cursor: Cursor, series: Metrics) -> Metrics:
    """Parse any comparisons that directly follow a metrics expression."""
    while cursor.token.text in _COMPARISONS:
        operator = cursor.take()
        series = _metrics(cursor, operator, series, _constant(cursor))
    return series


def _constant(cursor: Cursor) -> Literal:
    start = cursor.token
    constant = _binary_expression(cursor, SUM)
    if not isinstance(constant, Literal):
        raise cursor.error(start, "metrics can only be compared with a number")
    return constant


def _binary_expression(cursor: Cursor, level: int = LOGIC) -> _Node:
    return cursor.binary(
        lambda: _operand(cursor), lambda *parts: _build_binary(cursor, *parts), level
    )


def _operand(cursor: Cursor) -> _Node:
    with cursor.nested():
        if cursor.token.text == "{":
            return _filter(cursor)
        if cursor.accept("("):
            inner = _pipeline(cursor)
            cursor.expect(")")
            return inner
        if cursor.token.text in _AGGREGATES:
            return _aggregate(cursor, cursor.take())
        return _literal(cursor)


def _literal(cursor: Cursor) -> Literal:
    is_negative = cursor.accept("-")
    start = cursor.token
    literal = parse_literal(cursor)
    if literal is None or not isinstance(literal.value, (int, float)):
        raise cursor.error(
            start, f"expected {{ … }}, a function or a number, found {start}"
        )
    return Literal(-literal.value, literal.type) if is_negative else literal


def _filter(cursor: Cursor) -> Filter:
    cursor.expect("{")
    if cursor.accept("}"):
        return Filter(None)
    condition = parse_condition(cursor)
    if not cursor.accept("}"):
        raise cursor.unexpected("an operator or “}”")
    return Filter(condition)


def _aggregate(cursor: Cursor, name: Token) -> Aggregate:
    cursor.expect("(")
    of = None if name.text == "count" else _numeric_expression(cursor)
    cursor.expect(")")
    is_duration = of is not None and of.type is Type.DURATION
    return Aggregate(name.text, of, Type.DURATION if is_duration else Type.NUMBER)


def _numeric_expression(cursor: Cursor) -> Expression:
    start = cursor.token
    expression = parse_expression(cursor)
    if expression.type not in _NUMERIC_TYPES:
        raise cursor.error(start, f"expected a number, found {expression.type}")
    return expression


def _build_binary(cursor: Cursor, operator: Token, left: _Node, right: _Node) -> _Node:
    if isinstance(left, SpansetExpression) and isinstance(right, SpansetExpression):
        return _spans(cursor, operator, left, right)
    if isinstance(left, Scalar) and isinstance(right, Scalar):
        return _scalar(cursor, operator, left, right)
    if isinstance(left, Metrics) and isinstance(right, Metrics):
        return _metrics(cursor, operator, left, right)
    raise cursor.error(operator, f"incompatible operand types for {operator}")


def _spans(
    cursor: Cursor, operator: Token, left: SpansetExpression, right: SpansetExpression
) -> SpansetExpression:
    sign = operator.text
    if sign == "&&":
        return SpansetAnd(left, right)
    if sign == "||":
        return SpansetOr(left, right)
    if sign in ("->>", "<<-"):
        return Linked(sign == "->>", left, right)
    if sign not in STRUCTURAL | {"<", ">", "!~"}:
        raise cursor.error(operator, f"{operator} is not a spanset operator")
    keep = StructuralMode(sign[0]) if sign[0] in "!&" else StructuralMode.RIGHT
    return Structural(Relation(sign.lstrip("!&")), keep, left, right)


def _scalar(
    cursor: Cursor, operator: Token, left: Scalar, right: Scalar
) -> ScalarFilter | Scalar:
    sign = operator.text
    if sign in _COMPARISONS:
        if not are_comparable(left.type, right.type):
            problem = f"{operator} cannot be applied to {left.type} and {right.type}"
            raise cursor.error(operator, problem)
        return ScalarFilter(sign, left, right)
    if sign in ("+", "-", "*", "/", "%", "^"):
        result = arithmetic_type(sign, left.type, right.type)
        if isinstance(left, Literal) and isinstance(right, Literal):
            if constant := fold(sign, left, right, result):
                return constant
            raise cursor.error(operator, f"the result of {operator} is not finite")
        return Arithmetic(sign, left, right, result)
    raise cursor.error(
        operator, f"{operator} cannot be applied to scalars; separate stages with “|”"
    )


def _metrics(
    cursor: Cursor, operator: Token, left: Metrics, right: Metrics
) -> MetricsFilter | MetricsArithmetic:
    sign = operator.text
    if sign in ("+", "-", "*", "/"):
        return MetricsArithmetic(sign, _in_seconds(left), _in_seconds(right))
    match _in_seconds(right):
        case Literal(value=int() | float() as value) if sign in _COMPARISONS:
            return MetricsFilter(left, Threshold(sign, value))
    raise cursor.error(
        operator,
        f"invalid use of {operator}: metrics support + - * / and comparison with a number",
    )


def _in_seconds(operand: Metrics) -> Metrics:
    """Convert a duration literal to seconds, the unit of series."""
    match operand:
        case Literal(value=int() | float() as value, type=Type.DURATION):
            return Literal(value / 1e9, Type.NUMBER)
    return operand


def _stage(cursor: Cursor) -> Stage | SpansetExpression | MetricsFunction | Compare:
    name = cursor.token
    if name.text in (*_COUNTING, *_AGGREGATING):
        return _measure(cursor, cursor.take())
    if cursor.accept("compare"):
        return _compare(cursor)
    if cursor.accept("coalesce"):
        cursor.expect("(")
        cursor.expect(")")
        return Coalesce()
    if cursor.accept("by"):
        cursor.expect("(")
        key = parse_expression(cursor)
        cursor.expect(")")
        return GroupBy(key)
    if cursor.accept("select"):
        return Select(_fields(cursor, parse_selected))
    if name.text in ("topk", "bottomk"):
        raise cursor.error(
            name, f"{name} must follow a metrics function such as rate()"
        )
    stage = _binary_expression(cursor)
    if isinstance(stage, ScalarFilter | SpansetExpression):
        return stage
    raise cursor.error(
        name, "expected a pipeline stage; a scalar needs a comparison such as > 1"
    )


def _measure(cursor: Cursor, name: Token) -> MetricsFunction:
    of = None
    quantiles: list[float] = []
    cursor.expect("(")
    if name.text in _AGGREGATING:
        of = _numeric_expression(cursor)
    while name.text == "quantile_over_time" and cursor.accept(","):
        if len(quantiles) == MAX_QUANTILES:
            raise cursor.error(cursor.token, f"more than {MAX_QUANTILES} quantiles")
        quantiles.append(_quantile(cursor))
    if name.text == "quantile_over_time" and not quantiles:
        raise cursor.unexpected("“,” and a quantile such as .95")
    cursor.expect(")")
    by = _fields(cursor, parse_field) if cursor.accept("by") else ()
    if len(by) > MAX_LABELS:
        problem = f"by(…) has {len(by)} fields; the limit is {MAX_LABELS}"
        raise cursor.error(name, problem)
    return MetricsFunction(name.text, of, tuple(quantiles), by)


def _quantile(cursor: Cursor) -> float:
    start = cursor.token
    value = _literal(cursor).value
    if not isinstance(value, (int, float)) or not 0 <= value <= 1:
        raise cursor.error(start, f"quantile must be between 0 and 1, got {value}")
    return value


def _compare(cursor: Cursor) -> Compare:
    cursor.expect("(")
    start = cursor.token
    selection, numbers = _filter(cursor), []
    if not can_split(selection.condition):
        problem = "compare() does not support “trace:…” or childCount; filter on them before it"
        raise cursor.error(start, problem)
    start = cursor.token
    while cursor.accept(","):
        numbers.append(_non_negative_integer(cursor))
    cursor.expect(")")
    if len(numbers) not in (0, 1, 3):
        raise cursor.error(
            start,
            "expected compare({ … }), optionally with a limit, or a limit, start and end",
        )
    top, start_ns, end_ns = (
        *numbers,
        *([DEFAULT_COMPARE_LIMIT][len(numbers) :]),
        None,
        None,
    )[:3]
    return Compare(
        selection, top or DEFAULT_COMPARE_LIMIT, start_ns, end_ns, with_roots=True
    )


def _non_negative_integer(cursor: Cursor) -> int:
    start = cursor.token
    value = _literal(cursor).value
    if not isinstance(value, int) or value < 0:
        raise cursor.error(start, f"expected a non-negative integer, got {value}")
    return value


def _fields(
    cursor: Cursor, parse_item: Callable[[Cursor], Attribute | Field]
) -> tuple[Attribute | Field, ...]:
    cursor.expect("(")
    fields = [parse_item(cursor)]
    while cursor.accept(","):
        fields.append(parse_item(cursor))
    cursor.expect(")")
    return tuple(fields)


def _top_k(cursor: Cursor) -> Top | Threshold:
    name = cursor.token
    if name.text not in ("topk", "bottomk"):
        raise cursor.unexpected("topk(…) or bottomk(…)")
    cursor.take()
    cursor.expect("(")
    count = _non_negative_integer(cursor)
    cursor.expect(")")
    return Top(count, is_bottom=name.text == "bottomk")


def _hints(cursor: Cursor) -> tuple[tuple[str, str | bool | float], ...]:
    hints: list[tuple[str, str | bool | float]] = []
    if not cursor.accept("with"):
        return ()
    cursor.expect("(")
    while True:
        name = cursor.take()
        cursor.expect("=")
        literal = parse_literal(cursor)
        if literal is None and cursor.token.text in ("true", "false"):
            hints.append((name.text, cursor.take().text == "true"))
        elif literal is not None and isinstance(literal.value, (str, int, float)):
            hints.append((name.text, literal.value))
        else:
            raise cursor.unexpected("a boolean, a number or a string")
        if not cursor.accept(","):
            break
    cursor.expect(")")
    return tuple(hints)
