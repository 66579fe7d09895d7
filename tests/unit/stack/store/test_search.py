"""Searches that look at whole traces, over many segments."""

from kit.stack.spans import batch, of_service, span
from kit.stack.stores import FOUR_A_SEGMENT, with_store
from zerostate.stack.store import TraceQuery
from zerostate.stack.traceql import parse

TRACES = range(1, 41)


def test_each_page_has_the_newest_traces_that_fit(tmp_path):
    async def pages(store):
        for number in TRACES:
            root = span(number, 1, "root", start_ms=number)
            child = span(
                number, 2, "child", start_ms=number, parent=1, error=number % 3 == 0
            )
            await store.write(batch(of_service("a", root, child)))
        traceql = parse('{ name = "root" } > { status = error }').root
        found = {}
        for limit in (1, 3, 8, 100):
            query = TraceQuery(traceql=traceql, limit=limit, timeout_s=3600.0)
            page = await store.reader.find_traces(query)
            found[limit] = [int.from_bytes(one.trace_id, "big") for one in page]
        return found

    fitting = [number for number in reversed(TRACES) if number % 3 == 0]
    for limit, found in with_store(tmp_path, pages, FOUR_A_SEGMENT).items():
        assert found == fitting[:limit]
