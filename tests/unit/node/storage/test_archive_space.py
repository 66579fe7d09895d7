"""The archive's copies of inputs on a disk that is nearly full."""

import shutil
from types import SimpleNamespace

from zerostate.ids import new_task_id
from zerostate.node.storage.archive import RESERVED_BYTES, TaskArchive


async def test_inputs_yield_disk_space_and_evidence_is_retained(tmp_path, monkeypatch):
    capacity_bytes = RESERVED_BYTES + 2500

    def disk_usage(_path):
        used_bytes = sum(path.stat().st_size for path in tmp_path.glob("shared/*"))
        return SimpleNamespace(free=capacity_bytes - used_bytes)

    def stored(name):
        return [(directory / name).exists() for directory in directories]

    monkeypatch.setattr(shutil, "disk_usage", disk_usage)
    archive = TaskArchive(tmp_path)
    directories = [
        await archive.save(new_task_id(), {"receipt": b"r"}, {"input": letter * 1000})
        for letter in (b"a", b"b", b"c")
    ]
    assert stored("input") == [False, True, True]

    capacity_bytes -= 1000  # another program has written to the disk
    await archive.reclaim_space()

    assert stored("input") == [False, False, True]
    assert stored("receipt") == [True, True, True]
