"""The TraceQL parser: syntax trees and error positions."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zerostate.errors import QuerySyntaxError
from zerostate.stack.otlp import SpanKind, StatusCode
from zerostate.stack.traceql import parse
from zerostate.stack.traceql.syntax import (
    Aggregate,
    Attribute,
    Binary,
    Coalesce,
    Compare,
    Field,
    Filter,
    GroupBy,
    Intrinsic,
    Literal,
    MetricsArithmetic,
    MetricsFilter,
    MetricsFunction,
    Pipeline,
    Relation,
    ScalarFilter,
    Scope,
    Select,
    SeriesExpression,
    SpansetAnd,
    SpansetOr,
    Structural,
    StructuralMode,
    Threshold,
    Top,
    Type,
    Unary,
)
from zerostate.stack.traceql.tokens import MAX_QUERY_CHARS

ALL = Filter(None)
A, B, C = (Attribute(Scope.SPAN, name) for name in "abc")
DURATION, SERVICE = Field(Intrinsic.DURATION), Attribute(Scope.RESOURCE, "service.name")


def number(value):
    return Literal(value, Type.NUMBER)


def is_true(attribute):
    return Binary("=", attribute, Literal(True, Type.BOOLEAN), Type.BOOLEAN)


def condition(text):
    return parse(f"{{ {text} }}").root.condition


def test_empty_query_selects_all_spans():
    assert parse("").root == parse(" { } // all").root == ALL


@pytest.mark.parametrize(
    ("text", "value", "kind"),
    [
        ("5", 5, Type.NUMBER),
        ("-5", -5, Type.NUMBER),
        (".5", 0.5, Type.NUMBER),
        ("1e3", 1000.0, Type.NUMBER),
        ("minInt", -(2**63), Type.NUMBER),
        ("1.5s", 1_500_000_000, Type.DURATION),
        ("-1h30m", -5_400 * 10**9, Type.DURATION),
        ("2µs", 2_000, Type.DURATION),
        ('"a \\"b\\" \\u00e9"', 'a "b" é', Type.STRING),
        ("`a\\.b`", "a\\.b", Type.STRING),
        ("-9223372036854775808", -(2**63), Type.NUMBER),
        (".5s", 500_000_000, Type.DURATION),
        ("1y", 365 * 86_400 * 10**9, Type.DURATION),
        (r'"\x41\101\xc3\xa9\U0001F600\a"', "AAé\U0001f600\a", Type.STRING),
        ("maxInt - 1", 2**63 - 2, Type.NUMBER),
        ("7 / 2", 3, Type.NUMBER),
        ("-7 / 2", -3, Type.NUMBER),
        ("7 / 2.0", 3.5, Type.NUMBER),
        ("2 * 1m", 120 * 10**9, Type.DURATION),
        ("(`a` =~ `a|b` && 1 < 2.5)", True, Type.BOOLEAN),
        ("true", True, Type.BOOLEAN),
        ("nil", None, Type.NIL),
    ],
)
def test_literals(text, value, kind):
    assert condition(f"span.a = {text}").right == Literal(value, kind)


@pytest.mark.parametrize(
    ("text", "field"),
    [
        (".http.route", Attribute(Scope.ANY, "http.route")),
        ('span."a b".c', Attribute(Scope.SPAN, "a b.c")),
        ('event."say \\"hi\\""', Attribute(Scope.EVENT, 'say "hi"')),
        ("link.a-b/c", Attribute(Scope.LINK, "a-b/c")),
        ("duration", DURATION),
        ("span:duration", DURATION),
        ("rootServiceName", Field(Intrinsic.TRACE_ROOT_SERVICE)),
    ],
)
def test_fields(text, field):
    assert condition(f"{text} = nil").left == field


def test_status_and_kind_constants():
    assert condition("status = error").right == Literal(StatusCode.ERROR, Type.STATUS)
    assert condition("kind = server").right == Literal(SpanKind.SERVER, Type.KIND)


def test_operator_precedence():
    parsed = condition("span.a + 2 * 3 ^ span.c ^ 1 > 1 && !span.b")

    power = Binary(
        "^",
        number(3),
        Binary("^", C, number(1), Type.NUMBER),
        Type.NUMBER,
    )
    product = Binary("*", number(2), power, Type.NUMBER)
    total = Binary("+", A, product, Type.NUMBER)
    large = Binary(">", total, number(1), Type.BOOLEAN)
    not_b = Unary("!", is_true(B), Type.BOOLEAN)
    assert parsed == Binary("&&", large, not_b, Type.BOOLEAN)


def test_and_and_or_have_equal_precedence():
    left = Binary("||", is_true(A), is_true(B), Type.BOOLEAN)
    assert condition("span.a || span.b && span.c") == Binary(
        "&&", left, is_true(C), Type.BOOLEAN
    )


@pytest.mark.parametrize("keep", StructuralMode)
@pytest.mark.parametrize("relation", Relation)
def test_structural_operators(keep, relation):
    parsed = parse(f"{{ }} {keep}{relation} {{ span.a }}").root

    assert parsed == Structural(relation, keep, ALL, Filter(is_true(A)))


def test_logical_spanset_operators():
    assert parse("{ } && { } || { }").root == SpansetOr(SpansetAnd(ALL, ALL), ALL)


def test_pipeline_stages():
    parsed = parse(
        "{ span.a } | by(span.b) | count() > 1 | select(duration, span.c) | coalesce()"
    )

    count = Aggregate("count", None, Type.NUMBER)
    assert parsed.root == Pipeline(
        Filter(is_true(A)),
        (
            GroupBy(B),
            ScalarFilter(">", count, number(1)),
            Select((DURATION, C)),
            Coalesce(),
        ),
    )


def test_scalar_filter_without_spanset():
    average = Aggregate("avg", DURATION, Type.DURATION)
    long = ScalarFilter(">", average, Literal(20_000_000, Type.DURATION))

    assert parse("avg(duration) > 20ms").root == Pipeline(ALL, (long,))


def test_parenthesised_pipeline_as_operand():
    parsed = parse("({ } | count() > 1) && { span.a }").root

    many = ScalarFilter(">", Aggregate("count", None, Type.NUMBER), number(1))
    assert parsed == SpansetAnd(Pipeline(ALL, (many,)), Filter(is_true(A)))


def test_metrics_query_with_threshold_topk_and_hints():
    parsed = parse(
        "{ } | quantile_over_time(duration, .99, .5) by (resource.service.name)"
        " > 1s | topk(3) with (exemplars=true, name=`x`)"
    )

    measure = MetricsFunction("quantile_over_time", DURATION, (0.99, 0.5), (SERVICE,))
    slow = MetricsFilter(SeriesExpression(ALL, measure), Threshold(">", 1.0))
    assert parsed.root == MetricsFilter(slow, Top(3, is_bottom=False))
    assert parsed.hints == (("exemplars", True), ("name", "x"))


def test_metrics_arithmetic():
    parsed = parse("({ span.a } | rate()) / ({ } | rate()) * 100 > 10").root

    rate = MetricsFunction("rate", None, (), ())
    ratio = MetricsArithmetic(
        "/", SeriesExpression(Filter(is_true(A)), rate), SeriesExpression(ALL, rate)
    )
    assert parsed == MetricsFilter(
        MetricsArithmetic("*", ratio, number(100)), Threshold(">", 10)
    )


@pytest.mark.parametrize(
    ("arguments", "rest"),
    [("", (10, None, None)), (", 5", (5, None, None)), (", 5, 7, 9", (5, 7, 9))],
)
def test_compare_arguments(arguments, rest):
    parsed = parse(f"{{ }} | compare({{ span.a }}{arguments})").root

    assert parsed == SeriesExpression(
        ALL, Compare(Filter(is_true(A)), *rest, with_roots=True)
    )


@pytest.mark.parametrize(
    ("query", "start", "problem"),
    [
        ("{ span.a = }", 11, "expected a value, found “}”"),
        ("{ span.a = 5", 12, "expected an operator or “}”, found the end of the query"),
        ("{ status = 5 }", 9, "“=” cannot be applied to a status and a number"),
        ("{ duraton > 5s }", 2, "did you mean “duration”?"),
        ("{ foo = 5 }", 2, "did you mean “.foo”?"),
        ("{ http.route = 5 }", 2, "did you mean “.http.route”?"),
        ("{ service = `a` }", 2, "did you mean “resource.service.name”?"),
        ("{ service.name = `a` }", 2, "did you mean “resource.service.name”?"),
        ("{ } | rate() by (service)", 17, "did you mean “resource.service.name”?"),
        ("{ name = “x” }", 9, "strings must use straight double quotes, not “"),
        ('{ name = "x }', 9, 'unterminated string; expected a closing "'),
        ("{ name =~ 5 }", 7, "“=~” cannot be applied to a string and a number"),
        ("{ name =~ `(` }", 7, "invalid RE2 regular expression after “=~”: missing )"),
        ("{ name =~ `(?=a)` }", 7, "invalid perl operator: (?="),
        ("{ name !~ `a)|(b` }", 7, "unexpected )"),
        (r"{ name =~ `(a)\1` }", 7, r"invalid escape sequence: \1"),
        ("{ name =~ `a{1001}` }", 7, "invalid repetition size"),
        (r"{ name =~ `\pL{1000}` }", 7, "pattern too large"),
        (r'{ name =~ "\ud800" }', 10, "unpaired surrogate U+D800"),
        (r'{ name = "\udc00" }', 9, "unpaired surrogate U+DC00"),
        ("{ span.\udcff = 1 }", 0, "unpaired surrogate U+DCFF"),
        ('{ name = "a\\.b" }', 9, "or a raw string in `…`"),
        ("{ span.a = 5xx }", 11, "invalid number or duration"),
        ("{ span.a = 9223372036854775808 }", 11, "does not fit in 64 bits"),
        ("{ span.a = 99999w }", 11, "“99999w” exceeds 292 years"),
        ("{ span.a = 1e999 }", 11, "does not fit in 64 bits"),
        (r'{ name = "\xff" }', 9, "invalid escape sequence"),
        ("{ (.a = 1) = (.b = 1) }", 11, "only be compared with true or false"),
        ("{ } | rate() > 1 / 0", 17, "the result of “/” is not finite"),
        ("{ .a" + " + .a" * 50 + " > 1 }", 0, "chains more than 48 operators"),
        ("{ .a" + " || .a" * 600 + " }", 0, "more than 2000 operators and operands"),
        ("{ duration }", 2, "expected a condition, found a duration"),
        ("{ status > ok }", 9, "cannot be applied to a status and a status"),
        ("{ name >> name }", 7, "“>>” is a spanset operator"),
        ("{ parent.a = 5 }", 2, "“parent.” is not supported"),
        ("{ } extra", 4, "expected “|” or the end of the query"),
        ("{ } | foo()", 6, "found “foo”"),
        ("{ } | rate() | rate()", 15, "expected topk(…) or bottomk(…)"),
        ("{ } | topk(5)", 6, "must follow a metrics function"),
        ("{ } | quantile_over_time(duration)", 33, "a quantile such as .95"),
        ("{ } | quantile_over_time(duration, 95)", 35, "between 0 and 1, got 95"),
        ("{ } | compare({ }, 5, 7)", 17, "or a limit, start and end"),
        ("{ } + { }", 4, "“+” is not a spanset operator"),
        ("{ } && count()", 4, "incompatible operand types for “&&”"),
        ("count() + 1", 0, "a scalar is not a valid query"),
        ("(" * 100, 64, "nested more than 64 levels deep"),
        (" " * (MAX_QUERY_CHARS + 1), 0, "the limit is 65536"),
    ],
)
def test_errors_include_position_and_expectation(query, start, problem):
    with pytest.raises(QuerySyntaxError) as caught:
        parse(query)

    assert caught.value.start == start
    assert problem in str(caught.value)


def test_error_in_multiline_query_includes_line():
    with pytest.raises(QuerySyntaxError, match=r"^line 2, column 3: "):
        parse("{ span.a = 5 &&\n  = 6 }")


@given(st.text())
def test_any_string_round_trips_through_quoting(text):
    assert condition(f"span.a = {json.dumps(text)}").right.value == text
    name = text.replace("\\", "\\\\").replace('"', '\\"')
    assert condition(f'span."{name}" = 1').left == Attribute(Scope.SPAN, text)


PARTS = (
    '{ } ( ) | && || = != > >> !> &~ - + ^ , " ` 5 5s .a span.a name status error é //'
    " count() rate() by by( select( topk( with nil ! ~ >>"
)


@given(st.lists(st.sampled_from(PARTS.split(" ")) | st.characters(), max_size=12))
def test_arbitrary_input_raises_only_syntax_errors(parts):
    for query in (" ".join(parts), "".join(parts)):
        start = 0
        try:
            parse(query)
        except QuerySyntaxError as error:
            start = error.start
        assert 0 <= start <= len(query)
