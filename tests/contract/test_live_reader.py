"""Running spans merged with the spans of every store."""

from kit.stack.spans import batch, of_service, span, span_id, trace_id
from zerostate.stack.running import RunningSpans
from zerostate.stack.running.readers import LiveReader
from zerostate.stack.running.table import SpanReport
from zerostate.testing import FakeClock


def test_running_spans_join_a_trace_and_yield_to_stored_ones(query_store):
    running = RunningSpans(FakeClock())
    child = span(1, 2, "child", parent=1, start_ms=5)
    for reported in (span(1, 1, "root"), child, span(2, 1, "alone")):
        key = reported.trace_id, reported.span_id
        payload = batch(of_service("a", reported)).payload
        running.report(SpanReport(key, payload, "a", 1, 0, running.clock.wall_ns()))

    async def read(stored):
        live = LiveReader(stored, running)
        results = []
        for number in (1, 2):
            table, states = await live.outline_with_states(trace_id(number))
            trace = await live.trace(trace_id(number))
            outlines = await live.outlines(trace_id(number))
            names = table["name"].to_pylist()
            assert [row.span.name for row in trace.spans] == names
            assert [outline.name for outline in outlines] == names
            results.append((names, states))
        return results

    assert query_store([batch(of_service("a", child))], read) == [
        (["root", "child"], {0: "running"}),
        (["alone"], {0: "running"}),
    ]
    assert [entry.key[1] for entry in running] == [span_id(1)] * 2
