"""Analyses do not repeat their reads of segment files."""

import asyncio
from contextlib import aclosing, asynccontextmanager
from dataclasses import replace
from unittest.mock import create_autospec

import pytest

from kit.stack.logs import exception_record, log_request, text_record
from kit.stack.metrics import T0_S, metric_request, point
from kit.stack.spans import T0_NS, batch, of_service, span, span_id, trace_id
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.comparison.compare import ALL_SPANS, Comparer
from zerostate.stack.comparison.failure_summary import summarise_failures
from zerostate.stack.otlp import Event, Link, SpanKind
from zerostate.stack.selection.span_set import SpanSet
from zerostate.stack.store import DurableStore, TraceQuery
from zerostate.stack.store.capabilities.erasure import Deletion, KeySet
from zerostate.stack.store.segments.engine import Engine
from zerostate.stack.store.segments.read import (
    segment_cache,
    segment_spans,
    trace_rows,
)
from zerostate.stack.traceql import parse
from zerostate.stack.traceql.parser import condition_of
from zerostate.stack.traceql.syntax import Filter
from zerostate.trace_analysis.reading.signs import Sign
from zerostate.units import NS_PER_S

TIMES = T0_NS, T0_NS + 60 * NS_PER_S
FAILED = Filter(condition_of("status = error"))
SPANS = [
    span(n, 1, start_ms=n, error=n % 50 == 0, attributes=(("order", f"order {n:050}"),))
    for n in range(1, 301)
]
SAMPLE = [trace_id(n) for n in range(1, 251)]


@pytest.fixture(autouse=True)
def _no_decoded_segments(monkeypatch):
    monkeypatch.setattr(segment_cache, "_SMALL_BYTES", 0)
    monkeypatch.setattr(segment_cache, "_MAX_ROW_BYTES", 0)


@pytest.fixture
def spy(monkeypatch):
    def install(owner, name):
        original = getattr(owner, name)
        mock = create_autospec(original, side_effect=original)
        monkeypatch.setattr(owner, name, mock)
        return mock

    return install


@asynccontextmanager
async def stored(path, *files):
    async with aclosing(DurableStore.open(path, StoreBounds())) as store:
        for spans in files:
            await store.write(batch(of_service("shop", *spans)))
            await store._spans.flush()
        store._recent.shrink(0)
        yield store


def test_comparison_decodes_a_file_once(tmp_path, monkeypatch, spy):
    async def run():
        async with stored(tmp_path, SPANS) as store:
            comparer = Comparer(store.reader, None, store.logs)
            with monkeypatch.context() as patch:
                patch.setattr(trace_rows, "_MAX_ROWS", 0)
                expected = await comparer.compare(ALL_SPANS, FAILED, TIMES)
            decode = spy(trace_rows, "_decode")
            lookup = spy(Engine, "full_rows")
            columns = spy(segment_spans, "segment_columns")

            assert await comparer.compare(ALL_SPANS, FAILED, TIMES) == expected
            assert decode.call_count == 1
            assert lookup.call_count == 0
            assert {e.args[0].table is None for e in columns.mock_calls} == {False}

    asyncio.run(run())


def test_cached_sample_follows_other_traces_late_spans_and_deletions(tmp_path):
    async def run():
        async with stored(tmp_path, SPANS) as store:
            load = store.reader.analysis.traces
            traces = await load(SAMPLE)
            assert [traces[key].spans[0].span for key in SAMPLE] == SPANS[:250]
            assert len(await load([trace_id(1), trace_id(300)])) == 2

            await store.write(batch(of_service("shop", span(2, 2, parent=1))))
            assert len((await load(SAMPLE))[trace_id(2)].spans) == 2

            deletion = Deletion(KeySet(SAMPLE[:1]))
            await store.eraser.locate(deletion)
            await store.eraser.erase(deletion)
            assert (await load(SAMPLE)).keys() == set(SAMPLE[1:])

    asyncio.run(run())


def test_span_of_a_long_trace_is_read_only_from_its_file(tmp_path, spy):
    spans = [span(1, n, start_ms=n) for n in (1, 2, 3)]

    async def run():
        async with stored(tmp_path, *([each] for each in spans)) as store:
            lookup = spy(Engine, "full_rows")
            [row] = await store.reader.spans(trace_id(1), span_id(2))
            assert row.span == spans[1]
            assert lookup.call_count == 1

    asyncio.run(run())


def test_failure_summary_searches_only_the_logs_with_exceptions(tmp_path, spy):
    records = (
        exception_record("KeyError", "refund", T0_NS, trace_id=trace_id(50)),
        text_record("no exception", T0_NS, trace_id=trace_id(100)),
    )

    async def run():
        async with stored(tmp_path, SPANS) as store:
            await store.logs.write_protobuf(log_request(*records))
            find = spy(type(store.logs), "find")
            await summarise_failures(store.reader, store.logs, SpanSet(FAILED, TIMES))
            # One query finds the error records of all failures without a message.
            ids = [call.args[1].trace_id for call in find.mock_calls]
            assert ids == [b"", trace_id(50)]

    asyncio.run(run())


def test_failed_traces_are_listed_without_sql(tmp_path, spy):
    async def run():
        async with stored(tmp_path, [span(1, 1), span(2, 1, error=True)]) as store:
            query = spy(Engine, "_cursor")
            list_traces = store.reader.samples.failed_traces
            found = [await list_traces(e, range(*TIMES), 9, 60) for e in Sign.OF_FAILED]
            assert [len(table) for table, _ in found] == [1, 0, 0]
            assert query.call_count == 0

    asyncio.run(run())


def test_curves_do_not_query_exemplars(tmp_path, spy):
    async def run():
        async with stored(tmp_path) as store:
            await store.metrics.write_protobuf(
                metric_request("gauge", [point(0, 1, 5)])
            )
            query = spy(Engine, "table")
            times = T0_S * NS_PER_S, (T0_S + 60) * NS_PER_S
            assert len(await store.metrics.curves(["shop"], "m", *times)) == 1
            assert query.call_count == 2

    asyncio.run(run())


def _unmarked_failure(number):
    thrown = Event(name="exception", attributes=(("exception.type", "KeyError"),))
    served = span(
        number,
        1,
        kind=SpanKind.SERVER,
        attributes=(("method", "GET"), ("outcome", "SERVER_ERROR"), ("status", "500")),
    )
    return replace(served, events=(thrown,), links=(Link(trace_id(7), span_id(7)),))


def _search_failures(store):
    query = TraceQuery(
        traceql=parse("{ work:outcome = failed && status != error }").root
    )
    return store.reader.find_traces(query)


def test_search_by_outcome_reads_the_rows_of_its_candidates_once(tmp_path, spy):
    failed, child = _unmarked_failure(9_000), span(9_000, 2, parent=1)

    async def run():
        async with stored(tmp_path, [*SPANS, failed], [child]) as store:
            lookup, located = spy(Engine, "full_rows"), spy(trace_rows, "_locate")
            decode = spy(trace_rows, "_decode")
            for _ in range(2):
                [trace] = await _search_failures(store)
                assert [row.span for row in trace.spans] == [failed, child]
            assert located.call_count == 2
            assert lookup.call_count == decode.call_count == 0

    asyncio.run(run())


def test_cached_candidates_include_traces_with_the_same_fingerprint(tmp_path):
    failed = _unmarked_failure(9_000)
    other = replace(span(1, 5), trace_id=b"\x07" + failed.trace_id[1:])

    async def run():
        async with stored(tmp_path, [*SPANS, failed, other]) as store:
            assert len(await _search_failures(store)) == 1
            assert await store.reader.analysis.traces([other.trace_id])

    asyncio.run(run())


def test_search_by_outcome_reads_a_file_that_is_too_large_to_cache(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(trace_rows, "_MAX_FILE_BYTES", 0)

    async def run():
        async with stored(tmp_path, [*SPANS, _unmarked_failure(9_000)]) as store:
            return [each.trace_id for each in await _search_failures(store)]

    assert asyncio.run(run()) == [trace_id(9_000)]
