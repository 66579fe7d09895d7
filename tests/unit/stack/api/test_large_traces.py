"""A trace that exceeds the memory for results is sent in pages, with the same content."""

import asyncio
from dataclasses import replace

import pytest
from google.protobuf.empty_pb2 import Empty
from google.protobuf.unknown_fields import UnknownFieldSet
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
)
from starlette.applications import Starlette

from kit.stack.client import AppClient
from kit.stack.spans import batch, of_service, span, span_id, trace_id
from kit.stack.stores import FOUR_SPAN_SEGMENTS, with_store
from kit.stack.temp_store import open_store
from zerostate.errors import StoreUnavailableError
from zerostate.stack.api.jaeger import large_traces
from zerostate.stack.api.query_limits import QueryLimits
from zerostate.stack.api.routes import query_routes
from zerostate.stack.api.tempo import tempo_routes
from zerostate.stack.otlp import SpanKind
from zerostate.stack.running import RunningSpans, live_reader
from zerostate.stack.running.table import SpanReport
from zerostate.stack.store.context.result_memory import ResultMemory
from zerostate.stack.store.model.outlines import SpanLabels
from zerostate.stack.store.queries import outlines
from zerostate.stack.traceql.syntax import Attribute, Scope
from zerostate.testing import FakeClock

TRACE = trace_id(1).hex()


@pytest.fixture(scope="module")
def store():
    """A trace with a shared id, a retry, copies, an orphan, skew and one long span."""
    web = [
        span(1, 1, start_ms=1000, duration_ms=500),
        span(1, 2, parent=1, kind=SpanKind.CLIENT, start_ms=1010, duration_ms=200),
        span(1, 4, parent=99, start_ms=1020),
        span(1, 5, parent=1, start_ms=1030, attributes=(("text", "x" * 9000),)),
        span(1, 6, parent=1, start_ms=1031),
        span(1, 6, parent=1, start_ms=1400),
        *(span(1, n, parent=1, start_ms=1000 + n) for n in range(100, 130)),
        span(2, 1),
    ]
    api = [
        span(1, 2, parent=1, kind=SpanKind.SERVER, start_ms=10, duration_ms=100),
        span(1, 3, parent=2, start_ms=20),
    ]
    copy = replace(web[-2], attributes=(("late", True),))
    return open_store(
        batch(of_service("web", *web), of_service("api", *api)),
        batch(of_service("web", copy)),
    )


@pytest.fixture
def get_both(store, monkeypatch):
    """Return a function that returns the whole and the paged response."""
    monkeypatch.setattr(large_traces, "_PAGE_BYTES", 8000)
    app = Starlette(routes=[*query_routes(store.reader), *tempo_routes(store.reader)])
    memory = ResultMemory(20_000)
    free_bytes = memory.pool.free_bytes

    def get(path, **options):
        whole = AppClient(app).get(path, **options)
        paged = AppClient(QueryLimits(app, memory)).get(path, **options)
        assert (whole.status_code, paged.status_code) == (200, 200)
        assert "content-length" not in paged.headers
        assert memory.pool.free_bytes == free_bytes
        return whole, paged

    return get


def jaeger_spans(response):
    return sorted(
        repr(item | {"processID": trace["processes"][item["processID"]]})
        for trace in response.json()["data"]
        for item in trace["spans"]
    )


def otlp_spans(groups):
    return sorted(
        repr((group["resource"], item))
        for group in groups
        for scope in group["scopeSpans"]
        for item in scope["spans"]
    )


@pytest.mark.parametrize(
    "path",
    [
        f"/api/traces/{TRACE}",
        f"/api/traces/{TRACE}?raw=true",
        f"/api/traces/{TRACE.lstrip('0')}",
        f"/api/traces?traceID={trace_id(2).hex()}&traceID={TRACE}&traceID={'f' * 32}",
    ],
)
def test_jaeger_v1_pages_match_whole_trace(get_both, path):
    whole, paged = get_both(path)

    assert jaeger_spans(paged) == jaeger_spans(whole)
    assert paged.json() | {"data": None} == whole.json() | {"data": None}
    for warning in ("duplicate span ID", "not in the trace", "clock skew suspected"):
        assert (warning in paged.text) == ("raw" not in path)


@pytest.mark.parametrize(
    ("path", "keys"),
    [
        (f"/api/v3/traces/{TRACE}", ("result", "resourceSpans")),
        (f"/api/v3/traces/{TRACE}?running=true", ("result", "resourceSpans")),
        (f"/api/v3/traces/{TRACE}?rawTraces=true", ("result", "resourceSpans")),
        (f"/tempo/api/traces/{TRACE}", ("batches",)),
        (f"/tempo/api/v2/traces/{TRACE}", ("trace", "resourceSpans")),
    ],
)
def test_otlp_json_pages_match_whole_trace(get_both, path, keys):
    whole, paged = (response.json() for response in get_both(path))
    for key in keys:
        whole, paged = whole[key], paged[key]

    assert len(paged) > len(whole)
    assert otlp_spans(paged) == otlp_spans(whole)


def test_tempo_protobuf_pages_merge_into_whole_trace(get_both):
    responses = get_both(
        f"/tempo/api/v2/traces/{TRACE}", headers={"accept": "application/protobuf"}
    )

    def spans(response):
        fields = UnknownFieldSet(Empty.FromString(response.content))
        assert {field.field_number for field in fields} == {1}
        request = ExportTraceServiceRequest.FromString(b"".join(f.data for f in fields))
        return sorted(
            item.SerializeToString()
            for group in request.resource_spans
            for scope in group.scope_spans
            for item in scope.spans
        )

    whole, paged = map(spans, responses)
    assert len(paged) == 38
    assert paged == whole


def test_spans_that_expire_between_pages_abort_the_response(tmp_path, monkeypatch):
    monkeypatch.setattr(large_traces, "_MAX_PAGE_SPANS", 2)
    clock = FakeClock()

    async def work(store):
        await store.write(batch(of_service("web", *(span(1, n) for n in range(1, 5)))))
        await store.write(batch(of_service("web", span(2, 1))))
        await store.tidy()
        trace = large_traces.LargeTrace(store.reader, trace_id(1))
        pages = trace.pages(unique_ids=True)
        assert len((await anext(pages)).spans) == 2
        clock.advance(FOUR_SPAN_SEGMENTS.keep_s + 1)
        await store.tidy()
        with pytest.raises(StoreUnavailableError, match="while it was being sent"):
            await anext(pages)

    with_store(tmp_path, work, FOUR_SPAN_SEGMENTS, clock)


def test_running_span_that_ends_between_pages_may_be_missing(store, monkeypatch):
    monkeypatch.setattr(large_traces, "_MAX_PAGE_SPANS", 1)
    running = RunningSpans()
    key = trace_id(2), span_id(2)
    payload = batch(of_service("web", span(2, 2, parent=1, start_ms=5000))).payload
    running.report(SpanReport(key, payload, "web", 1, 0, running.clock.wall_ns()))

    async def work():
        trace = large_traces.LargeTrace(live_reader(store.reader, running), trace_id(2))
        pages = trace.pages(unique_ids=True)
        first = await anext(pages)
        running.finish([key])
        return [len(first.spans), *[len(page.spans) async for page in pages]]

    assert asyncio.run(work()) == [1, 0]


def test_outline_that_is_loaded_in_two_steps_is_complete(store, monkeypatch):
    whole = asyncio.run(store.reader.outline_table(trace_id(1)))
    monkeypatch.setattr(outlines, "_HUGE_SPANS", 3)

    assert asyncio.run(store.reader.outline_table(trace_id(1))) == whole


def test_labels_are_those_of_the_longest_copies_in_the_order_of_the_trace():
    def numbered(number, value, **times):
        return span(1, number, attributes=(("n", value),), **times)

    first = numbered(1, 10, start_ms=3), numbered(2, 20, start_ms=2, duration_ms=1)
    second = numbered(2, 21, start_ms=2, duration_ms=9), numbered(3, "x", start_ms=1)
    store = open_store(*(batch(of_service("web", *each)) for each in (first, second)))

    labels = asyncio.run(
        store.reader.span_labels(trace_id(1), Attribute(Scope.SPAN, "n"))
    )

    assert labels == SpanLabels(span_id(3) + span_id(2) + span_id(1), ["x", 21, 10])
