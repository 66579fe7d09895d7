"""Streaming payments: cumulative states, followed by one final receipt."""

from dataclasses import replace

import pytest
import trio

from kit.payment.chain_parties import MemoryWorld
from kit.payment.parties import PAYEE, sealed_receipt
from zerostate.errors import (
    ExposureError,
    InsufficientBalanceError,
    NotConfirmedError,
    PeerUnreachableError,
    PriceError,
    RemoteError,
)
from zerostate.evidence.channel import verify_cosigned
from zerostate.evidence.receipt import receipt_sha256
from zerostate.ids import new_task_id
from zerostate.payment import ExpectedPayment, ExpectedStream
from zerostate.payment.channel.context import FundedChannel
from zerostate.payment.lifecycle import Withdraw
from zerostate.units import Minor

MANIFEST = "5a" * 32


async def apply_without_withdrawals(channel, *changes, apply=FundedChannel.apply):
    """Apply `changes`, ignoring on-chain withdrawal confirmations."""
    await apply(
        channel, *(change for change in changes if not isinstance(change, Withdraw))
    )


@pytest.fixture
def world(tmp_path):
    return MemoryWorld(tmp_path)


def start_stream(pair, channel_id, max_total=500):
    task_id = new_task_id()
    pair.streams[task_id] = ExpectedStream(MANIFEST, Minor(max_total))
    return pair.payer.stream(channel_id, task_id=task_id, manifest_sha256=MANIFEST)


def issue_receipt(pair, stream, price):
    receipt = sealed_receipt(stream.task_id, price)
    expected = ExpectedPayment(receipt_sha256(receipt), Minor(price))
    pair.issued[stream.task_id] = expected
    return receipt


async def test_final_state_contains_total_cost(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 7)
        stream = start_stream(pair, channel_id)
        for total in (100, 250):
            payment = await stream.pay(Minor(total))
            update = verify_cosigned(payment.state).update
            assert (update.amount, update.net) == (total, 7 + total)
            assert update.receipt_sha256 == MANIFEST
        receipt = issue_receipt(pair, stream, 300)
        payment = await stream.finish(Minor(300), receipt)
        update = verify_cosigned(payment.state).update
        assert (update.amount, update.net, update.nonce) == (300, 307, 4)
        assert update.receipt_sha256 == receipt_sha256(receipt)
        verdict = await pair.payer.verify_payment(
            payment, receipt=receipt, max_total=Minor(500)
        )
        assert verdict.problems == ()
        for manager in (pair.payer, pair.payee):
            assert (await manager.get(channel_id)).balance_payee == 307


async def test_concurrent_stream_payments_are_coalesced(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        stream = start_stream(pair, channel_id)
        payments = {}

        async def pay(total):
            payments[total] = await stream.pay(Minor(total))

        async with trio.open_nursery() as nursery:
            for total in range(1, 51):
                nursery.start_soon(pay, total)

        assert all(payments[total].amount >= total for total in range(1, 51))
        state = await pair.payee.get(channel_id)
        assert state.balance_payee == 50
        # One state for the first call, and one for all that queued behind it.
        assert state.nonce <= 2


async def test_excessive_amount_does_not_block_coalesced_payments(world):
    async with world.started() as pair:
        channel_id = await pair.open(100)
        stream = start_stream(pair, channel_id)
        rejected = []

        async def pay(total):
            try:
                payment = await stream.pay(Minor(total))
            except InsufficientBalanceError:
                rejected.append(total)
            else:
                assert payment.amount >= total

        async with trio.open_nursery() as nursery:
            for total in (40, 60, 80, 101):
                nursery.start_soon(pay, total)

        assert rejected == [101]
        assert (await pair.payee.get(channel_id)).balance_payee == 80
        with pytest.raises(PriceError):
            await stream.pay(Minor(79))


async def test_other_payments_can_interleave_with_streams(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        streams = [start_stream(pair, channel_id) for _ in range(2)]
        for total in (10, 20, 30):
            for stream in streams:
                await stream.pay(Minor(total))
            await pair.pay(channel_id, 1)
        for stream in streams:
            await stream.finish(Minor(30), issue_receipt(pair, stream, 30))
        assert (await pair.payee.get(channel_id)).balance_payee == 63


async def test_finished_stream_rejects_further_payments(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        stream = start_stream(pair, channel_id)
        await stream.pay(Minor(10))
        receipt = issue_receipt(pair, stream, 20)
        first = await stream.finish(Minor(20), receipt)
        assert await stream.finish(Minor(20), receipt) == first
        with pytest.raises(PriceError, match="already has a payment"):
            await stream.pay(Minor(30))
        with pytest.raises(PriceError, match="already has a payment"):
            await stream.finish(Minor(21), sealed_receipt(stream.task_id, 21))


async def test_stream_resumes_after_lost_response_and_restart(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        stream = start_stream(pair, channel_id)
        await stream.pay(Minor(10))
        pair.disconnect(replies=True)
        with pytest.raises(PeerUnreachableError):
            await stream.pay(Minor(20))
        streams = pair.streams
    async with world.started() as pair:
        pair.streams.update(streams)
        stream = pair.payer.stream(
            channel_id, task_id=stream.task_id, manifest_sha256=MANIFEST
        )
        payment = await stream.pay(Minor(30))
        assert payment.nonce == 3
        receipt = issue_receipt(pair, stream, 30)
        await stream.finish(Minor(30), receipt)
        assert (await pair.payee.get(channel_id)).balance_payee == 30


async def test_payee_rejects_excessive_or_unknown_stream_payment(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        stream = start_stream(pair, channel_id, max_total=50)
        with pytest.raises(RemoteError, match="maximum of 50"):
            await stream.pay(Minor(51))
        other = await pair.payer.open_channel(PAYEE.peer_id, Minor(2000))
        unknown = pair.payer.stream(
            other, task_id=new_task_id(), manifest_sha256=MANIFEST
        )
        with pytest.raises(RemoteError, match="no payment is expected"):
            await unknown.pay(Minor(1))


async def pay_while(pair, stream, total, hook):
    """Pay, calling `hook` between the payer's signature and the payee's."""

    async def before():
        pair.there.before = None
        hook()

    pair.there.before = before
    return await stream.pay(Minor(total))


@pytest.mark.parametrize("paid_before", [(), (100,)])
async def test_stream_payment_racing_with_receipt_does_not_block_channel(
    world, paid_before
):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        stream = start_stream(pair, channel_id)
        for total in paid_before:
            await stream.pay(Minor(total))
        receipts = []
        payment = await pay_while(
            pair, stream, 200, lambda: receipts.append(issue_receipt(pair, stream, 300))
        )
        assert verify_cosigned(payment.state).update.receipt_sha256 == MANIFEST
        await stream.finish(Minor(300), *receipts)
        await pair.pay(channel_id, 7)
        assert (await pair.payee.get(channel_id)).balance_payee == 307


async def test_stream_payment_for_forgotten_task_does_not_block_channel(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        stream = start_stream(pair, channel_id)
        await stream.pay(Minor(100))
        # Simulates an executor that crashed mid-task and restarted.
        await pay_while(pair, stream, 200, pair.streams.clear)
        await pair.pay(channel_id, 7)
        assert (await pair.payee.get(channel_id)).balance_payee == 207


async def test_wrong_manifest_is_rejected_after_receipt_is_issued(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        stream = start_stream(pair, channel_id)
        await stream.pay(Minor(100))
        issue_receipt(pair, stream, 300)
        other = pair.payer.stream(
            channel_id, task_id=stream.task_id, manifest_sha256="6b" * 32
        )
        with pytest.raises(RemoteError, match="wrong receipt"):
            await other.pay(Minor(200))


async def test_decreasing_total_is_rejected_before_signing(world):
    async with world.started() as pair:
        channel_id = await pair.open(1000)
        stream = start_stream(pair, channel_id)
        await stream.pay(Minor(20))
        sent = len(pair.there.sent)
        with pytest.raises(PriceError, match="already paid"):
            await stream.pay(Minor(10))
        assert len(pair.there.sent) == sent


async def test_exposure_limit_rejects_payments_until_withdrawal(world):
    async with world.started(max_exposure=Minor(100)) as pair:
        channel_id = await pair.open(1000)
        await pair.pay(channel_id, 90)
        task_id = new_task_id()
        receipt = sealed_receipt(task_id, 20)
        expected = ExpectedPayment(receipt_sha256(receipt), Minor(20))
        pair.issued[task_id] = expected

        async def pay():
            return await pair.payer.pay(
                channel_id, Minor(20), task_id=task_id, receipt=receipt
            )

        with pytest.raises(RemoteError, match=ExposureError.code):
            await pay()
        async with pair.watching():
            # The payee withdraws its earnings, and then accepts the payment.
            await pair.eventually(lambda: world.wallet("payee") == 90)
            await pair.eventually(lambda: not world.claimable("payee"))
            for _ in range(2):
                payment = await pay()
                assert payment.nonce == 4
        assert (await pair.payee.get(channel_id)).balance_payee == 110
        assert (await pair.payer.get(channel_id)).balance_payer == 890


async def test_rejected_stream_resumes_after_withdrawal(world):
    async with world.started(max_exposure=Minor(100)) as pair:
        channel_id = await pair.open(1000)
        stream = start_stream(pair, channel_id)
        await stream.pay(Minor(80))
        with pytest.raises(RemoteError, match=ExposureError.code):
            await stream.pay(Minor(120))
        async with pair.watching():
            await pair.eventually(lambda: world.wallet("payee") == 80)
            await pair.eventually(lambda: not world.claimable("payee"))
            await stream.pay(Minor(150))
            await stream.finish(Minor(160), issue_receipt(pair, stream, 160))
        assert (await pair.payee.get(channel_id)).balance_payee == 160


async def test_update_superseded_by_withdrawal_does_not_block_payments(
    world, monkeypatch
):
    """The payee may see the withdrawal confirmed before the payer does."""
    async with world.started(max_exposure=Minor(100)) as pair:
        channel_id = await pair.open(1000)
        stream = start_stream(pair, channel_id)
        await stream.pay(Minor(80))
        with pytest.raises(RemoteError, match=ExposureError.code):
            await stream.pay(Minor(120))
        monkeypatch.setattr(FundedChannel, "apply", apply_without_withdrawals)
        async with pair.watching():
            await pair.eventually(lambda: world.wallet("payee") == 80)
            await pair.eventually(lambda: not world.claimable("payee"))
        real_channel = pair.chains["payer"].channel

        async def as_before(channel_id, **depth):
            return replace(await real_channel(channel_id, **depth), nonce=1)

        monkeypatch.setattr(pair.chains["payer"], "channel", as_before)
        with pytest.raises(NotConfirmedError, match="until its withdrawal"):
            await stream.pay(Minor(150))
        monkeypatch.setattr(pair.chains["payer"], "channel", real_channel)
        await stream.pay(Minor(150))
        assert (await pair.payee.get(channel_id)).balance_payee == 150
