"""Verification of a receipt by re-executing its task."""

import hashlib
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Final, Literal

from zerostate.evidence.receipt import OUTCOME_OK, Receipt
from zerostate.execution._wasmtime.settings import engine_config_sha256, engine_version
from zerostate.execution.manifest import MAX_WALL_S, Manifest
from zerostate.execution.receipt_check import ReceiptCheck, check_receipt
from zerostate.execution.runner import TaskRun, TaskRunner
from zerostate.execution.tracing import record_rerun

Verdict = Literal["confirmed", "contradicted", "undecided"]
"""Whether the rerun matches the receipt, differs from it, or is inconclusive."""

DETERMINISTIC: Final = frozenset(
    {
        OUTCOME_OK,
        "exit_code",
        "trap",
        "out_of_fuel",
        "memory_limit",
        "output_limit",
        "invalid_module",
    }
)
"""Outcomes that depend only on the module, the input and the limits.

Deadlines and lost workers depend on the host.
"""

ENGINE_DEPENDENT_TRAPS: Final = frozenset({"stack_overflow"})
"""Traps that depend on the engine's stack layout.

Interrupts are not included: they enforce the output limit, which is deterministic, and
the deadline, which is never compared.
"""

FUEL_TOLERANCE_RATIO: Final = 0.25
"""Excess fuel that a strict comparison accepts from an engine that may meter differently."""

WALL_FACTOR: Final = 4
"""Factor on the wall-clock limit of a strict rerun, whose host may be slower."""


@dataclass(frozen=True, slots=True)
class RerunVerdict:
    verdict: Verdict
    reasons: tuple[str, ...]
    """Why the receipt is not confirmed, each formatted as ``field: problem``."""

    run: TaskRun | None
    """The local run; None if the task was not run."""


async def verify_by_rerun(
    runner: TaskRunner,
    receipt: bytes,
    *,
    manifest: bytes,
    module: bytes,
    task_input: bytes,
    is_strict: bool = False,
) -> RerunVerdict:
    """Check a receipt with `check_receipt`, then rerun its task and compare the results.

    The outcome, exit code, trap and output are always compared; peak memory and billed
    fuel only if the engine and its configuration match. With a different engine, a
    match confirms the receipt and a mismatch is undecided. A receipt that fails
    `check_receipt` is contradicted without a run. Opens a ``task.rerun`` span.

    The engine in a receipt is only a claim. With `is_strict`, a mismatch therefore
    contradicts a receipt from any engine, as does fuel beyond `FUEL_TOLERANCE_RATIO`.

    Raises:
        EnvelopeError: `receipt` is not a receipt envelope, or its signature is invalid.
        EvidenceError: The payload is malformed, or the signer is not its executor.
        ExecutorBusyError: The task queue is full.
        WorkerLostError: No worker could be started.
    """
    check = check_receipt(
        receipt, manifest=manifest, module=module, task_input=task_input
    )
    with runner.tracer.trace_rerun(check.receipt.task_id) as span:
        result = await _rerun(runner, check, module, task_input, is_strict=is_strict)
        record_rerun(span, result.verdict)
        return result


async def _rerun(
    runner: TaskRunner,
    check: ReceiptCheck,
    module: bytes,
    task_input: bytes,
    *,
    is_strict: bool,
) -> RerunVerdict:
    if check.problems or check.manifest is None:
        return RerunVerdict("contradicted", check.problems, None)
    if reason := why_undecidable(check.receipt.outcome, check.receipt.trap):
        return RerunVerdict("undecided", (reason,), None)
    manifest = check.manifest
    if is_strict:
        wall_s = min(WALL_FACTOR * manifest.limits.wall_s, MAX_WALL_S)
        limits = manifest.limits.model_copy(update={"wall_s": wall_s})
        manifest = manifest.model_copy(update={"limits": limits})
    run = await runner.run_again(manifest, module, task_input)
    return _compare(check.receipt, manifest, run, is_strict=is_strict)


def _compare(
    receipt: Receipt, manifest: Manifest, run: TaskRun, *, is_strict: bool
) -> RerunVerdict:
    if reason := why_undecidable(run.outcome, run.trap):
        return RerunVerdict("undecided", (f"in the rerun, {reason}",), run)
    is_same_engine = _is_same_engine(receipt, manifest)
    differences = tuple(_differences(receipt, run, is_same_engine=is_same_engine))
    claimed, used = receipt.fuel_used, run.usage.fuel_used
    if is_strict and not is_same_engine and claimed > used * (1 + FUEL_TOLERANCE_RATIO):
        differences += (f"fuel_used: {claimed} in the receipt, {used} in the rerun",)
    if not differences:
        return RerunVerdict("confirmed", (), run)
    if is_same_engine or is_strict:
        return RerunVerdict("contradicted", differences, run)
    engine = f"engine_version: {receipt.engine_version} in the receipt, {engine_version()} in the rerun"
    return RerunVerdict("undecided", (engine, *differences), run)


def receipt_differences(receipt: Receipt, rerun: Receipt) -> tuple[str, ...]:
    """Compare two executors' receipts for the same work, like a strict `verify_by_rerun`.

    Neither is trusted, so the fuel tolerance for different engines applies both ways.
    """
    names = ["outcome", "exit_code", "trap", "output_sha256"]
    least, most = sorted((receipt.fuel_used, rerun.fuel_used))
    engines = {(r.engine_version, r.engine_config_sha256) for r in (receipt, rerun)}
    if len(engines) == 1:
        names += ("memory_peak_bytes", "fuel_used")
    elif most > least * (1 + FUEL_TOLERANCE_RATIO):
        names.append("fuel_used")
    pairs = ((name, getattr(receipt, name), getattr(rerun, name)) for name in names)
    return tuple(_describe(pairs))


def why_undecidable(outcome: str, trap: str) -> str:
    """Return why a result need not be reproducible, or an empty string if it must be."""
    if outcome not in DETERMINISTIC:
        return f"outcome: {outcome} depends on the machine"
    if trap in ENGINE_DEPENDENT_TRAPS:
        return f"trap: {trap} depends on the engine"
    return ""


def _is_same_engine(receipt: Receipt, manifest: Manifest) -> bool:
    local = (engine_version(), engine_config_sha256(manifest.limits.stack_bytes))
    return (receipt.engine_version, receipt.engine_config_sha256) == local


def _differences(
    receipt: Receipt, run: TaskRun, *, is_same_engine: bool
) -> Iterator[str]:
    pairs: list[tuple[str, object, object]] = [
        ("outcome", receipt.outcome, run.outcome),
        ("exit_code", receipt.exit_code, run.exit_code),
        ("trap", receipt.trap, run.trap),
        ("output_sha256", receipt.output_sha256, _sha256(run.output)),
    ]
    if is_same_engine:
        memory = run.usage.memory_peak_bytes
        pairs.append(("memory_peak_bytes", receipt.memory_peak_bytes, memory))
        # Comparable even if usage is unknown, because both runs then bill the full
        # budget.
        pairs.append(("fuel_used", receipt.fuel_used, run.usage.fuel_used))
    return _describe(pairs)


def _describe(pairs: Iterable[tuple[str, object, object]]) -> Iterator[str]:
    for name, signed, local in pairs:
        if signed != local:
            yield f"{name}: {signed} in the receipt, {local} in the rerun"


def _sha256(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()
