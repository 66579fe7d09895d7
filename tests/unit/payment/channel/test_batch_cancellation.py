"""Cancelling any batched payment at any step pays each task once, without hanging."""

import pytest
import trio

from kit.payment.parties import PAYEE, open_pair
from kit.payment.queued_payments import queued_payments
from zerostate.evidence.channel import decode_state
from zerostate.payment import wire
from zerostate.units import Minor


class CancelAtStep(trio.abc.Instrument):
    """Instrument that cancels a scope before the nth step of a task."""

    def __init__(self, step: int) -> None:
        self.left = step
        self.task: trio.lowlevel.Task | None = None
        self.scope: trio.CancelScope | None = None

    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        if task is self.task and self.scope is not None:
            self.left -= 1
            if self.left == 0:
                self.scope.cancel()


async def pay_with_one_cancelled(directory, index, step):
    """Batch three payments, and cancel one before the given step of the batch leader.

    Returns whether the leader ran that many steps.
    """
    cancel = CancelAtStep(step)
    async with open_pair(directory) as pair:
        channel_id = await pair.payer.open_channel(PAYEE.peer_id, Minor(1000))
        trio.lowlevel.add_instrument(cancel)
        async with queued_payments(pair, channel_id) as queued:
            prices = {}
            for price in (2, 3, 4):
                if not prices:
                    queued.watched = cancel
                prices[await queued.join(price)] = price
            cancelled = list(prices)[index]
            cancel.scope = queued.scopes[cancelled]
        trio.lowlevel.remove_instrument(cancel)
        assert queued.errors == {}
        assert set(prices) - {cancelled} <= set(queued.payments)
        for task_id, price in prices.items():
            payment = await pair.payer.pay(
                channel_id,
                Minor(price),
                task_id=task_id,
                receipt=queued.receipts[task_id],
            )
            assert queued.payments.get(task_id, payment) == payment
        payer_state = await pair.payer.get(channel_id)
        assert payer_state == await pair.payee.get(channel_id)
        assert payer_state.balance_payee == 1 + 2 + 3 + 4
        updates = {
            decode_state(wire.decode_payment_update(body)).update
            for kind, body in pair.network.sent
            if kind == "payment_update"
        }
        assert sorted(
            paid.amount for update in updates for paid in update.payments
        ) == [
            1,
            2,
            3,
            4,
        ]
    return cancel.left <= 0


@pytest.mark.parametrize("index", range(3))
async def test_cancellation_at_any_step_pays_each_task_once(tmp_path, index):
    step = 1
    while await pay_with_one_cancelled(tmp_path / f"{step}", index, step):
        step += 1
    assert step > 5, "the test must cover several steps"
