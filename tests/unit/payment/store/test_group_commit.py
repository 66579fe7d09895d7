"""Group commit: concurrent writes share a transaction but fail independently."""

import sqlite3
import threading
from contextlib import closing, suppress

import pytest
import trio
import trio.testing

from zerostate._base.group_commit import MAX_QUEUED_WRITES, GroupCommitter
from zerostate._base.sqlite import Schema, open_database
from zerostate.errors import InternalError, StoreUnavailableError, ZeroStateError
from zerostate.payment.store.index import BloomFilter

NUMBERS = Schema(
    "numbers", (("CREATE TABLE numbers (n INTEGER PRIMARY KEY CHECK (n >= 0))",),)
)


class Disk:
    """A store that counts commits and can be blocked through its lock."""

    def __init__(self, connection):
        self.connection = connection
        self.lock = threading.Lock()
        self.committer = GroupCommitter(connection, self.lock, "numbers")
        self.commits = 0
        connection.set_trace_callback(self._count_commit)

    def _count_commit(self, statement):
        self.commits += statement == "COMMIT"

    def numbers(self):
        return [n for (n,) in self.connection.execute("SELECT n FROM numbers")]

    async def put(self, number, results=None):
        def insert(connection):
            connection.execute("INSERT INTO numbers VALUES (?)", (number,))
            return number * 10

        try:
            result = await self.committer.write(insert)
        except ZeroStateError as exc:
            result = exc
        if results is not None:
            results[number] = result
        return result

    async def put_together(self, numbers):
        """Write all numbers in one batch by queueing them while the lock is held."""
        results = {}
        async with trio.open_nursery() as nursery:
            with self.lock:
                nursery.start_soon(self.put, 999)
                await trio.testing.wait_all_tasks_blocked()
                for number in numbers:
                    nursery.start_soon(self.put, number, results)
                    await trio.testing.wait_all_tasks_blocked()
                self.commits = 0
        return results


@pytest.fixture
def disk(tmp_path):
    with closing(open_database(tmp_path / "numbers.db", NUMBERS)) as connection:
        yield Disk(connection)


async def test_single_write_commits_immediately(disk):
    assert await disk.put(7) == 70
    assert (disk.numbers(), disk.commits) == ([7], 1)
    assert not disk.connection.in_transaction


async def test_queued_writes_share_one_commit(disk):
    results = await disk.put_together(range(20))
    assert results == {n: n * 10 for n in range(20)}
    assert disk.commits == 2, "one for the blocking write, one for the batch"
    assert disk.numbers() == [*range(20), 999]


async def test_failed_write_does_not_affect_its_batch(disk):
    results = await disk.put_together([1, -5, 2, 999, 3])
    assert [results[n] for n in (1, 2, 3)] == [10, 20, 30]
    for number in (-5, 999):
        assert isinstance(results[number], InternalError)
        assert isinstance(results[number].__cause__, sqlite3.IntegrityError)
    assert disk.numbers() == [1, 2, 3, 999]


async def test_exception_from_change_propagates_unchanged(disk):
    def broken(connection):
        connection.execute("INSERT INTO numbers VALUES (1)")
        raise ValueError("ours")

    with pytest.raises(ValueError, match="ours"):
        await disk.committer.write(broken)
    assert disk.numbers() == []
    assert await disk.put(1) == 10


async def test_full_disk_fails_batch_consistently(disk):
    ((pages,),) = disk.connection.execute("PRAGMA page_count")
    disk.connection.execute("CREATE TABLE blobs (b BLOB)")
    disk.connection.execute(f"PRAGMA max_page_count = {pages + 3}")

    def too_much(connection):
        connection.execute("INSERT INTO blobs VALUES (zeroblob(100000))")

    failed = []

    async def write_too_much():
        with suppress(StoreUnavailableError):
            await disk.committer.write(too_much)
            return
        failed.append("full")

    results = {}
    async with trio.open_nursery() as nursery:
        with disk.lock:
            nursery.start_soon(disk.put, 999)
            await trio.testing.wait_all_tasks_blocked()
            nursery.start_soon(disk.put, 1, results)
            await trio.testing.wait_all_tasks_blocked()
            nursery.start_soon(write_too_much)
            await trio.testing.wait_all_tasks_blocked()
    assert failed == ["full"]
    assert isinstance(results[1], StoreUnavailableError) == (1 not in disk.numbers())
    assert not disk.connection.in_transaction
    assert await disk.put(2) == 20


async def test_queued_write_completes_despite_cancellation(disk):
    finished = []

    async def put(number):
        finished.append(await disk.put(number))

    async with trio.open_nursery() as nursery:
        with disk.lock:
            for number in (1, 2, 3):
                nursery.start_soon(put, number)
                await trio.testing.wait_all_tasks_blocked()
            nursery.cancel_scope.cancel()
    assert disk.numbers() == [1, 2, 3]
    assert sorted(finished) == [10, 20, 30]


async def test_write_from_cancelled_task_does_not_start(disk):
    with trio.CancelScope() as scope:
        scope.cancel()
        await disk.committer.write(lambda conn: conn.execute("DELETE FROM numbers"))
    assert scope.cancelled_caught
    assert disk.commits == 0


async def test_write_queue_is_limited(disk):
    def nothing(_connection):
        return None

    rejected = []

    async def write():
        try:
            await disk.committer.write(nothing)
        except StoreUnavailableError as exc:
            rejected.append(str(exc))

    async with trio.open_nursery() as nursery:
        with disk.lock:
            nursery.start_soon(disk.put, 1)
            await trio.testing.wait_all_tasks_blocked()
            for _ in range(MAX_QUEUED_WRITES + 2):
                nursery.start_soon(write)
            await trio.testing.wait_all_tasks_blocked()
    assert (
        rejected
        == [f"write queue is full: {MAX_QUEUED_WRITES} writes are waiting for the disk"]
        * 2
    )


async def test_closed_store_rejects_writes(disk):
    disk.connection.close()
    assert isinstance(await disk.put(1), StoreUnavailableError)


def test_bloom_filter_has_no_false_negatives_and_few_false_positives():
    seen = BloomFilter()
    for number in range(1000):
        seen.add(f"task-{number}")
    assert all(seen.maybe(f"task-{number}") for number in range(1000))
    false_positives = sum(seen.maybe(f"other-{number}") for number in range(10_000))
    assert false_positives < 10
