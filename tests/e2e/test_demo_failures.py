"""Traces of failing tasks, run one after another on a single demo network."""

import asyncio
import hashlib
import json
import os
import signal
from contextlib import asynccontextmanager
from urllib.parse import urlsplit

import pytest
import wasmtime

from e2e.demo_of_stubs import FAKES
from e2e.demo_process import TASKS, span_named
from kit.processes.held_ports import held_ports
from zerostate._base.failures import failure_of
from zerostate.cli.demo.fork_server import run_fork_server
from zerostate.cli.demo.inputs import prepare_task
from zerostate.cli.demo.network import connect_all, fork_servers, start_network
from zerostate.cli.demo.plan import (
    CHAIN_PROGRAM,
    NetworkPlan,
    Programs,
    chain_spec,
)
from zerostate.cli.demo.processes import Supervisor
from zerostate.cli.demo.run_dir import run_directory
from zerostate.cli.demo.scenario import Scenario
from zerostate.cli.failures import EXIT_ENVIRONMENT, EXIT_TASK, exit_code_of
from zerostate.cli.report import Report
from zerostate.errors import ZeroStateError

pytestmark = pytest.mark.e2e

COUNTDOWN = """(module
  (memory (export "memory") 1)
  (func (export "_start") (local $n i32)
    (local.set $n (i32.const 800000000))
    (loop $again
      (br_if $again
        (local.tee $n (i32.sub (local.get $n) (i32.const 1)))))))
"""
"""Succeeds after about two seconds, long enough to kill a process meanwhile."""

INPUT = b"from a pipe"

PROGRAMS = Programs(chain="stub_chain")


class FakeProgress:
    """Progress stub that signals when an executor accepts a task."""

    def __init__(self):
        self.accepted = asyncio.Event()

    def step(self, text):
        if " took task-" in text:
            self.accepted.set()

    def doing(self, text):
        """Ignore spinner updates."""


class Harness:
    """Runs tasks on one network the way the demo does."""

    def __init__(self, run_dir, supervisor, network, progress):
        self._run_dir = run_dir
        self._supervisor = supervisor
        self._network = network
        self._progress = progress

    async def run(self, module, task_input=None, **manifest):
        """Run a task; return the demo's report as JSON, and its exit code."""
        submission = await prepare_task(
            self._run_dir, module=module, task_input=task_input, members=2
        )
        report = Report()
        scenario = Scenario(self._network, report, self._progress)
        try:
            await scenario.run({**submission, "manifest": manifest})
        except ZeroStateError as exc:
            report.failure = failure_of(exc)
        return report.as_json(), report.failure and exit_code_of(report.failure)

    async def abort(self, module):
        """Start a task, stop the peers as Ctrl-C does, and return the partial report."""
        submission = await prepare_task(
            self._run_dir, module=module, task_input=None, members=2
        )
        report = Report()
        scenario = Scenario(self._network, report, self._progress)
        task = asyncio.create_task(scenario.run(submission))
        await self.wait_until_accepted()
        task.cancel()
        await self._supervisor.stop_clients()
        await scenario.salvage()
        return report.as_json()

    async def wait_until_accepted(self):
        self._progress.accepted.clear()
        await self._progress.accepted.wait()

    async def start_chain(self):
        """Start a chain on the port that the peers are configured with."""
        peer_dirs = [self._run_dir / name for name in ("requester", "executor")]
        config = json.loads((peer_dirs[0] / "config.json").read_text())
        port = urlsplit(config["chain"]["url"]).port
        return await self._supervisor.start(chain_spec(self._run_dir, port, peer_dirs))


@asynccontextmanager
async def open_harness(traces, forks):
    """Start the demo network with a stub chain."""
    progress, supervisor = FakeProgress(), Supervisor(*forks)
    # No other process may take the chain's port before it starts or after it is killed.
    with run_directory() as run_dir, held_ports(1) as [chain_port]:
        plan = NetworkPlan(
            peers=3,
            data_dir=traces,
            is_data_dir_explicit=True,
            run_dir=run_dir,
            programs=PROGRAMS,
            ports={"chain": chain_port},
        )
        try:
            network = await start_network(plan, supervisor, progress)
            await connect_all(network)
            yield Harness(run_dir, supervisor, network, progress)
        finally:
            await supervisor.stop()


async def check_task_fails_without_chain(harness):
    report, exit_code = await harness.run(TASKS / "word_count.wasm")

    assert exit_code == EXIT_ENVIRONMENT
    assert report["error"]["code"] == "chain_unreachable"
    assert report["receipt"] is None
    assert report["payment"] is None
    run = span_named(report, "task.run")
    assert run["attributes"]["error.type"] == "chain_unreachable"


async def check_module_failure(harness, name, code, **manifest):
    report, exit_code = await harness.run(TASKS / name, **manifest)

    assert exit_code == EXIT_TASK
    assert report["error"]["code"] == report["task"]["outcome"] == code
    failed = ("execution.wasm.execute", "execution.task", "task.result", "task.run")
    for span in (span_named(report, span_name) for span_name in failed):
        assert span["status"] == "ERROR"
        assert span["attributes"]["error.type"] == code
    assert report["payment"] is None


async def check_chain_crash_fails_only_payment(harness, directory, chain):
    module, pipe = directory / "counts.wasm", directory / "pipe"
    module.write_bytes(wasmtime.wat2wasm(COUNTDOWN))
    # As in --input <(command): only the demo itself can read it.
    os.mkfifo(pipe)
    writing = asyncio.create_task(asyncio.to_thread(pipe.write_bytes, INPUT))
    running = asyncio.create_task(harness.run(module, pipe))
    await harness.wait_until_accepted()
    os.kill(chain.pid, signal.SIGKILL)
    await writing
    report, exit_code = await running

    assert exit_code == EXIT_ENVIRONMENT
    assert report["error"]["code"] == "chain_unreachable"
    assert report["task"]["outcome"] == "ok"
    assert report["receipt"]["verified"] is True
    assert report["receipt"]["input_sha256"] == hashlib.sha256(INPUT).hexdigest()
    assert report["payment"] is None
    opening = span_named(report, "payment.channel.open")
    assert opening["attributes"]["error.type"] == "chain_unreachable"


async def check_aborted_task_has_partial_trace(harness):
    report = await harness.abort(TASKS / "loop.wasm")

    root = span_named(report, "task.run")
    assert root["attributes"]["task.id"] == report["task"]["id"]


@pytest.mark.slow
def test_each_failure_is_recorded_on_the_failing_span(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(FAKES)

    async def run_checks(forks):
        async with open_harness(tmp_path / "traces", forks) as harness:
            await check_task_fails_without_chain(harness)
            chain = await harness.start_chain()
            await check_module_failure(harness, "trap.wasm", "trap")
            await check_module_failure(harness, "memory_bomb.wasm", "memory_limit")
            await check_module_failure(
                harness, "loop.wasm", "out_of_fuel", limits={"fuel": 1000}
            )
            await check_chain_crash_fails_only_payment(harness, tmp_path, chain)
            await check_aborted_task_has_partial_trace(harness)

    with (
        fork_servers(PROGRAMS) as (network_server, stack_server),
        run_fork_server([CHAIN_PROGRAM], dict(os.environ)) as chain_server,
    ):
        asyncio.run(run_checks([network_server, stack_server, chain_server]))
