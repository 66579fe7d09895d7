"""Storage of batched states."""

from contextlib import closing
from dataclasses import replace

import pytest

from kit.payment.parties import PAYEE, open_pair
from kit.payment.queued_payments import queued_payments
from zerostate._base.sqlite import Schema, open_database
from zerostate.errors import InternalError
from zerostate.evidence.receipt import receipt_sha256
from zerostate.ids import TaskId, new_channel_id
from zerostate.payment.store.payment_store import PaymentStore
from zerostate.payment.store.rows import ChannelRow, PaymentRow, PaymentStatus, Role
from zerostate.payment.store.schema import SCHEMA
from zerostate.units import Minor


@pytest.fixture
async def store(tmp_path):
    store = await PaymentStore.open(tmp_path / "payments.db")
    yield store
    await store.close()


def task(number):
    return TaskId(f"task-{number:032x}")


def state_of(payload):
    """Return a fake encoded state: the terms followed by `payload`."""
    return b"\x0a\x05terms" + payload


def rows(count, *, nonce=1, first=1, status=PaymentStatus.AGREED):
    """Return a channel row and the payment rows of one of its states."""
    channel = ChannelRow(
        new_channel_id(),
        PAYEE.peer_id,
        Role.PAYER,
        b"terms",
        agreed=state_of(b"zero"),
        proposed=None,
    )
    return channel, tuple(
        PaymentRow(task(number), channel.channel_id, nonce, state_of(b"state"), status)
        for number in range(first, first + count)
    )


async def test_all_payments_of_batch_are_stored(store):
    channel, payments = rows(16, status=PaymentStatus.PROPOSED)
    await store.save(channel, *payments, now_unix_ns=1)
    agreed = [
        replace(payment, state=state_of(b"agreed"), status=PaymentStatus.AGREED)
        for payment in payments
    ]
    await store.save(channel, *agreed, now_unix_ns=2)
    store._recent.clear()
    for payment in agreed:
        assert await store.payment(payment.task_id) == payment


async def test_cosigned_batch_state_is_stored_once(store):
    channel, payments = rows(16)
    await store.save(channel, *payments, now_unix_ns=1)
    ((states,),) = await store._rows("SELECT count(state) FROM payments")
    assert states == 1
    # Saving again, as after a duplicate response, changes nothing.
    await store.save(channel, *payments, now_unix_ns=2)
    _, (after,) = rows(1, nonce=2, first=17)
    following = replace(after, channel_id=channel.channel_id, state=state_of(b"next"))
    await store.save(channel, following, now_unix_ns=3)
    store._recent.clear()
    for payment in (*payments, following):
        assert await store.payment(payment.task_id) == payment


async def test_rejected_batch_stores_state_per_task(store):
    channel, payments = rows(3, status=PaymentStatus.REFUSED)
    await store.save(channel, *payments, now_unix_ns=1)
    paid = replace(
        payments[0], nonce=4, state=state_of(b"later"), status=PaymentStatus.AGREED
    )
    await store.save(channel, paid, now_unix_ns=2)
    store._recent.clear()
    for payment in (paid, *payments[1:]):
        assert await store.payment(payment.task_id) == payment


async def test_batch_with_task_paid_elsewhere_is_rolled_back(store):
    channel, payments = rows(1)
    await store.save(channel, *payments, now_unix_ns=1)
    other, shared = rows(3)  # the first task is already paid
    with pytest.raises(InternalError, match="paid a second time"):
        await store.save(other, *shared, now_unix_ns=2)
    assert await store.channel(other.channel_id) is None
    assert [await store.payment(payment.task_id) for payment in shared] == [
        payments[0],
        None,
        None,
    ]


@pytest.mark.parametrize("index", [0, 2])
async def test_different_state_with_used_nonce_is_rejected(store, index):
    channel, payments = rows(3)
    await store.save(channel, *payments[:2], now_unix_ns=1)
    late = replace(payments[index], task_id=task(9), state=state_of(b"another"))
    for wrong in ((late,), (late, payments[1]), (payments[1], late)):
        with pytest.raises(InternalError):
            await store.save(channel, *wrong, now_unix_ns=2)
        assert await store.payment(late.task_id) is None
    same = replace(late, state=payments[0].state)
    await store.save(channel, same, now_unix_ns=2)
    assert await store.payment(same.task_id) == same


async def test_running_task_cannot_move_to_used_nonce(store):
    channel, (running,) = rows(1)
    running = replace(running, interim=True)
    await store.save(channel, running, now_unix_ns=1)
    taken = [replace(running, task_id=task(n), nonce=2, interim=False) for n in (5, 6)]
    await store.save(channel, *taken, now_unix_ns=2)
    with pytest.raises(InternalError):
        await store.save(
            channel,
            replace(running, nonce=2, state=state_of(b"another")),
            now_unix_ns=3,
        )
    later = replace(running, nonce=3, state=state_of(b"another"))
    await store.save(channel, later, now_unix_ns=3)
    store._recent.clear()
    assert await store.payment(running.task_id) == later


async def test_superseded_batch_is_repaid_individually_with_later_nonces(store):
    channel, payments = rows(3, status=PaymentStatus.REFUSED)
    await store.save(channel, *payments, now_unix_ns=1)
    for nonce, payment in enumerate(payments, start=7):
        alone = replace(
            payment,
            nonce=nonce,
            state=state_of(b"%d" % nonce),
            status=PaymentStatus.AGREED,
        )
        await store.save(channel, alone, now_unix_ns=nonce)
        assert await store.payment(payment.task_id) == alone


async def test_version_1_store_retains_payments_and_accepts_batches(tmp_path):
    path = tmp_path / "payments.db"
    channel, payments = rows(16, nonce=41, first=100)
    first = Schema("payment store", SCHEMA.migrations[:1])
    with closing(open_database(path, first)) as old:
        old.execute("PRAGMA user_version = 0")
        old.execute(
            "INSERT INTO channels VALUES (?, ?, 'payer', ?, ?, NULL, 1)",
            (channel.channel_id, channel.peer_id, channel.terms, channel.agreed),
        )
        for number in range(1, 41):
            old.execute(
                "INSERT INTO payments VALUES (?, ?, ?, ?, 'agreed', ?)",
                (task(number), channel.channel_id, number, b"%d" % number, number),
            )
    store = await PaymentStore.open(path)
    await store.save(channel, *payments, now_unix_ns=2)
    with pytest.raises(InternalError):
        wrong = replace(payments[0], task_id=task(999), nonce=40)
        await store.save(channel, wrong, now_unix_ns=3)
    await store.close()

    store = await PaymentStore.open(path)
    for number in range(1, 41):
        stored = await store.payment(task(number))
        assert (stored.nonce, stored.status) == (number, PaymentStatus.AGREED)
    for payment in payments:
        assert await store.payment(payment.task_id) == payment
    await store.close()


async def test_batched_tasks_remain_paid_after_restart(tmp_path):
    async with open_pair(tmp_path) as pair:
        channel_id = await pair.payer.open_channel(PAYEE.peer_id, Minor(1000))
        async with queued_payments(pair, channel_id) as queued:
            tasks = [await queued.join(price) for price in (2, 3, 4)]
        payments = {task_id: queued.payments[task_id] for task_id in tasks}
    async with open_pair(tmp_path) as pair:
        for price, task_id in enumerate(tasks, start=2):
            receipt = queued.receipts[task_id]
            for manager in (pair.payer, pair.payee):
                assert await manager.is_paid(task_id, receipt_sha256(receipt))
                assert not await manager.is_paid(task_id, "00" * 32)
            again = await pair.payer.pay(
                channel_id, Minor(price), task_id=task_id, receipt=receipt
            )
            assert again == payments[task_id]
        assert pair.network.sent == []
