"""`TaskPayments`: the deposits of the channels through which tasks are paid."""

import pytest
import trio

from kit.payment.parties import PAYEE, open_pair
from zerostate.execution.manifest import PriceTerms
from zerostate.node.task.payment import TaskPayments
from zerostate.node.task.report import AmountDue
from zerostate.payment import PaymentTracer
from zerostate.units import Minor

DEPOSIT = 1000


@pytest.fixture
async def pair(tmp_path):
    async with open_pair(tmp_path, max_channels_per_peer=8) as pair:
        yield pair


async def pay(pair, price):
    """Pay for a task whose price cap is far above the deposit."""
    tracer = PaymentTracer(pair.spans.provider)
    payments = TaskPayments(pair.payer, tracer=tracer, deposit=Minor(DEPOSIT))
    terms = PriceTerms(base=price, per_gigafuel=0, max_total=100 * DEPOSIT)
    await payments.pay(AmountDue.by(pair.issue(price)[1], terms), lambda _report: None)


async def channels(pair):
    return sorted((v.deposit, v.paid, v.phase) for v in await pair.payer.views())


async def test_deposit_is_the_configured_one_and_is_used_up(pair):
    for _ in range(5):
        await pay(pair, 300)
    assert await channels(pair) == [(DEPOSIT, 600, "open"), (DEPOSIT, 900, "settled")]


async def test_price_above_the_deposit_locks_nothing_more(pair):
    for price in (300, 2500, 300):
        await pay(pair, price)
    assert await channels(pair) == [(DEPOSIT, 600, "open"), (2500, 2500, "settled")]


async def test_concurrent_payments_are_made_once_and_leave_one_channel_open(pair):
    async with trio.open_nursery() as nursery:
        for _ in range(40):
            nursery.start_soon(pay, pair, 300)
    assert pair.payer.totals.by_peer()[PAYEE.peer_id].paid == 40 * 300
    assert [phase for *_, phase in await channels(pair)].count("open") == 1


async def test_payment_moves_on_if_its_channel_is_closed_first(pair, monkeypatch):
    await pay(pair, 300)
    choose = pair.payer.open_channel

    async def choose_and_close(*arguments, **options):
        monkeypatch.undo()
        channel_id = await choose(*arguments, **options)
        await pair.payer.close(channel_id)
        return channel_id

    monkeypatch.setattr(pair.payer, "open_channel", choose_and_close)
    await pay(pair, 200)
    assert await channels(pair) == [(DEPOSIT, 200, "open"), (DEPOSIT, 300, "settled")]
