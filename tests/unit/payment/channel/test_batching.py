"""Batching of queued payments into one channel state."""

from collections import Counter
from dataclasses import replace

import pytest
import trio
import trio.testing

from kit.payment.parties import PAYEE, PAYER, open_pair
from kit.payment.queued_payments import QueuedPayments, queued_payments
from zerostate.errors import (
    InsufficientBalanceError,
    PaymentError,
    PeerUnreachableError,
    RemoteError,
)
from zerostate.evidence.channel import decode_state
from zerostate.evidence.channel_update import MAX_BATCH_TASKS
from zerostate.evidence.receipt import receipt_sha256
from zerostate.payment import wire
from zerostate.payment.model import ExpectedStream
from zerostate.payment.queues import MAX_WAITING
from zerostate.payment.store.rows import PaymentStatus
from zerostate.units import Minor

MANIFEST = "77" * 32


def updates(pair):
    """Return the proposed updates in order, including resends."""
    return [
        decode_state(wire.decode_payment_update(body)).update
        for kind, body in pair.network.sent
        if kind == "payment_update"
    ]


def paid_by(update):
    return [(payment.task_id, payment.amount) for payment in update.payments]


async def require_paid(pair, queued, prices):
    """Assert that both parties recorded each task as paid at its price."""
    for task_id, price in prices.items():
        receipt, payment = queued.receipts[task_id], queued.payments[task_id]
        assert (payment.task_id, payment.amount) == (task_id, price)
        verdict = await pair.payer.verify_payment(
            payment, receipt=receipt, max_total=Minor(price), price=Minor(price)
        )
        assert verdict.problems == ()
        assert (verdict.receipt_verified, verdict.payment_verified) == (True, True)
        for manager in (pair.payer, pair.payee):
            row = await manager._ledger.store.payment(task_id)
            assert (row.status, row.nonce) == (PaymentStatus.AGREED, payment.nonce)
            assert row.state == payment.state
            assert (row.interim, row.paid) == (False, 0)
            assert await manager.is_paid(task_id, receipt_sha256(receipt))
            assert not await manager.is_paid(task_id, "00" * 32)


async def require_balance(pair, channel_id, paid):
    payer_state, payee_state = (
        await pair.payer.get(channel_id),
        await pair.payee.get(channel_id),
    )
    assert payer_state == payee_state
    assert payer_state.proposed is None
    assert (payer_state.balance_payer, payer_state.balance_payee) == (1000 - paid, paid)


async def test_queued_payments_share_next_state_in_order(pair, channel_id):
    async with queued_payments(pair, channel_id) as queued:
        prices = {await queued.join(price): price for price in range(2, 11)}
    first = next(iter(queued.payments.values()))
    assert first.nonce == 1
    alone, batch = updates(pair)
    assert paid_by(alone) == [(first.task_id, 1)]
    assert paid_by(batch) == list(prices.items())
    assert {queued.payments[task].nonce for task in prices} == {2}
    await require_paid(pair, queued, {first.task_id: 1, **prices})
    await require_balance(pair, channel_id, sum(range(1, 11)))
    assert not pair.payer._payer.queue._waiting
    assert not pair.payer._payer.queue._batched_on


async def test_long_queue_is_split_into_several_batches(pair, channel_id):
    async with queued_payments(pair, channel_id) as queued:
        prices = {await queued.join(1): 1 for _ in range(2 * MAX_BATCH_TASKS + 3)}
    sizes = [len(update.payments) for update in updates(pair)]
    assert sizes == [1, MAX_BATCH_TASKS, MAX_BATCH_TASKS, 3]
    assert [task for update in updates(pair)[1:] for task, _ in paid_by(update)] == (
        list(prices)
    )
    await require_paid(pair, queued, prices)


async def test_payment_cancelled_before_batching_is_not_made(pair, channel_id):
    async with queued_payments(pair, channel_id) as queued:
        first, second, third = [await queued.join(price) for price in (2, 3, 4)]
        for task_id in (first, third):  # the head of the queue and one other
            await queued.cancel(task_id)
    assert [paid_by(update) for update in updates(pair)][1:] == [[(second, 3)]]
    for task_id in (first, third):
        assert await pair.payer._ledger.store.payment(task_id) is None
    await require_balance(pair, channel_id, 1 + 3)


async def test_payment_cancelled_after_batching_is_still_made(pair, channel_id):
    async with queued_payments(pair, channel_id) as queued:
        first, second = await queued.join(2), await queued.join(3)

        async def cancel_second():
            await queued.cancel(second)

        queued.next_reply = cancel_second
    assert second not in queued.payments
    payment = await pair.payer.pay(
        channel_id, Minor(3), task_id=second, receipt=queued.receipts[second]
    )
    assert payment.nonce == queued.payments[first].nonce == 2
    assert len(updates(pair)) == 2
    await require_balance(pair, channel_id, 6)


async def test_payment_cancelled_during_write_is_not_repeated_on_another_channel(
    pair, channel_id
):
    other = await pair.payer.open_channel(PAYEE.peer_id, Minor(5000))
    ledger = pair.payer._ledger
    async with trio.open_nursery() as nursery:
        queued = QueuedPayments(pair, channel_id, nursery)
        async with ledger.locks.hold(channel_id):
            first, second = await queued.join(2), await queued.join(3)
            ledger.store._lock.acquire()
            nursery.start_soon(ledger.store.write, lambda _connection: None)
            await trio.testing.wait_all_tasks_blocked()
        # The batch's write now queues behind that one, so the retry reads the store
        # first.
        try:
            await trio.testing.wait_all_tasks_blocked()
            await queued.cancel(second)
            await queued.begin(second, 3, channel_id=other)
        finally:
            ledger.store._lock.release()
    assert queued.errors == {}
    assert queued.payments[second].channel_id == channel_id
    assert queued.payments[second].nonce == queued.payments[first].nonce == 1
    await require_balance(pair, channel_id, 5)
    assert (await pair.payer.get(other)).balance_payee == 0


async def test_task_paid_while_queued_is_excluded_from_batch(pair, channel_id):
    async with queued_payments(pair, channel_id) as queued:
        first, second = await queued.join(2), await queued.join(3)
        # Simulate adopting the counterparty's newer state after a restore.
        row = await pair.payer._ledger.store.channel(channel_id)
        other = replace(row, channel_id="0x" + "ab" * 32)
        ((_, body),) = [
            message for message in pair.network.sent if "update" in message[0]
        ]
        paid = replace(
            await pair.payer._ledger.store.payment(next(iter(queued.receipts))),
            task_id=second,
            channel_id=other.channel_id,
            state=wire.decode_payment_update(body),
        )
        await pair.payer._ledger.store.save(other, paid, now_unix_ns=1)
    assert [paid_by(update) for update in updates(pair)][1:] == [[(first, 2)]]
    assert first in queued.payments
    assert isinstance(queued.errors[second], PaymentError)
    assert queued.errors[second].code == "price", "the task must not be paid twice"


@pytest.mark.parametrize("lost", ["request", "reply"])
async def test_lost_batch_is_resent_by_remaining_callers(pair, channel_id, lost):
    async def lose():
        raise PeerUnreachableError("gone")

    async with queued_payments(pair, channel_id) as queued:
        prices = {await queued.join(price): price for price in (2, 3, 4)}
        if lost == "request":
            queued.next_request = lose
        else:
            queued.next_reply = lose
    first, *rest = prices
    assert isinstance(queued.errors[first], PeerUnreachableError)
    assert set(queued.payments) >= set(rest)
    _alone, sent, again = [
        body for kind, body in pair.network.sent if kind == "payment_update"
    ]
    assert wire.decode_payment_update(sent) == wire.decode_payment_update(again)
    queued.payments[first] = await pair.payer.pay(
        channel_id, Minor(2), task_id=first, receipt=queued.receipts[first]
    )
    await require_paid(pair, queued, prices)
    await require_balance(pair, channel_id, 10)


async def test_remaining_callers_complete_batch_of_cancelled_leader(pair, channel_id):
    async with queued_payments(pair, channel_id) as queued:
        prices = {await queued.join(price): price for price in (2, 3, 4)}
        first, *rest = prices

        async def cancel_first():
            queued.scopes[first].cancel()
            await trio.lowlevel.checkpoint()

        queued.next_reply = cancel_first
    assert first not in queued.payments
    assert set(queued.payments) >= set(rest)
    queued.payments[first] = await pair.payer.pay(
        channel_id, Minor(2), task_id=first, receipt=queued.receipts[first]
    )
    await require_paid(pair, queued, prices)
    await require_balance(pair, channel_id, 10)


async def test_one_rejected_payment_blocks_batch_until_accepted(pair, channel_id):
    async with queued_payments(pair, channel_id) as queued:
        good = await queued.join(2)
        bad = await queued.join(3, issued=False)
        other = await queued.join(4)
    prices = {good: 2, bad: 3, other: 4}
    for task_id in prices:
        assert isinstance(queued.errors[task_id], RemoteError)
        assert queued.errors[task_id].remote_code == "price"
        row = await pair.payer._ledger.store.payment(task_id)
        assert (row.status, row.nonce) == (PaymentStatus.REFUSED, 2)
        assert await pair.payee._ledger.store.payment(task_id) is None
        assert not await pair.payer.is_paid(
            task_id, receipt_sha256(queued.receipts[task_id])
        )
    await pair.payer.synchronise(PAYEE.peer_id)
    late, receipt = pair.issue(5)
    with pytest.raises(PaymentError, match="open another channel"):
        await pair.payer.pay(channel_id, Minor(5), task_id=late, receipt=receipt)

    pair.issue(3, bad)  # a different receipt for the same task does not match
    with pytest.raises(RemoteError, match="wrong receipt"):
        await pair.payer.pay(
            channel_id, Minor(4), task_id=other, receipt=queued.receipts[other]
        )
    pair.issued[bad] = replace(
        pair.issued[bad], receipt_sha256=receipt_sha256(queued.receipts[bad])
    )
    for task_id, price in prices.items():
        queued.payments[task_id] = await pair.payer.pay(
            channel_id, Minor(price), task_id=task_id, receipt=queued.receipts[task_id]
        )
    assert {queued.payments[task].nonce for task in prices} == {2}
    await require_paid(pair, queued, prices)
    await require_balance(pair, channel_id, 10)


async def test_payment_above_remaining_balance_is_excluded_from_batch(pair, channel_id):
    async with queued_payments(pair, channel_id) as queued:
        first = await queued.join(600)
        too_much = await queued.join(400)
        small = await queued.join(300)
    assert [paid_by(update) for update in updates(pair)][1:] == [
        [(first, 600), (small, 300)]
    ]
    assert isinstance(queued.errors[too_much], InsufficientBalanceError)
    await require_paid(pair, queued, {first: 600, small: 300})
    await require_balance(pair, channel_id, 901)


async def test_overspending_leader_does_not_fail_other_payments(pair, channel_id):
    async with queued_payments(pair, channel_id) as queued:
        too_much = await queued.join(1000)
        small = await queued.join(300)
    assert isinstance(queued.errors[too_much], InsufficientBalanceError)
    await require_paid(pair, queued, {small: 300})


async def test_stream_payment_is_not_batched(pair, channel_id):
    async with queued_payments(pair, channel_id) as queued:
        first = await queued.join(2)
        task_id, _receipt = pair.issue(20)
        pair.payee.expects_stream = {task_id: ExpectedStream(MANIFEST, Minor(100))}.get
        stream = pair.payer.stream(
            channel_id, task_id=task_id, manifest_sha256=MANIFEST
        )
        paid = []

        async def pay_stream():
            paid.append(await stream.pay(Minor(5)))

        queued.nursery.start_soon(pay_stream)
        await trio.testing.wait_all_tasks_blocked()
        second = await queued.join(3)
    shared = {tuple(paid_by(update)) for update in updates(pair)}
    assert ((first, 2), (second, 3)) in shared
    assert ((task_id, 5),) in shared
    assert paid[0].amount == 5
    await require_paid(pair, queued, {first: 2, second: 3})
    await require_balance(pair, channel_id, 11)


async def test_replayed_batch_returns_same_response(pair, channel_id):
    async with queued_payments(pair, channel_id) as queued:
        prices = {await queued.join(price): price for price in (2, 3)}
    sent = pair.network.sent[-1][1]
    before = await pair.payee.get(channel_id)
    response = await pair.payee.on_payment_update(PAYER.peer_id, sent)
    state = wire.decode_payment_accepted(response)
    assert {state} == {queued.payments[task].state for task in prices}
    assert await pair.payee.get(channel_id) == before


async def test_task_queued_twice_is_paid_once(pair, channel_id):
    async with queued_payments(pair, channel_id) as queued:
        task_id = await queued.join(2)
        await queued.begin(task_id, 2)
        other = await queued.join(3)
    counted = Counter(task for update in updates(pair) for task, _ in paid_by(update))
    assert counted[task_id] == counted[other] == 1
    await require_balance(pair, channel_id, 6)


async def test_queue_is_limited(pair, channel_id):
    queue = pair.payer._payer.queue
    async with queued_payments(pair, channel_id) as queued:
        waiting = await queued.join(2)
        (entry,) = queue._waiting[channel_id]
        queue._waiting[channel_id] += [entry] * (MAX_WAITING - 1)
        rejected = await queued.join(3)
        assert f"too many payments ({MAX_WAITING})" in str(queued.errors[rejected])
        del queue._waiting[channel_id][1:]
    await require_paid(pair, queued, {waiting: 2})


async def test_store_failure_fails_whole_batch_without_sending(pair, channel_id):
    pair.network.sent.clear()
    async with trio.open_nursery() as nursery:
        queued = QueuedPayments(pair, channel_id, nursery)
        async with pair.payer._ledger.locks.hold(channel_id):
            tasks = [await queued.join(price) for price in (2, 3)]
            await pair.payer._ledger.store.close()
    assert pair.network.sent == []
    assert queued.payments == {}
    assert {queued.errors[task].code for task in tasks} == {"store_unavailable"}


async def test_whole_batch_counts_towards_exposure(tmp_path):
    async with open_pair(tmp_path, max_exposure=100) as pair:
        channel_id = await pair.payer.open_channel(PAYEE.peer_id, Minor(1000))
        notified = []
        pair.payee._payee.on_high_exposure = notified.append
        async with queued_payments(pair, channel_id) as queued:
            tasks = [await queued.join(50) for _ in range(2)]
        assert {queued.errors[task].remote_code for task in tasks} == {"exposure"}
        assert notified == [channel_id] * 2
        assert (await pair.payee.get(channel_id)).balance_payee == 1
