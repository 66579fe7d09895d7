import re

import pytest

from kit.stack.pipelines import batch
from zerostate.errors import QuerySyntaxError
from zerostate.stack.otlp import Resource, Span, Status
from zerostate.stack.pipelines.ottl import parse_condition

SPANS = batch(
    Span(b"1" * 16, b"1" * 8, name="GET /healthz", kind=2),
    Span(
        b"1" * 16,
        b"2" * 8,
        name="query",
        kind=3,
        attributes=(("db.rows", 5), ("db.system", "postgresql"), ("cached", True)),
        status=Status("too slow", 2),
    ),
    Span(b"1" * 16, b"3" * 8, name="query", kind=3, attributes=(("db.rows", 5.5),)),
    resource=Resource((("service.name", "shop"),)),
)


@pytest.mark.parametrize(
    ("condition", "expected"),
    [
        ('name == "query"', [0, 1, 1]),
        ('span.name != "query"', [1, 0, 0]),
        ('attributes["db.rows"] == 5', [0, 1, 0]),
        ('attributes["db.rows"] > 5', [0, 0, 1]),
        ('span.attributes["db.rows"] == nil', [1, 0, 0]),
        ('attributes["db.system"] != "mysql"', [1, 1, 1]),
        ('attributes["db.rows"] == "5"', [0, 0, 0]),
        ('attributes["cached"] == true', [0, 1, 0]),
        ("kind == SPAN_KIND_CLIENT and status.code != STATUS_CODE_ERROR", [0, 0, 1]),
        ('not (name == "query" or kind == 3)', [1, 0, 0]),
        ('resource.attributes["service.name"] == "shop"', [1, 1, 1]),
        ('resource.attributes["region"] != nil', [0, 0, 0]),
        ('IsMatch(name, "^GET /(healthz|ready)$")', [1, 0, 0]),
        ('IsMatch(attributes["db.rows"], "5")', [0, 1, 1]),
        ('HasPrefix(name, "GET ") == true', [1, 0, 0]),
        ('IsInt(attributes["db.rows"])', [0, 1, 0]),
        ('status.message == "too slow"', [0, 1, 0]),
        ('instrumentation_scope.name == "test"', [1, 1, 1]),
        ("true", [1, 1, 1]),
        (r'name == "\"quoted\""', [0, 0, 0]),
    ],
)
def test_condition_matches_expected_spans(condition: str, expected: list[int]) -> None:
    assert parse_condition(condition)(SPANS).tolist() == [
        bool(flag) for flag in expected
    ]


@pytest.mark.parametrize(
    ("condition", "problem"),
    [
        ('name = "a"', "column 6: expected and, or, or the end, found “=”"),
        ('name == "a" or', "column 15: expected a value such as name"),
        (
            'events["a"] == 1',
            "column 1: events is not supported; supported: attributes",
        ),
        ("attributes[0] == 1", "column 12: expected a key in double quotes"),
        ("Sum(name) == 1", "column 1: Sum() is not supported; supported: IsMatch"),
        ('IsMatch(name, "(")', "column 1: IsMatch(): Invalid regular expression"),
        ("IsMatch(name)", "column 1: IsMatch() takes 2 arguments"),
        ("(" * 70 + "true", "nested more than 64 levels deep"),
        ("", "column 1: expected a value"),
    ],
)
def test_syntax_error_reports_cause_and_column(condition: str, problem: str) -> None:
    with pytest.raises(QuerySyntaxError, match=re.escape(problem)):
        parse_condition(condition)
