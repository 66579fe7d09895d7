"""Start-up time and cost of a node's task archive, by the number of retained tasks.

Run ``python benchmarks/network/archive.py 1000 100000``. Each task needs 20 KiB in the
temporary directory. Times are CPU times, with the directories in the page cache.
"""

import argparse
import os
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import trio

from zerostate.ids import new_task_id
from zerostate.node.control.record import Stage, TaskRecord, TaskRecords
from zerostate.node.storage.archive import (
    BLOCK_BYTES,
    DEBT_NAME,
    RECENT_TASKS,
    RECORD_NAME,
    TaskArchive,
)

EVIDENCE = {"receipt": bytes(600), "manifest": bytes(600), "output": bytes(20)}
TASK_BYTES = 5 * BLOCK_BYTES
NEW_TASKS = 1_000


def record(executor: str) -> bytes:
    """Return a task record of a typical size."""
    stages = [Stage("task.started", "x" * 150, None, time.time_ns())] * 10
    return TaskRecord(stages).as_bytes({"receipt": {"executor": executor}}, None)


def fill(directory: Path, tasks: int) -> None:
    """Write tasks without syncing them. The newest have a module and an input."""
    shared = directory / "shared"
    shared.mkdir()
    (shared / "module").write_bytes(b"module")
    for number in range(tasks):
        task_dir = directory / new_task_id()
        task_dir.mkdir()
        files = {**EVIDENCE, RECORD_NAME: record("honest" if number else "suspect")}
        for name, data in files.items():
            (task_dir / name).write_bytes(data)
        if number >= tasks - RECENT_TASKS:
            (shared / str(number)).write_bytes(b"input")
            (task_dir / "input").hardlink_to(shared / str(number))
            (task_dir / "module").hardlink_to(shared / "module")


@contextmanager
def timed(label: str, repetitions: int = 1) -> Iterator[None]:
    """Print the CPU time of the block, per repetition."""
    started_s = time.process_time()
    yield
    spent_ms = 1000 * (time.process_time() - started_s) / repetitions
    print(f"  {label:42}{spent_ms:9.1f} ms", flush=True)


async def measure(directory: Path, tasks: int) -> None:
    """Print the figures for a directory that `fill` has written."""
    with timed("first start, without an index"):
        TaskArchive(directory)
    with timed("start"):
        archive = TaskArchive(directory, max_bytes=tasks * TASK_BYTES)
        await archive.tasks_with_file(DEBT_NAME)
    with timed("archive a paid task at the size limit", NEW_TASKS):
        for _ in range(NEW_TASKS):
            task_id, spare = new_task_id(), {"module": b"new", "input": os.urandom(9)}
            await archive.save(task_id, {**EVIDENCE, DEBT_NAME: b"1"}, spare)
            await archive.remove(task_id, DEBT_NAME)
            await archive.add(task_id, RECORD_NAME, record("honest"))
    records = TaskRecords(archive, 0)
    with timed("task list"):
        await records.newest(20)
    with timed("task list --suspect"):
        await records.newest(20, {"suspect"})


def main() -> None:
    """Measure each given size."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("tasks", type=int, nargs="+", help="number of retained tasks")
    for tasks in parser.parse_args().tasks:
        with tempfile.TemporaryDirectory(prefix="zs-archive-") as directory:
            print(f"{tasks:,} tasks")
            fill(Path(directory), tasks)
            trio.run(measure, Path(directory), tasks)


if __name__ == "__main__":
    main()
