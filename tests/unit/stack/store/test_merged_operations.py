"""Span metrics whose operations are merged have the same totals."""

import asyncio

import pytest

from kit.stack.recording import Recording
from kit.stack.temp_store import async_temporary_store
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store import MetricsQuery


@pytest.mark.parametrize("is_flushed", [False, True])
def test_merged_operations_keep_their_service_kind_and_status(is_flushed):
    spans = Recording().serve("web GET", [1, 2]).serve("web PUT", [3, 4, 5])
    spans.add("web GET", 6, error="KeyError")
    spans.add("web GET", 7, kind=SpanKind.CLIENT)
    spans.add("cron run", 8, kind=SpanKind.INTERNAL)

    async def counts(store, **options):
        rows = await store.reader.operation_metrics(MetricsQuery(**options))
        return sorted((e.service, e.operation, e.durations.span_count) for e in rows)

    async def run():
        async with async_temporary_store(spans.batch()) as store:
            if is_flushed:
                await store._spans.flush()
            return await counts(store, merges_operations=True), await counts(store)

    merged, separate = asyncio.run(run())

    assert merged == [("cron", "", 1), ("web", "", 1), ("web", "", 1), ("web", "", 5)]
    assert ("web", "PUT", 3) in separate
