"""SQLite store for channels, payments and chain checkpoints.

Each `save` is atomic and durable on return. The database is locked exclusively, because
two processes could sign different states with the same nonce.

The signed bytes are authoritative; other columns never replace them. A channel's terms
never change, so they are stored once, in its row. Version 1 files may repeat them in
each state.
"""

import sqlite3
import threading
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final, Self, TypeVar, final

import trio
from cachetools import FIFOCache

from zerostate._base.group_commit import Change, GroupCommitter
from zerostate._base.sqlite import open_database, translate_errors
from zerostate.errors import ChannelFrozenError, InternalError
from zerostate.ids import ChannelId, PeerId, TaskId
from zerostate.payment.chain import BlockHash, BlockRef
from zerostate.payment.chain.follower import STEP_BLOCKS
from zerostate.payment.store.index import (
    BloomFilter,
    InFlightIndex,
    is_implied_by_channel_row,
    traceparents,
)
from zerostate.payment.store.rows import (
    CHANNELS,
    PAYMENTS,
    ChannelRow,
    PaymentRow,
    Role,
    Save,
    apply_all,
    channel_row,
    count_live,
    payment_row,
    rows_of,
)
from zerostate.payment.store.schema import FROZEN, SCHEMA

MAX_RECENT: Final = 2048
"""Payment cache capacity, at about 1.5 KB each. Each streaming payment reads its predecessor."""

_CURSORS: Final = ("head", "older", "oldest")

T = TypeVar("T")


@final
class PaymentStore:
    """Persistent store of channels and payments. I/O runs in a worker thread.

    Concurrent writes are group-committed in call order (see `GroupCommitter`).

    Cancellation: a call that has started runs to completion and takes effect.
    """

    def __init__(self, connection: sqlite3.Connection) -> None:
        self._connection = connection
        self._lock = threading.Lock()
        self._committer = GroupCommitter(
            connection, self._lock, SCHEMA.name, apply_all, rows_of
        )
        self._tasks = BloomFilter()
        """Bloom filter of the tasks that have payments."""

        self._recent = FIFOCache[TaskId, PaymentRow](MAX_RECENT)
        """Cache of the most recently written payments."""

        self._in_flight = InFlightIndex()
        self._writing: dict[TaskId, Change[None]] = {}
        """The latest in-progress write for each task."""

    @classmethod
    async def open(cls, path: Path) -> Self:
        """Open the store at `path`; create it if it does not exist.

        Raises:
            ConfigError: The store was written by a newer version. Older stores are
                backed up and migrated; see `open_database`.
            StoreLockedError: Another process has it open.
            StoreCorruptError: The file is corrupt or is not a channel store.
            StoreUnavailableError: The disk failed.
        """
        store = cls(await trio.to_thread.run_sync(open_database, path, SCHEMA))
        try:
            await store.read(store._load_indexes)
        except BaseException:
            await store.close()
            raise
        return store

    async def close(self) -> None:
        with trio.CancelScope(shield=True):
            await self._run(lambda connection: connection.close())

    async def channel(self, channel_id: ChannelId) -> ChannelRow | None:
        query = f"{CHANNELS} WHERE channel_id = ?"
        rows = await self._rows(query, channel_id)
        return channel_row(rows[0]) if rows else None

    async def channels(
        self, *, peer_id: PeerId | None = None, role: Role | None = None
    ) -> tuple[ChannelRow, ...]:
        """Return the channels that match `peer_id` and `role`, oldest first."""
        query = (
            f"{CHANNELS} "
            "WHERE peer_id = ifnull(?, peer_id) AND role = ifnull(?, role) "
            "ORDER BY created_unix_ns, channel_id"
        )
        rows = await self._rows(query, peer_id, role)
        return tuple(channel_row(row) for row in rows)

    async def count_channels(self, peer_id: PeerId) -> tuple[int, int]:
        """Count the unsettled channels, in total and with `peer_id`."""
        return await self.read(lambda conn: count_live(conn, peer_id))

    async def payment(self, task_id: TaskId) -> PaymentRow | None:
        """Return the payment for `task_id`, if there is one.

        New tasks and the `MAX_RECENT` latest payments need no disk access.
        """
        if not self._tasks.maybe(task_id):
            return None
        if (proposed := self._in_flight.get(task_id)) is not None:
            return proposed
        if (recent := self._recent.get(task_id)) is not None:
            return recent
        rows = await self._rows(f"{PAYMENTS} WHERE task_id = ?", task_id)
        return payment_row(rows[0]) if rows else None

    async def save(
        self,
        channel: ChannelRow,
        *payments: PaymentRow,
        now_unix_ns: int,
        with_life: bool = True,
    ) -> None:
        """Durably write a channel and its payments in one transaction.

        Args:
            payments: The payments in the channel's latest update, if they changed.
            with_life: Also write the lifecycle, at the cost of one more statement.

        Raises:
            ChannelFrozenError: The channel's signed states can no longer change.
            StoreError: The write failed and had no effect.
        """
        rows: list[PaymentRow] = []
        known: set[TaskId] = set()
        for payment in payments:
            task_id = payment.task_id
            is_new = not self._tasks.maybe(task_id)
            before = self._in_flight.get(task_id) or self._recent.pop(task_id, None)
            if is_new or before is not None:
                known.add(task_id)
            self._tasks.add(task_id)
            if not (
                is_new and is_implied_by_channel_row(payment)
            ) and not self._in_flight.has(payment):
                rows.append(_with_context(payment, before))
        contexts = traceparents(payments) if channel.proposed else None
        change = Save(channel, rows, now_unix_ns, with_life, contexts)
        uncontended = await self._write_payments(rows, change)
        self._in_flight.note(channel, payments, rows)
        for row in rows:
            if row.task_id in uncontended and row.task_id in known:
                self._recent[row.task_id] = row

    async def save_compared(
        self, channel: ChannelRow, *payments: PaymentRow, now_unix_ns: int
    ) -> None:
        """Like `save`, but for a channel that has just been synced.

        This also works on a frozen channel, because the state was signed earlier.
        """

        def compared(connection: sqlite3.Connection) -> None:
            connection.execute(
                "UPDATE channels SET unsynced = 0 WHERE channel_id = ?",
                (channel.channel_id,),
            )
            _unfreeze(connection, channel)
            Save(channel, payments, now_unix_ns)(connection)

        for payment in payments:
            self._tasks.add(payment.task_id)
            self._recent.pop(payment.task_id, None)
        await self._write_payments(payments, compared)
        self._in_flight.note(channel, payments, payments)

    async def settle(
        self, channel: ChannelRow, nonce: int, *, now_unix_ns: int
    ) -> None:
        """Save a settled channel, and delete the payments that the settlement excluded.

        Args:
            channel: An update that is still in flight here counts as settled.
            nonce: The nonce of the settled state. Later or unagreed payments can be
                made on another channel, unless their task was partly paid on this one.
        """
        is_void = (
            "channel_id = ? AND paid = 0 AND (nonce > ? OR (status != 'agreed' AND ?))"
        )
        void = (channel.channel_id, nonce, channel.proposed is None)

        def settled(connection: sqlite3.Connection) -> list[TaskId]:
            query = f"DELETE FROM payments WHERE {is_void} RETURNING task_id"  # noqa: S608  # a constant
            deleted = [
                TaskId(deleted_id) for (deleted_id,) in connection.execute(query, void)
            ]
            _unfreeze(connection, channel)
            Save(channel, (), now_unix_ns)(connection)
            return deleted

        for task_id in await self.write(settled):
            self._recent.pop(task_id, None)
        self._in_flight.note(channel, (), ())

    async def forget_opening(self, channel_id: ChannelId) -> None:
        """Delete a channel whose opening state was never co-signed."""
        query = "DELETE FROM channels WHERE channel_id = ? AND agreed IS NULL"
        await self._rows(query, channel_id)

    async def read(self, query: Callable[[sqlite3.Connection], T]) -> T:
        """Run a read-only `query` on a consistent snapshot, and return its result.

        Raises:
            StoreError: The read failed.
        """
        return await self._run(query)

    async def write(self, change: Callable[[sqlite3.Connection], T]) -> T:
        """Run `change` in a transaction that is durable on return.

        `change` runs in a worker thread, and must not block or begin or end a
        transaction. It shares the transaction with other writes, and is called again if
        one of them fails. If it raises, its changes are rolled back. Only `save` may
        add payments.

        Raises:
            ChannelFrozenError: `change` modifies the signed states of a frozen channel.
            StoreError: The write failed and had no effect.
            InternalError: `change` violates another constraint; nothing was written.
        """
        try:
            return await self._committer.write(change)
        except InternalError as exc:
            if str(exc.__cause__).startswith(FROZEN):
                raise ChannelFrozenError(str(exc.__cause__)) from exc
            raise

    async def _write_payments(
        self, payments: Sequence[PaymentRow], change: Change[None]
    ) -> set[TaskId]:
        """Apply `change`, and return the tasks that have no later write in progress."""
        uncontended: set[TaskId] = set()
        for payment in payments:
            self._writing[payment.task_id] = change
        try:
            await self.write(change)
        finally:
            for payment in payments:
                if self._writing.get(payment.task_id) is change:
                    del self._writing[payment.task_id]
                    uncontended.add(payment.task_id)
        return uncontended

    def _load_indexes(self, connection: sqlite3.Connection) -> None:
        for (task_id,) in connection.execute("SELECT task_id FROM payments"):
            self._tasks.add(str(task_id))
        for in_flight in self._in_flight.load(connection):
            self._tasks.add(in_flight)

    async def _rows(self, query: str, *values: str | None) -> list[tuple[object, ...]]:
        return await self._run(lambda conn: conn.execute(query, values).fetchall())

    async def _run(self, work: Callable[[sqlite3.Connection], T]) -> T:
        def locked() -> T:
            with self._lock, translate_errors(SCHEMA.name):
                return work(self._connection)

        return await trio.to_thread.run_sync(locked)


@final
class SqliteCheckpointStore:
    def __init__(self, store: PaymentStore) -> None:
        self._store: Final = store

    async def newest(self) -> BlockRef | None:
        blocks = await self._store.read(_load_cursors)
        return blocks[0] if blocks else None

    async def advance(self, block: BlockRef) -> None:

        def add(connection: sqlite3.Connection) -> None:
            blocks = _load_cursors(connection)
            if not blocks:
                _save_cursors(connection, [block] * len(_CURSORS))
            elif block.number - blocks[1].number >= STEP_BLOCKS:
                _save_cursors(connection, [block, blocks[0], blocks[1]])
            else:
                _save_cursors(connection, [block, *blocks[1:]])

        await self._store.write(add)

    async def rewind(self, _blocks: int, /) -> None:
        """Discard one checkpoint; checkpoints are `STEP_BLOCKS` apart."""

        def forget(connection: sqlite3.Connection) -> None:
            newest, *earlier = _load_cursors(connection)
            remaining = [block for block in earlier if block != newest]
            connection.execute("DELETE FROM cursors")
            if remaining:
                _save_cursors(connection, [remaining[0], remaining[0], remaining[-1]])

        await self._store.write(forget)


def _unfreeze(connection: sqlite3.Connection, channel: ChannelRow) -> None:
    """Delete a frozen channel's lifecycle row, so that its states can be written."""
    connection.execute(
        "DELETE FROM lifecycle WHERE channel_id = ?", (channel.channel_id,)
    )


def _with_context(payment: PaymentRow, before: PaymentRow | None) -> PaymentRow:
    """Return `payment`, inheriting the trace context of `before` if it has none."""
    stored = before.trace_context if before else None
    if payment.trace_context is not None or stored is None:
        return payment
    return replace(payment, trace_context=stored)


def _load_cursors(connection: sqlite3.Connection) -> list[BlockRef]:
    rows = {
        name: BlockRef(number, BlockHash(block_hash))
        for name, number, block_hash in connection.execute("SELECT * FROM cursors")
    }
    return [rows[name] for name in _CURSORS if name in rows]


def _save_cursors(connection: sqlite3.Connection, blocks: list[BlockRef]) -> None:
    connection.executemany(
        "INSERT OR REPLACE INTO cursors VALUES (?, ?, ?)",
        [
            (name, block.number, block.hash)
            for name, block in zip(_CURSORS, blocks, strict=True)
        ],
    )
