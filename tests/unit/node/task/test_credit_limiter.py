"""The limit on a requester's tasks that are in progress or unpaid."""

import pytest

from zerostate.errors import UnpaidTasksError
from zerostate.ids import PeerId, new_task_id
from zerostate.node.storage.earnings import LedgerEntry, open_earnings
from zerostate.node.task.admission import CreditLimiter
from zerostate.payment import ExpectedPayment, ExpectedStream
from zerostate.testing import FakeClock
from zerostate.units import Minor

REQUESTER = PeerId("requester")
TERMS = ExpectedStream("a" * 64, Minor(10))


async def never_paid(_task_id, _receipt_sha256):
    return False


async def test_task_counts_once_while_its_receipt_is_being_sent(tmp_path):
    clock, task_id = FakeClock(), new_task_id()
    entry = LedgerEntry(ExpectedPayment("b" * 64, Minor(7)), REQUESTER, clock.wall_ns())
    path = tmp_path / "earnings.db"
    async with open_earnings(path, is_paid=never_paid, clock=clock) as earnings:
        limiter = CreditLimiter(earnings, max_tasks=2)
        with limiter.reserve(REQUESTER, task_id, TERMS):
            await earnings.record(task_id, entry)

            limiter.check(REQUESTER)

            with (
                limiter.reserve(REQUESTER, new_task_id(), TERMS),
                pytest.raises(UnpaidTasksError, match="2 tasks are in progress"),
            ):
                limiter.check(REQUESTER)
