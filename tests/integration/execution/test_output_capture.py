"""Capture of a module's stdout and stderr on success and failure."""

import pytest

from kit.node.printing_modules import (
    PRINTS,
    PRINTS_AND_TRAPS,
    TRAPS_BEFORE_ITS_START,
)
from zerostate.errors import ExecutionError
from zerostate.evidence.receipt import open_receipt


@pytest.mark.parametrize(
    ("module", "phase"),
    [(PRINTS_AND_TRAPS, "execute"), (TRAPS_BEFORE_ITS_START, "instantiate")],
    ids=["running", "starting"],
)
async def test_execution_error_carries_stdout_and_stderr(bench, runner, module, phase):
    with pytest.raises(ExecutionError) as caught:
        await runner.execute(bench.order(module))

    failure = caught.value
    assert (failure.code, failure.stdout, failure.stderr) == ("trap", b"half", b"panic")
    span = bench.recorder.named(f"execution.wasm.{phase}")
    (event,) = [
        candidate
        for candidate in span.events
        if candidate.name == "wasm.stderr_written"
    ]
    assert event.attributes == {"wasm.stderr": "panic"}


async def test_successful_run_separates_stderr_from_output(bench, runner):
    done = await runner.execute(bench.order(PRINTS, output_bytes=4))

    assert (done.output, done.stderr) == (b"half", b"panic")
    assert done.usage.output_bytes == 4


async def test_captured_output_does_not_leak_into_next_task(bench, runner):
    with pytest.raises(ExecutionError):
        await runner.execute(bench.order(PRINTS_AND_TRAPS))
    with pytest.raises(ExecutionError) as caught:
        await runner.execute(bench.order("trap"))

    assert (caught.value.stdout, caught.value.stderr) == (b"", b"")
    assert open_receipt(caught.value.receipt).trap == "unreachable"
