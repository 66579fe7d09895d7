"""Group commit: concurrent SQLite writes share one transaction and one fsync.

A disk can sync only a few hundred times per second, however little is written. Writes
that arrive during a commit are therefore batched into the next one.
"""

import sqlite3
import threading
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, TypeVar, final

import trio

from zerostate._base.sqlite import transaction, translate_error
from zerostate.errors import InternalError, StoreUnavailableError

MAX_QUEUED_WRITES: Final = 4096
"""Maximum number of queued writes: 4 MB of signed states. Further writes are rejected,
because queueing does not help a disk that is this far behind."""

MAX_BATCH_ROWS: Final = 256
"""Approximate row limit per transaction. Larger batches save nothing, and make concurrent
operations wait in lockstep, first for the disk and then for the network."""

T = TypeVar("T")
Change = Callable[[sqlite3.Connection], T]
"""A database write, run in a worker thread. It must not begin or end a transaction, and is
retried if another change in its batch fails."""

Weigh = Callable[[Change[Any]], int]
"""Estimates the number of rows that a change writes."""

ApplyBatch = Callable[[sqlite3.Connection, Sequence[Change[Any]]], Sequence[Any]]
"""Applies changes in order and returns their results, or raises the first error."""


def _one_row(_change: Change[Any]) -> int:
    return 1


def apply_each(
    connection: sqlite3.Connection, changes: Sequence[Change[Any]]
) -> Sequence[Any]:
    return [change(connection) for change in changes]


@dataclass(frozen=True, slots=True)
class _Failure:
    error: Exception


@dataclass(slots=True)
class _Batch:
    changes: list[Change[Any]] = field(default_factory=list)
    rows: int = 0
    outcomes: Sequence[Any] = ()
    """The result of each change, or its error."""

    followers: list[trio.lowlevel.Task] = field(default_factory=list)
    """All callers except the leader. Parking tasks directly is faster than an event and a
    cancel scope for each."""


def _deny_cancellation(_raise_cancel: object) -> trio.lowlevel.Abort:
    return trio.lowlevel.Abort.FAILED


@final
class GroupCommitter:
    """A group commit queue for one SQLite connection.

    The first caller in a batch is its leader, and commits it in a worker thread once
    the previous batch is done. Changes are applied in call order.
    """

    def __init__(
        self,
        connection: sqlite3.Connection,
        lock: threading.Lock,
        name: str,
        make_all: ApplyBatch = apply_each,
        weigh: Weigh = _one_row,
    ) -> None:
        """Create an empty queue for a `connection` in autocommit mode.

        `lock` is held while a batch is written. `name` identifies the database in error
        messages.
        """
        self._connection = connection
        self._make_all = make_all
        self._weigh = weigh
        self._queued = 0
        self._lock = lock
        self._name = name
        self._commit_lock = trio.Lock()
        self._open_batch = _Batch()

    async def write(self, change: Change[T]) -> T:
        """Apply `change`, and return its result once it is durable.

        If `change` raises, it is rolled back and the exception propagates; the rest of
        the batch is committed. A disk error fails the whole batch. Once queued, a write
        cannot be cancelled.

        Raises:
            StoreUnavailableError: The queue is full, or the disk failed; nothing was
                written.
            StoreError: Another database error occurred; nothing was written.
        """
        await trio.lowlevel.checkpoint_if_cancelled()
        if self._queued >= MAX_QUEUED_WRITES:
            raise StoreUnavailableError(
                f"write queue is full: {self._queued} writes are waiting for the disk"
            )
        batch, index = self._open_batch, len(self._open_batch.changes)
        self._queued += 1
        batch.changes.append(change)
        batch.rows += self._weigh(change)
        if batch.rows >= MAX_BATCH_ROWS:
            self._open_batch = _Batch()
        if index == 0:
            with trio.CancelScope(shield=True):
                await self._flush(batch)
        else:
            batch.followers.append(trio.lowlevel.current_task())
            await trio.lowlevel.wait_task_rescheduled(_deny_cancellation)
        outcome = batch.outcomes[index]
        if not isinstance(outcome, _Failure):
            value: T = outcome
            return value
        if isinstance(outcome.error, sqlite3.Error):
            raise translate_error(outcome.error, self._name) from outcome.error
        raise outcome.error

    async def _flush(self, batch: _Batch) -> None:
        async with self._commit_lock:
            if self._open_batch is batch:
                self._open_batch = _Batch()
            self._queued -= len(batch.changes)
            incomplete = InternalError(f"{self._name}: group commit did not complete")
            batch.outcomes = [_Failure(incomplete)] * len(batch.changes)
            try:
                batch.outcomes = await trio.to_thread.run_sync(
                    self._commit, batch.changes
                )
            finally:
                for task in batch.followers:
                    trio.lowlevel.reschedule(task)

    def _commit(self, changes: Sequence[Change[Any]]) -> Sequence[Any]:
        with self._lock:
            try:
                with transaction(self._connection):
                    return self._make_all(self._connection, changes)
            except Exception as exc:  # noqa: BLE001  # re-raised by `write`
                if len(changes) == 1:
                    return [_Failure(exc)]
            return self._commit_individually(changes)

    def _commit_individually(self, changes: Sequence[Change[Any]]) -> Sequence[Any]:
        """Apply each change in a savepoint, and commit the ones that succeed."""
        try:
            with transaction(self._connection):
                return [self._apply_in_savepoint(change) for change in changes]
        except sqlite3.Error as exc:
            return [_Failure(exc)] * len(changes)

    def _apply_in_savepoint(self, change: Change[Any]) -> object:
        self._connection.execute("SAVEPOINT one")
        result: object
        try:
            result = change(self._connection)
        except Exception as exc:  # noqa: BLE001  # re-raised by `write`
            # This fails too if the disk error ended the whole transaction.
            self._connection.execute("ROLLBACK TO one")
            result = _Failure(exc)
        self._connection.execute("RELEASE one")
        return result
