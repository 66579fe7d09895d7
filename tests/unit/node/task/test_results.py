"""The executor's result outbox: persistence and redelivery."""

import errno
from dataclasses import replace

import pytest
import trio

from kit.node.executor_world import open_executor
from kit.payment.parties import PAYEE, PAYER, sealed_receipt
from zerostate.errors import (
    NotAMemberError,
    PeerLostError,
    RemoteError,
    StoreUnavailableError,
)
from zerostate.evidence.receipt import open_receipt, seal_receipt
from zerostate.ids import new_task_id
from zerostate.node import messages_pb2 as pb
from zerostate.node.storage.earnings import UnpaidSummary, open_earnings
from zerostate.node.task import results as module
from zerostate.node.task.results import INITIAL_BACKOFF_S, ResultOutbox
from zerostate.testing import FakeClock
from zerostate.units import Minor


def result(price=10):
    task_id = new_task_id()
    now_ns = FakeClock().wall_ns()
    receipt = open_receipt(sealed_receipt(task_id, price))
    receipt = seal_receipt(PAYEE, replace(receipt, ended_unix_ns=now_ns))
    return pb.TaskResult(task_id=task_id, outcome="ok", output=b"out", receipt=receipt)


class Disk:
    """An executor's data directory, reused across restarts."""

    def __init__(self, directory):
        self.directory = directory
        self.sent = []
        self.failures = []
        self.is_wanted = True
        self.connected = frozenset({PAYER.peer_id})

    async def send(self, requester, sent):
        assert requester == PAYER.peer_id
        self.sent.append(sent)
        if self.failures:
            raise self.failures.pop(0)
        return self.is_wanted

    def earnings(self):
        async def is_paid(_task_id, _digest):
            return False

        return open_earnings(
            self.directory / "earnings.db", is_paid=is_paid, clock=FakeClock()
        )

    def results(self, earnings):
        return ResultOutbox(self.directory / "results", earnings, FakeClock())

    async def send_due(self, results):
        await results.send_due(lambda: self.connected, self.send)


@pytest.fixture
def disk(tmp_path):
    return Disk(tmp_path)


async def test_result_survives_restart_until_delivered(disk):
    done = result()
    async with disk.earnings() as earnings:
        await disk.results(earnings).save(done)
    async with disk.earnings() as earnings:
        results = disk.results(earnings)
        disk.connected = frozenset()
        await disk.send_due(results)
        assert disk.sent == []

        disk.connected = frozenset({PAYER.peer_id})
        await disk.send_due(results)
        assert disk.sent == [done]
        assert len(results) == len(disk.results(earnings)) == 0


async def test_result_in_flight_is_not_resent(disk):
    async with disk.earnings() as earnings:
        results, done = disk.results(earnings), result()
        await results.save(done)
        with results.sending(done.task_id):
            await disk.send_due(results)
        assert disk.sent == []


@pytest.mark.parametrize(
    ("failure", "times"),
    [
        (PeerLostError("gone"), 2),
        (RemoteError("store_unavailable", "full"), 2),
        (RemoteError("not_a_member", "had it before"), 1),
    ],
)
async def test_delivery_is_retried_unless_requester_rejects_result(
    disk, mock_clock, failure, times
):
    async with disk.earnings() as earnings:
        results = disk.results(earnings)
        await results.save(result())
        disk.failures = [failure]
        await disk.send_due(results)
        await disk.send_due(results)
        assert len(disk.sent) == 1

        mock_clock.jump(INITIAL_BACKOFF_S)
        await disk.send_due(results)
        assert len(disk.sent) == times
        assert len(results) == 0


async def test_restore_recovers_lost_earnings(disk):
    done = result()
    async with disk.earnings() as earnings:
        await disk.results(earnings).save(done)
    (disk.directory / "earnings.db").unlink()
    async with disk.earnings() as earnings:
        await disk.results(earnings).restore()
        assert earnings.of(done.task_id).price == 10


async def test_result_is_retained_until_earnings_are_persisted(disk):
    async with disk.earnings() as earnings:
        results, done = disk.results(earnings), result()
        earnings._connection.execute("PRAGMA query_only = 1")  # simulate a full disk
        await results.save(done)
        assert earnings.of(done.task_id).price == Minor(10)
        await results.end(done.task_id, is_wanted=True)
        assert len(results) == 1

        earnings._connection.execute(
            "PRAGMA query_only = 0"
        )  # the disk has space again
        with trio.move_on_after(5):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(earnings.run)
                while not earnings.is_persisted(done.task_id):  # noqa: ASYNC110  # no event to wait on
                    await trio.sleep(0.01)
                nursery.cancel_scope.cancel()
        await results.end(done.task_id, is_wanted=True)
        assert len(results) == 0


async def test_save_retries_until_write_succeeds(disk, autojump_clock, monkeypatch):
    """A result sent before it is stored could be paid for, and then lost in a crash."""
    done, write, errnos = result(), module.replace_atomically, [errno.ENOSPC] * 5

    def fail_at_first(*args):
        if errnos:
            raise OSError(errnos.pop(), "full")
        write(*args)

    monkeypatch.setattr(module, "replace_atomically", fail_at_first)
    async with disk.earnings() as earnings:
        await disk.results(earnings).save(done)
        assert trio.current_time() >= 5 * module.WRITE_DELAY_S
        assert len(disk.results(earnings)) == 1


async def test_save_gives_up_on_a_broken_disk(disk, autojump_clock):
    done = result()
    async with disk.earnings() as earnings:
        results = disk.results(earnings)
        (disk.directory / "results").rmdir()
        with pytest.raises(StoreUnavailableError, match="cannot store the result"):
            await results.save(done)
        assert (len(results), earnings.of(done.task_id)) == (0, None)


async def test_oldest_result_is_evicted(disk, monkeypatch):
    first, second = result(), result()
    monkeypatch.setattr(module, "MAX_BYTES", 2 * first.ByteSize() - 1)
    async with disk.earnings() as earnings:
        results = disk.results(earnings)
        await results.save(first)
        await results.save(second)
        assert len(results) == 1


async def test_restore_discards_corrupt_results(disk):
    (disk.directory / "results").mkdir()
    (disk.directory / "results" / new_task_id()).write_bytes(b"\xff")
    (disk.directory / "results" / new_task_id()).write_bytes(b"")
    async with disk.earnings() as earnings:
        results = disk.results(earnings)
        await results.restore()
        assert len(results) == 0


async def test_declined_result_is_written_off_persistently(disk):
    async with disk.earnings() as earnings:
        await disk.results(earnings).save(result())
    disk.is_wanted = False
    async with disk.earnings() as earnings:
        results = disk.results(earnings)
        assert earnings.all_unpaid().tasks == 1
        await disk.send_due(results)
        assert len(results) == len(earnings.unpaid(PAYER.peer_id)) == 0
    async with disk.earnings() as earnings:
        assert earnings.all_unpaid() == UnpaidSummary(0, 0, (), unwanted=1)
        assert len(disk.results(earnings)) == 0


@pytest.mark.parametrize("error_type", [None, NotAMemberError, StoreUnavailableError])
async def test_result_is_retained_after_duplicate_request(autojump_clock, error_type):
    async def fail_to_store():
        raise StoreUnavailableError("the disk is full")

    async def respond_to_rejection():
        if error_type is not None:
            raise error_type("no")

    async with open_executor() as harness:
        harness.on_result = [fail_to_store, respond_to_rejection]
        tracer = harness.requester.recorder.provider.get_tracer("test")
        with tracer.start_as_current_span("both"):
            await harness.send()
            await harness.send()

        assert [sent.outcome for _, sent in harness.results] == ["ok", "executor_busy"]
        assert harness.outbox.task_ids == {harness.task_id}


async def test_result_that_cannot_be_stored_is_reported_without_receipt(autojump_clock):
    async def fail(_result):
        raise StoreUnavailableError("read-only")

    async with open_executor() as harness:
        harness.outbox.save = fail
        await harness.send()
        ((_, sent),) = harness.results
        assert (sent.outcome, sent.receipt) == ("store_unavailable", b"")
