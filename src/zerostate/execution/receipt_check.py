"""Offline verification of a receipt against its manifest, module, input and output."""

import hashlib
from collections.abc import Iterator
from dataclasses import dataclass

from zerostate.errors import ExitCodeError, ManifestError
from zerostate.evidence.receipt import OUTCOME_OK, Receipt, open_receipt
from zerostate.execution.manifest import Manifest, load_manifest
from zerostate.execution.signed_manifest import is_sealed, open_manifest

_EMPTY_SHA256 = hashlib.sha256(b"").hexdigest()


@dataclass(frozen=True, slots=True)
class ReceiptCheck:
    receipt: Receipt
    """The receipt, whose executor signature is valid."""

    manifest: Manifest | None
    """The parsed manifest; None if it is invalid or does not match the receipt."""

    problems: tuple[str, ...]
    """All mismatches, each formatted as ``field: problem``."""

    @property
    def is_proven(self) -> bool:
        return not self.problems


def check_receipt(
    data: bytes,
    *,
    manifest: bytes,
    module: bytes | None = None,
    task_input: bytes | None = None,
    output: bytes | None = None,
) -> ReceiptCheck:
    """Verify a sealed receipt against the available task data.

    Checks the executor's signature, the hashes of the supplied data, the requester's
    signature if the manifest is sealed, and that the outcome, usage, price and
    timestamps are consistent with the manifest's limits and terms.

    Args:
        data: The sealed receipt, as received.
        manifest: The manifest bytes that the executor received.
        module: If None, the module hash is compared only with the manifest.
        task_input: If None, the input hash is not checked.
        output: If None, the output hash is not checked.

    Raises:
        EnvelopeError: `data` is not a receipt envelope, or its signature is invalid.
        EvidenceError: The payload is malformed, or the signer is not its executor.
    """
    receipt = open_receipt(data)
    problems = list(_hash_problems(receipt, manifest, module, task_input, output))
    problems += _contradictions(receipt)
    parsed: Manifest | None = None
    if receipt.manifest_sha256 == _sha256(manifest):
        try:
            parsed = _read_manifest(manifest, receipt)
        except ManifestError as exc:
            problems += [f"manifest: {problem}" for problem in exc.problems]
    if parsed is not None:
        problems += _manifest_violations(receipt, parsed)
    return ReceiptCheck(receipt, parsed, tuple(problems))


def _read_manifest(manifest: bytes, receipt: Receipt) -> Manifest:
    if is_sealed(manifest):
        return open_manifest(manifest, requester=receipt.requester)
    return load_manifest(manifest)


def _hash_problems(
    receipt: Receipt,
    manifest: bytes,
    module: bytes | None,
    task_input: bytes | None,
    output: bytes | None,
) -> Iterator[str]:
    supplied = {
        "manifest_sha256": manifest,
        "module_sha256": module,
        "input_sha256": task_input,
        "output_sha256": output,
    }
    for name, data in supplied.items():
        claimed = getattr(receipt, name)
        if data is not None and claimed != _sha256(data):
            yield f"{name}: {claimed} in the receipt, {_sha256(data)} for the supplied data"
    for name, data in (("input_bytes", task_input), ("output_bytes", output)):
        length = getattr(receipt, name)
        if data is not None and length not in {None, len(data)}:
            yield f"{name}: {length} in the receipt, {len(data)} for the supplied data"


def _contradictions(receipt: Receipt) -> Iterator[str]:
    """Yield the receipt's internal inconsistencies."""
    is_ok = receipt.outcome == OUTCOME_OK
    if is_ok and receipt.exit_code:
        yield f"exit_code: {receipt.exit_code}, but the outcome is ok"
    if is_ok and receipt.trap:
        yield f"trap: {receipt.trap}, but the outcome is ok"
    if receipt.outcome == ExitCodeError.code and not receipt.exit_code:
        yield "exit_code: 0, but the outcome reports a non-zero exit code"
    if not is_ok and receipt.output_sha256 != _EMPTY_SHA256:
        yield f"output_sha256: not the hash of empty output, but the outcome is {receipt.outcome}"
    if receipt.ended_unix_ns < receipt.started_unix_ns:
        yield "ended_unix_ns: earlier than started_unix_ns"


def _manifest_violations(receipt: Receipt, manifest: Manifest) -> Iterator[str]:
    """Yield the receipt's violations of the manifest."""
    if receipt.module_sha256 != manifest.module_sha256:
        yield f"module_sha256: the manifest specifies {manifest.module_sha256}"
    for name, limit in (
        ("fuel_used", manifest.limits.fuel),
        ("memory_peak_bytes", manifest.limits.memory_bytes),
    ):
        if (used := getattr(receipt, name)) > limit:
            yield f"{name}: {used}, but the limit is {limit}"
    agreed = manifest.price.price(receipt.fuel_used, receipt.outcome)
    if receipt.price != agreed:
        yield f"price: {receipt.price}, but the terms give {agreed}"


def _sha256(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()
