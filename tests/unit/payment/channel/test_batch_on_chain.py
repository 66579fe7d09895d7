"""Closing, syncing and withdrawing while a batched state is in flight."""

import pytest

from kit.payment.chain_parties import MemoryWorld
from kit.payment.parties import PAYEE, PAYER, Pair, open_pair
from kit.payment.queued_payments import queued_payments
from zerostate.errors import PeerUnreachableError, RemoteError
from zerostate.evidence.channel import decode_state
from zerostate.evidence.receipt import receipt_sha256
from zerostate.payment import ExpectedPayment, wire
from zerostate.payment.keys.key_file import read_key_info
from zerostate.payment.store.backup import back_up_store, restore_store
from zerostate.units import Minor


@pytest.fixture
def world(tmp_path):
    return MemoryWorld(tmp_path)


def as_pair(pair):
    """Adapt a `ChainPair` for `queued_payments`."""
    return Pair(pair.payer, pair.payee, pair.there, pair.spans, pair.issued)


async def lose():
    raise PeerUnreachableError("gone")


async def pay_again(pair, queued, prices):
    for task_id, price in prices.items():
        queued.payments[task_id] = await pair.payer.pay(
            queued.channel_id,
            Minor(price),
            task_id=task_id,
            receipt=queued.receipts[task_id],
        )


async def require_paid(pair, queued, prices):
    for task_id, price in prices.items():
        assert queued.payments[task_id].amount == price
        for manager in (pair.payer, pair.payee):
            digest = receipt_sha256(queued.receipts[task_id])
            assert await manager.is_paid(task_id, digest)


async def leave_batch_in_flight(pair, channel_id, *, reply):
    """Leave a batch of three in flight by dropping its request or response."""
    async with queued_payments(as_pair(pair), channel_id) as queued:
        prices = {await queued.join(price): price for price in (2, 3, 4)}
        disconnect = pair.disconnect

        async def drop_message():
            disconnect(replies=reply)
            await lose()

        if reply:
            queued.next_reply = drop_message
        else:
            queued.next_request = drop_message
    assert set(queued.errors) == set(prices)
    state = await pair.payer.get(channel_id)
    assert [payment.task_id for payment in state.proposed.update.payments] == list(
        prices
    )
    return queued, prices


@pytest.mark.parametrize("reply", [False, True])
async def test_close_completes_in_flight_batch_first(world, reply):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        queued, prices = await leave_batch_in_flight(pair, channel_id, reply=reply)
        async with pair.watching("payee"):
            settlement = await pair.payer.close(channel_id)
        assert settlement.cooperative
        assert settlement.net == 1 + sum(prices.values())
        await pay_again(pair, queued, prices)  # returns the existing payments
        await require_paid(pair, queued, prices)


async def test_unilateral_close_uses_batched_state(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        _line, prices = await leave_batch_in_flight(pair, channel_id, reply=True)
        # The payer never saw the countersignature, but the payee closes with that
        # state.
        assert await pair.payee.close(channel_id, force=True) is None
        on_chain = world.on_chain(channel_id)
        assert (on_chain.nonce, on_chain.net) == (2, 1 + sum(prices.values()))


async def test_sync_recovers_batch_with_lost_response(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        queued, prices = await leave_batch_in_flight(pair, channel_id, reply=True)
        await pair.payer.synchronise(PAYEE.peer_id)
        assert (await pair.payer.get(channel_id)).proposed is None
        sent = len(pair.there.sent)
        await pay_again(pair, queued, prices)
        assert len(pair.there.sent) == sent, "no payment may be resent"
        await require_paid(pair, queued, prices)


async def test_batch_superseded_by_withdrawal_is_paid_individually(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        async with queued_payments(as_pair(pair), channel_id) as queued:
            prices = {
                await queued.join(price, issued=price != 3): price
                for price in (2, 3, 4)
            }
        assert {type(error) for error in queued.errors.values()} == {RemoteError}
        async with pair.watching("payee"):
            await pair.payer.withdraw(channel_id, to_payer=Minor(100))
        assert (await pair.payer.get(channel_id)).proposed is None
        first, rejected, last = prices
        pair.there.sent.clear()
        await pay_again(pair, queued, {first: 2, last: 4})
        updates = [
            decode_state(wire.decode_payment_update(body)).update
            for _kind, body in pair.there.sent
        ]
        assert [update.others for update in updates] == [(), ()]
        assert [update.nonce for update in updates] == [4, 5]
        await require_paid(pair, queued, {first: 2, last: 4})
        receipt = queued.receipts[rejected]
        assert not await pair.payer.is_paid(rejected, receipt_sha256(receipt))
        pair.issued[rejected] = ExpectedPayment(receipt_sha256(receipt), Minor(3))
        await pay_again(pair, queued, {rejected: 3})
        assert (await pair.payee.get(channel_id)).balance_payee == 1 + 2 + 3 + 4


async def test_sync_after_restore_marks_batched_tasks_paid(tmp_path):
    data_dir, backup = tmp_path / "payer", tmp_path / "backup.db"
    async with open_pair(tmp_path) as pair:
        channel_id = await pair.payer.open_channel(PAYEE.peer_id, Minor(1000))
    back_up_store(data_dir, backup)
    async with open_pair(tmp_path) as pair, queued_payments(pair, channel_id) as queued:
        prices = {await queued.join(price): price for price in (2, 3, 4)}
    (data_dir / "payments.db").unlink()
    owner = read_key_info(data_dir).address
    restore_store(backup, data_dir, address=owner, peer_id=PAYER.peer_id)
    async with open_pair(tmp_path) as pair:
        assert await pair.payer._ledger.store.payment(next(iter(prices))) is None
        await pair.payer.synchronise(PAYEE.peer_id)
        await pay_again(pair, queued, prices)
        assert [kind for kind, _body in pair.network.sent] == ["channel_sync"]
        await require_paid(pair, queued, prices)
