"""Each payment in a batch is traced in its own task's trace, on both peers."""

import pytest
import trio

from kit.payment.chain_parties import MemoryWorld
from kit.payment.queued_payments import queued_payments
from zerostate.errors import PeerUnreachableError
from zerostate.evidence.channel import verify_cosigned
from zerostate.evidence.receipt import receipt_sha256
from zerostate.payment import ExpectedPayment
from zerostate.telemetry.propagation import TraceCarrier
from zerostate.testing import assert_trace
from zerostate.units import Minor

LEADER_TRACE = """
test.task
  payment.transaction
    payment.signature.sign
    payment.verify
      payment.signature.verify
      payment.channel.update
        payment.signature.sign
"""
FOLLOWER_TRACE = """
test.task
  payment.transaction
    payment.verify
"""


def transaction(queued, task_id):
    (span,) = [
        span for span in queued.trace(task_id) if span.name == "payment.transaction"
    ]
    return span


def assert_payment_span(queued, task_id, price):
    """Assert the attributes and state event of one payment's span."""
    span, payment = transaction(queued, task_id), queued.payments[task_id]
    assert dict(span.attributes) == {
        "channel.id": queued.channel_id,
        "task.id": task_id,
        "payment.amount": price,
        "payment.nonce": payment.nonce,
    }
    (event,) = span.events
    assert event.name == "payment.state"
    assert dict(event.attributes) == {
        "payment.state.signed": payment.state,
        "payment.nonce": payment.nonce,
    }
    update = verify_cosigned(payment.state).for_task(task_id).update
    assert (update.task_id, update.amount) == (task_id, price)


async def test_leader_and_batched_payments_are_traced_separately(pair, channel_id):
    async with queued_payments(pair, channel_id) as queued:
        prices = {await queued.join(price): price for price in (2, 3, 4)}
    first, *rest = prices
    assert_trace(queued.trace(first), LEADER_TRACE)
    for task_id in rest:
        assert_trace(queued.trace(task_id), FOLLOWER_TRACE)
        (verify,) = [
            span for span in queued.trace(task_id) if span.name == "payment.verify"
        ]
        assert dict(verify.attributes) == {
            "channel.id": channel_id,
            "task.id": task_id,
            "payment.verified": True,
        }
    for task_id, price in prices.items():
        assert_payment_span(queued, task_id, price)
    spans = pair.spans.spans
    assert len({span.context.trace_id for span in spans}) == 1 + len(prices)


async def test_rejected_payment_fails_all_spans_of_batch(pair, channel_id):
    async with queued_payments(pair, channel_id) as queued:
        first, second = await queued.join(2), await queued.join(3)
        bad = await queued.join(4, issued=False)
    verified = [
        span
        for task_id in (first, second, bad)
        for span in queued.trace(task_id)
        if span.name == "payment.verify"
    ]
    assert len(verified) >= 3
    for span in verified:
        assert span.attributes["error.type"] == "price"
        assert not span.attributes.get("payment.verified")
    for task_id in (first, second, bad):
        span = transaction(queued, task_id)
        assert span.attributes["error.type"] == "price"
        assert "payment.state" not in {event.name for event in span.events}


@pytest.mark.parametrize("lost", ["request", "reply"])
async def test_resent_batch_is_traced_for_resending_task(pair, channel_id, lost):
    async def lose():
        raise PeerUnreachableError("gone")

    async with queued_payments(pair, channel_id) as queued:
        first, second, third = [await queued.join(price) for price in (2, 3, 4)]
        if lost == "request":
            queued.next_request = lose
        else:
            queued.next_reply = lose
    assert transaction(queued, first).attributes["error.type"] == "peer_unreachable"
    for task_id, price in ((second, 3), (third, 4)):
        assert_payment_span(queued, task_id, price)
        assert [span.name for span in queued.trace(task_id)].count(
            "payment.verify"
        ) >= 1
    rows = [
        await pair.payer._ledger.store.payment(task_id) for task_id in (second, third)
    ]
    for task_id, row in zip((second, third), rows, strict=True):
        context = transaction(queued, task_id).context
        assert row.trace_context.split("-")[1:3] == [
            f"{context.trace_id:032x}",
            f"{context.span_id:016x}",
        ]


async def test_retry_span_names_retried_task_not_batch_leader(pair, channel_id):
    async with queued_payments(pair, channel_id) as queued:
        await queued.join(2)
        second = await queued.join(3, issued=False)
    pair.spans.clear()
    receipt = queued.receipts[second]
    pair.issued[second] = ExpectedPayment(receipt_sha256(receipt), Minor(3))
    await pair.payer.pay(channel_id, Minor(3), task_id=second, receipt=receipt)
    span = pair.spans.named("payment.transaction")
    assert span.attributes["task.id"] == second
    assert span.attributes["payment.amount"] == 3


async def test_settlement_links_to_every_task_of_batch(tmp_path):
    async with MemoryWorld(tmp_path).started() as pair:
        channel_id = await pair.open(1000)
        paid = []
        tracer = pair.spans.provider.get_tracer("test")

        async def pay(price):
            with tracer.start_as_current_span("test.task"):
                own = TraceCarrier.inject().traceparent
                paid.append((own.split("-")[1], await pair.pay(channel_id, price)))

        async with trio.open_nursery() as nursery:
            for price in (2, 3, 4):
                nursery.start_soon(pay, price)
        assert {payment.nonce for _trace, payment in paid} == {1}
        async with pair.watching():
            await pair.payer.close(channel_id, wait=True)
            await pair.until("payee", channel_id, "settled")
    settlements = [
        span for span in pair.spans.spans if span.name == "payment.channel.settle"
    ]
    assert len(settlements) == 2
    expected = {(payment.task_id, trace_id) for trace_id, payment in paid}
    for span in settlements:
        assert span.attributes["payment.settled_payments"] == 3
        assert {
            (link.attributes["task.id"], f"{link.context.trace_id:032x}")
            for link in span.links
        } == expected
    names = {span.context.span_id: span.name for span in pair.spans.spans}
    linked = [
        {names[link.context.span_id] for link in span.links} for span in settlements
    ]
    payee_spans = {"payment.channel.update", "payment.verify"}
    assert payee_spans in linked, "the payee must link to its own spans"
    assert {"payment.transaction"} in linked
