"""The archive's copies of inputs on a disk that is nearly full."""

import shutil
from types import SimpleNamespace

from kit.node.fault_peers import use_virtual_time
from kit.node.task_world import TASKS, open_world
from zerostate.ids import new_task_id
from zerostate.node.storage.archive import RESERVED_BYTES, TaskArchive


async def test_inputs_yield_disk_space_and_evidence_is_retained(tmp_path, monkeypatch):
    capacity_bytes = RESERVED_BYTES + 250_000

    def disk_usage(_path):
        used_bytes = sum(path.stat().st_size for path in tmp_path.glob("shared/*"))
        return SimpleNamespace(free=capacity_bytes - used_bytes)

    def stored(name):
        return [(directory / name).exists() for directory in directories]

    monkeypatch.setattr(shutil, "disk_usage", disk_usage)
    archive = TaskArchive(tmp_path)
    directories = [
        await archive.save(
            new_task_id(), {"receipt": b"r"}, {"input": letter * 100_000}
        )
        for letter in (b"a", b"b", b"c")
    ]
    assert stored("input") == [False, True, True]

    capacity_bytes -= 100_000  # another program has written to the disk
    await archive.reclaim_space()

    assert stored("input") == [False, False, True]
    assert stored("receipt") == [True, True, True]


async def test_new_task_reclaims_the_space_of_finished_inputs(
    tmp_path, monkeypatch, autojump_clock
):
    def disk_usage(_path):
        is_full = (first.kept_in / "input").exists()
        return SimpleNamespace(free=0 if is_full else RESERVED_BYTES)

    module = (TASKS / "word_count.wasm").read_bytes()
    use_virtual_time(monkeypatch)
    async with open_world(tmp_path) as world:
        first = await world.run(module, task_input=b"a")
        monkeypatch.setattr(shutil, "disk_usage", disk_usage)
        second = await world.run(module, task_input=b"b")

    assert second.error_code is None
