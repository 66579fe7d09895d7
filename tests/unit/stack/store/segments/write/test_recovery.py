"""Rolled-back catalogs, unlisted and damaged segments, and interrupted repairs."""

import asyncio
import os
import re
import shutil
import sqlite3
import sys
from contextlib import closing, suppress
from itertools import count

import pytest

from kit.stack.spans import trace_id
from kit.stack.stores import FOUR_SPAN_SEGMENTS, numbers, one, with_store, write
from zerostate.errors import StoreCorruptError, StoreLockedError, StoreUnavailableError
from zerostate.stack.store import DurableStore
from zerostate.stack.store.segments.write.backup import back_up
from zerostate.stack.store.segments.write.repair import repair
from zerostate.testing import FakeClock

ALL = list(range(1, 14))


def fill(path, *ids):
    async def work(store):
        await write(*ids)(store)
        await store.tidy()

    with_store(path, work, FOUR_SPAN_SEGMENTS)


async def state(store):
    stored = await numbers(store)
    assert store.counters.spans == len(stored)
    return stored, store.counters.damaged_files


@pytest.fixture(scope="module")
def template(tmp_path_factory):
    """Spans 1-12 in segments and 13 in the WAL; the backup has 1-4 sealed, 5-6 unsealed."""
    directory = tmp_path_factory.mktemp("template")
    fill(directory / "data", *ALL[:6])
    back_up(directory / "data", directory / "backup")
    fill(directory / "data", *ALL[6:])
    return directory


@pytest.fixture
def data(template, tmp_path):
    shutil.copytree(template, tmp_path, dirs_exist_ok=True)
    return tmp_path / "data"


def test_start_with_an_older_catalog_adopts_segments_and_logs_the_loss(data, caplog):
    shutil.copy(data.parent / "backup" / "catalog.db", data)

    assert with_store(data, state) == (ALL[:12], 0)
    assert "adopted 2 segments" in caplog.text
    assert "lost 1 acknowledged request" in caplog.text


def test_each_lost_request_of_a_group_is_counted(data, caplog):
    async def write_group(store):
        await asyncio.gather(*(store.write(one(n)) for n in (20, 21, 22)))

    shutil.copy(data / "catalog.db", data.parent)
    with_store(data, write_group)
    shutil.copy(data.parent / "catalog.db", data)

    assert with_store(data, state) == (ALL, 0)
    assert "lost 3 acknowledged request" in caplog.text
    assert "count as one" not in caplog.text


def test_loss_from_format_4_is_not_reported_as_exact(data, caplog):
    older = shutil.copy(data.parent / "backup" / "catalog.db", data)
    with closing(sqlite3.connect(older)) as db:
        db.execute("pragma user_version=4")

    assert with_store(data, state) == (ALL[:12], 0)
    assert "concurrent small requests count as one" in caplog.text


def test_losses_found_at_startup_are_reported_by_the_next_repair_only(data):
    for number in (20, 21):
        shutil.copy(data.parent / "backup" / "catalog.db", data)
        fill(data, number)
    printed = []

    [report] = repair(data, on_loss=printed.append)

    assert len(printed) == 2
    assert printed == report.losses
    assert all(
        "lost 1 acknowledged" in loss and "at startup" in loss for loss in printed
    )
    assert repair(data)[0].losses == []


def test_backup_of_an_older_catalog_is_incomplete(data):
    shutil.copy(data.parent / "backup" / "catalog.db", data)

    assert "older" in back_up(data, data.parent / "copy").damaged[data / "catalog.db"]


def test_backup_of_a_damaged_log_entry_is_incomplete(data):
    with closing(sqlite3.connect(data / "catalog.db")) as db, db:
        db.execute("update log set body=? where id=13", (one(99).payload,))

    assert "damaged" in back_up(data, data.parent / "copy").damaged[data / "catalog.db"]


def test_backup_copied_over_newer_segments_quarantines_them_until_repair(data):
    shutil.copytree(data.parent / "backup", data, dirs_exist_ok=True)

    assert with_store(data, state) == (ALL[:6], 2)
    fill(data, 20, 21, 22)
    [report] = repair(data)

    assert (report.adopted_segments, report.losses) == (2, [])
    assert with_store(data, state) == ([*ALL[:12], 20, 21, 22], 0)


def test_repair_with_nothing_but_segments_drops_duplicates(data):
    shutil.copy(data / "000000000001.parquet", data / "000000000009.parquet")
    for name in ("catalog.db", "MANIFEST", "ACKNOWLEDGED"):
        (data / name).unlink()
    with pytest.raises(
        StoreCorruptError, match=re.escape(f"zerostate repair --data {data}`")
    ):
        DurableStore.open(data)

    [report] = repair(data)

    assert "not in a segment yet may be lost" in report.losses[0]
    assert with_store(data, state) == (ALL[:12], 0)


def test_damaged_log_entry_is_detected_and_repair_drops_only_it(data):
    with_store(data, write(14))
    with closing(sqlite3.connect(data / "catalog.db")) as db, db:
        db.execute("update log set body=? where id=13", (one(99).payload,))
    with pytest.raises(StoreCorruptError, match=r"checksum.*zerostate repair"):
        DurableStore.open(data)

    repair(data)

    assert with_store(data, state) == ([*ALL[:12], 14], 0)


def test_flipped_bit_is_detected_on_first_read_and_restored_file_is_reinstated(data):
    path = data / "000000000002.parquet"
    intact = path.read_bytes()
    path.write_bytes(intact[:20] + bytes([intact[20] ^ 1]) + intact[21:])

    async def work(store):
        assert await store.reader.trace(trace_id(5)) is None
        assert store.counters.damaged_files == 1
        path.write_bytes(intact)
        await store.tidy()
        return await state(store)

    assert with_store(data, work, FOUR_SPAN_SEGMENTS) == (ALL, 0)


def test_scrub_detects_later_damage_without_a_query(data):
    clock = FakeClock()

    async def work(store):
        await store.tidy()
        (data / "000000000001.parquet").unlink()
        await store.tidy()
        assert store.counters.damaged_files == 1
        path = data / "000000000002.parquet"
        path.write_bytes(bytes(path.stat().st_size))
        clock.advance(25 * 3600)
        await store.tidy()
        assert store.counters.damaged_files == 2

    with_store(data, work, FOUR_SPAN_SEGMENTS, clock)


def test_segment_numbers_are_not_reused_and_quarantine_expires(data):
    clock = FakeClock()
    shutil.copy(data / "000000000001.parquet", data / "000000000009.parquet")

    async def expire(store):
        for _ in range(2):
            clock.advance(FOUR_SPAN_SEGMENTS.keep_s + 1)
            await store.tidy()
        return await state(store)

    assert with_store(data, expire, FOUR_SPAN_SEGMENTS, clock) == ([], 0)
    fill(data, *ALL[:5])

    assert [path.name for path in data.rglob("*.parquet")] == ["000000000005.parquet"]


def test_repair_rejects_a_directory_in_use_and_one_without_data(data):
    async def work(_store):
        with pytest.raises(StoreLockedError):
            repair(data)

    with_store(data, work)
    with pytest.raises(StoreUnavailableError, match="data directory with --data"):
        repair(data / "typo")


@pytest.mark.slow
def test_interrupted_repair_loses_nothing(data):
    (data / "quarantine").mkdir()
    (data / "000000000003.parquet").rename(data / "quarantine/1-000000000003.parquet")
    for step in count():
        copy = shutil.copytree(data, data.parent / f"{step}")
        calls = count()

        def interrupt(_frame, event, function, step=step, calls=calls):
            is_step = event == "c_return" and function in (os.replace, os.fsync)
            if is_step and next(calls) == step:
                raise KeyboardInterrupt

        sys.setprofile(interrupt)
        with suppress(KeyboardInterrupt):
            repair(copy)
        sys.setprofile(None)
        if next(calls) <= step:
            break
        if step % 2:
            with_store(copy, numbers)
        repair(copy)
        assert with_store(copy, state) == (ALL, 0)
    assert step > 8
