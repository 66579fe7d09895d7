"""Conditions with many comparisons, which have their own form in ClickHouse."""

from kit.stack.spans import T0_NS, batch, of_service, span, trace_id
from zerostate.stack.otlp import Event, SpanKind
from zerostate.stack.store import TraceQuery
from zerostate.stack.store.clickhouse.conditions import conditions
from zerostate.stack.store.clickhouse.fields import to_clickhouse_sql
from zerostate.stack.traceql import parse
from zerostate.stack.traceql.parser import condition_of

_NEVER = " || ".join(f"span.absent{number} = {number}" for number in range(8))

_MATCHES = {
    "span.a = 5": {1, 2},
    "span.a != 5": {3},
    "!(span.a = 5)": {3, 4, 5},
    "span.a > 8 && span.a < 6": {2},
    "span.a = 7 || span.a = 9": {2, 3},
    'span.a = "x" || span.b = "x"': {1},
    'span.b = "x" || span.b = "X"': {1, 3},
    'span.b = "x" || event.b = "x"': {1, 5},
    'span.a = ""': {4},
    "span.a = nil": {5},
    "span.a + 1 = 8": {3},
    ".a = 7": {3},
    'event:name = "retry" && event.b = "x"': {5},
    "kind != server && span.a = 5": {2},
    "!(kind = server && span.a = 7)": {1, 2, 3, 4, 5},
    'resource.service.name = "web" && duration > 0s && span.a = 7': {3},
    "nestedSetParent < 0 && span.a = 7": {3},
}


def test_further_alternatives_do_not_change_matches(query_store):
    spans = of_service(
        "web",
        span(1, 1, kind=SpanKind.SERVER, attributes=(("a", 5), ("b", "x"))),
        span(2, 1, kind=SpanKind.CLIENT, attributes=(("a", (5, 9)),)),
        span(3, 1, kind=SpanKind.CLIENT, attributes=(("a", "7"), ("b", "X"))),
        span(4, 1, attributes=(("a", ""),)),
        span(5, 1, events=(Event(T0_NS, "retry", (("b", ("w", "x")),)),)),
    )

    async def check(reader):
        for text, numbers in _MATCHES.items():
            query = parse(f"{{ ({text}) || {_NEVER} }}").root
            traces = await reader.find_traces(TraceQuery(traceql=query))
            assert {e.trace_id for e in traces} == set(map(trace_id, numbers)), text

    query_store([batch(spans)], check)


def test_long_condition_splits_attributes_once_and_can_use_indexes():
    text = f'name = "pay" && ({_NEVER})'

    [where] = conditions(0, 1, condition_of(text), frozenset(["SpanAttributes"]))

    sql = to_clickhouse_sql(where)
    assert sql.count("JSONExtractArrayRaw") == 1
    assert sql.index("SpanName = 'pay'") < sql.index("->")
