"""Sealing and opening receipts."""

import dataclasses

import pytest

from zerostate.errors import EnvelopeError, EvidenceError
from zerostate.evidence.envelope import seal, unseal
from zerostate.evidence.identity import Identity
from zerostate.evidence.receipt import (
    DOMAIN,
    MAX_RECEIPT_BYTES,
    PAYLOAD_TYPE,
    Receipt,
    decode_unverified_receipt,
    open_receipt,
    receipt_sha256,
    seal_receipt,
)

EXECUTOR = Identity(bytes(range(32)))
REQUESTER = Identity(bytes(reversed(range(32))))

RECEIPT = Receipt(
    task_id="task-" + "1" * 32,
    trace_id="a" * 32,
    guild_id="guild-" + "2" * 32,
    requester=REQUESTER.peer_id,
    executor=EXECUTOR.peer_id,
    manifest_sha256="3" * 64,
    module_sha256="4" * 64,
    input_sha256="5" * 64,
    output_sha256="6" * 64,
    outcome="ok",
    exit_code=0,
    fuel_used=25_035,
    memory_peak_bytes=131_072,
    cpu_time_ns=90_000_000,
    wall_time_ns=99_000_000,
    started_unix_ns=1_800_000_000_000_000_000,
    ended_unix_ns=1_800_000_000_099_000_000,
    engine_version="wasmtime 50.0.1",
    engine_config_sha256="7" * 64,
    price=2,
)


def test_sealed_receipt_round_trips():
    sealed = seal_receipt(EXECUTOR, RECEIPT)

    assert open_receipt(sealed) == RECEIPT
    assert len(sealed) < MAX_RECEIPT_BYTES
    assert seal_receipt(EXECUTOR, RECEIPT) == sealed


def test_only_executor_can_seal_receipt():
    with pytest.raises(EvidenceError, match="cannot sign"):
        seal_receipt(REQUESTER, RECEIPT)


def test_receipt_signed_by_non_executor_is_rejected():
    payload = receipt_payload(RECEIPT)
    forged = seal(REQUESTER, domain=DOMAIN, payload_type=PAYLOAD_TYPE, payload=payload)

    with pytest.raises(EvidenceError, match="signed it"):
        open_receipt(forged)


def test_signature_from_another_domain_is_rejected():
    payload = receipt_payload(RECEIPT)
    message = seal(
        EXECUTOR,
        domain="zerostate-message",
        payload_type=PAYLOAD_TYPE,
        payload=payload,
    )

    with pytest.raises(EnvelopeError):
        open_receipt(message)


def test_oversized_receipt_is_rejected():
    with pytest.raises(EvidenceError, match="4096"):
        open_receipt(bytes(MAX_RECEIPT_BYTES + 1))


def test_malformed_payload_is_rejected():
    for payload in (b"", b"\xff\xff\xff"):
        sealed = seal(
            EXECUTOR, domain=DOMAIN, payload_type=PAYLOAD_TYPE, payload=payload
        )
        with pytest.raises(EvidenceError, match="not a receipt"):
            open_receipt(sealed)


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("task_id", "task-1"),
        ("trace_id", "A" * 32),
        ("guild_id", ""),
        ("requester", "me"),
        ("output_sha256", "6" * 63),
        ("outcome", "fine"),
        ("price", -1),
        ("fuel_used", 2**63),
        ("exit_code", 2**31),
        ("engine_version", "x" * 65),
        ("trap", "Not A Name"),
        ("trap", "x" * 65),
    ],
)
def test_malformed_field_is_rejected(field, value):
    with pytest.raises(ValueError):  # noqa: PT011  # the message differs by field
        dataclasses.replace(RECEIPT, **{field: value})


def test_receipt_hash_covers_sealed_bytes():
    sealed = seal_receipt(EXECUTOR, RECEIPT)

    assert len(receipt_sha256(sealed)) == 64
    assert receipt_sha256(sealed) != receipt_sha256(sealed + b"\0")


def test_trap_field_is_appended_to_original_encoding():
    without_trap = dataclasses.replace(RECEIPT, outcome="trap")
    with_trap = dataclasses.replace(without_trap, trap="unreachable")

    assert (
        receipt_payload(with_trap)
        == receipt_payload(without_trap) + b"\xaa\x01\x0bunreachable"
    )
    assert open_receipt(seal_receipt(EXECUTOR, with_trap)) == with_trap
    assert open_receipt(seal_receipt(EXECUTOR, without_trap)).trap == ""


def test_size_fields_are_optional_and_appended():
    with_sizes = dataclasses.replace(RECEIPT, input_bytes=0, output_bytes=5)

    assert (
        receipt_payload(with_sizes)
        == receipt_payload(RECEIPT) + b"\xb0\x01\0\xb8\x01\x05"
    )
    assert open_receipt(seal_receipt(EXECUTOR, with_sizes)) == with_sizes
    assert open_receipt(seal_receipt(EXECUTOR, RECEIPT)).input_bytes is None


@pytest.mark.parametrize(
    "field",
    [
        *("fuel_used", "memory_peak_bytes", "cpu_time_ns", "wall_time_ns"),
        *("started_unix_ns", "ended_unix_ns", "price", "input_bytes", "output_bytes"),
    ],
)
def test_integers_range_from_zero_to_the_largest_signed_64_bit_value(field):
    for value in (0, 2**63 - 1):
        receipt = dataclasses.replace(RECEIPT, **{field: value})
        assert open_receipt(seal_receipt(EXECUTOR, receipt)) == receipt
    for value in (-1, 2**63):
        with pytest.raises(ValueError, match=field):
            dataclasses.replace(RECEIPT, **{field: value})


@pytest.mark.parametrize(
    ("field", "last", "beyond"),
    [
        ("exit_code", -(2**31), -(2**31) - 1),
        ("exit_code", 2**31 - 1, 2**31),
        ("engine_version", "x" * 64, "x" * 65),
        ("trap", "x" * 64, "x" * 65),
    ],
)
def test_field_is_accepted_up_to_its_limit(field, last, beyond):
    receipt = dataclasses.replace(RECEIPT, **{field: last})

    assert open_receipt(seal_receipt(EXECUTOR, receipt)) == receipt
    with pytest.raises(ValueError, match=field):
        dataclasses.replace(RECEIPT, **{field: beyond})


@pytest.mark.parametrize("read", [open_receipt, decode_unverified_receipt])
def test_size_limit_is_inclusive(read):
    with pytest.raises(EnvelopeError):
        read(bytes(4096))
    with pytest.raises(EvidenceError, match="exceeds the limit"):
        read(bytes(4097))


def test_forged_receipt_can_be_decoded_for_display():
    payload = receipt_payload(RECEIPT)
    forged = seal(REQUESTER, domain=DOMAIN, payload_type=PAYLOAD_TYPE, payload=payload)

    assert decode_unverified_receipt(forged) == RECEIPT


def test_envelope_has_the_domain_and_type_that_other_peers_expect():
    envelope = unseal(
        seal_receipt(EXECUTOR, RECEIPT),
        domain="zerostate-receipt",
        payload_type=b"/zerostate/receipt/1",
    )

    assert envelope.author == EXECUTOR.peer_id


def receipt_payload(receipt):
    from zerostate.evidence import envelope_pb2

    return envelope_pb2.Envelope.FromString(seal_receipt(EXECUTOR, receipt)).payload
