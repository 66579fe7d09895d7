"""Failures are found without SQL, whichever column or segment shows them."""

from kit.stack.recording import Recording, http
from kit.stack.spans import T0_NS, batch, of_service
from kit.stack.stores import with_store
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store import TraceQuery
from zerostate.stack.store.segments.format.columns import MAX_ATTRIBUTE_COLUMNS
from zerostate.stack.traceql import parse
from zerostate.trace_analysis.reading.signs import Sign


def test_status_code_without_a_column_of_its_own_implies_a_failure(tmp_path):
    spans = Recording()
    common = {f"key{each}": each for each in range(MAX_ATTRIBUTE_COLUMNS)}
    spans.add("api GET /", 1, facts=common)
    failed = spans.add("api GET /", 2, facts=common | http(500))

    async def work(store):
        await store.write(spans.batch())
        table, _ = await store.reader.samples.failed_traces(
            Sign.IMPLIED_FAILURE, range(T0_NS, T0_NS + 60 * 10**9), 9, 60
        )
        assert table["trace_id"].to_pylist() == [failed.trace_id]

    with_store(tmp_path, work)


def test_search_finds_a_request_whose_failure_is_in_a_segment_after_its_range(tmp_path):
    spans = Recording()
    server = spans.add("api POST /graphql", 1, 5, facts=http(200))
    operation = spans.add(
        "api query Cart",
        4,
        parent=server,
        kind=SpanKind.INTERNAL,
        facts={"graphql.operation.type": "query"},
        error="no cart",
    )
    query = TraceQuery(
        traceql=parse("{ work:outcome = failed }").root,
        start_min_ns=T0_NS,
        start_max_ns=T0_NS + 2 * 10**9,
        limit=9,
    )

    async def work(store):
        for each in (operation, server):
            await store.write(batch(of_service("api", each)))
            await store._spans.flush()
        found = await store.reader.find_traces(query)
        assert [each.trace_id for each in found] == [server.trace_id]

    with_store(tmp_path, work)
