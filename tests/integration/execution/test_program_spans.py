"""Spans and log events of the phases and lines that a program writes to standard error."""

import pytest
import trio

from kit.node.printing_modules import writing_stderr
from zerostate.errors import TrapError
from zerostate.execution import stderr_marks
from zerostate.execution.manifest import load_manifest

EXECUTE = "execution.wasm.execute"
FUEL_PER_ITERATION = 8


def lines(span):
    return [e.attributes["wasm.stderr"] for e in span.events if e.name == "program.log"]


def phases(bench):
    return [s for s in bench.recorder.spans if s.attributes.get("program.reported")]


async def test_phases_nest_with_their_own_fuel_and_lines(bench, runner):
    def module(iterations):
        return writing_stderr(
            *("before\n::group::solve\n::gro", "up::step\r\n", iterations, "réad 3"),
            *(" rows\n::endgroup::\n", 1000, "::endgroup::\n::endgroup::\nafter"),
        )

    await runner.execute(bench.order(module(1000)))
    short = bench.recorder.named("step").attributes["program.fuel"]
    bench.recorder.clear()
    done = await runner.execute(bench.order(module(3000)))

    execute, solve, step = map(bench.recorder.named, (EXECUTE, "solve", "step"))
    assert [solve.parent.span_id, step.parent.span_id] == [
        execute.context.span_id,
        solve.context.span_id,
    ]
    assert execute.start_time <= solve.start_time <= step.start_time < step.end_time
    assert step.end_time < solve.end_time <= execute.end_time
    assert [lines(s) for s in (execute, solve, step)] == [
        ["before", "after"],
        [],
        ["réad 3 rows"],
    ]
    assert step.attributes["program.fuel"] - short == 2000 * FUEL_PER_ITERATION
    assert solve.attributes["program.fuel"] > 4000 * FUEL_PER_ITERATION
    assert solve.attributes["program.fuel"] < done.usage.fuel_used
    task = bench.recorder.named("execution.task").attributes
    assert task["memory_used"] == done.usage.memory_peak_bytes
    assert task["duration_ms"] == done.usage.wall_time_ns // 10**6


async def test_tracing_a_program_does_not_change_its_fuel(bench, runner):
    order = bench.order(writing_stderr("::group::a\n", "line\n", "::endgroup::\n"))

    traced = await runner.execute(order)
    rerun = await runner.run_again(load_manifest(order.manifest), order.module, b"")

    assert len(phases(bench)) == 1
    # The figure is that of release 0.2.0, whose receipts must be reproducible.
    assert traced.usage.fuel_used == rerun.usage.fuel_used == 664
    assert traced.stderr == rerun.stderr


async def test_phase_that_traps_fails_without_a_fuel_figure(bench, runner):
    module = writing_stderr(
        "::group::a\n::endgroup::\n::group::b\n", ending="unreachable"
    )

    with pytest.raises(TrapError):
        await runner.execute(bench.order(module))

    assert [dict(span.attributes) for span in phases(bench)] == [
        {"program.reported": True, "program.fuel": 0, "program.price": 0},
        {"program.reported": True, "error.type": "trap"},
    ]


async def test_phase_cannot_have_the_name_of_a_network_span(bench, runner):
    names = ("execution.task", "\x00payment.flow", "", "a.csv")
    text = "".join(f"::group::{name}\n::endgroup::\n" for name in names)

    await runner.execute(bench.order(writing_stderr(text)))

    assert [span.name for span in phases(bench)] == [
        "program execution.task",
        "program payment.flow",
        "program",
        "a.csv",
    ]


async def test_phases_and_lines_beyond_the_limits_are_counted(bench, runner):
    text = "::group::row\nline\n::endgroup::\n" * 400

    await runner.execute(bench.order(writing_stderr("::group::all\n", text)))

    assert len(phases(bench)) == stderr_marks.MAX_PHASES
    logged = sum(len(lines(span)) for span in phases(bench))
    omitted = bench.recorder.named(EXECUTE).attributes["program.omitted"]
    assert len(phases(bench)) + logged + omitted == 801


async def test_phase_is_recorded_while_the_program_runs(bench, own_runner):
    module = writing_stderr("::group::a\n::endgroup::\n", ending="(loop $l (br $l))")
    ended = bench.when_ended("a")

    async with trio.open_nursery() as nursery:
        nursery.start_soon(own_runner.execute, bench.order(module, fuel=10**14))
        await ended.wait()
        assert EXECUTE not in {span.name for span in bench.recorder.spans}
        nursery.cancel_scope.cancel()
