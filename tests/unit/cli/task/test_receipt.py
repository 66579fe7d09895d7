"""Verdicts, exit codes and output of ``zerostate task verify``."""

import dataclasses
import hashlib
import json

import pytest

from zerostate.cli.main import main
from zerostate.evidence.identity import Identity
from zerostate.evidence.receipt import Receipt, seal_receipt
from zerostate.evidence.witness import seal_witness
from zerostate.execution.manifest import Manifest, PriceTerms
from zerostate.execution.proof import ORDER_CAVEAT, UNSIGNED_CAVEAT
from zerostate.execution.signed_manifest import manifest_sha256, seal_manifest
from zerostate.units import Minor

EXECUTOR, REQUESTER = Identity(bytes([1]) * 32), Identity(bytes([2]) * 32)
FILES = {"module": b"a module", "input": b"an input", "output": b"an output"}


def sha256(name):
    return hashlib.sha256(FILES[name]).hexdigest()


TASK_MANIFEST = Manifest(
    name="task",
    version="1",
    module_sha256=sha256("module"),
    price=PriceTerms(base=10, per_gigafuel=5, max_total=100),
)
MANIFEST = seal_manifest(REQUESTER, TASK_MANIFEST)
UNSIGNED_MANIFEST = TASK_MANIFEST.canonical_bytes()
RECEIPT = Receipt(
    task_id="task-" + "1" * 32,
    trace_id="a" * 32,
    guild_id="guild-" + "2" * 32,
    requester=REQUESTER.peer_id,
    executor=EXECUTOR.peer_id,
    manifest_sha256=manifest_sha256(MANIFEST),
    module_sha256=sha256("module"),
    input_sha256=sha256("input"),
    output_sha256=sha256("output"),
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


@pytest.fixture
def verify(tmp_path, capsys):
    """Write the files, overridden by `changed`, and run the command.

    Files listed in `options` are passed explicitly; those in `beside` are placed next
    to the receipt.
    """

    def run(*options, receipt=RECEIPT, beside=(), **changed):
        files = {"witness": b"", "manifest": MANIFEST} | FILES | changed
        (tmp_path / "named").mkdir(exist_ok=True)
        (tmp_path / "receipt").write_bytes(seal_receipt(EXECUTOR, receipt))
        for name, data in files.items():
            (tmp_path / "named" / name).write_bytes(data)
            if name in beside:
                (tmp_path / name).write_bytes(data)
        args = [
            f"--{word}={tmp_path / 'named' / word}" if word in files else word
            for word in options
        ]
        code = main(["task", "verify", str(tmp_path / "receipt"), *args])
        return code, capsys.readouterr()

    return run


def lines(captured):
    return captured.out.splitlines()


ALL = ("manifest", "module", "input", "output")
NO_RERUN = (*ALL, "--no-rerun")


def test_matching_files_confirm_receipt(verify):
    code, captured = verify(*NO_RERUN)

    assert code == 0
    assert lines(captured)[-3:] == [
        "The receipt is confirmed.",
        "Rerun skipped: --no-rerun.",
        ORDER_CAVEAT,
    ]
    assert "same directory" not in captured.out
    assert f"executor              {EXECUTOR.peer_id}" in captured.out
    assert captured.err == ""


def test_manifest_alone_is_sufficient(verify):
    code, captured = verify("manifest", "--json")

    assert code == 0
    verdict = json.loads(captured.out)
    assert (verdict["verdict"], verdict["reasons"]) == ("confirmed", [])
    assert verdict["receipt"] == json.loads(json.dumps(dataclasses.asdict(RECEIPT)))
    assert verdict["rerun"] is None
    again = "Rerun skipped: --module and --input are required."
    assert verdict["notes"] == [again, ORDER_CAVEAT]
    assert verdict["beside"] == []


def test_unsigned_manifest_adds_caveat(verify):
    manifest = UNSIGNED_MANIFEST
    receipt = dataclasses.replace(
        RECEIPT, manifest_sha256=hashlib.sha256(manifest).hexdigest()
    )
    code, captured = verify("manifest", receipt=receipt, manifest=manifest)

    assert code == 0
    assert lines(captured)[-1] == UNSIGNED_CAVEAT


def test_sibling_files_are_used_by_default(verify):
    code, captured = verify("--no-rerun", "--json", beside=ALL)

    verdict = json.loads(captured.out)
    assert (code, verdict["verdict"]) == (0, "confirmed")
    assert verdict["beside"] == list(ALL)
    code, captured = verify("--no-rerun", beside=ALL)
    beside = (
        "Checked against files in the same directory: manifest, module, input, output."
    )
    assert beside in lines(captured)


@pytest.mark.parametrize("name", ALL)
def test_mismatched_sibling_file_contradicts_receipt(verify, name):
    code, captured = verify("--json", beside=ALL, **{name: b"another"})

    verdict = json.loads(captured.out)
    assert (code, verdict["verdict"]) == (4, "contradicted")
    assert verdict["reasons"][0].startswith(f"{name}_sha256: ")
    assert (verdict["rerun"], verdict["notes"]) == (None, [])


def test_explicit_file_overrides_sibling(verify, tmp_path):
    verify("--no-rerun", beside=ALL)
    (tmp_path / "output").write_bytes(b"another")

    code, captured = verify("output", "--no-rerun", "--json")

    assert code == 0
    assert json.loads(captured.out)["beside"] == ["manifest", "module", "input"]


def test_receipt_can_be_specified_by_directory(verify, tmp_path, capsys):
    verify("--no-rerun", beside=ALL)
    (tmp_path / "named" / "output").unlink()
    code = main(["task", "verify", str(tmp_path), "--no-rerun"])

    assert code == 0
    beside = (
        "Checked against files in the same directory: manifest, module, input, output."
    )
    assert beside in capsys.readouterr().out.splitlines()


def test_missing_receipt_prints_hint(tmp_path, capsys):
    (tmp_path / "empty").mkdir()
    for path in (tmp_path / "none", tmp_path / "empty"):
        assert main(["task", "verify", str(path)]) == 2

        error, hint = capsys.readouterr().err.splitlines()
        assert error.endswith(": No such file or directory")
        assert hint.startswith("hint: RECEIPT is ")


def test_sibling_directory_is_ignored(verify, tmp_path):
    (tmp_path / "output").mkdir()
    code, captured = verify(beside=["manifest"])

    assert code == 0
    assert "Checked against files in the same directory: manifest." in lines(captured)


def test_missing_manifest_error_names_location(verify, tmp_path):
    code, captured = verify("module", "--json")

    assert code == 2
    error = json.loads(captured.out)["error"]
    assert error["code"] == "config"
    expected = f"no manifest found next to {tmp_path / 'receipt'}; use --manifest"
    assert error["message"] == expected


# The module's hash matches, but the worker rejects it as invalid WebAssembly.
RERUN_FILES = ("module", "input")


@pytest.mark.parametrize("beside", [True, False])
def test_rerun_is_default_with_module_and_input(verify, beside):
    args = ("manifest",) if beside else ("manifest", *RERUN_FILES)
    code, captured = verify(*args, "--json", beside=RERUN_FILES if beside else ())

    verdict = json.loads(captured.out)
    assert (code, verdict["rerun"]["outcome"]) == (5, "invalid_module")
    assert verdict["verdict"] == "undecided"
    # The local engine version differs from the receipt's.
    assert verdict["reasons"][0].startswith(
        "engine_version: wasmtime 50.0.1 in the receipt"
    )
    assert verdict["notes"] == [ORDER_CAVEAT]


@pytest.mark.parametrize("name", ["module", "input", "output", "manifest"])
def test_mismatched_file_contradicts_receipt(verify, name):
    code, captured = verify(*ALL, "--json", **{name: b"another"})

    verdict = json.loads(captured.out)
    assert (code, verdict["verdict"]) == (4, "contradicted")
    (reason,) = verdict["reasons"]
    assert reason.startswith(f"{name}_sha256: ")


def test_price_above_terms_contradicts_receipt(verify):
    receipt = dataclasses.replace(RECEIPT, price=Minor(21))
    code, captured = verify(*ALL, receipt=receipt)

    assert code == 4
    assert lines(captured)[-2:] == [
        "The receipt is contradicted.",
        "  price: 21, but the terms give 20",
    ]


def test_corrupt_receipt_is_contradicted_and_not_printed(verify, tmp_path, capsys):
    verify("--no-rerun", beside=["manifest"])
    sealed = bytearray((tmp_path / "receipt").read_bytes())
    sealed[-1] ^= 1
    (tmp_path / "receipt").write_bytes(sealed)
    code = main(["task", "verify", str(tmp_path / "receipt")])

    assert code == 4
    _beside, first, reason = capsys.readouterr().out.splitlines()
    assert first == "The receipt is contradicted."
    assert reason.startswith("  receipt: ")


def test_rerun_without_module_is_rejected(verify):
    code, captured = verify("manifest", "input", "--rerun", "--json")

    assert code == 2
    assert json.loads(captured.out)["error"]["code"] == "config"
    assert captured.err.startswith("error: --rerun: --module and --input")


def test_contradicted_receipt_skips_rerun(verify):
    code, captured = verify(*ALL, "--rerun", "--json", output=b"another")

    verdict = json.loads(captured.out)
    assert (code, verdict["rerun"]) == (4, None)


def test_missing_file_error_names_path(verify, tmp_path, capsys):
    code, captured = verify("manifest", f"--module={tmp_path / 'none'}")

    assert code == 2
    assert f"error: module {tmp_path / 'none'}: No such file" in captured.err


def witnessed(receipt=RECEIPT):
    sealed = seal_receipt(EXECUTOR, receipt)
    return seal_witness(
        Identity(bytes([3]) * 32), sealed, seen_unix_ns=1_800_000_000_000_000_000
    )


def test_valid_witness_is_reported(verify):
    files = ("manifest", "witness")
    code, captured = verify(*files, witness=witnessed())

    witness = Identity(bytes([3]) * 32).peer_id
    assert code == 0
    seen = f"{witness} witnessed the receipt at 2027-01-15T08:00:00Z."
    assert seen in captured.out.splitlines()
    code, captured = verify(*files, "--json", witness=witnessed())
    assert json.loads(captured.out)["witness"]["witness"] == witness


@pytest.mark.parametrize(
    "statement",
    [witnessed(dataclasses.replace(RECEIPT, fuel_used=1)), b"", b"\xff" * 200],
    ids=["another receipt", "empty", "no statement"],
)
def test_invalid_witness_contradicts_receipt(verify, statement):
    code, captured = verify("manifest", "witness", witness=statement)

    assert code == 4
    assert "  witness: " in captured.out
    assert "witnessed the receipt" not in captured.out
