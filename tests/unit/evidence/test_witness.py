"""Signing and verification of witness statements."""

from dataclasses import replace

import pytest

from zerostate.errors import EnvelopeError, EvidenceError
from zerostate.evidence import receipt_pb2 as pb
from zerostate.evidence.envelope import seal, unseal
from zerostate.evidence.identity import Identity
from zerostate.evidence.receipt import Receipt, receipt_sha256, seal_receipt
from zerostate.evidence.witness import (
    DOMAIN,
    MAX_STATEMENT_BYTES,
    PAYLOAD_TYPE,
    ReceiptWitness,
    open_witness,
    seal_witness,
)

EXECUTOR, REQUESTER, WITNESS = (Identity(bytes([n]) * 32) for n in (1, 2, 3))
SEEN_NS = 1_800_000_000_000_000_000
RECEIPT = Receipt(
    task_id="task-" + "1" * 32,
    trace_id="a" * 32,
    guild_id="guild-" + "2" * 32,
    requester=REQUESTER.peer_id,
    executor=EXECUTOR.peer_id,
    manifest_sha256="1" * 64,
    module_sha256="2" * 64,
    input_sha256="3" * 64,
    output_sha256="4" * 64,
    outcome="ok",
    exit_code=0,
    fuel_used=1,
    memory_peak_bytes=2,
    cpu_time_ns=3,
    wall_time_ns=4,
    started_unix_ns=5,
    ended_unix_ns=6,
    engine_version="an engine",
    engine_config_sha256="5" * 64,
    price=7,
)
SEALED = seal_receipt(EXECUTOR, RECEIPT)
STATEMENT = seal_witness(WITNESS, SEALED, seen_unix_ns=SEEN_NS)


def test_statement_round_trips():
    assert open_witness(STATEMENT, receipt=SEALED) == ReceiptWitness(
        receipt_sha256=receipt_sha256(SEALED),
        task_id=RECEIPT.task_id,
        executor=EXECUTOR.peer_id,
        seen_unix_ns=SEEN_NS,
        witness=WITNESS.peer_id,
    )
    assert len(STATEMENT) <= MAX_STATEMENT_BYTES


@pytest.mark.parametrize("party", [EXECUTOR, REQUESTER], ids=["executor", "requester"])
def test_party_to_task_cannot_witness(party):
    with pytest.raises(EvidenceError, match="is a party to the task"):
        seal_witness(party, SEALED, seen_unix_ns=SEEN_NS)
    payload = unseal(STATEMENT, domain=DOMAIN, payload_type=PAYLOAD_TYPE).payload
    forged = seal(party, domain=DOMAIN, payload_type=PAYLOAD_TYPE, payload=payload)
    with pytest.raises(EvidenceError, match="is a party to the task"):
        open_witness(forged, receipt=SEALED)


def test_invalid_receipt_cannot_be_witnessed():
    with pytest.raises((EnvelopeError, EvidenceError)):
        seal_witness(WITNESS, b"a receipt", seen_unix_ns=SEEN_NS)


def test_statement_about_another_receipt_is_rejected():
    other = seal_receipt(EXECUTOR, replace(RECEIPT, price=8))

    with pytest.raises(EvidenceError, match="a different receipt"):
        open_witness(STATEMENT, receipt=other)


@pytest.mark.parametrize(
    "fields",
    [
        {"receipt_sha256": b"\0" * 31},
        {"receipt_sha256": b"\0" * 32},
        {"task_id": "task"},
        {"task_id": "task-" + "9" * 32},
        {"executor": "nobody"},
        {"executor": REQUESTER.peer_id},
        {"seen_unix_ns": 2**63},
    ],
    ids=str,
)
def test_statement_with_wrong_field_is_rejected(fields):
    message = pb.ReceiptWitness.FromString(
        unseal(STATEMENT, domain=DOMAIN, payload_type=PAYLOAD_TYPE).payload
    )
    for name, value in fields.items():
        setattr(message, name, value)
    payload = message.SerializeToString()
    forged = seal(WITNESS, domain=DOMAIN, payload_type=PAYLOAD_TYPE, payload=payload)

    with pytest.raises(EvidenceError):
        open_witness(forged, receipt=SEALED)


@pytest.mark.parametrize("position", range(0, len(STATEMENT), 7))
def test_modified_statement_is_rejected(position):
    changed = bytearray(STATEMENT)
    changed[position] ^= 1

    with pytest.raises((EnvelopeError, EvidenceError)):
        open_witness(bytes(changed), receipt=SEALED)


def test_oversized_statement_is_rejected():
    with pytest.raises(EvidenceError, match="exceeds the limit of 512"):
        open_witness(b"\0" * (MAX_STATEMENT_BYTES + 1), receipt=SEALED)


def test_statement_at_the_size_limit_is_parsed():
    with pytest.raises(EnvelopeError):
        open_witness(bytes(MAX_STATEMENT_BYTES), receipt=SEALED)


def test_latest_representable_time_is_accepted():
    statement = seal_witness(WITNESS, SEALED, seen_unix_ns=2**63 - 1)

    assert open_witness(statement, receipt=SEALED).seen_unix_ns == 2**63 - 1


def test_envelope_has_the_domain_and_type_that_other_peers_expect():
    envelope = unseal(
        STATEMENT,
        domain="zerostate-receipt-witness",
        payload_type=b"/zerostate/receipt-witness/1",
    )

    assert envelope.author == WITNESS.peer_id
