"""``contains(…)`` selects the same spans in every store."""

from dataclasses import replace

import pytest

from kit.stack.spans import T0_NS, batch, of_service, span, trace_id
from zerostate.errors import QuerySyntaxError
from zerostate.stack.otlp import Event, Resource, ValueMap
from zerostate.stack.store import TraceQuery
from zerostate.stack.traceql import parse

EXPECTED = {
    '{ contains("zx47") }': {1, 2, 3, 4},
    '{ contains("4711") }': {1, 2, 3, 4, 5},
    '{ !contains("zx47") }': {5},
    '{ contains("zx47") && contains("BILLING") }': {3, 4},
    '{ contains("GRÖ") }': {1},
    '{ contains("reference") }': {2},
    """{ contains(`"it's" C:\\`) }""": {3},
    # Patterns, the escapes of stored JSON and the keys of resources do not match.
    '{ contains("z.4") || contains("%") || contains("nzx") || contains("service") }': set(),
    '{ contains("\\x00") }': set(),
    '{ (contains("retry") || event.a = 1) && event:name = "exception" }': {3},
    '{ contains("billing") } | { contains("zx47") } | count() > 0': {3, 4},
}


def test_contains_searches_names_attributes_and_exceptions(query_store):
    message = (("exception.message", '"it\'s" C:\\\nZX4711'),)
    events = (Event(T0_NS, "retry"), Event(T0_NS, "exception", message))
    shop = of_service(
        "shop",
        span(1, 1, "Größe ZX4711"),
        span(2, 1, attributes=(("order.reference", "/ZX4711/"),)),
    )
    billing = of_service(
        "billing",
        span(3, 1, events=events),
        span(4, 1, attributes=(("order", ValueMap((("ids", ("ZX4711",)),))),)),
        span(5, 1, attributes=(("number", 147110),)),
    )

    async def search(reader):
        results = {}
        for text in EXPECTED:
            traces = await reader.find_traces(TraceQuery(traceql=parse(text).root))
            results[text] = {trace.trace_id for trace in traces}
        return results

    assert query_store([batch(shop, billing)], search) == {
        text: set(map(trace_id, numbers)) for text, numbers in EXPECTED.items()
    }


@pytest.mark.parametrize(
    ("condition", "message"),
    [
        ("contains(name)", "expected a string"),
        ('contains("")', "has 0 characters"),
        (f'contains("{"x" * 1001}")', "expected 1 to 1000"),
        (" && ".join(['contains("x")'] * 17), "more than 16 words"),
    ],
    ids=["field", "empty", "long", "many"],
)
def test_contains_rejects_invalid_text(condition, message):
    with pytest.raises(QuerySyntaxError, match=message):
        parse(f"{{ {condition} }}")


def test_contains_searches_resources_too_large_for_segment_metadata(query_store):
    groups = [of_service("shop", span(number, 1)) for number in (1, 2)]
    resources = [Resource((("command", "x" * 70_000 + end),)) for end in ("Blue", "")]
    groups = [
        replace(group, resource=resource)
        for group, resource in zip(groups, resources, strict=True)
    ]
    query = TraceQuery(
        traceql=parse('{ contains("blue") || contains("command") }').root
    )

    traces = query_store([batch(*groups)], lambda reader: reader.find_traces(query))

    assert [trace.trace_id for trace in traces] == [trace_id(1)]
