"""`zerostate trace verify` on conflicting channel states and malformed evidence."""

from dataclasses import replace

import pytest

from zerostate.evidence.channel_update import OPENING, ChannelUpdate
from zerostate.evidence.receipt import MAX_RECEIPT_BYTES
from zerostate.semconv import attributes as attr
from zerostate.units import Minor
from zerostate.verification.evidence import MAX_REPORTED

RECEIPT, STATE = attr.EVENT_RECEIPT_ISSUED, attr.EVENT_PAYMENT_STATE


def verdict(recording, *more):
    return recording.verify(*more).result.verdict


def rows(result):
    return {row.name: row for row in result.rows}


def test_two_states_with_one_nonce_conflict(recording):
    update = recording.state.update
    other = replace(update, net=Minor(update.net + 5), amount=Minor(update.amount + 5))

    result = recording.and_evidence(STATE, recording.signed(other)).verify().result

    assert result.verdict == "conflicting"
    assert "two states with nonce 1" in result.reasons[0]


def test_state_that_decreases_net_conflicts(recording):
    update = recording.state.update
    later = replace(update, nonce=update.nonce + 1, net=Minor(1), amount=Minor(1))
    added = recording.and_evidence(STATE, recording.signed(later), payment__nonce=2)

    result = added.verify().result

    assert result.verdict == "conflicting"
    assert "has a lower net amount" in result.reasons[0]


def test_payment_on_two_channels_conflicts(recording):
    terms = replace(recording.terms, salt=b"\7" * 32)
    twice = recording.signed(recording.state.update, terms)

    result = recording.and_evidence(STATE, twice).verify().result

    assert result.verdict == "conflicting"
    assert "2 channels" in result.reasons[0]


def streamed(recording, *amounts):
    """Return the recording with an interim state for each amount before the final state."""
    last = recording.state.update
    added = recording.without_events(STATE)
    updates = [
        ChannelUpdate(
            number,
            Minor(amount),
            last.task_id,
            recording.receipt.manifest_sha256,
            Minor(amount),
        )
        for number, amount in enumerate(amounts, 1)
    ]
    nonce = len(updates) + 1
    final = replace(last, nonce=nonce)
    added = recording.with_evidence(STATE, recording.signed(final))
    for name in ("payment.transaction", "payment.channel.update"):
        added = added.claiming(name, payment__nonce=nonce)
    added = added.with_events(
        lambda event: (
            event
            if event.name != STATE
            else replace(
                event,
                attributes=tuple(
                    (dict(event.attributes) | {"payment.nonce": nonce}).items()
                ),
            )
        )
    )
    for update in updates:
        # Attach interim states to a span that does not claim the final nonce.
        added = added.map(_attach_state(recording, added, update))
    return added


def _attach_state(recording, added, update):
    transaction = added.named("payment.transaction")
    done = []

    def change(span):
        if span.name != "payment.verify" or done:
            return span
        done.append(span)
        event = next(e for e in transaction.events if e.name == STATE)
        attributes = dict(event.attributes) | {
            attr.PAYMENT_STATE_BYTES: recording.signed(update),
            attr.PAYMENT_NONCE: update.nonce,
        }
        carried = replace(event, attributes=tuple(attributes.items()))
        return replace(span, events=(*span.events, carried))

    return change


def test_streamed_payment_is_verified_by_last_state(recording):
    result = streamed(recording, 100, 700).verify().result

    assert (result.verdict, result.reasons) == ("verified", ())
    assert result.payment.update.nonce == 3
    assert rows(result)["price"].paid == str(recording.receipt.price)


def test_streamed_payment_without_receipt_hash_is_unpaid(recording):
    manifest = recording.receipt.manifest_sha256
    update = replace(
        recording.state.update, amount=Minor(9), net=Minor(9), receipt_sha256=manifest
    )
    partly = recording.with_evidence(STATE, recording.signed(update)).claiming(
        "payment.transaction", payment__amount=9
    )

    result = partly.verify().result

    assert result.verdict == "unpaid"
    assert any("payments add up to 9" in reason for reason in result.reasons)


def test_streamed_payment_with_inconsistent_amounts_conflicts(recording):
    update = recording.state.update
    more = replace(
        update, nonce=2, net=Minor(update.net + 50), amount=Minor(update.amount + 1)
    )

    result = (
        recording.and_evidence(STATE, recording.signed(more), payment__nonce=2)
        .verify()
        .result
    )

    assert result.verdict == "conflicting"


def test_opening_state_is_not_a_payment(recording):
    added = recording.and_evidence(STATE, recording.signed(OPENING), payment__nonce=0)

    assert verdict(added) == "differs"  # its span claims nonce 1


@pytest.mark.parametrize(
    "data",
    [b"", b"\0" * 10, b"\xff" * MAX_RECEIPT_BYTES, b"\0" * 100_000],
    ids=["empty", "zeros", "garbage", "oversized"],
)
@pytest.mark.parametrize("event", [RECEIPT, STATE])
def test_malformed_evidence_is_forged(recording, event, data):
    result = recording.with_evidence(event, data).verify().result

    assert result.verdict == "forged"
    assert event in result.reasons[0]


def test_oversized_evidence_is_forged(recording):
    padded = recording.sealed_receipt + b"\0" * MAX_RECEIPT_BYTES

    result = recording.with_evidence(RECEIPT, padded).verify().result

    assert result.verdict == "forged"
    assert "4096" in result.reasons[0]


def test_non_bytes_evidence_is_forged(recording):
    def number(event):
        if event.name != RECEIPT:
            return event
        return replace(event, attributes=((attr.RECEIPT_ENVELOPE, 5),))

    assert verdict(recording.with_events(number)) == "forged"


def test_number_of_reasons_is_limited(recording):
    added = recording
    for number in range(3 * MAX_REPORTED):
        added = added.and_evidence(RECEIPT, bytes([number]))

    result = added.verify().result

    assert result.verdict == "forged"
    assert len(result.reasons) <= MAX_REPORTED + 2
