"""Repeated requests for errors and findings reuse earlier work, and are never stale."""

import asyncio
from contextlib import asynccontextmanager
from unittest.mock import ANY

import httpx
from starlette.applications import Starlette

from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span
from zerostate.stack.api.native import error_search, trace_sample
from zerostate.stack.api.routes import query_routes
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store import DurableStore, StoreBounds
from zerostate.stack.store.queries.analysis import SqlAnalysis
from zerostate.stack.store.segments.read import rollup_cache
from zerostate.testing.clocks import FakeClock


def _app(store, clock):
    return Starlette(routes=query_routes(store.reader, clock, logs=store.logs))


async def _get(app, path, start_ms=0, **params):
    times = {"start": T0_NS + start_ms * MS_NS, "end": T0_NS + 600_000 * MS_NS}
    transport = httpx.ASGITransport(app)
    async with httpx.AsyncClient(transport=transport, base_url="http://s") as client:
        response = await client.get(f"/api/zs/{path}", params=times | params)
    return response.raise_for_status().json()


@asynccontextmanager
async def _stack(path, clock, **bounds):
    store = DurableStore.open(path, StoreBounds(**bounds))
    try:
        yield store, _app(store, clock)
    finally:
        await store.aclose()


def _counts(body):
    return [(group["service"], group["count"]) for group in body["groups"]]


def _callers(numbers):
    spans = (span(n, 1, "order", start_ms=n * 10_000, error=True) for n in numbers)
    return batch(of_service("web", *spans))


def _callees(numbers):
    spans = (
        span(n, 2, "pay", parent=1, start_ms=n * 10_000, error=True) for n in numbers
    )
    return batch(of_service("bank", *spans))


def test_errors_follow_late_spans_the_range_compaction_and_retention(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(error_search, "MAX_EXACT_TRACES", 0)
    monkeypatch.setattr(error_search, "SHAPE_SAMPLES", 1)
    monkeypatch.setattr(rollup_cache, "_MIN_MERGED_SEGMENTS", 1)

    async def run():
        clock = FakeClock()
        async with _stack(tmp_path, clock, generation_spans=20, max_spans=40) as (
            store,
            app,
        ):

            async def counts(start_ms=0):
                rows = (await _get(app, "operations", start_ms))["operations"]
                errors = _counts(await _get(app, "errors", start_ms))
                return errors, sum(row["errors"] for row in rows)

            async def seal(spans):
                await store.write(spans)
                await store._spans.flush()

            await seal(_callers(range(1, 11)))
            await seal(_callers(range(11, 21)))
            assert await counts() == ([("web", 20)], 20)
            await store.tidy()
            assert await counts() == ([("web", 20)], 20)
            # These traces then span segments, and count once.
            await store.write(_callees(range(6, 21)))
            assert await counts() == ([("bank", 15), ("web", 5)], 35)
            assert await counts(start_ms=120_001) == ([("bank", 8)], ANY)
            await seal(_callers(range(21, 31)))
            await store.tidy()
            # Retention has deleted the compacted segment.
            assert await counts() == ([("bank", 15), ("web", 10)], 25)
            assert await _get(app, "errors") == await _get(_app(store, clock), "errors")

    asyncio.run(run())


def test_traces_are_loaded_again_only_after_a_change_or_deletion(tmp_path, monkeypatch):
    monkeypatch.setattr(trace_sample, "LARGE_SPANS", 1)
    loaded, load = [], SqlAnalysis.traces

    def record(analysis, trace_ids):
        loaded.extend(map(int.from_bytes, trace_ids))
        return load(analysis, trace_ids)

    monkeypatch.setattr(SqlAnalysis, "traces", record)

    async def run():
        async with _stack(tmp_path, FakeClock()) as (store, app):

            async def loads():
                loaded.clear()
                await _get(app, "errors")
                await _get(app, "findings")
                return sorted(loaded)

            await store.write(_callers([1, 2]))
            assert await loads() == [1, 1, 2, 2]
            assert await loads() == []
            await store.write(_callees([2]))
            assert await loads() == [2, 2]
            store.reader.invalidate()
            loaded.clear()
            # Not even the preview may use the complete result.
            await _get(app, "errors", preview="true")
            assert sorted(loaded) == [1, 2]

    asyncio.run(run())


def test_cached_trace_becomes_incomplete_when_it_has_settled(tmp_path):
    spans = span(1, 1, "GET /", duration_ms=9), span(1, 3, "query", parent=2)

    async def run():
        clock = FakeClock(T0_NS + 1_000 * MS_NS)
        async with _stack(tmp_path, clock) as (store, app):
            await store.write(batch(of_service("web", *spans)))
            assert (await _get(app, "findings"))["findings"] == []
            clock.advance(30)
            [finding] = (await _get(app, "findings"))["findings"]
            assert finding["kind"] == "incomplete_trace"

    asyncio.run(run())


def test_reused_regression_has_current_counts(tmp_path):
    def requests(version, numbers, duration_ms):
        spans = (
            span(
                n,
                1,
                "GET /",
                start_ms=n * 1000,
                duration_ms=duration_ms,
                kind=SpanKind.SERVER,
            )
            for n in numbers
        )
        return of_service("web", *spans, resource=(("service.version", version),))

    async def run():
        async with _stack(tmp_path, FakeClock()) as (store, app):

            async def counts(start_ms=0):
                [finding] = (await _get(app, "findings", start_ms))["findings"]
                return finding["affected"], finding["analysed"]

            await store.write(
                batch(
                    requests("1", range(1, 21), 10), requests("2", range(21, 41), 200)
                )
            )
            assert await counts() == (20, 40)
            await store.write(batch(requests("2", [41], 200)))
            assert await counts(start_ms=2_500) == (21, 39)

    asyncio.run(run())
