"""`TaskArchive`: atomic writes, permissions and eviction."""

import os
import time

import pytest

from zerostate.errors import ConfigError, StoreCorruptError
from zerostate.ids import new_task_id
from zerostate.node.storage.archive import (
    BLOCK_BYTES,
    DEBT_NAME,
    MAX_FILE_BYTES,
    TaskArchive,
)

FILES = {"receipt": b"12", "manifest": b"3456", "output": b""}
TASK_BYTES = 3 * BLOCK_BYTES
"""The directory, and the two files that are not empty."""


def names(directory):
    return {path.name for path in directory.iterdir()}


async def test_save_writes_private_files(tmp_path):
    task_id = new_task_id()
    task_dir = await TaskArchive(tmp_path / "tasks").save(task_id, FILES)

    assert task_dir == tmp_path / "tasks" / task_id
    assert {path.name: path.read_bytes() for path in task_dir.iterdir()} == FILES
    assert {path.stat().st_mode & 0o777 for path in task_dir.iterdir()} == {0o600}
    assert task_dir.stat().st_mode & 0o777 == 0o700


async def test_size_limit_evicts_oldest_tasks(tmp_path):
    archive = TaskArchive(tmp_path, max_bytes=2 * TASK_BYTES)
    tasks = [new_task_id() for _ in range(3)]
    for task_id in tasks:
        await archive.save(task_id, FILES)

    assert names(tmp_path) == set(tasks[1:])


async def test_eviction_order_survives_restart(tmp_path):
    archive = TaskArchive(tmp_path)
    tasks = [new_task_id() for _ in range(3)]
    for age_s, task_id in enumerate(reversed(tasks)):
        task_dir = await archive.save(task_id, FILES)
        for path in task_dir.iterdir():
            os.utime(path, (time.time() - 10 * age_s,) * 2)

    await TaskArchive(tmp_path, max_bytes=2 * TASK_BYTES).expire()

    assert names(tmp_path) == set(tasks[1:])


async def test_startup_removes_drafts_and_ignores_unrelated_files(tmp_path):
    (tmp_path / f"{new_task_id()}.new").mkdir()
    (tmp_path / "notes").write_text("mine")

    await TaskArchive(tmp_path, max_bytes=1).expire()

    assert names(tmp_path) == {"notes"}


async def test_save_does_not_overwrite_evidence(tmp_path, caplog):
    archive = TaskArchive(tmp_path)
    task_id = new_task_id()
    task_dir = await archive.save(task_id, FILES)

    assert await archive.save(task_id, {"receipt": b"another"}) is None
    assert names(tmp_path) == {task_id}
    assert (task_dir / "receipt").read_bytes() == b"12"
    assert f"failed to archive the evidence of {task_id}" in caplog.text


async def test_non_directory_path_raises_config_error(tmp_path):
    (tmp_path / "tasks").touch()

    with pytest.raises(ConfigError, match=r"data_dir: .*tasks: File exists"):
        TaskArchive(tmp_path / "tasks")


async def test_added_file_is_stored_with_evidence_and_survives_restart(tmp_path):
    archive, task_id = TaskArchive(tmp_path), new_task_id()
    await archive.save(task_id, FILES)
    await archive.add(task_id, "record", b"what came of it")
    await archive.add(task_id, "record", b"and again")

    stored = {p.name: p.read_bytes() for p in (tmp_path / task_id).iterdir()}
    assert stored == FILES | {"record": b"and again"}
    assert await TaskArchive(tmp_path).read(task_id, "record") == b"and again"


async def test_add_works_for_task_without_evidence(tmp_path):
    archive, task_id = TaskArchive(tmp_path), new_task_id()
    assert await archive.read(task_id, "record") is None
    await archive.add(task_id, "record", b"why it failed")

    assert await archive.read(task_id, "record") == b"why it failed"
    assert (tmp_path / task_id / "record").stat().st_mode & 0o777 == 0o600


async def test_add_counts_towards_size_limit_without_evicting_own_task(tmp_path):
    archive = TaskArchive(tmp_path, max_bytes=2 * TASK_BYTES)
    first, second = new_task_id(), new_task_id()
    await archive.save(first, FILES)
    await archive.save(second, FILES)
    await archive.add(first, "record", b"!!")

    assert names(tmp_path) == {first}


async def test_unpaid_tasks_are_evicted_last(tmp_path, caplog):
    archive = TaskArchive(tmp_path, max_bytes=3 * (TASK_BYTES + BLOCK_BYTES))
    owed, paid, owed_too, newer, newest = (new_task_id() for _ in range(5))
    await archive.save(owed, FILES | {DEBT_NAME: b"1"})
    await archive.save(paid, FILES)
    await archive.save(owed_too, FILES | {DEBT_NAME: b"1"})

    await archive.save(newer, FILES | {DEBT_NAME: b"1"})
    assert names(tmp_path) == {owed, owed_too, newer}
    assert not caplog.records

    await archive.save(newest, FILES)
    assert names(tmp_path) == {owed_too, newer, newest}
    assert f"evicting unpaid task {owed}" in caplog.text


async def test_size_accounting_tracks_replaced_and_removed_files(
    tmp_path,
):
    archive = TaskArchive(tmp_path, max_bytes=2 * TASK_BYTES + BLOCK_BYTES)
    first, second = new_task_id(), new_task_id()
    await archive.save(first, FILES)
    await archive.save(second, FILES)
    for _ in range(3):
        await archive.add(first, "record", b"123456")
    await archive.remove(first, "record")
    await archive.add(second, "record", b"123456")

    assert names(tmp_path) == {first, second}


async def test_failed_write_does_not_count_towards_size(tmp_path):
    archive = TaskArchive(tmp_path, max_bytes=2 * TASK_BYTES)
    first, second = new_task_id(), new_task_id()
    await archive.save(first, FILES)
    (tmp_path / first / "record").mkdir()
    await archive.add(first, "record", b" " * 4900)
    await archive.save(second, {"receipt": b" " * 4900})

    assert names(tmp_path) == {first, second}


async def test_read_rejects_oversized_file(tmp_path):
    archive, task_id = TaskArchive(tmp_path), new_task_id()
    await archive.add(task_id, "record", b" " * (MAX_FILE_BYTES + 1))

    with pytest.raises(StoreCorruptError, match="larger than"):
        await archive.read(task_id, "record")


async def test_add_replaces_draft_left_by_crash(tmp_path):
    archive, task_id = TaskArchive(tmp_path), new_task_id()
    assert await archive.add(task_id, "record", b"first")
    (tmp_path / task_id / "record.new").write_bytes(b"sec")

    archive = TaskArchive(tmp_path)

    assert await archive.add(task_id, "record", b"second")
    assert await archive.read(task_id, "record") == b"second"
    assert [path.name for path in (tmp_path / task_id).iterdir()] == ["record"]


async def test_failed_add_is_logged(tmp_path, caplog):
    archive, task_id = TaskArchive(tmp_path), new_task_id()
    await archive.save(task_id, FILES)
    (tmp_path / task_id / "record").mkdir()
    await archive.add(task_id, "record", b"what came of it")

    assert f"failed to archive the record file of {task_id}" in caplog.text
    assert names(tmp_path / task_id) == {*FILES, "record"}


async def test_having_lists_tasks_by_file_name(tmp_path):
    archive = TaskArchive(tmp_path)
    first, second, third = (new_task_id() for _ in range(3))
    await archive.save(first, {"receipt": b"1", "debt": b"1"})
    await archive.save(second, {"receipt": b"2"})
    await archive.add(third, "debt", b"3")
    assert await archive.tasks_with_file("debt") == (first, third)
    assert set(await TaskArchive(tmp_path).tasks_with_file("debt")) == {first, third}
    for task_id in (first, second):
        await archive.remove(task_id, "debt")
    assert await archive.tasks_with_file("debt") == (third,)
    assert await archive.read(first, "receipt") == b"1"


async def test_save_merges_with_existing_files(tmp_path):
    archive, task_id = TaskArchive(tmp_path), new_task_id()
    await archive.add(task_id, "record", b"failed")
    assert await archive.save(task_id, {"receipt": b"proof"}, {"module": b"wasm"})

    for instance in (archive, TaskArchive(tmp_path)):
        assert await instance.read(task_id, "record") == b"failed"
        assert await instance.read(task_id, "receipt") == b"proof"
        assert await instance.read(task_id, "module") == b"wasm"
    assert [path.name for path in tmp_path.iterdir() if "." in path.name] == []


async def test_crash_during_merge_restores_previous_files(tmp_path):
    task_id = new_task_id()
    await TaskArchive(tmp_path).add(task_id, "record", b"failed")
    (tmp_path / task_id).rename(tmp_path / f"{task_id}.old")
    (tmp_path / f"{task_id}.new").mkdir()

    assert await TaskArchive(tmp_path).read(task_id, "record") == b"failed"
    assert [path.name for path in tmp_path.iterdir()] == [task_id]
