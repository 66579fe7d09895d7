"""Contract tests for span outlines and single-span lookups."""

from dataclasses import replace

from kit.stack.spans import T0_NS, batch, of_service, span, span_id, trace_id
from zerostate.stack.otlp import Event, SpanKind
from zerostate.stack.store import outlines_in
from zerostate.stack.traceql.syntax import Attribute, Scope, TextSearch


def test_outlines_match_spans_of_trace(query_store):
    spans = (
        span(1, 1, "", duration_ms=9, kind=SpanKind.SERVER),
        span(1, 2, "b", parent=1, start_ms=2, duration_ms=0, error=True),
        span(1, 2, "b", parent=1, start_ms=1, kind=SpanKind.CONSUMER),
        span(2, 9),
    )
    host = (("host.name", "h"), ("host.id", "i"))
    batches = [
        batch(of_service("a", *spans[:2], resource=host), of_service("b", spans[2])),
        batch(of_service("a", *spans[:2], resource=host), of_service("b", spans[3])),
    ]

    async def query(reader):
        assert await reader.outlines(trace_id(3)) == ()
        assert len(await reader.outline_table(trace_id(3))) == 0
        return (
            await reader.outlines(trace_id(1)),
            await reader.trace(trace_id(1)),
            await reader.outline_table(trace_id(1)),
            await reader.outline_table(trace_id(2)),
        )

    outlines, trace, table, other = query_store(batches, query)

    assert [outline[1:10] for outline in outlines] == [
        (
            row.span.span_id,
            row.span.parent_span_id,
            row.span.kind,
            row.span.start_ns,
            row.span.duration_ns,
            row.span.status.code,
            row.origin.service_name,
            row.span.name,
            "i" if row.origin.service_name == "a" else "",
        )
        for row in trace.spans
    ]
    assert outlines[0].resource == outlines[2].resource != outlines[1].resource
    assert [outline.stored_id for outline in outlines] == [
        outline.span_id for outline in outlines
    ]
    assert outlines_in(table) == list(outlines)
    assert [outline.name for outline in outlines_in(other)] == ["op"]


def test_outline_table_separates_shared_span_ids(query_store):
    call = span(1, 1, "call", kind=SpanKind.CLIENT)
    served = replace(call, kind=SpanKind.SERVER)
    batches = [batch(of_service("a", call), of_service("b", served))]

    table = query_store(batches, lambda reader: reader.outline_table(trace_id(1)))

    [client], [server] = (
        [outline for outline in outlines_in(table) if outline.service == name]
        for name in "ab"
    )
    assert server.stored_id == client.span_id == server.parent_id != server.span_id


def test_outlines_include_value_of_requested_expression(query_store):
    spans = (
        span(1, 1, "GET Ö", attributes=(("text", 'a "Quote"'), ("n", 42))),
        span(1, 2, "x", start_ms=1, attributes=(("Text", "b"),)),
        span(1, 3, start_ms=2, events=(Event(T0_NS, "fell", (("how", "hard\n"),)),)),
    )

    async def query(reader):
        async def values(of):
            return [outline.value for outline in await reader.outlines(trace_id(1), of)]

        return [
            await values(Attribute(Scope.SPAN, "text")),
            *[
                [value == "true" for value in await values(TextSearch(text))]
                for text in (
                    "quote",
                    'A "',
                    "text",
                    "42",
                    "ö",
                    "FELL",
                    "hard\n",
                    "op",
                    "%",
                )
            ],
        ]

    strings, *mentioned = query_store([batch(of_service("a", *spans))], query)

    assert strings == ['a "Quote"', None, None]
    assert mentioned == [
        [True, False, False],
        [True, False, False],
        [True, True, False],
        [True, False, False],
        [True, False, False],
        [False, False, True],
        [False, False, True],
        [False, False, True],
        [False, False, False],
    ]


def test_spans_returns_all_spans_with_id(query_store):
    spans = (span(1, 1), span(1, 2, "b"), span(1, 2, "c", start_ms=1), span(2, 2))

    async def query(reader):
        return [
            [row.span.name for row in await reader.spans(trace_id(1), span_id(number))]
            for number in (2, 7)
        ]

    assert query_store([batch(of_service("a", *spans))], query) == [["b", "c"], []]


def test_outlined_traces_returns_only_stored_traces(query_store):
    spans = (
        span(1, 1, "a"),
        span(1, 2, "b", parent=1, start_ms=1),
        span(2, 3, "c"),
        span(3, 4),
    )

    async def query(reader):
        assert await reader.outlined_traces([]) == {}
        return await reader.outlined_traces([trace_id(number) for number in (1, 2, 9)])

    traces = query_store([batch(of_service("shop", *spans))], query)

    assert {
        key: [(row.origin.service_name, row.span.name) for row in trace.spans]
        for key, trace in traces.items()
    } == {trace_id(1): [("shop", "a"), ("shop", "b")], trace_id(2): [("shop", "c")]}
