"""Enforcement of an operator's task limits on a complete node."""

import re
from pathlib import Path

import pytest

from kit.node.hostile_modules import slow_to_compile
from kit.node.task_world import TASKS, open_world

WORD_COUNT = (TASKS / "word_count.wasm").read_bytes()


async def test_task_exceeding_executor_limits_is_rejected(
    tmp_path,
):
    settings = {"max_task_wall_s": 5.0, "max_task_memory_bytes": 1 << 20}
    async with open_world(tmp_path, executor=settings) as world:
        for limits in (
            {"wall_s": 6.0, "memory_bytes": 1 << 20},
            {"wall_s": 5.0, "memory_bytes": 2 << 20},
        ):
            report = await world.run(WORD_COUNT, manifest={"limits": limits})
            assert report.error_code == "manifest", limits
        assert "execution.wasm.compile" not in {span.name for span in world.all_spans()}

        allowed = {"wall_s": 3.0, "memory_bytes": 1 << 20}
        report = await world.run(WORD_COUNT, manifest={"limits": allowed})
        assert report.outcome == "ok"


async def test_compile_timeout_is_enforced(tmp_path):
    async with open_world(tmp_path, executor={"compile_timeout_s": 0.2}) as world:
        report = await world.run(slow_to_compile())

        assert report.error_code == "deadline"
        failed = world.failed(report.trace_id)
        assert failed["execution.wasm.compile"] == "deadline"


@pytest.mark.parametrize("workers", [1, 3])
async def test_workers_setting_controls_process_count(tmp_path, workers):
    before = worker_processes()
    async with open_world(tmp_path, executor={"workers": workers}):
        assert worker_processes() - before == workers


def worker_processes():
    """Return the number of worker processes that this process owns."""
    files = Path("/proc/self/fdinfo").iterdir()
    fdinfo = "".join(path.read_text() for path in files if path.exists())
    # The pidfd of an exited process reports -1.
    pids = re.findall(r"^Pid:\t(\d+)", fdinfo, re.MULTILINE)
    names = [Path(f"/proc/{pid}/comm").read_text() for pid in pids]
    return names.count("worker run\n")
