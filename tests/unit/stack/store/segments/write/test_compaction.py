"""Compaction shares its thread with the seals."""

import asyncio
from dataclasses import replace

import pytest

from kit.stack.stores import FOUR_SPAN_SEGMENTS, numbers, with_store, write
from zerostate.stack.store.segments.write import segment_store
from zerostate.stack.store.segments.write.compaction import Compactor


@pytest.mark.parametrize(
    ("turns", "expected"), [(2, ["merge", "seal", "merge"]), (1, ["merge", "merge"])]
)
def test_seal_waits_for_one_compaction_only(tmp_path, monkeypatch, turns, expected):
    merge, seal, steps = Compactor._merge, Compactor.seal, []

    async def fill(store):
        await write(*range(1, 18))(store)
        await store.tidy()

    async def work(store):
        loop = asyncio.get_running_loop()

        def merge_during_writes(compactor, group):
            if not steps:
                writes = write(*range(18, 27))(store)
                asyncio.run_coroutine_threadsafe(writes, loop).result()
            steps.append("merge")
            merge(compactor, group)

        def record_seal(compactor, memtable):
            if steps:
                steps.append("seal")
            seal(compactor, memtable)

        monkeypatch.setattr(segment_store, "_MAX_MAINTENANCE_TURNS", turns)
        monkeypatch.setattr(Compactor, "_merge", merge_during_writes)
        monkeypatch.setattr(Compactor, "seal", record_seal)
        await store.tidy()
        assert steps[: len(expected)] == expected
        assert await numbers(store) == list(range(1, 27))

    with_store(tmp_path, fill, FOUR_SPAN_SEGMENTS)
    with_store(tmp_path, work, replace(FOUR_SPAN_SEGMENTS, generation_spans=8))
