"""The earnings ledger: persistence, eviction and unpaid task accounting."""

import sqlite3
from contextlib import closing

import pytest
import trio

from zerostate._base.sqlite import Schema, open_database
from zerostate.errors import (
    ConfigError,
    StoreCorruptError,
    StoreLockedError,
    StoreUnavailableError,
)
from zerostate.ids import PeerId, new_task_id
from zerostate.node.storage.earnings import (
    MAX_TOP_DEBTORS,
    SCHEMA,
    UNPAID_FOR_S,
    Earnings,
    LedgerEntry,
    UnpaidSummary,
    open_earnings,
)
from zerostate.payment import ExpectedPayment
from zerostate.testing import FakeClock
from zerostate.units import Minor

ANN, BEN = PeerId("ann"), PeerId("ben")


def payment(price=7, receipt="a" * 64):
    return ExpectedPayment(receipt, Minor(price))


def earned(price=7, requester=ANN, **fields):
    ended_unix_ns = fields.pop("ended_unix_ns", FakeClock().wall_ns())
    return LedgerEntry(payment(price, **fields), requester, ended_unix_ns)


class FakeIsPaid:
    """Fake `IsPaid` callback that counts its calls."""

    def __init__(self, *receipts):
        self.receipts = set(receipts)
        self.calls = 0

    async def __call__(self, task_id, receipt_sha256):
        self.calls += 1
        return receipt_sha256 in self.receipts


def open_at(path, *, is_paid=None, clock=None):
    return open_earnings(
        path, is_paid=is_paid or FakeIsPaid(), clock=clock or FakeClock()
    )


def make_earnings(connection, **settings):
    return Earnings(connection, is_paid=FakeIsPaid(), clock=FakeClock(), **settings)


async def test_earnings_survive_restart(tmp_path):
    task_id, path = new_task_id(), tmp_path / "earnings.db"
    async with open_at(path) as earnings:
        assert earnings.of(task_id) is None
        await earnings.record(task_id, earned(2**63 - 1))
        assert earnings.of(task_id) == payment(2**63 - 1)
    async with open_at(path) as earnings:
        assert earnings.of(task_id) == payment(2**63 - 1)
        assert len(earnings) == 1


async def test_note_is_durable_on_return(tmp_path):
    task_id, path = new_task_id(), tmp_path / "earnings.db"
    async with open_at(path) as earnings:
        await earnings.record(task_id, earned())
        # Copying the open database simulates a killed process.
        copy = tmp_path / "copy.db"
        for suffix in ("", "-wal"):
            data = path.with_name(path.name + suffix).read_bytes()
            copy.with_name(copy.name + suffix).write_bytes(data)
    async with open_at(copy) as earnings:
        assert earnings.of(task_id) == payment()


async def test_free_task_is_not_recorded(tmp_path):
    async with open_at(tmp_path / "earnings.db") as earnings:
        await earnings.record(new_task_id(), earned(0))
        assert len(earnings) == 0


async def test_first_receipt_of_task_wins(tmp_path):
    task_id = new_task_id()
    async with open_at(tmp_path / "earnings.db") as earnings:
        await earnings.record(task_id, earned(7))
        await earnings.record(task_id, earned(8))
        assert earnings.of(task_id) == payment(7)


async def test_oldest_entry_is_evicted_from_memory_and_disk(tmp_path):
    path, tasks = tmp_path / "earnings.db", [new_task_id() for _ in range(4)]
    connection = open_database(path, SCHEMA)
    earnings = make_earnings(connection, max_earnings=2)
    for task_id in tasks:
        await earnings.record(task_id, earned())
    connection.close()
    async with open_at(path) as again:
        assert len(earnings) == len(again) == 2
        for ledger in (earnings, again):
            payments = [ledger.of(task_id) for task_id in tasks]
            assert payments == [None, None, payment(), payment()]


async def test_failed_write_is_logged_and_payment_still_accepted(tmp_path, caplog):
    task_id, path = new_task_id(), tmp_path / "earnings.db"
    open_database(path, SCHEMA).close()
    connection = sqlite3.connect(
        f"file:{path}?mode=ro", uri=True, isolation_level=None, check_same_thread=False
    )
    earnings = make_earnings(connection)
    await earnings.record(task_id, earned())
    connection.close()

    assert earnings.of(task_id) == payment()
    assert f"failed to persist the earnings of {task_id}" in caplog.text
    assert earnings.stats() == {"earnings.not_kept": 1, "earnings.not_looked": 0}


async def test_ledger_is_locked_against_second_open(tmp_path):
    path = tmp_path / "earnings.db"
    async with open_at(path):
        with pytest.raises(StoreLockedError, match="another process has it open"):
            async with open_at(path):
                pass


async def test_non_database_file_is_rejected_and_unchanged(tmp_path):
    path = tmp_path / "earnings.db"
    path.write_bytes(b"no database" * 100)

    with pytest.raises(StoreCorruptError):
        async with open_at(path):
            pass
    assert path.read_bytes() == b"no database" * 100


async def test_newer_schema_version_is_rejected(tmp_path):
    path = tmp_path / "earnings.db"
    with closing(sqlite3.connect(path)) as connection:
        connection.executescript("PRAGMA user_version = 99")

    with pytest.raises(ConfigError, match="written by a newer ZeroState"):
        async with open_at(path):
            pass


async def test_task_counts_against_requester_until_paid(tmp_path):
    path, is_paid = tmp_path / "earnings.db", FakeIsPaid()
    first, second, other = (new_task_id() for _ in range(3))
    async with open_at(path, is_paid=is_paid) as earnings:
        await earnings.record(first, earned(receipt="1" * 64))
        await earnings.record(second, earned(receipt="2" * 64))
        await earnings.record(other, earned(requester=BEN))
        assert earnings.unpaid(ANN) == {first, second}
        is_paid.receipts.add("1" * 64)
        await earnings.refresh_payments(ANN)
        assert earnings.unpaid(ANN) == {second}
        assert earnings.unpaid(BEN) == {other}
        # The entry remains; the channel is what rejects a duplicate payment.
        assert earnings.of(first) == payment(receipt="1" * 64)

    again = FakeIsPaid()
    async with open_at(path, is_paid=again) as earnings:
        await earnings.refresh_payments(ANN)
        assert earnings.unpaid(ANN) == {second}
        assert earnings.unpaid(BEN) == {other}
        assert again.calls == 1


async def test_all_unpaid_reports_totals_and_top_debtors(tmp_path):
    clock, many = FakeClock(), [PeerId(f"p{n}") for n in range(MAX_TOP_DEBTORS)]
    async with open_at(tmp_path / "earnings.db", clock=clock) as earnings:
        assert earnings.all_unpaid() == UnpaidSummary(0, 0, ())
        for requester in (BEN, *many, BEN, ANN, ANN, ANN):
            await earnings.record(new_task_id(), earned(requester=requester))

        summary = earnings.all_unpaid()
        assert (summary.tasks, summary.requesters) == (
            MAX_TOP_DEBTORS + 5,
            MAX_TOP_DEBTORS + 2,
        )
        assert summary.worst[:3] == ((ANN, 3), (BEN, 2), ("p0", 1))
        assert len(summary.worst) == MAX_TOP_DEBTORS
        clock.advance(UNPAID_FOR_S + 1)
        assert earnings.all_unpaid() == UnpaidSummary(0, 0, ())


async def test_run_detects_payments_in_background(tmp_path, caplog):
    broken, paid, last = (new_task_id() for _ in range(3))
    checked = trio.Event()

    async def is_paid(task_id, _receipt):
        if task_id == broken:
            raise StoreUnavailableError("the disk is gone")
        if task_id == last:
            checked.set()
        return task_id == paid

    async with open_at(tmp_path / "earnings.db", is_paid=is_paid) as earnings:
        await earnings.record(broken, earned(requester=ANN))
        await earnings.record(paid, earned(requester=BEN))
        await earnings.record(last, earned(requester=BEN))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(earnings.run)
            with trio.fail_after(10):
                await checked.wait()
            nursery.cancel_scope.cancel()

        assert earnings.all_unpaid() == UnpaidSummary(2, 2, ((ANN, 1), (BEN, 1)))
        assert earnings.stats()["earnings.not_looked"] == 1
        assert f"failed to check payments from {ANN}" in caplog.text


async def test_run_tolerates_concurrent_note(tmp_path):
    checked, task_id, path = trio.Event(), new_task_id(), tmp_path / "earnings.db"

    async def is_paid(_task_id, _receipt):
        checked.set()
        return False

    async with open_at(path, is_paid=is_paid) as earnings:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(earnings.record, task_id, earned())
            while not len(earnings):  # until the write is in progress
                await trio.lowlevel.checkpoint()
            nursery.start_soon(earnings.run)
            with trio.fail_after(10):
                await checked.wait()
            nursery.cancel_scope.cancel()
        assert earnings.is_persisted(task_id)
    async with open_at(path) as earnings:
        assert earnings.of(task_id) == payment()


async def test_unpaid_task_stops_counting_after_a_week(tmp_path):
    clock, task_id = FakeClock(), new_task_id()
    async with open_at(tmp_path / "earnings.db", clock=clock) as earnings:
        await earnings.record(task_id, earned())
        clock.advance(UNPAID_FOR_S)
        assert earnings.unpaid(ANN) == {task_id}
        clock.advance(1)
        assert earnings.unpaid(ANN) == set()
        assert earnings.of(task_id) == payment()


async def test_evicted_entry_stops_counting_as_unpaid(tmp_path):
    connection = open_database(tmp_path / "earnings.db", SCHEMA)
    earnings = make_earnings(connection, max_earnings=1)
    for task_id in (first := new_task_id(), second := new_task_id()):
        await earnings.record(task_id, earned())
    connection.close()

    assert earnings.of(first) is None
    assert earnings.unpaid(ANN) == {second}


async def test_unpersisted_paid_flag_is_lost_on_restart(tmp_path, caplog):
    task_id, path = new_task_id(), tmp_path / "earnings.db"
    async with open_at(path) as earnings:
        await earnings.record(task_id, earned())
    connection = sqlite3.connect(
        f"file:{path}?mode=ro", uri=True, isolation_level=None, check_same_thread=False
    )
    earnings = Earnings(connection, is_paid=FakeIsPaid("a" * 64), clock=FakeClock())
    await earnings.refresh_payments(ANN)
    connection.close()

    assert earnings.unpaid(ANN) == set()
    assert "failed to mark 1 tasks as paid" in caplog.text
    async with open_at(path) as earnings:
        assert earnings.unpaid(ANN) == {task_id}


async def test_version_1_database_is_backed_up_and_migrated(tmp_path):
    path, task_id = tmp_path / "earnings.db", new_task_id()
    first_version = Schema(SCHEMA.name, SCHEMA.migrations[:1])
    with closing(open_database(path, first_version)) as connection:
        connection.execute(
            "INSERT INTO earnings (task_id, receipt_sha256, price) VALUES (?, ?, ?)",
            (task_id, "a" * 64, 7),
        )

    async with open_at(path) as earnings:
        assert earnings.of(task_id) == payment()
        assert earnings.unpaid(ANN) == set()
        await earnings.record(second := new_task_id(), earned())
        assert earnings.unpaid(ANN) == {second}
    assert path.with_name("earnings.db.v1.bak").exists()


async def test_written_off_task_is_not_counted_but_still_payable(
    tmp_path,
):
    clock, path, is_paid = FakeClock(), tmp_path / "earnings.db", FakeIsPaid("1" * 64)
    paid, unwanted = new_task_id(), new_task_id()
    async with open_at(path, is_paid=is_paid, clock=clock) as earnings:
        await earnings.record(paid, earned(receipt="1" * 64))
        await earnings.record(unwanted, earned(receipt="2" * 64))
        for task_id in (paid, unwanted, new_task_id()):
            await earnings.write_off(task_id)
    async with open_at(path, is_paid=is_paid, clock=clock) as earnings:
        await earnings.refresh_payments(ANN)
        assert earnings.all_unpaid() == UnpaidSummary(0, 0, (), unwanted=1)
        assert earnings.of(unwanted) == payment(receipt="2" * 64)
        clock.advance(UNPAID_FOR_S + 1)
        assert earnings.all_unpaid() == UnpaidSummary(0, 0, ())
