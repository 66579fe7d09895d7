"""A trace that was downloaded in Jaeger's JSON and came back."""

from dataclasses import replace

from kit.stack.spans import T0_NS, batch, of_service, span, trace_id
from zerostate.stack.api.jaeger.json_model import trace_to_jaeger
from zerostate.stack.otlp import Resource, Scope, SpanKind
from zerostate.stack.store import Dependency, StoredSpan, Trace, TraceQuery
from zerostate.stack.store.records import SpanOrigin
from zerostate.stack.store.shared_ids import separate_shared_ids
from zerostate.stack.trace_files.jaeger import decode_jaeger
from zerostate.stack.traceql import parse

BEGIN_NS = T0_NS + 1234
ORIGIN = SpanOrigin(Resource((("service.name", "a"),)), Scope(), "", "", "a")


def test_a_trace_that_comes_back_in_jaegers_json_shows_each_span_once(ask_store):
    spans = [
        replace(one, start_ns=BEGIN_NS, end_ns=BEGIN_NS + 5678)
        for one in (
            span(1, 1),
            span(1, 2, parent=1, kind=SpanKind.CLIENT),
            span(1, 2, kind=SpanKind.SERVER),
            span(1, 3, parent=2),
        )
    ]
    stored = Trace(trace_id(1), tuple(StoredSpan(one, ORIGIN) for one in spans))
    back = decode_jaeger(trace_to_jaeger(stored)).batch
    batches = [back, batch(of_service("a", *spans))]
    below = TraceQuery(traceql=parse("{ } >> { } | count() = 3").root)

    async def question(reader):
        return (
            await reader.trace(trace_id(1)),
            len(await reader.find_traces(below)),
            await reader.dependencies(T0_NS, T0_NS + 10**9),
        )

    trace, found, calls = ask_store(batches, question)
    shown = separate_shared_ids(trace.spans)
    assert [one.span.start_ns for one in shown] == [BEGIN_NS] * 4
    assert found == 1
    assert calls == (Dependency("a", "a", 3),)
