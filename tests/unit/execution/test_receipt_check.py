"""Offline receipt verification."""

import dataclasses
import hashlib

import pytest

from zerostate.errors import EnvelopeError, EvidenceError
from zerostate.evidence.identity import Identity
from zerostate.evidence.receipt import Receipt, seal_receipt
from zerostate.execution.manifest import Limits, Manifest, PriceTerms
from zerostate.execution.receipt_check import check_receipt
from zerostate.execution.signed_manifest import seal_manifest

EXECUTOR = Identity(bytes(range(32)))
REQUESTER = Identity(bytes(reversed(range(32))))
MODULE, INPUT, OUTPUT = b"a module", b"an input", b"an output"


def sha256(data):
    return hashlib.sha256(data).hexdigest()


TERMS = Manifest(
    name="task",
    version="1",
    module_sha256=sha256(MODULE),
    limits=Limits(fuel=5_000_000_000, memory_bytes=1 << 20),
    price=PriceTerms(base=10, per_gigafuel=5, max_total=100),
)
MANIFEST = seal_manifest(REQUESTER, TERMS)
RECEIPT = Receipt(
    task_id="task-" + "1" * 32,
    trace_id="a" * 32,
    guild_id="guild-" + "2" * 32,
    requester=REQUESTER.peer_id,
    executor=EXECUTOR.peer_id,
    manifest_sha256=sha256(MANIFEST),
    module_sha256=sha256(MODULE),
    input_sha256=sha256(INPUT),
    output_sha256=sha256(OUTPUT),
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
    price=20,
)


def check(receipt=RECEIPT, **overrides):
    defaults = {
        "manifest": MANIFEST,
        "module": MODULE,
        "task_input": INPUT,
        "output": OUTPUT,
    }
    return check_receipt(seal_receipt(EXECUTOR, receipt), **(defaults | overrides))


def test_consistent_receipt_is_proven():
    result = check()

    assert result.is_proven
    assert (result.receipt, result.manifest) == (RECEIPT, TERMS)


def test_omitted_data_is_not_checked():
    assert check(module=None, task_input=None, output=None).is_proven


def test_unsealed_manifest_is_accepted():
    plain = TERMS.canonical_bytes()

    assert check(changed(manifest_sha256=sha256(plain)), manifest=plain).is_proven


def changed(**fields):
    return dataclasses.replace(RECEIPT, **fields)


@pytest.mark.parametrize(
    ("overrides", "field"),
    [
        ({"manifest": TERMS.canonical_bytes()}, "manifest_sha256"),
        ({"module": b"another"}, "module_sha256"),
        ({"task_input": b"another"}, "input_sha256"),
        ({"output": b"another"}, "output_sha256"),
    ],
)
def test_hash_mismatch_is_reported(overrides, field):
    (problem,) = check(**overrides).problems

    assert problem.startswith(f"{field}: ")


def test_length_mismatch_is_reported():
    lengths = {"input_bytes": len(INPUT), "output_bytes": len(OUTPUT)}
    assert check(changed(**lengths)).is_proven

    for field, length in lengths.items():
        (problem,) = check(changed(**lengths | {field: length + 1})).problems
        assert problem.startswith(f"{field}: {length + 1}")


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"exit_code": 3}, ["exit_code"]),
        ({"trap": "unreachable"}, ["trap"]),
        ({"outcome": "trap"}, ["output_sha256", "price"]),
        ({"outcome": "trap", "price": 0}, ["output_sha256"]),
        ({"ended_unix_ns": 1}, ["ended_unix_ns"]),
        ({"price": 21}, ["price"]),
        ({"price": 19}, ["price"]),
        ({"fuel_used": 5_000_000_001, "price": 36}, ["fuel_used"]),
        ({"memory_peak_bytes": 1 << 21}, ["memory_peak_bytes"]),
    ],
)
def test_inconsistent_fields_are_reported(fields, expected):
    result = check(changed(**fields))

    assert [problem.partition(":")[0] for problem in result.problems] == expected
    assert not result.is_proven


PAYS_FAILURES = TERMS.model_copy(
    update={
        "price": PriceTerms(
            base=10,
            per_gigafuel=5,
            max_total=30,
            on_failure={"trap": "metered", "exit_code": "base"},
        )
    }
)
TRAPPED = changed(
    outcome="trap", output_sha256=sha256(b""), fuel_used=5_000_000_000, price=30
)
EXITED = {"outcome": "exit_code", "exit_code": 3}


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({}, []),
        ({"fuel_used": 2_000_000_000, "price": 20}, []),
        ({"price": 31}, ["price"]),
        ({"price": 0}, ["price"]),
        ({**EXITED, "price": 10}, []),
        ({**EXITED, "price": 30}, ["price"]),
        ({**EXITED, "price": 10, "exit_code": 0}, ["exit_code"]),
        ({"outcome": "out_of_fuel", "price": 10}, ["price"]),
        ({"outcome": "worker_lost", "price": 10}, ["price"]),
        ({"outcome": "worker_lost", "price": 0}, []),
    ],
)
def test_failure_price_must_match_signed_terms(fields, expected):
    sealed = seal_manifest(REQUESTER, PAYS_FAILURES)
    receipt = dataclasses.replace(TRAPPED, manifest_sha256=sha256(sealed), **fields)
    result = check(receipt, manifest=sealed, output=b"")

    assert [problem.partition(":")[0] for problem in result.problems] == expected


def test_module_differing_from_manifest_is_reported():
    receipt = changed(module_sha256=sha256(b"another"))

    (problem,) = check(receipt, module=b"another").problems

    assert problem == f"module_sha256: the manifest specifies {sha256(MODULE)}"


def test_manifest_signed_by_non_requester_is_reported():
    sealed = seal_manifest(EXECUTOR, TERMS)

    result = check(changed(manifest_sha256=sha256(sealed)), manifest=sealed)

    assert result.manifest is None
    assert result.problems[0].startswith("manifest: signature: ")


def test_all_problems_are_reported_together():
    result = check(changed(exit_code=1, price=1), module=b"", output=b"")

    assert [problem.partition(":")[0] for problem in result.problems] == [
        "module_sha256",
        "output_sha256",
        "exit_code",
        "price",
    ]


def test_invalid_envelope_raises():
    sealed = bytearray(seal_receipt(EXECUTOR, RECEIPT))
    sealed[-1] ^= 1

    with pytest.raises(EnvelopeError):
        check_receipt(bytes(sealed), manifest=MANIFEST)
    with pytest.raises((EnvelopeError, EvidenceError)):
        check_receipt(b"", manifest=MANIFEST)


@pytest.mark.parametrize(
    "fields",
    [
        {"ended_unix_ns": RECEIPT.started_unix_ns},
        {"memory_peak_bytes": 1 << 20},
        {"fuel_used": 5_000_000_000, "price": 35},
    ],
)
def test_value_at_its_limit_is_consistent(fields):
    assert check(changed(**fields)).is_proven


def test_invalid_manifest_does_not_hide_other_problems():
    sealed = seal_manifest(EXECUTOR, TERMS)

    result = check(
        changed(manifest_sha256=sha256(sealed), exit_code=1), manifest=sealed
    )

    assert [p.partition(":")[0] for p in result.problems] == ["exit_code", "manifest"]
