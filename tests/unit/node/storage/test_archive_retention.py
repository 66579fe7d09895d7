"""Retention of evidence by age and size, and the index of older tasks."""

import os
import shutil
import time
from types import SimpleNamespace

import pytest

from zerostate.ids import new_task_id
from zerostate.node.control.record import Stage, TaskRecord, TaskRecords
from zerostate.node.storage import archive as archive_module
from zerostate.node.storage.archive import (
    BLOCK_BYTES,
    DEBT_NAME,
    MAX_AGE_S,
    RESERVED_BYTES,
    TaskArchive,
)
from zerostate.node.storage.archive_index import INDEX_NAME

TASK_BYTES = 2 * BLOCK_BYTES


@pytest.fixture(autouse=True)
def few_recent_tasks(monkeypatch):
    monkeypatch.setattr(archive_module, "RECENT_TASKS", 2)
    monkeypatch.setattr(archive_module, "BATCH_TASKS", 2)


def write_tasks(directory, count, *, age_s=10_000, **files):
    """Write tasks as earlier versions do, a second apart; return their ids, oldest first."""
    task_ids, start_s = [new_task_id() for _ in range(count)], time.time() - age_s
    for number, task_id in enumerate(task_ids):
        (directory / task_id).mkdir()
        for name, data in (files or {"receipt": b"r"}).items():
            (directory / task_id / name).write_bytes(data)
            os.utime(directory / task_id / name, (start_s + number,) * 2)
    return task_ids


def stored(directory):
    return {path.name for path in directory.glob("task-*")}


async def test_number_of_tasks_is_not_limited(tmp_path):
    earlier = write_tasks(tmp_path, 1_100)
    archive, task_id = TaskArchive(tmp_path), new_task_id()
    await archive.save(task_id, {"receipt": b"r"})
    await archive.expire()

    assert await TaskArchive(tmp_path).newest(None) == [task_id, *reversed(earlier)]
    assert await archive.read(earlier[0], "receipt") == b"r"


async def test_only_old_paid_tasks_expire(tmp_path):
    write_tasks(tmp_path, 7, age_s=MAX_AGE_S + 100)
    unpaid = write_tasks(tmp_path, 1, age_s=2 * MAX_AGE_S, debt=b"1")
    young = write_tasks(tmp_path, 1, age_s=MAX_AGE_S - 100)
    archive = TaskArchive(tmp_path)

    await archive.expire()

    assert stored(tmp_path) == {*unpaid, *young}
    assert await archive.tasks_with_file(DEBT_NAME) == tuple(unpaid)


async def test_size_limit_counts_indexed_tasks_after_a_restart(tmp_path):
    task_ids = write_tasks(tmp_path, 10)
    TaskArchive(tmp_path)
    archive = TaskArchive(tmp_path, max_bytes=10 * TASK_BYTES)
    for _ in range(15):
        task_ids.append(new_task_id())
        await archive.save(task_ids[-1], {"receipt": b"r"})
        assert len(stored(tmp_path)) == 10

    assert stored(tmp_path) == set(task_ids[-10:])


async def test_startup_reads_only_recent_tasks(tmp_path, monkeypatch):
    task_ids = write_tasks(tmp_path, 10)
    TaskArchive(tmp_path)
    scandir, scanned = os.scandir, set()
    monkeypatch.setattr(
        os, "scandir", lambda path: scanned.add(str(path)) or scandir(path)
    )

    TaskArchive(tmp_path)

    assert scanned == {str(tmp_path / task_id) for task_id in task_ids[-2:]}


@pytest.mark.parametrize("is_replaced", [False, True])
async def test_new_debt_of_an_indexed_task_survives_a_restart(tmp_path, is_replaced):
    oldest, *_ = write_tasks(tmp_path, 10)
    archive = TaskArchive(tmp_path)

    if is_replaced:
        await archive.save(oldest, {DEBT_NAME: b"1"})
    else:
        await archive.add(oldest, DEBT_NAME, b"1")

    assert await TaskArchive(tmp_path).tasks_with_file(DEBT_NAME) == (oldest,)


@pytest.mark.parametrize("is_corrupt", [False, True])
async def test_index_follows_the_directories(tmp_path, is_corrupt):
    deleted, *others = write_tasks(tmp_path, 10)
    TaskArchive(tmp_path)
    shutil.rmtree(tmp_path / deleted)
    if is_corrupt:
        (tmp_path / INDEX_NAME).write_bytes(b"not a database" * 100)

    archive = TaskArchive(tmp_path, max_bytes=9 * TASK_BYTES)
    await archive.expire()

    assert await archive.newest(None) == others[::-1]


async def test_indexed_tasks_release_their_links_to_the_module(tmp_path):
    archive = TaskArchive(tmp_path)
    for _ in range(10):
        last = await archive.save(new_task_id(), {"receipt": b"r"}, {"module": b"m"})

    assert (last / "module").stat().st_nlink == 3
    assert len(stored(tmp_path)) == 10


@pytest.mark.parametrize(("capacity", "retained"), [(7, 7), (0, 3)])
async def test_full_disk_evicts_evidence_down_to_a_minimum(
    tmp_path, monkeypatch, capacity, retained
):
    def disk_usage(_path):
        free_tasks = capacity - len(stored(tmp_path))
        return SimpleNamespace(free=RESERVED_BYTES + free_tasks * TASK_BYTES)

    task_ids = write_tasks(tmp_path, 10)
    monkeypatch.setattr(archive_module, "MIN_BYTES", 3 * TASK_BYTES)
    monkeypatch.setattr(shutil, "disk_usage", disk_usage)

    await TaskArchive(tmp_path).reclaim_space()

    assert stored(tmp_path) == set(task_ids[-retained:])


def record_of(executor, started_ns):
    record = TaskRecord([Stage("task.started", "", None, started_ns)])
    return record.as_bytes({"receipt": {"executor": executor}}, None)


async def test_listing_finds_the_newest_tasks_and_old_suspect_ones(tmp_path):
    (suspect,) = write_tasks(tmp_path, 1, age_s=20_000, record=record_of("eve", 1))
    write_tasks(tmp_path, 1_100, record=record_of("bob", 3))
    (newest,) = write_tasks(tmp_path, 1, age_s=20, record=record_of("bob", 4))
    write_tasks(tmp_path, 1, age_s=10, record=record_of("bob", 2))
    records = TaskRecords(TaskArchive(tmp_path), 10)

    assert [task_id for task_id, _ in await records.newest(1)] == [newest]
    assert [task_id for task_id, _ in await records.newest(5, {"eve"})] == [suspect]
