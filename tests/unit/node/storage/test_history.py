"""Executor history: reliability estimates and persistence."""

import json
import stat
import threading
from contextlib import ExitStack
from fractions import Fraction

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from zerostate.errors import StoreCorruptError, StoreUnavailableError
from zerostate.evidence.identity import Identity
from zerostate.node.storage.disk import replace_file
from zerostate.node.storage.history import (
    MAX_COUNTED_TASKS,
    MAX_EXECUTORS,
    MAX_FILE_BYTES,
    WRITE_DELAY_S,
    ExecutorHistory,
    Record,
    open_history,
)

ANN, BEN = (Identity(bytes([number]) * 32).peer_id for number in (1, 2))


def test_unknown_executor_has_reliability_one_half():
    assert Record().reliability == Fraction(1, 2)


def test_reliability_follows_rule_of_succession():
    record = Record(completed=3, failed=1, lost=1, late=1, declined=2)

    assert record.reliability == Fraction(4, 10)
    assert Record(lost=2).reliability == Fraction(1, 4)


def test_recent_outcomes_outweigh_old_ones():
    record = Record()
    for _ in range(10 * MAX_COUNTED_TASKS):
        record = record.plus("completed")
    assert MAX_COUNTED_TASKS // 2 < record.tasks <= MAX_COUNTED_TASKS
    for _ in range(MAX_COUNTED_TASKS):
        record = record.plus("failed")

    assert record.tasks <= MAX_COUNTED_TASKS
    assert record.reliability < Fraction(1, 2)


def test_executor_remains_suspect_however_long_its_history_is():
    for earlier in range(MAX_COUNTED_TASKS + 1):
        record = Record(completed=earlier).plus("contradicted")
        for _ in range(MAX_COUNTED_TASKS // 2 - 1):
            record = record.plus("completed")

        assert record.contradicted, earlier


def test_least_recently_used_executor_is_evicted():
    history = ExecutorHistory()
    for number in range(MAX_EXECUTORS):
        history.record(f"peer-{number}", "completed")
    history.record("peer-0", "lost")
    history.record("new", "late")

    assert len(history) == MAX_EXECUTORS
    assert history.of("peer-0") == Record(completed=1, lost=1)
    assert history.of("peer-1") == Record()
    assert history.of("new") == Record(late=1)


def test_serialisation_round_trip_preserves_order():
    history = ExecutorHistory()
    for executor, ending in (
        (ANN, "completed"),
        (BEN, "declined"),
        (ANN, "late"),
    ):
        history.record(executor, ending)
    again = ExecutorHistory.from_bytes(history.as_bytes())

    assert again.of(ANN) == Record(completed=1, late=1)
    assert again.as_bytes() == history.as_bytes()
    assert list(json.loads(again.as_bytes())["executors"]) == [BEN, ANN]


GOOD = {"completed": 1, "failed": 0, "lost": 0, "late": 0}


def test_missing_declined_count_defaults_to_zero():
    document = {"version": 1, "executors": {ANN: GOOD}}
    history = ExecutorHistory.from_bytes(json.dumps(document).encode())

    assert history.of(ANN) == Record(completed=1, declined=0)


@pytest.mark.parametrize(
    "document",
    [
        b"",
        b"[]",
        b"\xff",
        b"[" * 100_000,
        json.dumps({"version": 2, "executors": {}}).encode(),
        json.dumps({"version": 1}).encode(),
        json.dumps({"version": 1, "executors": {"nobody": GOOD}}).encode(),
        json.dumps({"version": 1, "executors": {ANN: {**GOOD, "late": -1}}}).encode(),
        json.dumps({"version": 1, "executors": {ANN: {**GOOD, "late": 1.5}}}).encode(),
        json.dumps({"version": 1, "executors": {ANN: {**GOOD, "late": True}}}).encode(),
        json.dumps({"version": 1, "executors": {ANN: {"completed": 1}}}).encode(),
        json.dumps({"version": 1, "executors": {ANN: 1}}).encode(),
    ],
)
def test_from_bytes_rejects_invalid_history(document):
    with pytest.raises(StoreCorruptError):
        ExecutorHistory.from_bytes(document)


async def test_history_survives_restart(tmp_path):
    path = tmp_path / "executors.json"
    async with open_history(path) as history:
        history.record(ANN, "completed")
    async with open_history(path) as history:
        assert history.of(ANN) == Record(completed=1)

    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert [entry.name for entry in tmp_path.iterdir()] == ["executors.json"]


async def test_history_is_written_in_background(tmp_path):
    path = tmp_path / "executors.json"
    async with open_history(path) as history:
        history.record(ANN, "lost")
        with trio.fail_after(WRITE_DELAY_S + 10):
            while not path.exists():  # noqa: ASYNC110  # a file has no event
                await trio.sleep(0.01)
        assert ExecutorHistory.from_bytes(path.read_bytes()).of(ANN) == Record(lost=1)


async def test_final_write_waits_for_write_in_progress(tmp_path, nursery):
    path = tmp_path / "executors.json"
    started, may_end, busy = threading.Event(), threading.Event(), threading.Lock()
    concurrent_writes = []

    def write(to, data):
        if not busy.acquire(blocking=False):
            concurrent_writes.append(data)
            return
        with ExitStack() as stack:
            stack.callback(busy.release)
            started.set()
            may_end.wait(10)
            replace_file(to, data)

    async def end_write():
        await wait_all_tasks_blocked(0.05)
        may_end.set()

    async with open_history(path, write=write) as history:
        history.record(ANN, "lost")
        await trio.to_thread.run_sync(started.wait, 10)
        history.record(BEN, "late")
        nursery.start_soon(end_write)

    assert concurrent_writes == []
    stored = ExecutorHistory.from_bytes(path.read_bytes())
    assert (stored.of(ANN), stored.of(BEN)) == (Record(lost=1), Record(late=1))


async def test_unchanged_history_is_not_written(tmp_path):
    path = tmp_path / "executors.json"
    async with open_history(path):
        pass

    assert not path.exists()


@pytest.mark.parametrize("content", [b"{", b" " * (MAX_FILE_BYTES + 1)])
async def test_unreadable_file_logs_warning_and_resets_history(
    tmp_path, caplog, content
):
    path = tmp_path / "executors.json"
    path.write_bytes(content)
    async with open_history(path) as history:
        history.record(ANN, "completed")

    assert "starting with an empty executor history" in caplog.text
    assert ExecutorHistory.from_bytes(path.read_bytes()).of(ANN).completed == 1


async def test_write_failure_is_only_logged(tmp_path, caplog):
    async with open_history(tmp_path / "missing" / "executors.json") as history:
        history.record(ANN, "completed")

    assert "failed to save the executor history" in caplog.text


def test_failed_replace_file_leaves_contents_unchanged(tmp_path):
    path = tmp_path / "file"
    replace_file(path, b"first")
    (tmp_path / "file.new").mkdir()

    with pytest.raises(StoreUnavailableError, match="file: Is a directory"):
        replace_file(path, b"second")
    assert path.read_bytes() == b"first"
