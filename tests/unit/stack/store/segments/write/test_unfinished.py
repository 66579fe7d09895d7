"""Unfinished spans wait for their finished copies when a memtable is sealed."""

import asyncio
from contextlib import aclosing
from dataclasses import replace

import pytest

from kit.stack.spans import MS_NS, batch, of_service, span
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.store import DurableStore, MetricsQuery
from zerostate.stack.store.segments.write import recovery
from zerostate.stack.store.segments.write.segment_store import SegmentStore
from zerostate.testing import FakeClock

BOUNDS = StoreBounds(generation_spans=8, keep_s=1000)
FINISHED = span(1, 1, "job", duration_ms=30)
NO_END = replace(FINISHED, end_ns=0)
NO_DURATION = span(1, 1, "job", duration_ms=0)


async def write(store, *spans):
    await store.write(batch(of_service("a", *spans)))


async def fill(store, number):
    await write(store, *(span(number, n, "other") for n in range(1, 9)))


async def totals(store):
    rows = await store.reader.operation_metrics(MetricsQuery())
    return {r.operation: (r.durations.span_count, r.durations.total_ns) for r in rows}


@pytest.mark.parametrize(("unfinished", "memtables"), [(NO_END, 3), (NO_DURATION, 1)])
def test_copies_count_once_across_memtables_and_a_restart(
    tmp_path, unfinished, memtables
):
    async def scenario():
        async with aclosing(DurableStore.open(tmp_path, BOUNDS)) as store:
            await write(store, unfinished)
            for number in range(memtables):
                await fill(store, number + 2)
            await write(store, span(9, 1, "other"))
            assert (await totals(store))["job"] == (1, 0)
            await store.tidy()
        async with aclosing(DurableStore.open(tmp_path, BOUNDS)) as store:
            await write(store, FINISHED)
            others = 8 * memtables + 1
            assert await totals(store) == {
                "job": (1, 30 * MS_NS),
                "other": (others, others * MS_NS),
            }

    asyncio.run(scenario())


def test_span_that_never_finishes_is_sealed_and_expires(tmp_path):
    async def scenario():
        clock = FakeClock()
        async with aclosing(DurableStore.open(tmp_path, BOUNDS, clock=clock)) as store:
            await write(store, NO_END)
            for segments in (0, 1):
                clock.advance(101)
                await store.tidy()
                assert store.counters.segments == segments
                assert await totals(store) == {"job": (1, 0)}
            clock.advance(1001)
            await store.tidy()
            assert await totals(store) == {}

    asyncio.run(scenario())


@pytest.mark.parametrize("unfinished", [NO_END, NO_DURATION])
def test_moved_span_is_stored_once_after_a_crash_before_the_seal(
    tmp_path, monkeypatch, unfinished
):
    # As with large requests, the replay divides the WAL where the writer did.
    monkeypatch.setattr(recovery, "_BATCH_REQUESTS", 1)

    async def scenario():
        with monkeypatch.context() as crash:
            crash.setattr(SegmentStore, "_seal", lambda *_: None)
            async with aclosing(DurableStore.open(tmp_path, BOUNDS)) as store:
                await write(store, unfinished)
                for number in (2, 3, 4):
                    await fill(store, number)
        for _ in range(2):
            async with aclosing(DurableStore.open(tmp_path, BOUNDS)) as store:
                await store.tidy()
                assert await totals(store) == {"job": (1, 0), "other": (24, 24 * MS_NS)}

    asyncio.run(scenario())


def test_restarts_do_not_keep_an_unfinished_span_from_expiring(tmp_path):
    async def scenario():
        clock = FakeClock()
        async with aclosing(DurableStore.open(tmp_path, BOUNDS, clock=clock)) as store:
            await write(store, NO_DURATION)
        for expected in ({"job": (1, 0)}, {}):
            clock.advance(1001)
            reopened = DurableStore.open(tmp_path, BOUNDS, clock=clock)
            async with aclosing(reopened) as store:
                await store.tidy()
                assert await totals(store) == expected

    asyncio.run(scenario())


def test_moved_spans_and_their_resources_leave_room_in_the_next_memtable(tmp_path):
    bounds = StoreBounds(generation_bytes=40_000)

    async def scenario():
        async with aclosing(DurableStore.open(tmp_path, bounds)) as store:
            for number in range(1, 12):
                unfinished = replace(span(number, 1, "job"), end_ns=0)
                await store.write(batch(of_service("a" * 4000, unfinished)))
            await store.tidy()
            assert store.counters.spans == 11
            assert store.counters.log_bytes < bounds.generation_bytes / 2

    asyncio.run(scenario())
