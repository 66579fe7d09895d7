"""Workers at low priority, and their time limits."""

import os
import signal
from dataclasses import replace
from pathlib import Path

import pytest

from zerostate.errors import DeadlineError
from zerostate.evidence.receipt import open_receipt
from zerostate.execution import awake_clock, starvation
from zerostate.execution.fork_server import ForkServer
from zerostate.execution.priority import AUTOGROUP

ENDLESS = """(module (memory (export "memory") 1)
  (func (export "_start") (loop (i32.store (i32.const 0) (i32.const 1)) (br 0))))"""


async def test_workers_and_compiler_have_low_priority(
    bench, worker_pids, compiler_pid, monkeypatch
):
    # The shared fork server has the normal priority.
    monkeypatch.setattr("zerostate.execution.runner.ForkServer", ForkServer)
    nice = min(19, os.nice(0) + 1)
    async with bench.open(worker_nice=1) as runner:
        await runner.execute(bench.order('(module (func (export "_start")))'))

        for pid in (*worker_pids(runner), compiler_pid(runner)):
            assert os.getpriority(os.PRIO_PROCESS, pid) == nice
            assert os.getpgid(pid) == pid
            assert os.getsid(pid) != os.getsid(0)
            assert autogroup_nice(pid) in (None, nice)


def autogroup_nice(pid):
    words = AUTOGROUP.exists() and Path(f"/proc/{pid}/autogroup").read_text().split()
    return int(words[-1]) if words else None


async def test_time_limit_at_low_priority_grants_the_cpu_time(bench):
    async with bench.open(worker_nice=1) as runner:
        with pytest.raises(DeadlineError, match="exceeded the time limit") as caught:
            await runner.execute(bench.order(ENDLESS, wall_s=0.2, fuel=10**11))

    receipt = open_receipt(caught.value.receipt)
    floor_ns = receipt.wall_time_ns * awake_clock.MIN_CPU_RATIO
    assert max(receipt.cpu_time_ns, floor_ns) >= 0.2e9


@pytest.mark.parametrize("worker_nice", [0, 1])
async def test_starved_compilation_at_low_priority_is_reported(
    worker_nice, bench, compiler_pid, monkeypatch, caplog
):
    monkeypatch.setattr(starvation, "WINDOW_S", 0.01)
    async with bench.open(worker_nice=worker_nice) as runner:
        await runner.execute(bench.order('(module (func (export "_start")))'))
        caplog.clear()
        runner._modules._config = replace(
            runner._modules._config, compile_timeout_s=0.1
        )
        os.kill(compiler_pid(runner), signal.SIGSTOP)
        with pytest.raises(DeadlineError, match="compilation timed out") as caught:
            await runner.execute(bench.order(ENDLESS))

    span = [s for s in bench.recorder.spans if s.name == "execution.wasm.compile"][-1]
    assert (
        ("worker_nice" in str(caught.value))
        == ("worker_nice" in caplog.text)
        == ("worker.starved" in span.attributes)
        == bool(worker_nice)
    )
