"""The "Channel states" section of docs/reference/protocol.md, checked against the code."""

import pytest

from interop.protocol_document import machine_readable, section, undescribed_fields
from zerostate.errors import EvidenceError
from zerostate.evidence.channel import decode_state, verify_cosigned
from zerostate.evidence.channel_update import (
    MAX_AMOUNT,
    MAX_BATCH_TASKS,
    payment_hash,
)
from zerostate.evidence.identity import Identity
from zerostate.payment import messages_pb2, wire

DOCUMENTED = machine_readable()
STATES = DOCUMENTED["states"]


def as_fields(update):
    return {
        "nonce": str(update.nonce),
        "net": str(update.net),
        "payments": [
            {
                "task_id": payment.task_id,
                "receipt_sha256": payment.receipt_sha256,
                "amount": str(payment.amount),
            }
            for payment in update.payments
        ],
    }


@pytest.mark.parametrize("vector", STATES, ids=lambda vector: vector["name"])
def test_documented_state_vectors_verify(vector):
    fields = vector["fields"]

    evidence = verify_cosigned(bytes.fromhex(vector["state"]))

    assert fields.items() >= as_fields(evidence.update).items()
    assert evidence.channel_id == vector["channel_id"]
    assert payment_hash(evidence.update).hex() == vector["payment_hash"]
    for role, peer_id in (
        ("payer", evidence.terms.payer),
        ("payee", evidence.terms.payee),
    ):
        assert Identity(bytes.fromhex(vector[role]["seed"])).peer_id == peer_id
    assert {
        "chain_id": str(evidence.terms.chain_id),
        "contract": evidence.terms.contract,
        "deposit": str(evidence.terms.deposit),
        "salt": evidence.terms.salt.hex(),
    }.items() <= fields.items()


@pytest.mark.parametrize("vector", STATES, ids=lambda vector: vector["name"])
def test_proposal_is_state_without_payee_signature(vector):
    proposal = decode_state(bytes.fromhex(vector["proposal"]))
    agreed = decode_state(bytes.fromhex(vector["state"]))

    assert (proposal.terms, proposal.update) == (agreed.terms, agreed.update)
    assert proposal.payer_signature == agreed.payer_signature
    assert proposal.payee_signature == b""
    with pytest.raises(EvidenceError, match="the payee's signature"):
        verify_cosigned(bytes.fromhex(vector["proposal"]))


def test_batch_message_vector_contains_batch_state():
    (message,) = [
        vector for vector in DOCUMENTED["vectors"] if "three tasks" in vector["name"]
    ]
    body = bytes.fromhex(message["fields"]["body"])
    *_, state = STATES

    assert wire.decode_payment_update(body).hex() == state["proposal"]
    others = decode_state(wire.decode_payment_update(body)).update.others
    assert len(wire.traceparents_of(body)) == len(others) + 1 == 3
    assert message["seed"] == state["payer"]["seed"]


@pytest.mark.parametrize("message", ["SignedState", "TaskPayment"])
def test_every_field_of_a_state_is_documented(message):
    assert undescribed_fields("Channel states", "evidence/channel.proto", message) == []


def test_documented_limits_match_code():
    text = section("Tasks and payment")
    (traceparents,) = [
        field
        for field in messages_pb2.PaymentUpdate.DESCRIPTOR.fields
        if field.name == "traceparents"
    ]

    assert f"at most {MAX_BATCH_TASKS}" in text
    assert f"`traceparents` ({traceparents.number})" in text
    assert MAX_AMOUNT == 2**63 - 1
    assert "above 2^63 - 1" in section("Channel states")
