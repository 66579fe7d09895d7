"""Verification of a receipt by re-executing its task."""

import hashlib
from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Final, Literal

from zerostate.errors import (
    DeadlineError,
    ExecutorBusyError,
    OutOfFuelError,
    WorkerLostError,
)
from zerostate.evidence.receipt import ENGINE_DEPENDENT_TRAPS, OUTCOME_OK, Receipt
from zerostate.execution._wasmtime.settings import engine_config_sha256, engine_version
from zerostate.execution.manifest import MAX_WALL_S, Manifest, PriceTerms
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

HOST_FAULTS: Final = frozenset({ExecutorBusyError.code, WorkerLostError.code})
"""Outcomes that say nothing about the module, and are always free."""

FUEL_TOLERANCE_RATIO: Final = 0.25
"""Excess fuel that another engine may explain. It affects the blame, but not the payment."""

WALL_FACTOR: Final = 4
"""Factor on the wall-clock limit of a strict rerun, whose host may be slower."""

_RESULT_FIELDS: Final = ("outcome", "exit_code", "trap", "output_sha256")


@dataclass(frozen=True, slots=True)
class RerunVerdict:
    verdict: Verdict
    reasons: tuple[str, ...]
    """Why the receipt is not confirmed, each formatted as ``field: problem``."""

    run: TaskRun | None
    """The local run; None if the task was not run."""

    may_be_honest: bool = False
    """Whether the executor's engine or host may explain a strict contradiction."""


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

    The engine and the outcome in a receipt are only claims. With `is_strict`, every
    outcome but `HOST_FAULTS` is therefore rerun, and a mismatch contradicts a receipt
    from any engine. Only its fuel may differ, as long as that does not raise the price.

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
    receipt, manifest = check.receipt, check.manifest
    reason = why_undecidable(receipt.outcome, receipt.trap)
    if reason and (not is_strict or receipt.outcome in HOST_FAULTS):
        return RerunVerdict("undecided", (reason,), None)
    # Only a run within the same limit can refute a timeout.
    if is_strict and receipt.outcome != DeadlineError.code:
        wall_s = min(WALL_FACTOR * manifest.limits.wall_s, MAX_WALL_S)
        limits = manifest.limits.model_copy(update={"wall_s": wall_s})
        manifest = manifest.model_copy(update={"limits": limits})
    run = await runner.run_again(manifest, module, task_input)
    return (_compare_strictly if is_strict else _compare)(receipt, manifest, run)


def _compare(receipt: Receipt, manifest: Manifest, run: TaskRun) -> RerunVerdict:
    if reason := why_undecidable(run.outcome, run.trap):
        return RerunVerdict("undecided", (f"in the rerun, {reason}",), run)
    rerun = _as_receipt(run, receipt, manifest)
    is_same_engine = _is_same_engine(receipt, rerun)
    # Fuel is comparable even if usage is unknown: both runs then bill the full budget.
    usage = ("memory_peak_bytes", "fuel_used") if is_same_engine else ()
    differences = _describe(receipt, rerun, (*_RESULT_FIELDS, *usage))
    if not differences:
        return RerunVerdict("confirmed", (), run)
    if is_same_engine:
        return RerunVerdict("contradicted", differences, run)
    engine = f"engine_version: {receipt.engine_version} in the receipt, {engine_version()} in the rerun"
    return RerunVerdict("undecided", (engine, *differences), run)


def _compare_strictly(
    receipt: Receipt, manifest: Manifest, run: TaskRun
) -> RerunVerdict:
    if run.outcome not in DETERMINISTIC and run.outcome != receipt.outcome:
        reason = why_undecidable(run.outcome, run.trap)
        return RerunVerdict("undecided", (f"in the rerun, {reason}",), run)
    rerun = _as_receipt(run, receipt, manifest)
    if not _is_same_engine(receipt, rerun) and receipt.fuel_used < rerun.fuel_used:
        rerun = replace(rerun, fuel_used=receipt.fuel_used)  # costs the requester less
    if differences := receipt_differences(receipt, rerun):
        may_be_honest = depends_on_executor(receipt, rerun)
        return RerunVerdict("contradicted", differences, run, may_be_honest)
    if reason := overcharge(receipt, rerun, manifest.price):
        if run.outcome == DeadlineError.code:  # a slower host may still be compiling
            return RerunVerdict("undecided", (reason,), run)
        return RerunVerdict("contradicted", (reason,), run, may_be_honest=True)
    return RerunVerdict("confirmed", (), run)


def _as_receipt(run: TaskRun, claimed: Receipt, manifest: Manifest) -> Receipt:
    """Return `claimed` with the compared fields of a local run."""
    return replace(
        claimed,
        outcome=run.outcome,
        exit_code=run.exit_code,
        trap=run.trap,
        output_sha256=hashlib.sha256(run.output).hexdigest(),
        memory_peak_bytes=run.usage.memory_peak_bytes,
        fuel_used=run.usage.fuel_used,
        engine_version=engine_version(),
        engine_config_sha256=engine_config_sha256(manifest.limits.stack_bytes),
    )


def receipt_differences(receipt: Receipt, rerun: Receipt) -> tuple[str, ...]:
    """Compare two receipts for the same work; `overcharge` compares their prices.

    Neither is trusted, so the fuel tolerance for different engines applies both ways.
    """
    if receipt.outcome == rerun.outcome == DeadlineError.code:
        return ()  # The runs were stopped at different points.
    names = list(_RESULT_FIELDS)
    is_same_engine = _is_same_engine(receipt, rerun)
    # WebAssembly defines the size of linear memory, so only an early end changes it.
    is_starved = receipt.outcome == OutOfFuelError.code and not is_same_engine
    if not (is_starved or _is_cut_short(receipt) or _is_cut_short(rerun)):
        names.append("memory_peak_bytes")
    least, most = sorted((receipt.fuel_used, rerun.fuel_used))
    if is_same_engine or most > least * (1 + FUEL_TOLERANCE_RATIO):
        names.append("fuel_used")
    return _describe(receipt, rerun, names)


def depends_on_executor(receipt: Receipt, rerun: Receipt) -> bool:
    """Return whether two honest executors could have these different outcomes."""
    if (receipt.outcome, receipt.trap) == (rerun.outcome, rerun.trap):
        return False
    is_starved = OutOfFuelError.code in (receipt.outcome, rerun.outcome)
    is_metering = is_starved and not _is_same_engine(receipt, rerun)
    return is_metering or _is_cut_short(receipt) or _is_cut_short(rerun)


def overcharge(receipt: Receipt, rerun: Receipt, terms: PriceTerms) -> str:
    """Describe how a price exceeds that of a rerun's fuel; empty if it does not."""
    measured = terms.price(rerun.fuel_used, receipt.outcome)
    if receipt.price <= measured:
        return ""
    return (
        f"price: {receipt.price:,} for {receipt.fuel_used:,} fuel in the receipt,"
        f" {measured:,} for {rerun.fuel_used:,} in the rerun; another engine may meter"
        " differently"
    )


def why_undecidable(outcome: str, trap: str) -> str:
    """Return why a result need not be reproducible, or an empty string if it must be."""
    if outcome not in DETERMINISTIC:
        return f"outcome: {outcome} depends on the machine"
    if trap in ENGINE_DEPENDENT_TRAPS:
        return f"trap: {trap} depends on the engine"
    return ""


def _is_cut_short(receipt: Receipt) -> bool:
    """Return whether the host's speed or the engine's stack layout ended a run."""
    is_timeout = receipt.outcome == DeadlineError.code
    return is_timeout or receipt.trap in ENGINE_DEPENDENT_TRAPS


def _is_same_engine(receipt: Receipt, rerun: Receipt) -> bool:
    return not _describe(receipt, rerun, ("engine_version", "engine_config_sha256"))


def _describe(
    receipt: Receipt, rerun: Receipt, names: Iterable[str]
) -> tuple[str, ...]:
    pairs = ((name, getattr(receipt, name), getattr(rerun, name)) for name in names)
    return tuple(
        f"{name}: {signed} in the receipt, {local} in the rerun"
        for name, signed, local in pairs
        if signed != local
    )
