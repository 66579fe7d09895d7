"""Receipt verification by re-execution."""

import dataclasses
import hashlib

import pytest

from zerostate.errors import ExecutionError
from zerostate.evidence.receipt import open_receipt, seal_receipt
from zerostate.execution.rerun import verify_by_rerun
from zerostate.testing import assert_trace

STACK = '(module (func $f (export "_start") (call $f)))'


async def receipt_of(runner, order):
    try:
        return (await runner.execute(order)).receipt
    except ExecutionError as exc:
        return exc.receipt


async def verdict_of(runner, order, receipt, **options):
    return await verify_by_rerun(
        runner,
        receipt,
        manifest=order.manifest,
        module=order.module,
        task_input=order.input,
        **options,
    )


def forged(bench, receipt, **changes):
    """Return `receipt` with `changes`, re-signed by a dishonest executor."""
    changed = dataclasses.replace(open_receipt(receipt), **changes)
    return seal_receipt(bench.executor, changed)


@pytest.mark.parametrize(
    ("module", "limits", "outcome"),
    [
        ("sha256", {}, "ok"),
        ("exit_code", {}, "exit_code"),
        ("trap", {}, "trap"),
        ("loop", {"fuel": 100_000}, "out_of_fuel"),
        ("memory_bomb", {}, "memory_limit"),
        ("output_flood", {"output_bytes": 1000}, "output_limit"),
        (b"no module", {}, "invalid_module"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
async def test_honest_receipt_is_confirmed(bench, runner, module, limits, outcome):
    order = bench.order(module, stdin=b"abc", **limits)
    receipt = await receipt_of(runner, order)
    assert open_receipt(receipt).outcome == outcome

    result = await verdict_of(runner, order, receipt)

    assert (result.verdict, result.reasons) == ("confirmed", ())
    assert result.run.outcome == outcome


@pytest.mark.parametrize("lie", ["output_sha256", "fuel_used", "memory_peak_bytes"])
async def test_falsified_field_is_contradicted(bench, runner, lie):
    order = bench.order("word_count", stdin=b"abc")
    receipt = await receipt_of(runner, order)
    value = "1" * 64 if lie == "output_sha256" else 1
    falsified = forged(bench, receipt, **{lie: value})

    result = await verdict_of(runner, order, falsified)

    assert result.verdict == "contradicted"
    (reason,) = result.reasons
    assert reason.startswith(f"{lie}: {value} in the receipt, ")


@pytest.mark.parametrize(
    ("module", "limits"),
    [("trap", {}), ("memory_bomb", {}), ("output_flood", {"output_bytes": 1000})],
)
async def test_falsified_fuel_of_failed_task_is_contradicted(
    bench, runner, module, limits
):
    order = bench.order(module, **limits)
    receipt = await receipt_of(runner, order)
    billed = open_receipt(receipt).fuel_used

    result = await verdict_of(
        runner, order, forged(bench, receipt, fuel_used=billed - 1)
    )

    assert result.verdict == "contradicted"
    assert result.reasons == (
        f"fuel_used: {billed - 1} in the receipt, {billed} in the rerun",
    )


async def test_falsified_trap_is_contradicted(bench, runner):
    order = bench.order("trap")
    receipt = await receipt_of(runner, order)
    falsified = forged(bench, receipt, trap="integer_division_by_zero")

    result = await verdict_of(runner, order, falsified)

    assert result.reasons == (
        "trap: integer_division_by_zero in the receipt, unreachable in the rerun",
    )


async def test_inconsistent_receipt_is_contradicted_without_rerun(bench, runner):
    order = bench.order("word_count")
    receipt = await receipt_of(runner, order)
    bench.recorder.clear()

    result = await verdict_of(runner, order, forged(bench, receipt, price=999))

    assert (result.verdict, result.run) == ("contradicted", None)
    assert result.reasons[0].startswith("price: 999")
    assert [span.name for span in bench.recorder.spans] == ["task.rerun"]


@pytest.mark.parametrize(
    "changes", [{"outcome": "deadline"}, {"outcome": "worker_lost"}]
)
async def test_host_dependent_outcome_is_undecided(bench, runner, changes):
    order = bench.order("trap")
    receipt = forged(bench, await receipt_of(runner, order), trap="", **changes)

    result = await verdict_of(runner, order, receipt)

    assert (result.verdict, result.run) == ("undecided", None)


async def test_stack_overflow_is_undecided(bench, runner):
    order = bench.order(STACK)
    receipt = await receipt_of(runner, order)
    assert open_receipt(receipt).trap == "stack_overflow"

    assert (await verdict_of(runner, order, receipt)).verdict == "undecided"


async def test_different_engine_can_confirm_but_not_contradict(bench, runner):
    order = bench.order("word_count", stdin=b"abc")
    receipt = await receipt_of(runner, order)
    other = {"engine_version": "wasmtime 49.0.0"}

    same = await verdict_of(runner, order, forged(bench, receipt, fuel_used=1, **other))
    different = await verdict_of(
        runner, order, forged(bench, receipt, output_sha256="1" * 64, **other)
    )

    assert (same.verdict, different.verdict) == ("confirmed", "undecided")
    assert "wasmtime 49.0.0 in the receipt" in different.reasons[0]


async def test_strict_rerun_confirms_a_real_stack_overflow(bench, runner):
    order = bench.order(STACK)
    receipt = forged(bench, await receipt_of(runner, order), engine_version="other")

    result = await verdict_of(runner, order, receipt, is_strict=True)

    assert result.verdict == "confirmed"


@pytest.mark.parametrize(
    ("claim", "verdict", "may_be_honest"),
    [
        ({"outcome": "trap", "trap": "stack_overflow"}, "contradicted", True),
        ({"outcome": "deadline"}, "contradicted", True),
        ({"outcome": "out_of_fuel", "engine_version": "other"}, "contradicted", True),
        ({"outcome": "out_of_fuel"}, "contradicted", False),
        ({"outcome": "bundle"}, "contradicted", False),
        ({"outcome": "worker_lost"}, "undecided", False),
    ],
    ids=str,
)
async def test_strict_rerun_judges_a_claimed_failure(
    bench, runner, claim, verdict, may_be_honest
):
    order = bench.order("word_count", stdin=b"abc")
    failure = {"output_sha256": hashlib.sha256().hexdigest(), "price": 0, **claim}
    receipt = forged(bench, await receipt_of(runner, order), **failure)

    result = await verdict_of(runner, order, receipt, is_strict=True)

    assert (result.verdict, result.may_be_honest) == (verdict, may_be_honest)


async def test_rerun_emits_phase_spans_but_no_receipt(bench, runner):
    order = bench.order("word_count", stdin=b"abc")
    receipt = await receipt_of(runner, order)
    bench.recorder.clear()

    await verdict_of(runner, order, receipt)

    assert_trace(
        bench.recorder.spans,
        """
        task.rerun
          execution.wasm.compile
          execution.wasm.instantiate
          execution.wasm.execute
          execution.resources.measure
        """,
    )
