"""node.task.results: what a task came to is kept until its requester has taken it."""

from dataclasses import replace

import pytest
import trio

from kit.node.executor_world import open_asked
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
from zerostate.node.storage.earnings import Unpaid, open_earnings
from zerostate.node.task import results as module
from zerostate.node.task.results import FIRST_PAUSE_S, Results
from zerostate.testing import FakeClock
from zerostate.units import Minor


def result(price=10):
    task_id = new_task_id()
    now_ns = FakeClock().wall_ns()
    receipt = open_receipt(sealed_receipt(task_id, price))
    receipt = seal_receipt(PAYEE, replace(receipt, ended_unix_ns=now_ns))
    return pb.TaskResult(task_id=task_id, outcome="ok", output=b"out", receipt=receipt)


class Disk:
    """An executor's directory, on which it starts again and again."""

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
        return Results(self.directory / "results", earnings, FakeClock())

    async def send_due(self, results):
        await results.send_due(lambda: self.connected, self.send)


@pytest.fixture
def disk(tmp_path):
    return Disk(tmp_path)


async def test_a_result_outlasts_a_restart_until_it_is_taken(disk):
    done = result()
    async with disk.earnings() as earnings:
        await disk.results(earnings).keep(done)
    async with disk.earnings() as earnings:
        results = disk.results(earnings)
        disk.connected = frozenset()
        await disk.send_due(results)
        assert disk.sent == []

        disk.connected = frozenset({PAYER.peer_id})
        await disk.send_due(results)
        assert disk.sent == [done]
        assert len(results) == len(disk.results(earnings)) == 0


async def test_what_is_being_sent_is_not_sent_beside_that(disk):
    async with disk.earnings() as earnings:
        results, done = disk.results(earnings), result()
        await results.keep(done)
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
async def test_only_who_does_not_want_a_result_is_not_sent_it_again(
    disk, mock_clock, failure, times
):
    async with disk.earnings() as earnings:
        results = disk.results(earnings)
        await results.keep(result())
        disk.failures = [failure]
        await disk.send_due(results)
        await disk.send_due(results)
        assert len(disk.sent) == 1

        mock_clock.jump(FIRST_PAUSE_S)
        await disk.send_due(results)
        assert len(disk.sent) == times
        assert len(results) == 0


async def test_a_crash_before_the_earnings_are_noted_does_not_lose_them(disk):
    done = result()
    async with disk.earnings() as earnings:
        await disk.results(earnings).keep(done)
    (disk.directory / "earnings.db").unlink()
    async with disk.earnings() as earnings:
        await disk.results(earnings).restore()
        assert earnings.of(done.task_id).price == 10


async def test_a_result_stays_until_what_it_earns_is_noted(disk):
    async with disk.earnings() as earnings:
        results, done = disk.results(earnings), result()
        earnings._connection.execute("PRAGMA query_only = 1")  # a disk that refuses
        await results.keep(done)
        assert earnings.of(done.task_id).price == Minor(10)
        await results.end(done.task_id, is_wanted=True)
        assert len(results) == 1

        earnings._connection.execute("PRAGMA query_only = 0")  # and has room again
        with trio.move_on_after(5):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(earnings.run)
                while not earnings.is_kept(done.task_id):  # noqa: ASYNC110  # what others write has no event
                    await trio.sleep(0.01)
                nursery.cancel_scope.cancel()
        await results.end(done.task_id, is_wanted=True)
        assert len(results) == 0


async def test_a_result_waits_for_room_on_the_disk(disk, autojump_clock, monkeypatch):
    """Sent before, it would be paid for, and forgotten by a crash."""
    done, write, refusals = result(), module.write_over, [0, 1]

    def refuse_twice(*args):
        if refusals:
            raise OSError(refusals.pop(), "full")
        write(*args)

    monkeypatch.setattr(module, "write_over", refuse_twice)
    async with disk.earnings() as earnings:
        await disk.results(earnings).keep(done)
        assert trio.current_time() >= 2 * module.WRITE_PAUSE_S
        assert len(disk.results(earnings)) == 1


async def test_the_oldest_results_make_room(disk, monkeypatch):
    first, second = result(), result()
    monkeypatch.setattr(module, "MAX_BYTES", 2 * first.ByteSize() - 1)
    async with disk.earnings() as earnings:
        results = disk.results(earnings)
        await results.keep(first)
        await results.keep(second)
        assert len(results) == 1


async def test_what_is_no_result_is_given_up(disk):
    (disk.directory / "results").mkdir()
    (disk.directory / "results" / new_task_id()).write_bytes(b"\xff")
    (disk.directory / "results" / new_task_id()).write_bytes(b"")
    async with disk.earnings() as earnings:
        results = disk.results(earnings)
        await results.restore()
        assert len(results) == 0


async def test_what_is_not_wanted_is_not_owed_for_also_after_a_restart(disk):
    async with disk.earnings() as earnings:
        await disk.results(earnings).keep(result())
    disk.is_wanted = False
    async with disk.earnings() as earnings:
        results = disk.results(earnings)
        assert earnings.all_unpaid().tasks == 1
        await disk.send_due(results)
        assert len(results) == len(earnings.unpaid(PAYER.peer_id)) == 0
    async with disk.earnings() as earnings:
        assert earnings.all_unpaid() == Unpaid(0, 0, (), unwanted=1)
        assert len(disk.results(earnings)) == 0


@pytest.mark.parametrize("answer", [None, NotAMemberError, StoreUnavailableError])
async def test_a_result_stays_when_its_task_is_asked_for_again(autojump_clock, answer):
    async def not_kept():
        raise StoreUnavailableError("the disk is full")

    async def answer_the_refusal():
        if answer is not None:
            raise answer("no")

    async with open_asked() as asked:
        asked.on_result = [not_kept, answer_the_refusal]
        tracer = asked.requester.recorder.provider.get_tracer("test")
        with tracer.start_as_current_span("both"):
            await asked.send()
            await asked.send()

        assert [one.outcome for _, one in asked.results] == ["ok", "executor_busy"]
        assert asked.results_kept.task_ids == {asked.task_id}
