"""The file of an executor's finished tasks."""

from collections import deque

import pytest
import trio
import trio.testing

from zerostate.node.storage.executed_tasks import keep_saved


async def run_node(path, *finished):
    tasks = deque(maxlen=2)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(keep_saved, path, tasks)
        await trio.testing.wait_all_tasks_blocked()
        tasks.extendleft(finished)
        nursery.cancel_scope.cancel()
    return list(tasks)


async def test_newest_tasks_survive_restarts(tmp_path):
    path = tmp_path / "executed.json"
    await run_node(path, {"n": 1}, {"n": 2})
    await run_node(path, {"n": 3})

    assert await run_node(path) == [{"n": 3}, {"n": 2}]


@pytest.mark.parametrize("text", ["{", '{"version": 2, "tasks": [1]}'])
async def test_unreadable_file_is_reported_and_ignored(tmp_path, caplog, text):
    path = tmp_path / "executed.json"
    path.write_text(text)

    assert await run_node(path) == []
    assert "ignoring" in caplog.text


async def test_failed_write_does_not_stop_the_node(tmp_path):
    assert await run_node(tmp_path / "missing" / "executed.json", {"n": 1})
