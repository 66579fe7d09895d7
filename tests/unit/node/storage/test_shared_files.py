"""Deduplication and eviction of archived modules and inputs."""

import os
import shutil

import pytest

from zerostate.ids import new_task_id
from zerostate.node.storage.archive import BLOCK_BYTES, SHARED_NAME, TaskArchive

PROOF = {"receipt": b"12", "manifest": b"3456", "output": b""}
MODULE = b"a module"


def spare(number, module=MODULE):
    return {"module": module, "input": b"input %d" % number}


def tasks_with_a_module(directory, tasks):
    return [task_id for task_id in tasks if (directory / task_id / "module").exists()]


def shared(directory):
    return [path.read_bytes() for path in (directory / SHARED_NAME).iterdir()]


def set_time(task_dir, unix_s):
    for name in PROOF:
        os.utime(task_dir / name, (unix_s, unix_s))


async def archive_tasks(archive, count, spares=spare):
    tasks = [new_task_id() for _ in range(count)]
    for number, task_id in enumerate(tasks):
        assert await archive.save(task_id, PROOF, spares(number)) is not None
    return tasks


async def test_module_and_input_are_stored_read_only_with_evidence(tmp_path):
    (task_id,) = await archive_tasks(TaskArchive(tmp_path), 1)

    stored = {path.name: path for path in (tmp_path / task_id).iterdir()}
    assert {n: p.read_bytes() for n, p in stored.items()} == PROOF | spare(0)
    assert {stored[name].stat().st_mode & 0o777 for name in spare(0)} == {0o400}
    assert (tmp_path / SHARED_NAME).stat().st_mode & 0o777 == 0o700


async def test_shared_module_is_stored_once(tmp_path):
    archive = TaskArchive(tmp_path, max_spare_bytes=len(MODULE) + 10 * len(b"input 0"))
    tasks = await archive_tasks(archive, 10)

    assert tasks_with_a_module(tmp_path, tasks) == tasks
    assert sorted(shared(tmp_path)) == [MODULE, *(spare(n)["input"] for n in range(10))]
    inodes = {(tmp_path / task_id / "module").stat().st_ino for task_id in tasks}
    assert len(inodes) == 1


async def test_oldest_spare_files_are_evicted_without_evidence(tmp_path):
    archive = TaskArchive(tmp_path, max_spare_bytes=3 * 15)
    tasks = await archive_tasks(archive, 5, lambda n: spare(n, b"module %d" % n))

    assert tasks_with_a_module(tmp_path, tasks) == tasks[2:]
    assert [p for p in tasks if (tmp_path / p / "input").exists()] == tasks[2:]
    for task_id in tasks:
        assert (tmp_path / task_id / "receipt").read_bytes() == b"12"
    assert len(shared(tmp_path)) == 6


async def test_oversized_spare_files_are_skipped_without_eviction(tmp_path):
    archive = TaskArchive(tmp_path, max_spare_bytes=20)
    (small,) = await archive_tasks(archive, 1)
    (large,) = await archive_tasks(archive, 1, lambda n: spare(n, b" " * 21))

    assert tasks_with_a_module(tmp_path, [large]) == []
    assert (tmp_path / large / "receipt").exists()
    assert tasks_with_a_module(tmp_path, [small]) == [small]


async def test_evicted_task_releases_unshared_files(tmp_path):
    archive = TaskArchive(tmp_path, max_bytes=2 * 3 * BLOCK_BYTES)
    tasks = await archive_tasks(archive, 4)

    assert sorted(shared(tmp_path)) == [MODULE, b"input 2", b"input 3"]
    assert tasks_with_a_module(tmp_path, tasks) == tasks[2:]


async def test_startup_accounts_for_existing_files(tmp_path):
    tasks = await archive_tasks(TaskArchive(tmp_path), 3)
    for age_s, task_id in enumerate(tasks):
        set_time(tmp_path / task_id, 1000 + age_s)

    archive = TaskArchive(tmp_path, max_spare_bytes=len(MODULE) + 2 * 7)

    assert tasks_with_a_module(tmp_path, tasks) == tasks[1:]
    (more,) = await archive_tasks(archive, 1, lambda _: spare(7))
    assert tasks_with_a_module(tmp_path, [*tasks, more]) == [tasks[2], more]
    assert sorted(shared(tmp_path)) == [MODULE, b"input 2", b"input 7"]


async def test_copies_without_hard_links_are_counted_separately(tmp_path):
    tasks = await archive_tasks(TaskArchive(tmp_path / "tasks"), 3)
    copy = tmp_path / "copy"
    shutil.copytree(tmp_path / "tasks", copy)
    for age_s, task_id in enumerate(tasks):
        set_time(copy / task_id, 1000 + age_s)

    TaskArchive(copy, max_spare_bytes=2 * (len(MODULE) + 7))

    assert tasks_with_a_module(copy, tasks) == tasks[1:]
    assert shared(copy) == []


async def test_startup_deletes_unreferenced_files(tmp_path):
    (task_id,) = await archive_tasks(TaskArchive(tmp_path), 1)
    draft = tmp_path / f"{new_task_id()}.new"
    draft.mkdir()
    (draft / "module").hardlink_to(tmp_path / task_id / "module")
    (tmp_path / SHARED_NAME / "half.new").write_bytes(b"half a mod")
    (tmp_path / SHARED_NAME / ("0" * 64)).write_bytes(b"a module of nobody")

    archive = TaskArchive(tmp_path)

    assert sorted(shared(tmp_path)) == [MODULE, b"input 0"]
    assert await archive.save(new_task_id(), PROOF, spare(0)) is not None
    assert len(shared(tmp_path)) == 2


async def test_failed_save_leaves_no_spare_files(tmp_path):
    archive = TaskArchive(tmp_path)
    (task_id,) = await archive_tasks(archive, 1)

    assert await archive.save(task_id, PROOF, spare(1, b"another")) is None
    assert sorted(shared(tmp_path)) == [MODULE, b"input 0"]


@pytest.mark.parametrize("is_a_file", [True, False])
async def test_evidence_is_archived_when_spare_files_fail(tmp_path, caplog, is_a_file):
    archive, task_id = TaskArchive(tmp_path), new_task_id()
    if is_a_file:
        (tmp_path / SHARED_NAME).touch()
    else:
        await archive.save(new_task_id(), PROOF, spare(0))
        (name,) = [
            p for p in (tmp_path / SHARED_NAME).iterdir() if p.stat().st_size == 8
        ]
        name.unlink()
        name.mkdir()  # hard-linking a directory fails

    task_dir = await archive.save(task_id, PROOF, spare(1))

    assert task_dir is not None
    assert (task_dir / "receipt").read_bytes() == b"12"
    assert f"failed to archive the module and input of {task_id}" in caplog.text
    assert await archive.save(new_task_id(), PROOF) is not None
