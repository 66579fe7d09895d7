"""The pending task store: persistence, eviction and disk errors."""

from dataclasses import replace

import pytest

from kit.node.pending_tasks import PENDING, assigned
from zerostate.errors import ConfigError, StoreCorruptError, StoreUnavailableError
from zerostate.ids import new_task_id
from zerostate.node.storage import pending_tasks
from zerostate.node.storage.pending_tasks import PendingTask, PendingTaskStore


async def test_pending_tasks_survive_restart(tmp_path):
    tasks, first, second = PendingTaskStore(tmp_path), new_task_id(), new_task_id()
    await tasks.save(second, replace(assigned(second), since_unix_ns=8))
    await tasks.save(first, PENDING)
    await tasks.save(first, assigned(first))

    again = PendingTaskStore(tmp_path)
    assert again.all() == tasks.all()
    assert list(again.all()) == [first, second]
    assert again.get(first).expected.manifest == b"\x00\xff signed"

    await again.end(first)
    assert list(PendingTaskStore(tmp_path).all()) == [second]


async def test_failed_write_raises_and_preserves_previous_state(tmp_path, monkeypatch):
    tasks, task_id = PendingTaskStore(tmp_path), new_task_id()
    await tasks.save(task_id, PENDING)

    def full(*_args, **_kwargs):
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(pending_tasks, "replace_atomically", full)
    with pytest.raises(StoreUnavailableError, match="No space left"):
        await tasks.save(task_id, assigned(task_id))
    assert tasks.get(task_id) == PendingTaskStore(tmp_path).get(task_id) == PENDING


async def test_oldest_task_is_evicted(tmp_path, monkeypatch):
    monkeypatch.setattr(pending_tasks, "MAX_PENDING", 2)
    tasks, ids = PendingTaskStore(tmp_path), [new_task_id() for _ in range(3)]
    for task_id in ids:
        await tasks.save(task_id, PENDING)
    assert list(tasks.all()) == ids[1:]
    assert len(PendingTaskStore(tmp_path)) == 2


def test_startup_skips_corrupt_and_unrelated_files(tmp_path):
    (tmp_path / new_task_id()).write_bytes(b"{")
    (tmp_path / "notes.txt").write_bytes(b"somebody's")
    assert len(PendingTaskStore(tmp_path)) == 0
    with pytest.raises(ConfigError, match="data_dir"):
        PendingTaskStore(tmp_path / "notes.txt")


@pytest.mark.parametrize(
    "data", [b"", b"[]", b'{"version": 2}', PENDING.as_bytes().replace(b"null", b"{}")]
)
def test_from_bytes_rejects_invalid_task(data):
    with pytest.raises(StoreCorruptError):
        PendingTask.from_bytes(data)


@pytest.mark.parametrize(("flags", "is_recorded"), [("00", False), ("01", True)])
def test_is_recorded_reflects_sampled_flag(flags, is_recorded):
    carried = PENDING.traceparent[:-2] + flags
    assert replace(PENDING, traceparent=carried).is_recorded == is_recorded
    assert not replace(PENDING, traceparent="").is_recorded


async def test_low_disk_space_rejects_new_tasks_only(tmp_path):
    task_id = new_task_id()
    await PendingTaskStore(tmp_path).save(task_id, PENDING)
    tasks = PendingTaskStore(tmp_path, min_free_bytes=1 << 62)
    with pytest.raises(StoreUnavailableError, match="MiB of disk space is free"):
        await tasks.save(new_task_id(), PENDING)
    await tasks.save(task_id, assigned(task_id))
    assert list(PendingTaskStore(tmp_path).all()) == [task_id]
