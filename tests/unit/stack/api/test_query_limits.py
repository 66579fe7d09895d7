import asyncio
import gc
import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from contextvars import Context
from threading import Event
from weakref import ref

import httpx
import pytest
from starlette.applications import Starlette
from starlette.responses import Response

from zerostate.errors import StoreUnavailableError
from zerostate.stack.api import responses
from zerostate.stack.api.query_limits import QueryLimits
from zerostate.stack.api.routes import query_routes
from zerostate.stack.otlp import (
    Resource,
    ResourceSpans,
    ScopeSpans,
    Span,
    encode_protobuf,
)
from zerostate.stack.server.memory_budget import MEMORY
from zerostate.stack.store import DurableStore
from zerostate.stack.store.context import cancellation
from zerostate.stack.store.context.result_memory import ResultMemory, attempt, reserve

_LARGE, _SMALL = b"\x01" * 16, b"\x02" * 16
_LARGE_SPANS = 400


def _client(app):
    return httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://test")


def _get_all(path, *urls):
    """Query a store whose large trace exceeds the memory for results."""
    spans = [
        Span(key, n.to_bytes(8), start_ns=n * 1000, attributes=(("n", n),))
        for key, count in ((_LARGE, _LARGE_SPANS), (_SMALL, 2))
        for n in range(1, count + 1)
    ]
    resource = Resource((("service.name", "shop"),))
    body = encode_protobuf([ResourceSpans(resource, (ScopeSpans(spans=tuple(spans)),))])

    async def run():
        store, memory = DurableStore.open(path), ResultMemory(150_000)
        free_bytes = memory.pool.free_bytes
        try:
            await store.write_protobuf(body)
            app = QueryLimits(Starlette(routes=query_routes(store.reader)), memory)
            async with _client(app) as client:
                results = [await client.get(url) for url in urls]
            assert memory.pool.free_bytes == free_bytes
            return results
        finally:
            await store.aclose()

    return asyncio.run(run())


def test_search_truncates_only_traces_that_exceed_the_budget(tmp_path):
    every, tagged = _get_all(
        tmp_path, "/api/traces?service=shop", f"/api/traces?tag=n:{_LARGE_SPANS}"
    )
    large, small = every.json()["data"]
    kept = len(large["spans"])
    assert [span["startTime"] for span in large["spans"]] == list(range(1, kept + 1))
    assert f"latest {_LARGE_SPANS - kept} spans" in large["warnings"][0]
    assert (len(small["spans"]), small["warnings"]) == (2, None)
    assert [trace["traceID"] for trace in tagged.json()["data"]] == [_LARGE.hex()]


def test_span_search_loads_only_its_page(tmp_path):
    url = "/api/zs/spans?query.startTimeMin=1970-01-01T00:00:00Z&query.searchDepth="
    page, too_many = _get_all(tmp_path, f"{url}10", f"{url}400")
    assert len(page.json()["result"]["resourceSpans"]) == 10
    assert too_many.status_code == 400
    assert "memory limit" in too_many.text


def test_trace_by_id_is_streamed_completely(tmp_path, monkeypatch):
    monkeypatch.setattr(responses, "_STREAM_CHUNK_BYTES", 1000)
    url = f"/api/traces/{_LARGE.hex()}"
    plain, pretty = _get_all(tmp_path, url, f"{url}?prettyPrint=true")
    assert "content-length" not in plain.headers
    assert len(plain.json()["data"][0]["spans"]) == _LARGE_SPANS
    assert pretty.text == json.dumps(plain.json(), indent=4)


def test_request_is_rejected_while_others_hold_the_memory():
    memory = ResultMemory()
    with memory.request():
        reserve(memory.request_bytes)
        with memory.request():
            reserve(10**6)
            with pytest.raises(StoreUnavailableError, match="other requests"):
                reserve(memory.request_bytes // 2)


def test_query_past_its_deadline_is_rejected():
    async def stuck(*_):
        await asyncio.Event().wait()

    async def run():
        async with _client(QueryLimits(stuck, deadline_s=0)) as client:
            return await client.get("/api/services")

    assert asyncio.run(run()).status_code == 503


def test_queued_query_is_rejected_without_running(monkeypatch):
    monkeypatch.setattr(cancellation, "MAX_QUEUED_S", 0)
    release, calls = Event(), []
    with ThreadPoolExecutor(1) as threads:
        threads.submit(release.wait)
        try:
            with pytest.raises(cancellation.StoreOverloadedError, match="waited"):
                asyncio.run(
                    cancellation.run_in_thread(threads, lambda: calls.append(1))
                )
        finally:
            release.set()
    assert not calls


def test_admitted_request_skips_the_queue_and_does_not_expire(monkeypatch):
    memory, release, calls = ResultMemory(), Event(), []

    async def run(threads):
        def query(name):
            return cancellation.run_in_thread(threads, lambda: calls.append(name))

        new = query("new")
        with memory.request():
            await query("first")
            threads.submit(release.wait)
            waiting = asyncio.create_task(new, context=Context())
            await asyncio.sleep(0)
            monkeypatch.setattr(cancellation, "MAX_QUEUED_S", 0)
            asyncio.get_running_loop().call_later(0.001, release.set)
            await query("second")
        await waiting

    with ThreadPoolExecutor(1) as threads:
        asyncio.run(run(threads))
    assert calls == ["first", "second", "new"]


def test_query_is_retried_when_other_requests_release_the_memory():
    memory, attempts = ResultMemory(), []

    async def request(threads, on_attempt):
        def query():
            attempts.append(memory.pool.free_bytes)
            try:
                reserve(10**6)
                reserve(memory.request_bytes // 2)
            finally:
                on_attempt()

        with memory.request():
            await cancellation.run_in_thread(threads, query)

    async def run(threads):
        loop, attempted = asyncio.get_running_loop(), asyncio.Event()
        with memory.request():
            reserve(memory.request_bytes)
            other = asyncio.create_task(
                request(threads, lambda: loop.call_soon_threadsafe(attempted.set))
            )
            await attempted.wait()
        await other

    with ThreadPoolExecutor(1) as threads:
        asyncio.run(run(threads))
    assert attempts == [
        memory.pool.free_bytes - memory.request_bytes,
        memory.pool.free_bytes,
    ]


def test_requests_reserve_their_results_in_the_budget_of_the_process():
    before_bytes, reserved_bytes = MEMORY.results.reserved_bytes, []

    async def endpoint(scope, receive, send):
        reserve(10**6)
        reserved_bytes.append(MEMORY.results.reserved_bytes - before_bytes)
        await Response()(scope, receive, send)

    async def run():
        async with _client(QueryLimits(endpoint)) as client:
            await client.get("/api/traces")

    asyncio.run(run())
    assert reserved_bytes == [10**6]


def test_error_of_a_query_does_not_keep_its_variables():
    references = []

    def query():
        rows = {1}
        references.append(ref(rows))
        raise StoreUnavailableError("failed")

    with ThreadPoolExecutor(1) as threads, pytest.raises(StoreUnavailableError) as held:
        asyncio.run(cancellation.run_in_thread(threads, query))

    assert held.traceback[-1].name == "query"
    assert references[0]() is None


def test_variables_of_a_fallback_are_freed_without_garbage_collection():
    def query():
        raise StoreUnavailableError("failed")

    async def with_fallback(threads):
        with suppress(StoreUnavailableError):
            await cancellation.run_in_thread(threads, query)
        rows = {1}
        return ref(rows)

    gc.disable()
    try:
        with ThreadPoolExecutor(1) as threads:
            reference = asyncio.run(with_fallback(threads))
        assert reference() is None
    finally:
        gc.enable()


@pytest.mark.parametrize("kind", ["query", "response"])
def test_cancelled_request_holds_its_memory_until_its_thread_ends(kind):
    memory, started, release = ResultMemory(), Event(), Event()
    free_bytes = memory.pool.free_bytes

    def work():
        started.set()
        release.wait()

    async def request(threads):
        with memory.request(), attempt():
            reserve(10**6)
            if kind == "query":
                await cancellation.run_in_thread(threads, work)
            else:
                await responses.build_in_thread(work)

    async def run(threads):
        asyncio.get_running_loop().set_default_executor(
            cancellation.RetainingExecutor()
        )
        task = asyncio.create_task(request(threads))
        await asyncio.to_thread(started.wait)
        task.cancel()
        await asyncio.wait([task])
        held_bytes = free_bytes - memory.pool.free_bytes
        release.set()
        return held_bytes

    with ThreadPoolExecutor(1) as threads:
        assert asyncio.run(run(threads)) == 10**6
    assert memory.pool.free_bytes == free_bytes
