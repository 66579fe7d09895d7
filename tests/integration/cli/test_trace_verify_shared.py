"""`zerostate trace verify` on a channel state that pays for several tasks."""

from dataclasses import replace

import pytest

from zerostate.evidence.channel import decode_state, encode_state
from zerostate.evidence.channel_update import ChannelUpdate, TaskPayment
from zerostate.evidence.receipt import receipt_sha256
from zerostate.ids import new_task_id
from zerostate.semconv import attributes as attr
from zerostate.units import Minor

STATE = attr.EVENT_PAYMENT_STATE
PRICE = attr.PAYMENT_AMOUNT.replace(".", "__")


def entry_for(recording, **changes):
    """Return the correct payment entry for a recording's task, with `changes` applied."""
    receipt = recording.receipt
    part = TaskPayment(
        receipt.task_id, receipt_sha256(recording.sealed_receipt), receipt.price
    )
    return replace(part, **changes)


def unrelated_entry(amount=7):
    return TaskPayment(new_task_id(), "5e" * 32, Minor(amount))


def shared(*parts, nonce=1, before=0):
    """Return the state that pays for `parts` together."""
    first, *others = parts
    total = sum(item.amount for item in parts)
    return ChannelUpdate(
        nonce,
        Minor(before + total),
        first.task_id,
        first.receipt_sha256,
        first.amount,
        tuple(others),
    )


def paid_by(recording, *parts):
    """Return the recording with its state replaced by one that pays for `parts`."""
    return recording.with_evidence(STATE, recording.signed(shared(*parts)))


def rows(result):
    return {row.name: row for row in result.rows}


@pytest.mark.parametrize("index", [0, 1, 2])
def test_shared_state_verifies_at_any_position(recording, index):
    parts = [unrelated_entry(), unrelated_entry(9)]
    parts.insert(index, entry_for(recording))

    verified = paid_by(recording, *parts).verify()

    result = verified.result
    assert (result.verdict, result.reasons) == ("verified", ())
    price = str(recording.receipt.price)
    assert (rows(result)["price"].claimed, rows(result)["price"].paid) == (
        (price,),
        price,
    )
    assert rows(result)["task_id"].paid == recording.receipt.task_id
    payment = verified.as_json()["payment"]
    assert (payment["amount"], payment["net"]) == (
        recording.receipt.price,
        recording.receipt.price + 16,
    )


def test_tasks_sharing_a_state_verify_separately(recording, other_recording):
    both = recording.signed(shared(entry_for(recording), entry_for(other_recording)))
    channel_id = recording.terms.channel_id
    # The other task's spans, as if it had been paid on the same channel.
    other = other_recording.with_evidence(STATE, both)
    for name in ("payment.transaction", "payment.channel.update", "payment.verify"):
        other = other.claiming(name, channel__id=channel_id)

    result = [
        item.verify().result for item in (recording.with_evidence(STATE, both), other)
    ]

    assert [(item.verdict, item.reasons) for item in result] == [("verified", ())] * 2
    assert {item.payment.update.task_id for item in result} == {
        recording.receipt.task_id,
        other_recording.receipt.task_id,
    }


@pytest.mark.parametrize("is_first", [True, False])
@pytest.mark.parametrize(
    ("changes", "row"),
    [
        ({"receipt_sha256": "1" * 64}, "receipt_sha256"),
        ({"amount": Minor(1)}, "price"),
        ({"amount": Minor(10_000)}, "price"),
    ],
    ids=["another receipt", "too little", "too much"],
)
def test_mismatched_payment_entry_differs(recording, changes, row, is_first):
    parts = [entry_for(recording, **changes), unrelated_entry()]

    result = paid_by(recording, *parts[:: 1 if is_first else -1]).verify().result

    assert result.verdict == "differs"
    assert rows(result)[row].paid == str(next(iter(changes.values())))
    assert rows(result)[row].verdict == "differs"


def test_entry_with_other_task_id_does_not_pay_for_task(recording):
    moved = entry_for(recording, task_id=new_task_id())

    result = paid_by(recording, unrelated_entry(), moved).verify().result

    assert result.verdict == "differs"
    assert result.payment is None
    assert any("for another task" in reason for reason in result.reasons)
    assert any("payments add up to 0" in reason for reason in result.reasons)


def test_extra_state_for_unrelated_tasks_differs(recording):
    later = shared(
        unrelated_entry(), unrelated_entry(), nonce=2, before=recording.state.update.net
    )
    added = recording.and_evidence(STATE, recording.signed(later), payment__nonce=2)

    result = added.verify().result

    assert result.verdict == "differs"
    assert any("and 1 more" in reason for reason in result.reasons)


@pytest.mark.parametrize(
    "tamper",
    [
        lambda others: (),
        lambda others: others[::-1],
        lambda others: (*others, unrelated_entry()),
        lambda others: (replace(others[0], amount=Minor(8)), others[1]),
        lambda others: (replace(others[0], receipt_sha256="5f" * 32), others[1]),
        lambda others: (replace(others[0], task_id=new_task_id()), others[1]),
    ],
    ids=["dropped", "reversed", "added", "amount", "receipt", "task"],
)
def test_entries_modified_after_signing_are_forged(recording, tamper):
    parts = entry_for(recording), unrelated_entry(), unrelated_entry(9)
    state = decode_state(recording.signed(shared(*parts)))
    changed = replace(state.update, others=tamper(state.update.others))
    forged = encode_state(replace(state, update=changed))

    result = recording.with_evidence(STATE, forged).verify().result

    assert result.verdict == "forged"
    assert result.payment is None


@pytest.mark.parametrize(
    ("claim", "value"),
    [("payment__amount", "sum"), ("task__id", "other")],
)
def test_span_claiming_total_or_other_entry_differs(recording, claim, value):
    parts = unrelated_entry(), entry_for(recording)
    claimed = {"sum": shared(*parts).total, "other": parts[0].task_id}[value]
    altered = paid_by(recording, *parts).claiming(
        "payment.transaction", **{claim: claimed}
    )

    result = altered.verify().result

    assert result.verdict == "differs"
    assert any(
        str(claimed) in reason and "the attached state has" in reason
        for reason in result.reasons
    )


def test_states_with_same_nonce_conflict_despite_equal_entry(recording):
    entry = entry_for(recording)
    first, second = (
        recording.signed(shared(entry, unrelated_entry())) for _ in range(2)
    )

    result = (
        recording.with_evidence(STATE, first)
        .and_evidence(STATE, second)
        .verify()
        .result
    )

    assert result.verdict == "conflicting"
    assert "two states with nonce 1" in result.reasons[0]


def test_consecutive_state_must_move_sum_of_entries(recording):
    entry = entry_for(recording)
    before = ChannelUpdate(
        1,
        Minor(50),
        recording.receipt.task_id,
        recording.receipt.manifest_sha256,
        Minor(50),
    )

    def followed_by(moved):
        after = shared(entry, unrelated_entry(7), nonce=2)
        last = replace(after, net=Minor(50 + moved))
        added = recording.with_evidence(STATE, recording.signed(before))
        return added.and_evidence(STATE, recording.signed(last), payment__nonce=2)

    expected = entry.amount - 50 + 7
    result = followed_by(expected).verify().result
    assert not any("moves" in reason for reason in result.reasons)
    result = followed_by(expected + 1).verify().result
    assert result.verdict == "conflicting"
    assert f"declares payments of {expected}" in result.reasons[0]
