"""The limits of channel terms and states, and the evidence that a state gives."""

from dataclasses import replace

import pytest

from kit.payment.signed_states import (
    RECEIPT_SHA256,
    TERMS,
    UNBOUND,
    cosigned,
    task,
    update,
)
from zerostate.errors import EvidenceError
from zerostate.evidence.channel import (
    ChannelStateEvidence,
    SignedState,
    decode_state,
    encode_state,
    encode_terms,
    open_terms,
    verify_cosigned,
)
from zerostate.evidence.channel_update import TaskPayment, check_update

LARGEST = 2**63 - 1


def batch(size):
    others = (TaskPayment(task(n + 2), "cd" * 32, 1) for n in range(size - 1))
    return replace(update(1, 50), others=tuple(others))


def encoded(signed):
    signatures = signed.payer.signature, signed.payee.signature
    return encode_state(SignedState(encode_terms(TERMS), signed.update, *signatures))


@pytest.mark.parametrize(
    ("last", "beyond"),
    [
        (update(LARGEST, 10), update(LARGEST + 1, 10)),
        (update(1, LARGEST, LARGEST), update(1, LARGEST + 1)),
        (update(1, 10), update(1, 9)),
        (update(1, 1, 1), update(1, 1, 0)),
        (batch(16), batch(17)),
        (update(1, 10), replace(update(1, 10), receipt_sha256=RECEIPT_SHA256[2:])),
    ],
    ids=["nonce", "net", "total", "amount", "batch", "receipt"],
)
def test_update_is_consistent_up_to_each_limit(last, beyond):
    check_update(last)

    with pytest.raises(EvidenceError):
        check_update(beyond)


@pytest.mark.parametrize(("last", "beyond"), [(1, 0), (LARGEST, LARGEST + 1)])
def test_deposit_is_accepted_up_to_each_limit(last, beyond):
    terms = replace(UNBOUND, deposit=last)

    assert open_terms(encode_terms(terms)) == terms
    with pytest.raises(EvidenceError, match="out of bounds"):
        open_terms(encode_terms(replace(UNBOUND, deposit=beyond)))


def test_size_limit_of_a_state_is_inclusive():
    with pytest.raises(EvidenceError, match="not a channel state"):
        decode_state(bytes(4096))
    with pytest.raises(EvidenceError, match="exceeds the limit"):
        decode_state(bytes(4097))


def test_state_may_pay_the_entire_deposit_but_no_more():
    evidence = verify_cosigned(encoded(cosigned(update(1, 100))))

    assert evidence == ChannelStateEvidence(TERMS.channel_id, TERMS, update(1, 100))
    assert (evidence.balance_payer, evidence.balance_payee) == (0, 100)
    with pytest.raises(EvidenceError, match="exceeds the deposit"):
        verify_cosigned(encoded(cosigned(update(1, 101))))


@pytest.mark.parametrize(("role", "other"), [("payer", "payee"), ("payee", "payer")])
def test_wrong_signer_is_reported_by_role(role, other):
    signed = cosigned(update(1, 10))

    with pytest.raises(EvidenceError, match=rf"the {role} \(0x"):
        verify_cosigned(encoded(replace(signed, **{role: getattr(signed, other)})))


def test_evidence_of_a_batch_is_narrowed_to_one_task():
    evidence = ChannelStateEvidence(TERMS.channel_id, TERMS, batch(3))
    payment = replace(update(1, 50, 1), task_id=task(3), receipt_sha256="cd" * 32)

    assert evidence.for_task(task(3)) == replace(evidence, update=payment)
    assert evidence.for_task(task(9)) is evidence


def test_channel_id_of_fixed_terms_does_not_change():
    terms = replace(TERMS, contract="0x" + "12" * 20)

    assert (
        terms.channel_id
        == "0x6039ee64666e9e6e78e7e0dfd5577b353f48de992386fd63895846796a0f6388"
    )
