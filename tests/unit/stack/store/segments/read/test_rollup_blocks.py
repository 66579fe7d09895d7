"""Rollups that are merged over blocks of segments equal a full scan."""

import asyncio
from functools import partial

import httpx
from starlette.applications import Starlette

from kit.stack.memory_store import MemoryStore
from kit.stack.spans import T0_NS, batch, of_service, span, trace_id
from zerostate.clock import SystemClock
from zerostate.stack.api.routes import query_routes
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store import DurableStore
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.stack.store.capabilities.erasure import Deletion, KeySet
from zerostate.stack.store.segments.write import block_merge, block_table
from zerostate.stack.store.segments.write.service_graph_finalise import (
    ServiceGraphFinaliser,
)


def _call(number, minute):
    times = {"start_ms": minute * 60_000, "duration_ms": number}
    client = span(number, 1, "get", kind=SpanKind.CLIENT, **times)
    server = span(number, 2, f"op{number % 2}", parent=1, kind=SpanKind.SERVER, **times)
    return [batch(of_service("web", client)), batch(of_service("api", server))]


async def _graphs(reader):
    app = Starlette(routes=query_routes(reader, SystemClock()))
    url = f"http://stack/api/zs/service-graph?end={T0_NS + 20 * MINUTE_NS}"
    async with httpx.AsyncClient(transport=httpx.ASGITransport(app)) as client:
        return [
            (await client.get(f"{url}&start={start_ns}{more}"))
            .raise_for_status()
            .json()
            for start_ns in (T0_NS, T0_NS + 3 * MINUTE_NS)
            for more in ("", "&step=2m", "&step=7m&service=api")
        ]


def test_blocks_equal_a_full_scan_after_late_data_and_deletion(tmp_path):
    calls = {n: _call(n, n // 4) for n in range(1, block_table.BLOCK_SEGMENTS + 2)}

    async def write(store, batches):
        for each in batches:
            await store.write(each)
            await store._spans.flush()

    async def check(store):
        reference = MemoryStore()
        for batches in calls.values():
            for each in batches:
                await reference.write(each)
        assert await _graphs(store.reader) == await _graphs(reference.reader)

    async def run():
        store = DurableStore.open(tmp_path, StoreBounds())
        catalog, segment_set = store._spans.catalog, store._spans.segment_set
        blocks = partial(catalog.read, partial(block_table.members, "spans"))
        try:
            for batches in calls.values():
                await write(store, batches)
            block_merge.merge_blocks(catalog, segment_set.current.segments)
            assert list(blocks()) == [1]
            await check(store)

            calls[99] = _call(99, 2)
            await write(store, calls[99])
            ServiceGraphFinaliser(catalog, segment_set).finalise(2**62)
            await check(store)

            del calls[10]
            await store.eraser.erase(Deletion(KeySet([trace_id(10)])))
            assert not blocks()
            await check(store)
        finally:
            await store.aclose()

    asyncio.run(run())
