"""Persistent ledger of the payments that an executor expects for completed tasks.

An executor must be able to accept payment for every receipt that it issues, so each
entry is persisted before the receipt is sent. The channels are authoritative for
whether a task is paid; the ledger caches that status to avoid repeated lookups.
"""

import heapq
import logging
import sqlite3
from collections import OrderedDict
from collections.abc import (
    AsyncIterator,
    Awaitable,
    Callable,
    Iterable,
    Iterator,
    Mapping,
)
from collections.abc import Set as AbstractSet
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final, final

import trio

from zerostate._base.sqlite import (
    Schema,
    open_database,
    transaction,
    translate_errors,
)
from zerostate.clock import Clock
from zerostate.errors import StoreError, StoreUnavailableError
from zerostate.ids import PeerId, TaskId
from zerostate.payment import ExpectedPayment
from zerostate.units import NS_PER_S, Minor

MAX_EARNINGS: Final = 10_000
"""Maximum number of entries, including paid ones; the oldest is evicted first.

A full ledger takes about 5 MB of memory and 3 MB of disk.
"""

SCHEMA: Final = Schema(
    "store of earnings",
    (
        (
            """CREATE TABLE earnings (
                number INTEGER PRIMARY KEY,
                task_id TEXT NOT NULL UNIQUE,
                receipt_sha256 TEXT NOT NULL,
                price INTEGER NOT NULL CHECK (price > 0)
            ) STRICT""",
        ),
        (
            # Existing rows have no requester, so they count against no credit limit.
            "ALTER TABLE earnings ADD COLUMN requester TEXT",
            "ALTER TABLE earnings ADD COLUMN ended_unix_ns INTEGER NOT NULL DEFAULT 0",
            """ALTER TABLE earnings ADD COLUMN paid INTEGER NOT NULL DEFAULT 0
                CHECK (paid IN (0, 1))""",
        ),
        (
            """ALTER TABLE earnings ADD COLUMN unwanted INTEGER NOT NULL DEFAULT 0
                CHECK (unwanted IN (0, 1))""",
        ),
    ),
)

MAX_AGE_S: Final = 7 * 86_400.0
"""Age at which a requester abandons a debt.

An executor that has been unreachable for a week is unlikely to return for one payment.
"""

UNPAID_FOR_S: Final = MAX_AGE_S
"""How long an unpaid task counts against its requester's credit limit.

This matches the period in which a requester retries payment. A requester that never
received the result cannot pay at all.
"""

MAX_TOP_DEBTORS: Final = 8

POLL_INTERVAL_S: Final = 10.0

CHECK_DELAY_S: Final = 0.1
"""Delay between requesters within a round.

Peer ids are free to create, so disk load must not grow with the number of debtors.
"""

IsPaid = Callable[[TaskId, str], Awaitable[bool]]
"""Returns whether the receipt with the given task id and hex digest has been paid."""

_logger: Final = logging.getLogger("zerostate.node")


@final
@dataclass(frozen=True, slots=True)
class LedgerEntry:
    payment: ExpectedPayment
    requester: PeerId | None
    """The debtor; None in entries written before schema version 2."""

    ended_unix_ns: int


@final
@dataclass(frozen=True, slots=True)
class UnpaidSummary:
    tasks: int
    requesters: int
    worst: tuple[tuple[PeerId, int], ...]
    """Up to `MAX_TOP_DEBTORS` requesters with their unpaid task counts, highest first."""
    unwanted: int = 0
    """Number of written-off tasks, not included in `tasks`; see `Earnings.write_off`."""


@final
class Earnings:
    """Expected payments for up to `MAX_EARNINGS` tasks. Use `open_earnings`."""

    def __init__(
        self,
        connection: sqlite3.Connection,
        *,
        is_paid: IsPaid,
        clock: Clock,
        max_earnings: int = MAX_EARNINGS,
    ) -> None:
        """Load the ledger from `connection`, which must use `SCHEMA`."""
        self._connection = connection
        self._is_paid = is_paid
        self._clock = clock
        self._max = max_earnings
        self._io_limiter = trio.CapacityLimiter(1)
        self._earned: OrderedDict[TaskId, LedgerEntry] = OrderedDict()
        self._unpaid: dict[PeerId, dict[TaskId, LedgerEntry]] = {}
        self._unwanted: dict[TaskId, LedgerEntry] = {}
        for task_id, earned, is_known_paid, is_unwanted in _read_rows(connection):
            self._earned[task_id] = earned
            if is_unwanted:
                self._unwanted[task_id] = earned
            elif not is_known_paid:
                self._count(task_id, earned)
        self._not_written: dict[TaskId, LedgerEntry] = {}
        """Entries that have not been persisted yet."""
        self._failed_writes = 0
        self._failed_checks = 0

    def __len__(self) -> int:
        return len(self._earned)

    def stats(self) -> Mapping[str, int]:
        """Return counters of failed writes and payment checks, both of which `run` retries."""
        return {
            "earnings.not_kept": self._failed_writes,
            "earnings.not_looked": self._failed_checks,
        }

    def of(self, task_id: TaskId) -> ExpectedPayment | None:
        """Return the expected payment for a task; None if it is unknown, free or evicted."""
        earned = self._earned.get(task_id)
        return None if earned is None else earned.payment

    def unpaid(self, requester: PeerId) -> AbstractSet[TaskId]:
        """Return a requester's unpaid tasks from the last `UNPAID_FOR_S`.

        Some may have been paid since the last call to `refresh_payments`.
        """
        tasks = self._unpaid.get(requester, {})
        for task_id in self._expired(tasks):
            self._uncount(task_id, tasks[task_id])
        return tasks.keys()

    def all_unpaid(self) -> UnpaidSummary:
        """Summarise the unpaid tasks of all requesters; see `unpaid` and `run`."""
        counts = [
            (len(self.unpaid(requester)), requester)
            for requester in tuple(self._unpaid)
        ]
        owing = [(tasks, requester) for tasks, requester in counts if tasks]
        worst = heapq.nsmallest(
            MAX_TOP_DEBTORS, owing, key=lambda item: (-item[0], item[1])
        )
        for task_id in self._expired(self._unwanted):
            del self._unwanted[task_id]
        return UnpaidSummary(
            tasks=sum(tasks for tasks, _ in owing),
            requesters=len(owing),
            worst=tuple((requester, tasks) for tasks, requester in worst),
            unwanted=len(self._unwanted),
        )

    async def run(self) -> None:
        """Periodically retry failed writes and check for payments, until cancelled.

        Otherwise, payments are only checked for requesters at their limit; see
        `CreditLimiter.refresh`.
        """
        while True:
            for task_id, earned in tuple(self._not_written.items()):
                await self._persist(task_id, earned)
            for requester in tuple(self._unpaid):
                try:
                    await self.refresh_payments(requester)
                except StoreError as exc:
                    self._failed_checks += 1
                    _logger.warning(
                        "failed to check payments from %s: %s", requester, exc
                    )
                await trio.sleep(CHECK_DELAY_S)
            await trio.sleep(POLL_INTERVAL_S)

    async def refresh_payments(self, requester: PeerId) -> None:
        """Check which of a requester's tasks are paid, and update the ledger.

        If the update cannot be persisted, the check is repeated after a restart.

        Raises:
            StoreError: The channels cannot be read.
        """
        paid = [
            (task_id, earned)
            for task_id, earned in tuple(self._unpaid.get(requester, {}).items())
            if await self._is_paid(task_id, earned.payment.receipt_sha256)
        ]
        for task_id, earned in paid:
            self._uncount(task_id, earned)
        if not paid:
            return
        try:
            await trio.to_thread.run_sync(
                self._write_paid,
                [task_id for task_id, _ in paid],
                limiter=self._io_limiter,
            )
        except StoreUnavailableError as exc:
            _logger.warning("failed to mark %d tasks as paid: %s", len(paid), exc)

    async def write_off(self, task_id: TaskId) -> None:
        """Write off a task whose requester declined the result.

        The requester had cancelled or reassigned the task, and received no output. A
        payment is still accepted if it arrives.

        Raises:
            StoreUnavailableError: The write-off was not persisted.
        """
        earned = self._earned.get(task_id)
        if earned is None or await self._is_paid(
            task_id, earned.payment.receipt_sha256
        ):
            return
        _logger.info("writing off %s: the requester declined the result", task_id)
        self._uncount(task_id, earned)
        self._unwanted[task_id] = earned
        await trio.to_thread.run_sync(
            self._write_off, task_id, earned, limiter=self._io_limiter
        )
        self._not_written.pop(task_id, None)

    def is_persisted(self, task_id: TaskId) -> bool:
        """Return whether the task's entry, if any, has been persisted."""
        return task_id not in self._not_written

    async def record(self, task_id: TaskId, earned: LedgerEntry) -> None:
        """Add and persist an entry, so that payment for the task is accepted.

        Free and duplicate tasks are ignored. A failed write is logged, counted and
        retried by `run`; see `is_persisted`.
        """
        if earned.payment.price <= 0 or task_id in self._earned:
            return
        self._earned[task_id] = earned
        self._count(task_id, earned)
        evicted = []
        while len(self._earned) > self._max:
            oldest = self._earned.popitem(last=False)
            self._uncount(*oldest)
            self._unwanted.pop(oldest[0], None)
            evicted.append(oldest[0])
            _logger.info(
                "ledger is full; no longer accepting payment for %s", evicted[-1]
            )
            self._not_written.pop(evicted[-1], None)
        self._not_written[task_id] = earned
        await self._persist(task_id, earned, evicted)

    async def _persist(
        self, task_id: TaskId, earned: LedgerEntry, evicted: Iterable[TaskId] = ()
    ) -> None:
        try:
            await trio.to_thread.run_sync(
                self._write, task_id, earned, evicted, limiter=self._io_limiter
            )
        except StoreUnavailableError as exc:
            self._failed_writes += 1
            _logger.warning(
                "failed to persist the earnings of %s, will retry: %s", task_id, exc
            )
        else:
            self._not_written.pop(task_id, None)

    async def aclose(self) -> None:
        """Close the database after pending writes have finished."""
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(
                self._connection.close, limiter=self._io_limiter
            )

    def _expired(self, tasks: Mapping[TaskId, LedgerEntry]) -> list[TaskId]:
        since_ns = self._clock.wall_ns() - round(UNPAID_FOR_S * NS_PER_S)
        return [task_id for task_id in tasks if tasks[task_id].ended_unix_ns < since_ns]

    def _count(self, task_id: TaskId, earned: LedgerEntry) -> None:
        if earned.requester is not None:
            self._unpaid.setdefault(earned.requester, {})[task_id] = earned

    def _uncount(self, task_id: TaskId, earned: LedgerEntry) -> None:
        if earned.requester is None or earned.requester not in self._unpaid:
            return
        tasks = self._unpaid[earned.requester]
        tasks.pop(task_id, None)
        if not tasks:
            del self._unpaid[earned.requester]

    def _write_paid(self, task_ids: Iterable[TaskId]) -> None:
        with translate_errors(SCHEMA.name), transaction(self._connection):
            self._connection.executemany(
                "UPDATE earnings SET paid = 1 WHERE task_id = ?",
                [(task_id,) for task_id in task_ids],
            )

    def _write_off(self, task_id: TaskId, earned: LedgerEntry) -> None:
        self._write(task_id, earned, ())
        with translate_errors(SCHEMA.name), transaction(self._connection):
            self._connection.execute(
                "UPDATE earnings SET unwanted = 1 WHERE task_id = ?", (task_id,)
            )

    def _write(
        self, task_id: TaskId, earned: LedgerEntry, evicted: Iterable[TaskId]
    ) -> None:
        with translate_errors(SCHEMA.name), transaction(self._connection):
            self._connection.execute(
                # `run` and `record` may insert the same entry concurrently.
                "INSERT INTO earnings "
                "(task_id, receipt_sha256, price, requester, ended_unix_ns) "
                "VALUES (?, ?, ?, ?, ?) ON CONFLICT (task_id) DO NOTHING",
                (
                    task_id,
                    earned.payment.receipt_sha256,
                    earned.payment.price,
                    earned.requester,
                    earned.ended_unix_ns,
                ),
            )
            self._connection.executemany(
                "DELETE FROM earnings WHERE task_id = ?",
                [(evicted_id,) for evicted_id in evicted],
            )


@asynccontextmanager
async def open_earnings(
    path: Path, *, is_paid: IsPaid, clock: Clock
) -> AsyncIterator[Earnings]:
    """Open and lock the ledger at `path`, creating it if necessary.

    A database with an older schema is backed up next to `path` and migrated.

    Raises:
        ConfigError: The database was written by a newer version.
        StoreLockedError: Another process has it open.
        StoreCorruptError: The file is not an earnings database.
        StoreUnavailableError: An I/O error occurred.
    """
    earnings = await trio.to_thread.run_sync(_open, path, is_paid, clock)
    try:
        yield earnings
    finally:
        await earnings.aclose()


def _open(path: Path, is_paid: IsPaid, clock: Clock) -> Earnings:
    connection = open_database(path, SCHEMA)
    try:
        with translate_errors(SCHEMA.name, path):
            return Earnings(connection, is_paid=is_paid, clock=clock)
    except BaseException:
        connection.close()
        raise


def _read_rows(
    connection: sqlite3.Connection,
) -> Iterator[tuple[TaskId, LedgerEntry, bool, bool]]:
    """Yield ``(task_id, entry, is_paid, is_written_off)`` for each row, oldest first."""
    rows = connection.execute(
        "SELECT task_id, receipt_sha256, price, requester, ended_unix_ns, paid, "
        "unwanted FROM earnings ORDER BY number"
    )
    for task_id, digest, price, requester, ended_unix_ns, paid, unwanted in rows:
        payment = ExpectedPayment(digest, Minor(price))
        earned = LedgerEntry(payment, requester, ended_unix_ns)
        yield TaskId(task_id), earned, bool(paid), bool(unwanted)
