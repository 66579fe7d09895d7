"""The caches behind live views return what a store without them returns."""

import asyncio
import random
import shutil

import pytest

from kit.stack.spans import T0_NS, batch, of_service, span
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store import DurableStore, MetricsQuery
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.stack.store.capabilities.span_samples import BUCKETS
from zerostate.stack.store.segments.read import rollup_cache
from zerostate.stack.store.segments.write.service_graph_finalise import (
    ServiceGraphFinaliser,
)


def _calls(rng):
    """Return both spans of many calls, in an order that often separates them."""
    spans = []
    for number in range(1, 61):
        key, times = rng.getrandbits(100), {"start_ms": number * 3_000}
        for offset, kind in enumerate((SpanKind.CLIENT, SpanKind.SERVER)):
            one = span(
                key,
                1 + offset,
                "GET",
                kind=kind,
                duration_ms=500 - 2 * number - offset,
                error=rng.random() < 0.2,
                **times | ({"parent": 1} if offset else {}),
            )
            service = rng.choice(["bank", "shop"]) if offset else "web"
            spans.append((number + rng.uniform(0, 15), of_service(service, one)))
    return [each for _, each in sorted(spans, key=lambda pair: pair[0])]


async def _results(reader, first_minute):
    results = []
    for step in (None, 2):
        query = MetricsQuery(
            first_minute=first_minute, last_minute=first_minute + 9, step_minutes=step
        )
        results += [
            await reader.operation_metrics(query),
            await reader.call_metrics(query),
        ]
    first_ns = first_minute * MINUTE_NS
    for buckets in (BUCKETS // 8, BUCKETS // 16):
        spans = await reader.samples.of_range(first_ns, 2**62, buckets)
        results.append(sorted(spans.rows["key"].tolist()))
    window = await reader.samples.of_window(first_ns, first_ns + 10 * MINUTE_NS - 1)
    results.append(sorted(window.rows["key"].tolist()))
    return results


@pytest.mark.parametrize("seed", range(2))
def test_warm_caches_agree_with_a_newly_opened_copy(tmp_path, monkeypatch, seed):
    monkeypatch.setattr(rollup_cache, "_MIN_MERGED_SEGMENTS", 1)
    monkeypatch.setattr(rollup_cache, "_MERGE_SEGMENTS", 2)
    rng = random.Random(seed)
    spans, bounds = _calls(rng), StoreBounds(generation_spans=40, max_spans=80)

    async def run():
        store = DurableStore.open(tmp_path / "warm", bounds)
        try:
            for step in range(8):
                await store.write(batch(*spans[15 * step : 15 * (step + 1)]))
                if step % 4 != 1 + seed:
                    await store._spans.flush()
                if step == 6:
                    await store.tidy()
                minute = T0_NS // MINUTE_NS + (step == 5)
                warm = await _results(store.reader, minute)
                copy = shutil.copytree(tmp_path / "warm", tmp_path / str(step))
                cold = DurableStore.open(copy, bounds)
                try:
                    assert warm == await _results(cold.reader, minute)
                finally:
                    await cold.aclose()
            assert all(warm[:5])
        finally:
            await store.aclose()

    asyncio.run(run())


def test_a_cached_graph_notices_a_finalisation_that_counts_no_call(tmp_path):
    client = of_service("web", span(1, 1, "GET", kind=SpanKind.CLIENT))
    server = of_service("shop", span(1, 2, "GET", kind=SpanKind.SERVER, parent=1))

    async def run():
        store = DurableStore.open(tmp_path / "warm", StoreBounds())
        try:
            await store.write(batch(client))
            await store._spans.flush()
            await store.reader.call_metrics(MetricsQuery())
            spans = store._spans
            ServiceGraphFinaliser(spans.catalog, spans.segment_set).finalise(2**62)
            await store.write(batch(server))
            warm = await store.reader.call_metrics(MetricsQuery())
        finally:
            await store.aclose()
        cold = DurableStore.open(tmp_path / "warm", StoreBounds())
        try:
            assert warm == await cold.reader.call_metrics(MetricsQuery())
        finally:
            await cold.aclose()

    asyncio.run(run())
