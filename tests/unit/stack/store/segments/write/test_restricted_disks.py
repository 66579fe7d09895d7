"""Read-only stores, full disks, and the erasure of expired data."""

import shutil
from contextlib import ExitStack
from dataclasses import replace

import pytest

from kit.stack.logs import log_request, text_record
from kit.stack.spans import batch, of_service, span
from kit.stack.stores import (
    FOUR_SPAN_SEGMENTS,
    file_size_limit,
    numbers,
    with_store,
    write,
)
from zerostate.errors import StoreLockedError, StoreUnavailableError
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.store import DurableStore
from zerostate.stack.store.model.logs import LogQuery
from zerostate.testing import FakeClock

NINE = list(range(1, 10))


async def fill(store):
    await write(*NINE)(store)
    await store.logs.write_protobuf(log_request(text_record("hello")))
    await store.tidy()


def files(path):
    return {file: file.is_file() and file.read_bytes() for file in path.rglob("*")}


@pytest.mark.parametrize("name", ["stopped", "killed"])
def test_read_only_store_serves_queries_and_changes_no_file(tmp_path, name):
    async def fill_and_copy(store):
        await fill(store)
        await write(10)(store)
        ignore = shutil.ignore_patterns("*-shm", "LOCK")
        shutil.copytree(tmp_path / "stopped", tmp_path / "killed", ignore=ignore)

    async def work(store):
        clock.advance(2 * FOUR_SPAN_SEGMENTS.keep_s)
        await store.tidy()
        with pytest.raises(StoreUnavailableError, match="--read-only"):
            await write(11)(store)
        with pytest.raises(StoreUnavailableError, match="--read-only"):
            await store.logs.write_protobuf(log_request(text_record("late")))
        with pytest.raises(StoreLockedError):
            DurableStore.open(data)
        return await numbers(store), len((await store.logs.find(LogQuery())).logs)

    clock, data = FakeClock(), tmp_path / name
    with_store(tmp_path / "stopped", fill_and_copy, FOUR_SPAN_SEGMENTS, clock)
    before = files(data)

    assert with_store(data, work, FOUR_SPAN_SEGMENTS, clock, read_only=True) == (
        [*NINE, 10],
        1,
    )
    assert files(data) == before


def test_store_opens_on_a_full_disk_frees_space_and_resumes(tmp_path):
    with_store(tmp_path, fill, FOUR_SPAN_SEGMENTS)
    shutil.rmtree(tmp_path / "logs")
    (tmp_path / "logs").mkdir()

    async def work(store):
        await store.tidy()
        assert len(list(tmp_path.glob("*.parquet"))) == 1
        assert await numbers(store) == NINE[4:]
        with pytest.raises(StoreUnavailableError):
            await write(10)(store)
        full_disk.close()
        await store.logs.write_protobuf(log_request(text_record("hello")))
        await store.tidy()
        return await write(11)(store)

    with ExitStack() as full_disk:
        full_disk.enter_context(file_size_limit(0))
        narrow = replace(FOUR_SPAN_SEGMENTS, generation_spans=2, max_spans=4)
        assert with_store(tmp_path, work, narrow) == [*NINE[4:], 11]

    async def damaged(store):
        return store.counters.damaged_files

    assert with_store(tmp_path, damaged) == 0


@pytest.mark.parametrize("padding", [0, 300_000])
def test_expired_data_is_in_no_file_while_newer_data_remains(tmp_path, padding):
    clock, bounds, secret = FakeClock(), StoreBounds(keep_s=100), "made-up-secret"

    async def send(store, number, text):
        await store.write(batch(of_service(text[:14], span(number, number))))
        await store.logs.write_protobuf(log_request(text_record(text, number)))

    async def work(store):
        for cycle in (0, 10):
            for number in range(1, 4):
                await send(store, cycle + number, secret * (1 + padding // 14))
            for seconds in (11, 50):
                clock.advance(seconds)
                await store.tidy()
            await send(store, cycle + 4, "x" * (1 + padding + padding // 2))
            clock.advance(51)
            await store.tidy()
            assert await numbers(store) == [cycle + 4]
            leaks = [
                p for p, d in files(tmp_path).items() if d and secret.encode() in d
            ]
            assert leaks == []

    with_store(tmp_path, work, bounds, clock)
