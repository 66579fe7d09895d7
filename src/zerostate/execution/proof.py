"""Offline receipt verification: signatures, hashes, terms and re-execution."""

from collections.abc import Mapping
from dataclasses import dataclass, fields, replace
from pathlib import Path
from typing import TYPE_CHECKING, Final, Self

from zerostate._base.platform.peers import require_linux
from zerostate.errors import (
    BundleError,
    ConfigError,
    EnvelopeError,
    EvidenceError,
    InputFileError,
    UnsupportedPlatformError,
)
from zerostate.evidence.witness import ReceiptWitness, open_witness
from zerostate.execution.bundle import pack, unpack
from zerostate.execution.receipt_check import check_receipt
from zerostate.execution.signed_manifest import is_sealed

if TYPE_CHECKING:
    from zerostate.evidence.receipt import Receipt
    from zerostate.execution.rerun import RerunVerdict, Verdict

# Imports are lazy, because only a rerun needs the sandbox, which not every system has.
# ruff: noqa: PLC0415

RERUN_REQUIREMENT: Final = "--module and --input are required"

ORDER_CAVEAT: Final = (
    "Not proven: that the requester ordered this specific task. The signed manifest "
    "contains no task id or input; only the submitter knows the id."
)
"""Caveat that applies to every receipt."""

UNSIGNED_CAVEAT: Final = (
    "Not proven: that the requester ordered anything. The manifest is not signed."
)
"""Caveat for an unsigned manifest."""

MAX_FILE_BYTES: Final = 80 << 20
"""Maximum file size: a 64 MiB input or output plus its file names."""

RECEIPT_NAME: Final = "receipt"

REJECTED_PREFIX: Final = "rejected-"
"""Prefix of the evidence of a result that failed a spot check."""

_SHARED_NAMES: Final = ("module", "input")
"""Files that are the same for a task's rejected and accepted results."""

STDIN_NAME: Final = "stdin"
FILES_NAME: Final = "files"
"""A node archives an input with named files as these two, so that tasks share the second."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ProofFiles:
    receipt: Path
    manifest: Path | None = None
    """The sealed manifest, as sent to the executor."""
    module: Path | None = None
    input: Path | None = None
    output: Path | None = None
    witness: Path | None = None
    """A witness's signed statement about the receipt."""

    def with_receipt_file(self) -> Self:
        """Return a copy in which a receipt directory is resolved to the receipt file."""
        try:
            is_directory = self.receipt.is_dir()
        except OSError:
            return self  # The error is reported when the file is read.
        inside = self.receipt / RECEIPT_NAME
        return replace(self, receipt=inside) if is_directory else self

    def with_siblings(self) -> Self:
        """Return a copy with unset paths filled in from the receipt's directory.

        A node's archive names its files after these fields.
        """
        is_rejected = self.receipt.name == REJECTED_PREFIX + RECEIPT_NAME
        prefix = REJECTED_PREFIX if is_rejected else ""
        siblings = {
            name: self.receipt.parent
            / (name if name in _SHARED_NAMES else prefix + name)
            for name, path in self._others().items()
            if path is None
        }
        if "input" in siblings and not siblings["input"].is_file():
            siblings["input"] = self.receipt.parent / STDIN_NAME
        return replace(
            self, **{name: path for name, path in siblings.items() if path.is_file()}
        )

    def beside(self, explicit: Self) -> tuple[str, ...]:
        """Return the names of the fields that are set here but not in `explicit`."""
        explicit_paths = explicit._others()
        return tuple(
            name
            for name, path in self._others().items()
            if path is not None and explicit_paths[name] is None
        )

    def _others(self) -> Mapping[str, Path | None]:
        names = (field.name for field in fields(self) if field.name != "receipt")
        return {name: getattr(self, name) for name in names}


@dataclass(frozen=True, slots=True, kw_only=True)
class ProofBytes:
    """Contents of the `ProofFiles`; None for an absent file."""

    receipt: bytes
    manifest: bytes
    module: bytes | None
    input: bytes | None
    output: bytes | None
    witness: bytes | None


@dataclass(frozen=True, slots=True, kw_only=True)
class ReceiptVerdict:
    verdict: "Verdict"
    reasons: tuple[str, ...]
    receipt: "Receipt | None"
    """The receipt, or None if it is malformed or its signature is invalid."""
    rerun: "RerunVerdict | None"
    """The re-execution verdict, or None if the module was not rerun; see `notes`."""
    witness: ReceiptWitness | None = None
    notes: tuple[str, ...] = ()
    """Caveats and skipped checks; empty if the receipt is contradicted."""
    beside: tuple[str, ...] = ()
    """Files that were picked up from the receipt's directory."""


def verify(explicit: ProofFiles, *, rerun: bool | None = None) -> ReceiptVerdict:
    """Verify a receipt against the available files.

    Checks the signatures (including any witness statement), hashes, limits, price and
    times. Then reruns the module in a sandboxed worker and compares the result.

    Args:
        explicit: Paths set by the user. The others are looked up next to the receipt,
            which may be specified by its directory.
        rerun: Whether to rerun the module. None reruns it on Linux if the module and
            input are available.

    Raises:
        ConfigError: The manifest is missing, or `rerun` lacks the module or input.
        InputFileError: A file is unreadable.
        UnsupportedPlatformError: `rerun` is set and the platform is not Linux.
        WorkerLostError: The worker process failed to start.
    """
    explicit = explicit.with_receipt_file()
    files = explicit.with_siblings()
    can_run = files.module is not None and files.input is not None
    if rerun and not can_run:
        raise ConfigError(f"--rerun: {RERUN_REQUIREMENT}")
    verdict = _verify_proof(read_proof(files), rerun=rerun)
    return replace(verdict, beside=files.beside(explicit))


def read_proof(files: ProofFiles) -> ProofBytes:
    """Read the files; raise `ConfigError` without a manifest, `InputFileError` on I/O errors."""
    try:
        receipt = _read("receipt", files.receipt)
    except InputFileError as error:
        error.hint = (
            "RECEIPT is the file named receipt in tasks/ID of the node's data"
            " directory, or that directory"
        )
        raise
    if files.manifest is None:
        raise ConfigError(f"no manifest found next to {files.receipt}; use --manifest")
    return ProofBytes(
        receipt=receipt,
        manifest=_read("manifest", files.manifest),
        module=_read_optional("module", files.module),
        input=None if files.input is None else _read_input(files.input),
        output=_read_optional("output", files.output),
        witness=_read_optional("witness", files.witness),
    )


def _read_input(path: Path) -> bytes:
    data = _read("input", path)
    if path.name != STDIN_NAME or not path.with_name(FILES_NAME).is_file():
        return data
    try:
        return pack(data, unpack(_read("input", path.with_name(FILES_NAME))).files)
    except BundleError as exc:
        raise InputFileError(f"input {path.with_name(FILES_NAME)}: {exc}") from exc


def _verify_proof(proof: ProofBytes, *, rerun: bool | None) -> ReceiptVerdict:
    static = _check_static(proof)
    if static.verdict == "contradicted":
        return static
    caveat = ORDER_CAVEAT if is_sealed(proof.manifest) else UNSIGNED_CAVEAT
    reason = _rerun_skip_reason(proof, rerun=rerun)
    if reason or proof.module is None or proof.input is None:
        return replace(static, notes=(f"Rerun skipped: {reason}.", caveat))
    result = _rerun(proof.receipt, proof.manifest, proof.module, proof.input)
    return replace(
        static,
        verdict=result.verdict,
        reasons=result.reasons,
        rerun=result,
        notes=() if result.verdict == "contradicted" else (caveat,),
    )


def _check_static(proof: ProofBytes) -> ReceiptVerdict:
    """Run the checks that need no execution."""
    try:
        check = check_receipt(
            proof.receipt,
            manifest=proof.manifest,
            module=proof.module,
            task_input=proof.input,
            output=proof.output,
        )
    except (EnvelopeError, EvidenceError) as exc:
        return _verdict((f"receipt: {exc}",), None)
    problems = check.problems
    witness: ReceiptWitness | None = None
    if proof.witness is not None:
        try:
            witness = open_witness(proof.witness, receipt=proof.receipt)
        except (EnvelopeError, EvidenceError) as exc:
            problems += (f"witness: {exc}",)
    return _verdict(problems, check.receipt, witness)


def _verdict(
    problems: tuple[str, ...],
    receipt: "Receipt | None",
    witness: ReceiptWitness | None = None,
) -> ReceiptVerdict:
    return ReceiptVerdict(
        verdict="contradicted" if problems else "confirmed",
        reasons=problems,
        receipt=receipt,
        rerun=None,
        witness=witness,
    )


def _rerun_skip_reason(proof: ProofBytes, *, rerun: bool | None) -> str:
    if rerun is False:
        return "--no-rerun"
    if proof.module is None or proof.input is None:
        return RERUN_REQUIREMENT
    try:
        require_linux()
    except UnsupportedPlatformError as exc:
        if rerun:
            raise
        return str(exc)
    return ""


def _rerun(
    receipt: bytes, manifest: bytes, module: bytes, task_input: bytes
) -> "RerunVerdict":
    import trio

    from zerostate.clock import SystemClock
    from zerostate.evidence.identity import Identity
    from zerostate.execution.config import ExecutionConfig
    from zerostate.execution.rerun import verify_by_rerun
    from zerostate.execution.runner import open_runner
    from zerostate.execution.tracing import ExecutionTracer

    async def run() -> "RerunVerdict":
        # A rerun signs nothing, so a throwaway identity is enough.
        async with open_runner(
            ExecutionConfig(),
            Identity.generate(),
            tracer=ExecutionTracer(),
            clock=SystemClock(),
        ) as runner:
            return await verify_by_rerun(
                runner, receipt, manifest=manifest, module=module, task_input=task_input
            )

    return trio.run(run)


def _read_optional(label: str, path: Path | None) -> bytes | None:
    return None if path is None else _read(label, path)


def _read(label: str, path: Path) -> bytes:
    try:
        with path.open("rb") as file:
            data = file.read(MAX_FILE_BYTES + 1)
    except (OSError, ValueError) as exc:
        reason = getattr(exc, "strerror", None) or exc
        raise InputFileError(f"{label} {path}: {reason}") from exc
    if len(data) > MAX_FILE_BYTES:
        raise InputFileError(f"{label} {path}: larger than {MAX_FILE_BYTES} bytes")
    return data
