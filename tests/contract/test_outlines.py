"""Traces without their contents, and spans alone, as every store answers them."""

from dataclasses import replace

from kit.stack.spans import T0_NS, batch, of_service, span, span_id, trace_id
from zerostate.stack.otlp import Event, SpanKind
from zerostate.stack.store import outlines_in
from zerostate.stack.traceql.syntax import Attribute, Mention, Scope


def test_outlines_are_the_spans_of_the_trace_without_their_contents(ask_store):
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

    async def question(reader):
        assert await reader.outlines(trace_id(3)) == ()
        assert len(await reader.outline_table(trace_id(3))) == 0
        return (
            await reader.outlines(trace_id(1)),
            await reader.trace(trace_id(1)),
            await reader.outline_table(trace_id(1)),
            await reader.outline_table(trace_id(2)),
        )

    found, trace, table, other = ask_store(batches, question)

    assert [one[1:10] for one in found] == [
        (
            one.span.span_id,
            one.span.parent_span_id,
            one.span.kind,
            one.span.start_ns,
            one.span.duration_ns,
            one.span.status.code,
            one.origin.service_name,
            one.span.name,
            "i" if one.origin.service_name == "a" else "",
        )
        for one in trace.spans
    ]
    assert found[0].resource == found[2].resource != found[1].resource
    assert [one.stored_id for one in found] == [one.span_id for one in found]
    assert outlines_in(table) == list(found)
    assert [one.name for one in outlines_in(other)] == ["op"]


def test_a_table_tells_the_two_ends_of_a_call_apart(ask_store):
    call = span(1, 1, "call", kind=SpanKind.CLIENT)
    served = replace(call, kind=SpanKind.SERVER)
    batches = [batch(of_service("a", call), of_service("b", served))]

    found = ask_store(batches, lambda reader: reader.outline_table(trace_id(1)))

    [client], [server] = (
        [one for one in outlines_in(found) if one.service == name] for name in "ab"
    )
    assert server.stored_id == client.span_id == server.parent_id != server.span_id


def test_outlines_have_the_value_that_is_asked_for(ask_store):
    spans = (
        span(1, 1, "GET Ö", attributes=(("text", 'a "Quote"'), ("n", 42))),
        span(1, 2, "x", start_ms=1, attributes=(("Text", "b"),)),
        span(1, 3, start_ms=2, events=(Event(T0_NS, "fell", (("how", "hard\n"),)),)),
    )

    async def question(reader):
        async def values(of):
            return [one.value for one in await reader.outlines(trace_id(1), of)]

        return [
            await values(Attribute(Scope.SPAN, "text")),
            *[
                [value == "true" for value in await values(Mention(text))]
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

    texts, *mentioned = ask_store([batch(of_service("a", *spans))], question)

    assert texts == ['a "Quote"', None, None]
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


def test_the_spans_of_one_id_are_read_alone(ask_store):
    spans = (span(1, 1), span(1, 2, "b"), span(1, 2, "c", start_ms=1), span(2, 2))

    async def question(reader):
        return [
            [one.span.name for one in await reader.spans(trace_id(1), span_id(number))]
            for number in (2, 7)
        ]

    assert ask_store([batch(of_service("a", *spans))], question) == [["b", "c"], []]


def test_several_traces_are_outlined_together(ask_store):
    spans = (
        span(1, 1, "a"),
        span(1, 2, "b", parent=1, start_ms=1),
        span(2, 3, "c"),
        span(3, 4),
    )

    async def question(reader):
        assert await reader.outlined_traces([]) == {}
        return await reader.outlined_traces([trace_id(one) for one in (1, 2, 9)])

    found = ask_store([batch(of_service("shop", *spans))], question)

    assert {
        key: [(one.origin.service_name, one.span.name) for one in trace.spans]
        for key, trace in found.items()
    } == {trace_id(1): [("shop", "a"), ("shop", "b")], trace_id(2): [("shop", "c")]}
