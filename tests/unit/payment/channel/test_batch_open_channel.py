"""Batching when each payment calls `open_channel` first."""

from collections import Counter

import pytest
import trio

from kit.payment.parties import PAYEE, open_pair
from kit.payment.queued_payments import TIMEOUT_S, QueuedPayments, queued_payments
from zerostate.errors import RemoteError
from zerostate.units import Minor


async def open_and_pay(pair, price, deposit, payments):
    """Get a channel for one task, then pay on it."""
    channel_id = await pair.payer.open_channel(
        PAYEE.peer_id, Minor(deposit), needed=Minor(price)
    )
    task_id, receipt = pair.issue(price)
    payments.append(
        await pair.payer.pay(channel_id, Minor(price), task_id=task_id, receipt=receipt)
    )


async def test_payments_that_call_open_channel_are_batched(tmp_path):
    payments = []
    async with open_pair(tmp_path) as pair:
        channel_id = await pair.payer.open_channel(PAYEE.peer_id, Minor(1000))
        waiting = pair.payer._payer.queue._waiting
        async with queued_payments(pair, channel_id) as queued:
            for price in range(1, 11):
                queued.nursery.start_soon(open_and_pay, pair, price, 1000, payments)
            with trio.fail_after(TIMEOUT_S):
                while (
                    len(waiting.get(channel_id, ())) < 10
                ):  # no event signals the disk reads
                    await trio.lowlevel.checkpoint()
        assert {(payment.channel_id, payment.nonce) for payment in payments} == {
            (channel_id, 2)
        }
        assert (await pair.payee.get(channel_id)).balance_payee == 56


async def test_queued_payments_reserve_channel_balance(tmp_path):
    async with open_pair(tmp_path) as pair:
        payments = []
        async with trio.open_nursery() as nursery:
            for _ in range(6):
                nursery.start_soon(open_and_pay, pair, 30, 100, payments)
        per_channel = Counter(payment.channel_id for payment in payments)
        assert sorted(per_channel.values()) == [3, 3]


async def test_open_channel_does_not_wait_for_in_flight_state(tmp_path):
    async with open_pair(tmp_path) as pair:
        channel_id = await pair.payer.open_channel(PAYEE.peer_id, Minor(100))
        async with queued_payments(pair, channel_id) as queued:
            await queued.join(40)
            with trio.fail_after(5):
                reused = await pair.payer.open_channel(
                    PAYEE.peer_id, Minor(100), needed=Minor(59)
                )
            assert reused == channel_id
            assert pair.payer._payer.queue.reserved(channel_id, in_flight=True) == 40
        assert pair.payer._payer.queue.reserved(channel_id, in_flight=False) == 0


async def pay_batch(pair, channel_id, prices):
    """Queue all payments before the first is sent."""
    async with trio.open_nursery() as nursery:
        queued = QueuedPayments(pair, channel_id, nursery)
        async with pair.payer._ledger.locks.hold(channel_id):
            for price in prices:
                await queued.join(price)
    return queued


async def test_batch_above_exposure_limit_is_accepted_at_zero_exposure(tmp_path):
    async with open_pair(tmp_path, max_exposure=100) as pair:
        channel_id = await pair.payer.open_channel(PAYEE.peer_id, Minor(1000))
        queued = await pay_batch(pair, channel_id, [40] * 4)
        assert {payment.nonce for payment in queued.payments.values()} == {1}
        assert (await pair.payee.get(channel_id)).balance_payee == 160

        task_id, receipt = pair.issue(1)
        with pytest.raises(RemoteError, match="already owes 160"):
            await pair.payer.pay(channel_id, Minor(1), task_id=task_id, receipt=receipt)


async def test_batch_with_single_payment_above_exposure_limit_is_rejected(tmp_path):
    async with open_pair(tmp_path, max_exposure=100) as pair:
        channel_id = await pair.payer.open_channel(PAYEE.peer_id, Minor(1000))
        queued = await pay_batch(pair, channel_id, [10, 101])
        assert {error.remote_code for error in queued.errors.values()} == {"exposure"}
        assert (await pair.payee.get(channel_id)).balance_payee == 0
