"""Trace search across many segments, and the summary cache."""

from kit.stack.spans import batch, of_service, span
from kit.stack.stores import FOUR_SPAN_SEGMENTS, with_store
from zerostate.stack.store import TraceQuery
from zerostate.stack.store.segments.read.summary_cache import LARGE_SPANS
from zerostate.stack.traceql import parse

TRACES = range(1, 41)


def test_search_returns_newest_matches_up_to_limit(tmp_path):
    async def pages(store):
        for number in TRACES:
            root = span(number, 1, "root", start_ms=number)
            child = span(
                number, 2, "child", start_ms=number, parent=1, error=number % 3 == 0
            )
            await store.write(batch(of_service("a", root, child)))
        traceql = parse('{ name = "root" } > { status = error }').root
        results = {}
        for limit in (1, 3, 8, 100):
            query = TraceQuery(traceql=traceql, limit=limit, timeout_s=3600.0)
            page = await store.reader.find_traces(query)
            results[limit] = [int.from_bytes(trace.trace_id, "big") for trace in page]
        return results

    matching = [number for number in reversed(TRACES) if number % 3 == 0]
    for limit, results in with_store(tmp_path, pages, FOUR_SPAN_SEGMENTS).items():
        assert results == matching[:limit]


def test_large_trace_summary_is_cached_until_trace_grows(tmp_path):
    async def listed(store):
        [trace] = await store.reader.find_traces(
            TraceQuery(summarised=True, timeout_s=3600.0)
        )
        return trace.summary

    async def work(store):
        spans = (span(1, number + 1) for number in range(LARGE_SPANS))
        await store.write(batch(of_service("a", *spans)))
        first = await listed(store)
        assert await listed(store) is first
        await store.write(batch(of_service("b", span(1, LARGE_SPANS + 1))))
        return first.span_count, (await listed(store)).span_count

    assert with_store(tmp_path, work) == (LARGE_SPANS, LARGE_SPANS + 1)
