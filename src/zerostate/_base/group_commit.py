"""Group commit: concurrent writes share one transaction and one wait for the disk.

A disk can sync some hundred times per second, however little is written. So writes that
arrive while it is busy are collected, and committed together.
"""

import sqlite3
import threading
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, TypeVar, final

import trio

from zerostate._base.sqlite import mapped, transaction
from zerostate.errors import InternalError, StoreUnavailableError

MAX_GATHERED: Final = 4096
"""Writes that may wait for the disk: 4 MB of signed states. More are refused, because
more work does not help a disk that is so far behind."""

MAX_ROWS_TOGETHER: Final = 256
"""Approximate number of rows in one transaction. Larger ones would save nothing, and
make all concurrent operations wait for the disk at the same time, and then for the
network."""

T = TypeVar("T")
Change = Callable[[sqlite3.Connection], T]
"""Writes to the database, in another thread. May not begin or end a transaction. Is
called again if another change in its batch fails."""

Weigh = Callable[[Change[Any]], int]
"""Returns about how many rows a change writes."""

MakeAll = Callable[[sqlite3.Connection, Sequence[Change[Any]]], Sequence[Any]]
"""Makes changes in order and returns their results, or raises the error of one of
them."""


def _one_row(_change: Change[Any]) -> int:
    return 1


def make_each(
    connection: sqlite3.Connection, changes: Sequence[Change[Any]]
) -> Sequence[Any]:
    """Make `changes` one by one."""
    return [change(connection) for change in changes]


@dataclass(frozen=True, slots=True)
class _Failed:
    error: Exception


@dataclass(slots=True)
class _Batch:
    changes: list[Change[Any]] = field(default_factory=list)
    rows: int = 0
    outcomes: Sequence[Any] = ()
    """The result of each change, or its error."""

    waiting: list[trio.lowlevel.Task] = field(default_factory=list)
    """All callers but the first. A cancel scope and an event for each would be
    slower."""


def _not_before_it_is_done(_raise_cancel: object) -> trio.lowlevel.Abort:
    return trio.lowlevel.Abort.FAILED


@final
class Committer:
    """Commits changes, many at a time.

    The first caller of a batch commits it in a worker thread as soon as the batch
    before is done. The other callers wait. Batches, and the changes in them, are made
    in the order of the calls.
    """

    def __init__(
        self,
        connection: sqlite3.Connection,
        lock: threading.Lock,
        name: str,
        make_all: MakeAll = make_each,
        weigh: Weigh = _one_row,
    ) -> None:
        """Write to `connection` while holding `lock`.

        Args:
            connection: In autocommit mode.
            lock: Held while a batch is written.
            name: The name of the file in errors.
            make_all: Writes a batch; may be faster than one change at a time.
            weigh: Returns the size of a change.
        """
        self._connection = connection
        self._make_all = make_all
        self._weigh = weigh
        self._waiting = 0
        self._lock = lock
        self._name = name
        self._turn = trio.Lock()
        self._gathered = _Batch()

    async def write(self, change: Change[T]) -> T:
        """Call `change`; its changes are on disk when this returns.

        If it raises, so does this, and none of its changes are kept; the rest of its
        batch is. If the disk fails, the whole batch fails.

        Cancellation: a write that is waiting already is finished, and its effect stays.

        Raises:
            StoreUnavailableError: `MAX_GATHERED` writes are waiting, or the disk
                failed; nothing was written.
            StoreError: Nothing was written.
        """
        await trio.lowlevel.checkpoint_if_cancelled()
        if self._waiting >= MAX_GATHERED:
            raise StoreUnavailableError(
                f"{self._waiting} writes wait for the disk already"
            )
        batch, place = self._gathered, len(self._gathered.changes)
        self._waiting += 1
        batch.changes.append(change)
        batch.rows += self._weigh(change)
        if batch.rows >= MAX_ROWS_TOGETHER:
            self._gathered = _Batch()
        if place == 0:
            with trio.CancelScope(shield=True):
                await self._take_to_disk(batch)
        else:
            batch.waiting.append(trio.lowlevel.current_task())
            await trio.lowlevel.wait_task_rescheduled(_not_before_it_is_done)
        outcome = batch.outcomes[place]
        if not isinstance(outcome, _Failed):
            value: T = outcome
            return value
        if isinstance(outcome.error, sqlite3.Error):
            raise mapped(outcome.error, self._name) from outcome.error
        raise outcome.error

    async def _take_to_disk(self, batch: _Batch) -> None:
        async with self._turn:
            if self._gathered is batch:
                self._gathered = _Batch()
            self._waiting -= len(batch.changes)
            broken = InternalError(f"{self._name}: a batch of writes was not finished")
            batch.outcomes = [_Failed(broken)] * len(batch.changes)
            try:
                batch.outcomes = await trio.to_thread.run_sync(
                    self._commit, batch.changes
                )
            finally:
                for task in batch.waiting:
                    trio.lowlevel.reschedule(task)

    def _commit(self, changes: Sequence[Change[Any]]) -> Sequence[Any]:
        with self._lock:
            try:
                with transaction(self._connection):
                    return self._make_all(self._connection, changes)
            except Exception as exc:  # noqa: BLE001  # raised where it belongs, by `write`
                if len(changes) == 1:
                    return [_Failed(exc)]
            return self._commit_apart(changes)

    def _commit_apart(self, changes: Sequence[Change[Any]]) -> Sequence[Any]:
        """Commit the changes that do not fail, each in a savepoint."""
        try:
            with transaction(self._connection):
                return [self._make_one(change) for change in changes]
        except sqlite3.Error as exc:
            return [_Failed(exc)] * len(changes)

    def _make_one(self, change: Change[Any]) -> object:
        self._connection.execute("SAVEPOINT one")
        made: object
        try:
            made = change(self._connection)
        except Exception as exc:  # noqa: BLE001  # raised where it belongs, by `write`
            # This fails too if the disk error ended the whole transaction.
            self._connection.execute("ROLLBACK TO one")
            made = _Failed(exc)
        self._connection.execute("RELEASE one")
        return made
