"""In-flight payments, which are stored in their channel's row."""

from dataclasses import replace

import pytest

from kit.payment.rows import PROPOSED, channel_row, proposal, state_of
from zerostate.errors import StoreCorruptError
from zerostate.ids import new_channel_id
from zerostate.payment.store.payment_store import PaymentStore
from zerostate.payment.store.rows import PaymentRow, PaymentStatus
from zerostate.units import Minor


@pytest.fixture
async def store(tmp_path):
    store = await PaymentStore.open(tmp_path / "payments.db")
    yield store
    await store.close()


@pytest.mark.parametrize(
    "changes",
    [
        {"status": PaymentStatus.AGREED},
        {"status": PaymentStatus.REFUSED},
        {"interim": True},
        {"paid": Minor(2)},
    ],
)
async def test_payment_gets_row_when_channel_row_cannot_describe_it(store, changes):
    row = channel_row(new_channel_id())
    first = PaymentRow(PROPOSED, row.channel_id, 2, proposal(), PaymentStatus.PROPOSED)
    await store.save(row, first, now_unix_ns=1)
    after = replace(first, **changes)
    await store.save(row, after, now_unix_ns=2)
    assert await store.payment(PROPOSED) == after
    assert len(await store._rows("SELECT * FROM payments")) == 1
    # A resend returns it to the proposed status after a rejection.
    if after.status is PaymentStatus.REFUSED:
        await store.save(row, first, now_unix_ns=3)
        assert await store.payment(PROPOSED) == first


async def test_in_flight_index_tracks_channel_row(store):
    row = channel_row(new_channel_id())
    payment = PaymentRow(
        PROPOSED, row.channel_id, 2, proposal(), PaymentStatus.PROPOSED
    )
    await store.save(row, payment, now_unix_ns=1)
    await store.save(row, now_unix_ns=2)
    assert await store.payment(PROPOSED) == payment, "an unrelated save must keep it"
    await store.save(replace(row, proposed=None), now_unix_ns=3)
    assert await store.payment(PROPOSED) is None
    other = channel_row(new_channel_id())
    elsewhere = replace(payment, channel_id=other.channel_id)
    await store.save(other, elsewhere, now_unix_ns=4)
    await store.save(replace(row, proposed=None), now_unix_ns=5)
    assert await store.payment(PROPOSED) == elsewhere


async def test_corrupt_proposal_is_reported_on_open(tmp_path):
    path = tmp_path / "payments.db"
    row = replace(channel_row(new_channel_id()), proposed=state_of(b"no state"))
    store = await PaymentStore.open(path)
    await store.save(row, now_unix_ns=1)
    await store.close()
    with pytest.raises(StoreCorruptError, match=row.channel_id):
        await PaymentStore.open(path)
