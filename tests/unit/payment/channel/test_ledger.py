"""The rows that each write of the ledger leaves in a real store."""

from dataclasses import replace

import pytest

from kit.payment.parties import PAYEE, PAYER
from kit.payment.signed_states import (
    IN_FLIGHT,
    PAID,
    TERMS,
    UNBOUND,
    cosigned,
    proposed,
    task,
    update,
)
from zerostate.errors import ChannelNotFoundError, StoreCorruptError
from zerostate.evidence.channel import decode_state, verify_cosigned
from zerostate.evidence.channel_update import OPENING
from zerostate.payment.channel.ledger import Ledger, agreed_bytes, agreed_of, load_row
from zerostate.payment.lifecycle import Lifecycle, Phase
from zerostate.payment.state import ChannelState, new_channel
from zerostate.payment.store.payment_store import PaymentStore
from zerostate.payment.store.rows import PaymentRow, PaymentStatus, Role
from zerostate.testing import FakeClock

CHANNEL = TERMS.channel_id
LIFE = Lifecycle(Phase.OPEN, window_s=60, expires_unix_s=2 * 10**9)
AGREED = ChannelState(TERMS, cosigned(update(2, 20)))
CONTEXT = f"00-{'a' * 32}-{'b' * 16}-01"


@pytest.fixture
async def ledger(tmp_path):
    store = await PaymentStore.open(tmp_path / "payments.db")
    try:
        yield Ledger(store, FakeClock(), max_in_memory=2)
    finally:
        await store.close()


async def on_disk(ledger):
    return load_row(await ledger.stored(CHANNEL))


@pytest.mark.parametrize(
    ("state", "number", "status"),
    [(PAID, 1, PaymentStatus.AGREED), (IN_FLIGHT, 2, PaymentStatus.PROPOSED)],
)
async def test_save_stores_the_payment_of_the_latest_update(
    ledger, state, number, status
):
    newest = await ledger.save(
        state, Role.PAYER, interim=True, paid=3, trace_contexts={task(number): CONTEXT}
    )

    assert decode_state(newest).update.nonce == number
    assert await ledger.store.payment(task(number)) == PaymentRow(
        task(number), CHANNEL, number, newest, status, CONTEXT, interim=True, paid=3
    )


@pytest.mark.parametrize("progress", [{}, {"interim": True, "paid": 3}])
async def test_rejected_update_stays_in_flight(ledger, progress):
    proposal = await ledger.save(IN_FLIGHT, Role.PAYER, **progress)

    await ledger.mark_rejected(IN_FLIGHT, **progress)

    assert await ledger.store.payment(task(2)) == PaymentRow(
        task(2), CHANNEL, 2, proposal, PaymentStatus.REFUSED, **progress
    )
    assert await on_disk(ledger) == IN_FLIGHT
    assert await ledger.load(CHANNEL, Role.PAYER, peer_id=PAYEE.peer_id) == IN_FLIGHT


@pytest.mark.parametrize("progress", [{}, {"interim": True, "paid": 3}])
async def test_adopted_state_keeps_the_progress_of_a_known_task(ledger, progress):
    await ledger.save(IN_FLIGHT if progress else PAID, Role.PAYER, **progress)

    await ledger.save_compared(AGREED, Role.PAYER)

    assert await ledger.store.payment(task(2)) == PaymentRow(
        task(2), CHANNEL, 2, agreed_bytes(AGREED), PaymentStatus.AGREED, **progress
    )


@pytest.mark.parametrize(
    ("role", "peer"), [(Role.PAYER, PAYEE), (Role.PAYEE, PAYER)], ids=["payer", "payee"]
)
@pytest.mark.parametrize(
    ("method", "arguments"),
    [("save", ()), ("save_channel", ()), ("save_compared", ()), ("mark_synced", ()), ("settle", (2,))],
)  # fmt: skip
async def test_write_updates_the_store_the_cache_and_the_listener(
    ledger, role, peer, method, arguments
):
    await ledger.save(replace(PAID, life=LIFE), role)
    state, saved = replace(AGREED, life=replace(LIFE, tx_hash="0xaa")), []
    ledger.on_saved = lambda *each: saved.append(each)

    await getattr(ledger, method)(state, role, *arguments)

    row = await ledger.stored(CHANNEL)
    assert saved == [(state, row)]
    assert (load_row(row), row.role, row.peer_id) == (state, role, peer.peer_id)
    assert await ledger.load(CHANNEL, role) is state


async def test_restored_channel_is_loaded_as_unsynced(ledger):
    await ledger.save(PAID, Role.PAYER)

    row = replace(await ledger.stored(CHANNEL), unsynced=True)

    assert load_row(row) == replace(PAID, unsynced=True)


async def test_damaged_row_is_reported_as_corruption(ledger):
    await ledger.save(PAID, Role.PAYER)
    row = await ledger.stored(CHANNEL)

    for damage in ({"agreed": b"\xff"}, {"proposed": row.agreed}):
        with pytest.raises(StoreCorruptError, match=CHANNEL):
            load_row(replace(row, **damage))


async def test_agreed_state_is_encoded_whatever_is_cached(ledger):
    encoded = ledger.agreed(AGREED)
    assert verify_cosigned(encoded).update == AGREED.agreed.update
    assert agreed_of(TERMS, encoded) == AGREED.agreed

    for cached in (PAID, AGREED):
        await ledger.save(cached, Role.PAYER)
        assert ledger.agreed(AGREED) == encoded


async def test_proposal_is_encoded_again_when_the_terms_change(ledger):
    opening = ChannelState(UNBOUND, None, proposed(OPENING))
    await ledger.save(opening, Role.PAYER)

    proposal = await ledger.save(replace(opening, terms=TERMS), Role.PAYER)

    assert decode_state(proposal).terms == (await ledger.stored(CHANNEL)).terms
    assert (await on_disk(ledger)).terms == TERMS


async def test_forgotten_opening_is_in_neither_the_cache_nor_the_store(ledger):
    await ledger.save(ChannelState(UNBOUND, None, proposed(OPENING)), Role.PAYER)

    await ledger.forget_opening(CHANNEL)

    with pytest.raises(ChannelNotFoundError, match=f"{CHANNEL} in which"):
        await ledger.load(CHANNEL, Role.PAYER)
    with pytest.raises(ChannelNotFoundError):
        await ledger.stored(CHANNEL)


async def test_least_recently_used_channel_is_evicted(ledger):
    all_terms = [replace(TERMS, deposit=deposit) for deposit in (1, 2, 3)]
    first, second, third = (ChannelState(t, cosigned(OPENING, t)) for t in all_terms)
    for state in (first, second):
        await ledger.save(state, Role.PAYER)
    await ledger.load(first.channel_id, Role.PAYER)

    await ledger.save(third, Role.PAYER)

    assert await ledger.load(first.channel_id, Role.PAYER) is first
    assert await ledger.load(third.channel_id, Role.PAYER) is third
    read = await ledger.load(second.channel_id, Role.PAYER)
    assert read is not second
    assert read is await ledger.load(second.channel_id, Role.PAYER)


async def test_write_without_the_required_update_is_a_programming_error(ledger):
    with pytest.raises(ValueError, match="no signed state"):
        await ledger.save(new_channel(TERMS), Role.PAYER)
    with pytest.raises(ValueError, match="no update is in flight"):
        await ledger.mark_rejected(PAID)
    with pytest.raises(ValueError, match="is not open"):
        ledger.agreed(new_channel(TERMS))


async def test_row_of_a_restored_channel_stays_unsynced(ledger):
    rows = []
    ledger.on_saved = lambda _, row: rows.append(row)

    await ledger.save_channel(replace(PAID, unsynced=True), Role.PAYER)

    assert [row.unsynced for row in rows] == [True]
