import pytest

from zerostate.stack.otlp import ValueMap
from zerostate.stack.store.clickhouse.stringify import (
    attribute_text,
    stringified_conditions,
)
from zerostate.stack.traceql.tags import TagCondition


@pytest.mark.parametrize(
    ("value", "text"),
    [
        ("a", "a"),
        (True, "true"),
        (42, "42"),
        (42.0, "42"),
        (2.5, "2.5"),
        (0.0, "0"),
        (1e20, "100000000000000000000"),
        (1e21, "1e+21"),
        (0.000001, "0.000001"),
        (1e-7, "1e-7"),
        (1.5e-10, "1.5e-10"),
        (b"\x00\xff", "AP8="),
        (("a", 1), '["a",1]'),
        (
            ValueMap((("k", (1, 42.0, 1e-7, None)), ("a", ValueMap(())), ("b", b"\1"))),
            '{"a":{},"b":"AQ==","k":[1,42,1e-7,null]}',
        ),
        (("<é&\u2028",), r'["<é&\u2028"]'),
        (None, ""),
    ],
    ids=repr,
)
def test_attribute_text_matches_collector_format(value, text):
    assert attribute_text(value) == text


@pytest.mark.parametrize("value", ["x", True, 42, 2.5])
def test_condition_matches_stringified_value(value):
    [condition] = stringified_conditions([TagCondition.from_value("k", value)])

    assert condition.accepts(attribute_text(value))
    assert condition.accepts(value)
    assert not condition.accepts("other")
