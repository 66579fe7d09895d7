"""`check_receipt`: a receipt must match exactly one task."""

import hashlib
from dataclasses import fields, replace

import pytest

from zerostate.errors import EnvelopeError, EvidenceError
from zerostate.evidence.envelope import seal, unseal
from zerostate.evidence.identity import Identity
from zerostate.evidence.receipt import (
    DOMAIN,
    PAYLOAD_TYPE,
    Receipt,
    open_receipt,
    seal_receipt,
)
from zerostate.execution.manifest import Limits, Manifest, PriceTerms
from zerostate.execution.signed_manifest import manifest_sha256, seal_manifest
from zerostate.ids import GuildId, TaskId, TraceIdHex
from zerostate.node.storage.pending_tasks import ExpectedTask
from zerostate.node.task.proof import check_receipt
from zerostate.units import Minor


def sha256(data):
    return hashlib.sha256(data).hexdigest()


EXECUTOR = Identity(bytes([1]) * 32)
REQUESTER = Identity(bytes([2]) * 32)
OTHER = Identity(bytes([3]) * 32)
OUTPUT = b"what the module wrote"
MANIFEST = Manifest(
    name="task",
    version="1",
    module_sha256=sha256(b"module"),
    limits=Limits(),
    price=PriceTerms(base=10, per_gigafuel=5, max_total=40),
)
SEALED = seal_manifest(REQUESTER, MANIFEST)
EXPECTED = ExpectedTask(
    task_id=TaskId("task-" + "1" * 32),
    trace_id="a" * 32,
    guild_id=GuildId("guild-" + "2" * 32),
    requester=REQUESTER.peer_id,
    executor=EXECUTOR.peer_id,
    manifest=SEALED,
    input_sha256=sha256(b"what the module reads"),
    input_bytes=len(b"what the module reads"),
)
DONE = Receipt(
    task_id=EXPECTED.task_id,
    trace_id=TraceIdHex(EXPECTED.trace_id),
    guild_id=EXPECTED.guild_id,
    requester=EXPECTED.requester,
    executor=EXPECTED.executor,
    manifest_sha256=manifest_sha256(SEALED),
    module_sha256=MANIFEST.module_sha256,
    input_sha256=EXPECTED.input_sha256,
    output_sha256=sha256(OUTPUT),
    input_bytes=EXPECTED.input_bytes,
    output_bytes=len(OUTPUT),
    outcome="ok",
    exit_code=0,
    fuel_used=2_000_000_000,
    memory_peak_bytes=131_072,
    cpu_time_ns=90_000_000,
    wall_time_ns=99_000_000,
    started_unix_ns=1_800_000_000_000_000_000,
    ended_unix_ns=1_800_000_000_099_000_000,
    engine_version="wasmtime 50.0.1",
    engine_config_sha256="7" * 64,
    price=Minor(20),
)
FAILED = replace(
    DONE, outcome="trap", output_sha256=sha256(b""), output_bytes=0, price=Minor(0)
)


def check_done(receipt, signer=EXECUTOR):
    sealed = seal_receipt(signer, receipt)
    return check_receipt(sealed, EXPECTED, outcome="ok", output=OUTPUT)


def check_failed(receipt, outcome="trap"):
    sealed = seal_receipt(EXECUTOR, receipt)
    return check_receipt(sealed, EXPECTED, outcome=outcome, output=b"")


def forged(receipt, signer):
    """Return `receipt` signed by a peer other than its executor."""
    own = seal_receipt(EXECUTOR, receipt)
    payload = unseal(own, domain=DOMAIN, payload_type=PAYLOAD_TYPE).payload
    return seal(signer, domain=DOMAIN, payload_type=PAYLOAD_TYPE, payload=payload)


def test_matching_receipt_is_returned():
    assert check_done(DONE) == DONE
    assert check_failed(FAILED) == FAILED


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("requester", OTHER.peer_id),
        ("task_id", "task-" + "9" * 32),
        ("trace_id", "9" * 32),
        ("guild_id", "guild-" + "9" * 32),
        ("manifest_sha256", "9" * 64),
        ("module_sha256", "9" * 64),
        ("input_sha256", "9" * 64),
        ("output_sha256", "9" * 64),
    ],
)
def test_receipt_with_mismatched_field_is_rejected(field, value):
    with pytest.raises(EvidenceError, match=f"prove this task: {field}: "):
        check_done(replace(DONE, **{field: value}))


def test_receipt_from_other_executor_is_rejected():
    with pytest.raises(EvidenceError, match=f"executor: .*got '{OTHER.peer_id}'"):
        check_done(replace(DONE, executor=OTHER.peer_id), signer=OTHER)


def test_receipt_with_forged_signer_is_rejected():
    sealed = forged(DONE, OTHER)

    with pytest.raises(EvidenceError, match=f"{OTHER.peer_id} signed it"):
        check_receipt(sealed, EXPECTED, outcome="ok", output=OUTPUT)


def test_reported_outcome_must_match_receipt():
    with pytest.raises(EvidenceError, match="outcome: expected 'deadline', got 'trap'"):
        check_failed(FAILED, outcome="deadline")


@pytest.mark.parametrize("price", [0, 19, 21, 1000])
def test_price_must_match_terms_and_fuel(price):
    with pytest.raises(EvidenceError, match=f"price: {price}, but the terms give 20"):
        check_done(replace(DONE, price=Minor(price)))


def test_price_is_capped_at_max_total():
    fuel_used = MANIFEST.limits.fuel
    check_done(replace(DONE, fuel_used=fuel_used, price=Minor(40)))

    with pytest.raises(EvidenceError, match="price: 60, but the terms give 40"):
        check_done(replace(DONE, fuel_used=fuel_used, price=Minor(60)))


def test_failed_task_must_be_free_by_default():
    with pytest.raises(EvidenceError, match="price: 20, but the terms give 0"):
        check_failed(replace(FAILED, price=Minor(20)))


def test_receipt_exceeding_manifest_limits_is_rejected():
    limit = MANIFEST.limits.memory_bytes

    with pytest.raises(EvidenceError, match=f"but the limit is {limit}"):
        check_done(replace(DONE, memory_peak_bytes=limit + 1))


def test_all_mismatches_are_reported_together():
    receipt = replace(DONE, trace_id=TraceIdHex("9" * 32), price=Minor(21))

    with pytest.raises(EvidenceError, match=r"trace_id: .*; price: 21, but the"):
        check_done(receipt)


def test_every_known_receipt_field_is_compared():
    measured = {
        "exit_code",
        "fuel_used",
        "memory_peak_bytes",
        "cpu_time_ns",
        "wall_time_ns",
        "started_unix_ns",
        "ended_unix_ns",
        "engine_version",
        "engine_config_sha256",
        "trap",
    }
    known = {field.name for field in fields(Receipt)} - measured
    nothing = ExpectedTask(
        task_id=TaskId(""),
        trace_id="",
        guild_id=GuildId(""),
        requester=OTHER.peer_id,
        executor=OTHER.peer_id,
        manifest=b"another manifest",
        input_sha256="",
        input_bytes=0,
    )

    with pytest.raises(EvidenceError) as failure:
        check_receipt(seal_receipt(EXECUTOR, DONE), nothing, outcome="", output=b"")
    # Manifest fields are compared only if the manifest hash matches.
    with pytest.raises(EvidenceError) as breach:
        check_done(replace(DONE, module_sha256="9" * 64, price=Minor(21)))

    messages = f"{failure.value} {breach.value}"
    assert {name for name in known if f" {name}: " in messages} == known


@pytest.mark.parametrize("data", [b"", b"\xff" * 40, bytes(2000)])
def test_malformed_envelope_is_rejected(data):
    with pytest.raises(EnvelopeError):
        check_receipt(data, EXPECTED, outcome="ok", output=OUTPUT)


def test_tampered_receipt_is_rejected():
    sealed = bytearray(seal_receipt(EXECUTOR, DONE))
    sealed[-1] ^= 1

    with pytest.raises(EnvelopeError):
        check_receipt(bytes(sealed), EXPECTED, outcome="ok", output=OUTPUT)
    sealed[-1] ^= 1
    assert open_receipt(bytes(sealed)) == DONE
