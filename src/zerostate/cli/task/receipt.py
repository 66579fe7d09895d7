"""Verifies a receipt from files: signatures, hashes, terms, and by running it again."""

import time
from collections.abc import Iterator, Mapping
from dataclasses import asdict, dataclass, fields, replace
from pathlib import Path
from typing import TYPE_CHECKING, Final, Self

from zerostate.cli.failures import (
    EXIT_CONTRADICTED,
    EXIT_OK,
    EXIT_UNDECIDED,
    one_line,
    require_linux,
)
from zerostate.errors import (
    ConfigError,
    EnvelopeError,
    EvidenceError,
    InputFileError,
    UnsupportedPlatformError,
)
from zerostate.units import NS_PER_S

if TYPE_CHECKING:
    from zerostate.evidence.receipt import Receipt
    from zerostate.evidence.witness import ReceiptWitness
    from zerostate.execution.rerun import RerunVerdict, Verdict

# Nothing heavy is imported above: this is loaded for --help, too.
# ruff: noqa: PLC0415

NAME_THEM: Final = "name the --module and the --input"
"""What running again takes."""

NOT_SHOWN: Final = (
    "Not shown: that the requester ordered this very task. Its signed manifest names no "
    "task and no input; the sender of the task knows its id."
)
"""What no receipt proves."""

NOT_SIGNED: Final = (
    "Not shown: that the requester ordered anything. The manifest is not signed."
)
"""What is not proven either, by a manifest that is not sealed."""

EXIT_OF: Final[Mapping["Verdict", int]] = {
    "confirmed": EXIT_OK,
    "contradicted": EXIT_CONTRADICTED,
    "undecided": EXIT_UNDECIDED,
}
"""Exit code of each verdict."""

MAX_FILE_BYTES: Final = 80 << 20
"""Largest file that is read, in bytes: an input or output of 64 MiB with the names of its
files."""

RECEIPT_NAME: Final = "receipt"
"""File with a task's receipt, in the directory where a node's archive keeps it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ProofFiles:
    """Where the receipt is, and what it is checked against."""

    receipt: Path
    manifest: Path | None = None
    """As the executor was sent it: sealed."""
    module: Path | None = None
    input: Path | None = None
    output: Path | None = None
    witness: Path | None = None
    """What a witness has signed about the receipt."""

    def with_receipt_found(self) -> Self:
        """Return them with the file in it, where the receipt is named by its directory."""
        try:
            is_directory = self.receipt.is_dir()
        except OSError:
            return self  # reading it says what is wrong
        inside = self.receipt / RECEIPT_NAME
        return replace(self, receipt=inside) if is_directory else self

    def with_neighbours(self) -> Self:
        """Return them with the files that lie beside the receipt, where none is named.

        A node's archive has them there, under the names of these fields.
        """
        beside = {
            name: self.receipt.parent / name
            for name, path in self._others().items()
            if path is None
        }
        return replace(
            self, **{name: path for name, path in beside.items() if path.is_file()}
        )

    def beside(self, named: Self) -> tuple[str, ...]:
        """Return which of them `named` does not have."""
        known = named._others()
        return tuple(
            name
            for name, path in self._others().items()
            if path is not None and known[name] is None
        )

    def _others(self) -> Mapping[str, Path | None]:
        names = (each.name for each in fields(self) if each.name != "receipt")
        return {name: getattr(self, name) for name in names}


@dataclass(frozen=True, slots=True, kw_only=True)
class ProofBytes:
    """What is in them; None: there is no such file."""

    receipt: bytes
    manifest: bytes
    module: bytes | None
    input: bytes | None
    output: bytes | None
    witness: bytes | None


@dataclass(frozen=True, slots=True, kw_only=True)
class ReceiptVerdict:
    """What can be said of a receipt."""

    verdict: "Verdict"
    reasons: tuple[str, ...]
    """Why it is not confirmed; else empty."""
    receipt: "Receipt | None"
    """None if it is none, or not signed as it says."""
    rerun: "RerunVerdict | None"
    """None if it was not run again; `notes` says why."""
    witness: "ReceiptWitness | None" = None
    """The witness and the time at which it saw the receipt; None if that is not there, or is wrong."""
    notes: tuple[str, ...] = ()
    """What was not checked, and what cannot be; empty if it is contradicted."""
    beside: tuple[str, ...] = ()
    """Files that were not named and lay beside the receipt."""

    @property
    def exit_code(self) -> int:
        """What the process ends with."""
        return EXIT_OF[self.verdict]

    def as_json(self) -> dict[str, object]:
        """Return the verdict as ``--json`` shows it."""
        run = None if self.rerun is None else self.rerun.run
        return {
            "verdict": self.verdict,
            "reasons": list(self.reasons),
            "notes": list(self.notes),
            "beside": list(self.beside),
            "receipt": None if self.receipt is None else asdict(self.receipt),
            "witness": None if self.witness is None else asdict(self.witness),
            "rerun": None
            if run is None
            else {
                "outcome": run.outcome,
                "exit_code": run.exit_code,
                "trap": run.trap,
                "fuel_used": run.usage.fuel_used,
                "memory_peak_bytes": run.usage.memory_peak_bytes,
                "output_bytes": len(run.output),
            },
        }

    def lines(self) -> Iterator[tuple[str, bool]]:
        """Yield what people read, each line with whether it speaks against it."""
        if self.receipt is not None:
            facts = asdict(self.receipt)
            width = max(map(len, facts))
            for name, value in facts.items():
                yield f"  {name.ljust(width)}  {one_line(str(value))}", False
        if self.witness is not None:
            seen_s = self.witness.seen_unix_ns // NS_PER_S
            at = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(seen_s))
            yield (
                f"{self.witness.witness} signed that it saw the receipt at {at}.",
                False,
            )
        if self.beside:
            yield f"Held against what lies beside it: {', '.join(self.beside)}.", False
        is_run_again = self.rerun is not None and self.rerun.run is not None
        how = " by running it again" if is_run_again else ""
        yield f"The receipt is {self.verdict}{how}.", self.verdict == "contradicted"
        for reason in self.reasons:
            yield f"  {one_line(reason)}", True
        for note in self.notes:
            yield note, False


def verify(named: ProofFiles, *, rerun: bool | None = None) -> ReceiptVerdict:
    """Say whether a receipt holds against what else is there.

    Checked are signatures (also the witness's, if its statement is there), hashes,
    limits, price and times. Then the module is run here, in a confined worker process,
    and must end the same.

    Args:
        named: Files; what it does not name is taken from beside the receipt, whose
            directory may stand for it.
        rerun: Whether to run it again; None: if module and input are known, and this
            is Linux.

    Raises:
        ConfigError: There is no manifest, or for `rerun` no module or input.
        InputFileError: A file cannot be read.
        UnsupportedPlatformError: `rerun` is possible on Linux only.
        WorkerLostError: No worker process could be started.
    """
    named = named.with_receipt_found()
    files = named.with_neighbours()
    can_run = files.module is not None and files.input is not None
    if rerun and not can_run:
        raise ConfigError(f"--rerun: {NAME_THEM}, too")
    found = _verified(read_proof(files), rerun=rerun)
    return replace(found, beside=files.beside(named))


def read_proof(files: ProofFiles) -> ProofBytes:
    """Read what `files` names.

    Raises:
        ConfigError: It names no manifest.
        InputFileError: A file cannot be read.
    """
    try:
        receipt = _read("receipt", files.receipt)
    except InputFileError as error:
        error.hint = (
            "RECEIPT is the file named receipt in tasks/ID of the node's data"
            " directory, or that directory"
        )
        raise
    if files.manifest is None:
        raise ConfigError(
            f"no manifest lies beside {files.receipt}: name it (--manifest)"
        )
    return ProofBytes(
        receipt=receipt,
        manifest=_read("manifest", files.manifest),
        module=_read_if_named("module", files.module),
        input=_read_if_named("input", files.input),
        output=_read_if_named("output", files.output),
        witness=_read_if_named("witness", files.witness),
    )


def _verified(proof: ProofBytes, *, rerun: bool | None) -> ReceiptVerdict:
    from zerostate.execution.signed_manifest import is_sealed

    first = _checked(proof)
    if first.verdict == "contradicted":
        return first
    unproven = NOT_SHOWN if is_sealed(proof.manifest) else NOT_SIGNED
    reason = _why_not_again(proof, rerun=rerun)
    if reason or proof.module is None or proof.input is None:
        return replace(first, notes=(f"Not run again: {reason}.", unproven))
    again = _run_again(proof.receipt, proof.manifest, proof.module, proof.input)
    return replace(
        first,
        verdict=again.verdict,
        reasons=again.reasons,
        rerun=again,
        notes=() if again.verdict == "contradicted" else (unproven,),
    )


def _checked(proof: ProofBytes) -> ReceiptVerdict:
    """Say what can be said from the bytes alone."""
    from zerostate.evidence.witness import open_witness
    from zerostate.execution.receipt_check import check_receipt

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
    seen: ReceiptWitness | None = None
    if proof.witness is not None:
        try:
            seen = open_witness(proof.witness, receipt=proof.receipt)
        except (EnvelopeError, EvidenceError) as exc:
            problems += (f"witness: {exc}",)
    return _verdict(problems, check.receipt, seen)


def _verdict(
    problems: tuple[str, ...],
    receipt: "Receipt | None",
    witness: "ReceiptWitness | None" = None,
) -> ReceiptVerdict:
    return ReceiptVerdict(
        verdict="contradicted" if problems else "confirmed",
        reasons=problems,
        receipt=receipt,
        rerun=None,
        witness=witness,
    )


def _why_not_again(proof: ProofBytes, *, rerun: bool | None) -> str:
    if rerun is False:
        return "--no-rerun"
    if proof.module is None or proof.input is None:
        return NAME_THEM
    try:
        require_linux()
    except UnsupportedPlatformError as exc:
        if rerun:
            raise
        return str(exc)
    return ""


def _run_again(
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
        # It signs nothing: any identity does.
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


def _read_if_named(what: str, path: Path | None) -> bytes | None:
    return None if path is None else _read(what, path)


def _read(what: str, path: Path) -> bytes:
    try:
        with path.open("rb") as file:
            data = file.read(MAX_FILE_BYTES + 1)
    except (OSError, ValueError) as exc:
        reason = getattr(exc, "strerror", None) or exc
        raise InputFileError(f"{what} {path}: {reason}") from exc
    if len(data) > MAX_FILE_BYTES:
        raise InputFileError(f"{what} {path}: larger than {MAX_FILE_BYTES} bytes")
    return data
