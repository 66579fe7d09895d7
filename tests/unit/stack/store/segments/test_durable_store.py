import asyncio
import os
import sys
import threading
from dataclasses import replace

import pytest

from kit.stack.spans import batch, of_service, span, trace_id
from kit.stack.stores import (
    FOUR_SPAN_SEGMENTS,
    file_size_limit,
    numbers,
    one,
    with_store,
    write,
)
from kit.windows_files import IS_WINE
from zerostate._base.platform.files import is_private
from zerostate.errors import (
    StoreCorruptError,
    StoreLockedError,
    StoreUnavailableError,
)
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.otlp import TraceBatch
from zerostate.stack.store import DurableStore
from zerostate.stack.store.segments.write import segment_store
from zerostate.stack.store.segments.write.compaction import Compactor
from zerostate.stack.store.writing.group_commit import MAX_QUEUED_BYTES


def test_acknowledged_spans_survive_reopen(tmp_path):
    with_store(tmp_path, write(1, 2))
    assert with_store(tmp_path, write(3)) == [1, 2, 3]
    assert with_store(tmp_path, numbers) == [1, 2, 3]


def test_lower_limits_retain_newest_segment(tmp_path):
    async def fill(store):
        await write(*range(1, 13))(store)
        await store.tidy()

    async def tidy(store):
        await store.tidy()
        return await numbers(store)

    with_store(tmp_path, fill, FOUR_SPAN_SEGMENTS)
    narrow = StoreBounds(generation_spans=1, max_spans=2)
    assert with_store(tmp_path, tidy, narrow) == [9, 10, 11, 12]


def test_concurrent_writes_are_all_stored(tmp_path):
    async def work(store):
        await asyncio.gather(*(store.write(one(n)) for n in range(1, 101)))
        return await numbers(store)

    assert with_store(tmp_path, work) == list(range(1, 101))
    assert with_store(tmp_path, numbers) == list(range(1, 101))


def test_full_memtables_are_sealed_and_removed_from_wal(tmp_path):
    async def work(store):
        await write(*range(1, 11))(store)
        await store.tidy()
        return store.counters

    counters = with_store(tmp_path, work, FOUR_SPAN_SEGMENTS)
    assert (counters.segments, counters.spans) == (2, 10)

    async def again(store):
        assert store.counters.replayed_spans == 2
        return await numbers(store)

    assert with_store(tmp_path, again, FOUR_SPAN_SEGMENTS) == list(range(1, 11))


def test_retried_request_is_deduplicated_across_restarts(tmp_path):
    async def work(store):
        await store.write(one(1))
        await store.write(one(1))
        return store.counters

    for _ in range(2):
        counters = with_store(tmp_path, work)
        assert counters.spans == 1
    assert counters.repeated_requests == 2


def test_retry_from_a_group_is_deduplicated_after_restart_and_seal(tmp_path):
    async def write_group(store):
        await asyncio.gather(*(store.write(one(n)) for n in range(1, 5)))

    async def retry(store):
        await store.tidy()
        await store.write(one(2))
        return store.counters

    with_store(tmp_path, write_group, FOUR_SPAN_SEGMENTS)
    counters = with_store(tmp_path, retry, FOUR_SPAN_SEGMENTS)
    assert (counters.segments, counters.spans) == (1, 4)


def test_trace_spanning_segments_and_memtable_is_complete(tmp_path):
    async def work(store):
        for number in range(1, 7):
            await store.write(batch(of_service("a", span(1, number))))
        await store.tidy()
        return await store.reader.trace(trace_id(1))

    assert len(with_store(tmp_path, work, FOUR_SPAN_SEGMENTS).spans) == 6


def test_locked_directory_error_reports_pid_and_remedy(tmp_path):
    async def work(_store):
        with pytest.raises(StoreLockedError) as caught:
            DurableStore.open(tmp_path)
        return str(caught.value)

    message = with_store(tmp_path, work)
    assert str(tmp_path) in message
    assert f"process {os.getpid()}" in message
    assert "--data" in message


def test_closed_store_rejects_writes_and_queries(tmp_path):
    async def work(store):
        await store.write(one(1))
        await store.aclose()
        with pytest.raises(StoreUnavailableError, match="closed"):
            await store.write(one(2))
        with pytest.raises(StoreUnavailableError, match="closed"):
            await store.reader.services()
        await store.tidy()

    with_store(tmp_path, work)
    assert with_store(tmp_path, numbers) == [1]


def test_close_waits_for_in_flight_writes(tmp_path):
    async def work(store):
        writes = [asyncio.create_task(store.write(one(n))) for n in (1, 2)]
        await asyncio.sleep(0)
        await store.aclose()
        assert all(write.done() for write in writes)
        await asyncio.gather(*writes)

    with_store(tmp_path, work)
    assert with_store(tmp_path, numbers) == [1, 2]


def test_writes_fail_on_full_disk_and_then_recover(tmp_path):
    async def work(store):
        await store.write(one(1))
        with file_size_limit(1):
            for _ in range(2):
                with pytest.raises(StoreUnavailableError, match="cannot write to"):
                    await store.write(one(2))
            assert await numbers(store) == [1]
        assert store.counters.failed_writes == 2
        return await write(3)(store)

    assert with_store(tmp_path, work) == [1, 3]
    assert with_store(tmp_path, numbers) == [1, 3]


def test_new_store_opens_empty_on_a_full_disk(tmp_path):
    with file_size_limit(0):
        assert with_store(tmp_path, numbers) == []
    assert with_store(tmp_path, write(1)) == [1]


def test_uncreatable_directory_error_includes_remedy(tmp_path):
    (tmp_path / "file").write_text("in the way")
    with pytest.raises(StoreUnavailableError, match="choose another with --data"):
        DurableStore.open(tmp_path / "file" / "data")


def test_open_fails_until_missing_catalog_is_restored(tmp_path):
    data, catalog = tmp_path / "data", tmp_path / "data" / "catalog.db"

    async def work(store):
        await write(*range(1, 6))(store)
        await store.tidy()

    with_store(data, work, FOUR_SPAN_SEGMENTS)
    catalog.rename(tmp_path / "elsewhere")
    for _ in range(3):
        with pytest.raises(StoreCorruptError, match="restore it"):
            DurableStore.open(data)
    (tmp_path / "elsewhere").replace(catalog)

    assert with_store(data, numbers, FOUR_SPAN_SEGMENTS) == [1, 2, 3, 4, 5]


@pytest.mark.skipif(sys.platform == "win32", reason="open files prevent the removal")
def test_removal_of_data_directory_is_logged(tmp_path, caplog):
    data = tmp_path / "data"

    async def work(store):
        data.rename(tmp_path / "elsewhere")
        await store.tidy()

    with_store(data, work)
    assert f"{data} was removed" in caplog.text


def test_size_eviction_warning_reports_limits(tmp_path, caplog):
    async def work(store):
        await write(*range(1, 14))(store)
        await store.tidy()
        await store.tidy()

    with_store(tmp_path, work, replace(FOUR_SPAN_SEGMENTS, max_spans=8))
    assert "limit: 8 spans and 20,000 MB" in caplog.text


def test_write_is_rejected_when_queue_is_full(tmp_path):
    big = TraceBatch((), bytes(MAX_QUEUED_BYTES // 2 + 1), 1)

    async def work(store):
        first = asyncio.create_task(store.write(big))
        await asyncio.sleep(0)
        with pytest.raises(StoreUnavailableError, match="write queue is full"):
            await store.write(replace(big, payload=big.payload + b"more"))
        await asyncio.wait([first])
        assert first.exception() is not None
        await store.write(one(1))

    with_store(tmp_path, work)


@pytest.mark.parametrize(("large_bytes", "memtables"), [(10**6, 4), (1, 2)])
def test_writes_stall_earlier_with_large_memtables(
    tmp_path, monkeypatch, large_bytes, memtables
):
    released = threading.Event()
    monkeypatch.setattr(segment_store, "_LARGE_MEMTABLE_BYTES", large_bytes)
    monkeypatch.setattr(segment_store, "_STALL_TIMEOUT_S", 0)
    monkeypatch.setattr(Compactor, "seal", lambda *_: released.wait())

    async def work(store):
        try:
            await write(*range(1, 4 * memtables + 1))(store)
            with pytest.raises(StoreUnavailableError, match="write stalled"):
                await store.write(one(100))
        finally:
            released.set()

    with_store(tmp_path, work, FOUR_SPAN_SEGMENTS)


def test_cancelled_write_does_not_affect_others(tmp_path):
    async def work(store):
        tasks = [asyncio.create_task(store.write(one(n))) for n in (1, 2)]
        await asyncio.sleep(0)
        tasks[0].cancel()
        await tasks[1]
        assert tasks[0].cancelled()
        return await numbers(store)

    assert 2 in with_store(tmp_path, work)


def test_data_files_are_private(tmp_path):
    data = tmp_path / "data"

    async def work(store):
        await write(*range(1, 6))(store)
        await store.tidy()
        return {path: is_private(path) for path in (data, *data.rglob("*"))}

    privacy = with_store(data, work, FOUR_SPAN_SEGMENTS)

    assert {".db", ".db-wal", ".parquet"} <= {path.suffix for path in privacy}
    # On Windows these inherit the directory's access list, which Wine does not implement.
    inheriting = {"catalog.db-shm", "catalog.db-wal", "LOCK"} if IS_WINE else set()
    assert {path.name for path, private in privacy.items() if not private} <= inheriting


def test_directory_name_may_contain_sql_and_glob_characters(tmp_path):
    async def work(store):
        await write(*range(1, 6))(store)
        await store.tidy()
        assert store.counters.segments == 1
        trace = await store.reader.trace(trace_id(1))
        assert trace.spans[0].span == one(1).resource_spans[0].scope_spans[0].spans[0]
        return await numbers(store)

    # Windows does not allow * and ? in names.
    name = "a=b [1]'" if sys.platform == "win32" else "a=b [1]*'?"
    stored = with_store(tmp_path / name, work, FOUR_SPAN_SEGMENTS)
    assert stored == [1, 2, 3, 4, 5]


def test_tend_returns_once_the_store_is_closed(tmp_path):
    async def scenario(store):
        store._interval_s = 0
        await store.aclose()
        await asyncio.wait_for(store.tend(), 10)

    with_store(tmp_path, scenario)
