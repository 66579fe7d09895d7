"""The minutes that a `SpanReader` keeps between rounds."""

import asyncio
from unittest.mock import AsyncMock

import pytest

from kit.stack.recording import Recording
from kit.stack.spans import T0_NS
from kit.stack.temp_store import async_temporary_store
from zerostate._base import caches
from zerostate.stack.derived.span_reader import SpanReader
from zerostate.trace_analysis.incidents.shared.isolation import Problems

T0_S = T0_NS // 10**9
MINUTE = T0_S // 60
COUNTS = {MINUTE: 200_000, MINUTE + 1: 200_000}
SPANS = Recording().serve("web GET", range(0, 120, 5)).batch()


@pytest.mark.parametrize(
    ("changed_s", "is_due", "length"),
    [(50, True, 2), (10, True, 1), (0, True, 1), (50, False, 1)],
)
def test_next_batch_includes_the_previous_minute_if_only_its_end_changed(
    changed_s, is_due, length
):
    async def run():
        async with async_temporary_store(SPANS) as store:
            reader = SpanReader(store.reader.samples, Problems(), extends=True)
            await reader.read([MINUTE], COUNTS)
            reader.outdate(MINUTE, T0_S + changed_s)

            batch = reader.next_batch(COUNTS if is_due else [MINUTE + 1], COUNTS)

            assert batch == list(COUNTS)[-length:]
            charges, _ = await reader.read(batch, COUNTS)
            assert len(set(charges.rows["trace_low"])) == 12 * length

    asyncio.run(run())


@pytest.mark.parametrize(
    ("is_open", "is_released", "reads"),
    [(False, False, 1), (False, True, 2), (True, True, 1)],
)
def test_lack_of_memory_evicts_only_released_windows(
    monkeypatch, is_open, is_released, reads
):
    monkeypatch.setattr(caches, "_caches", set())

    async def run():
        async with async_temporary_store(SPANS) as store:
            samples = store.reader.samples
            samples.of_window = AsyncMock(wraps=samples.of_window)
            reader = SpanReader(samples, Problems(), extends=is_open)
            await reader.window(T0_S, T0_S + 60, COUNTS, T0_S)
            if is_released:
                reader.release_windows()

            caches.shrink_caches(10**9, 0)

            await reader.window(T0_S, T0_S + 60, COUNTS, T0_S)
            assert samples.of_window.call_count == reads

    asyncio.run(run())
