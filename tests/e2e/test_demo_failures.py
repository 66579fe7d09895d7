"""One network of the demo, task after task: what each failure leaves in its trace."""

import asyncio
import hashlib
import json
import os
import signal
import socket
from contextlib import asynccontextmanager, contextmanager, suppress
from urllib.parse import urlsplit

import pytest
import wasmtime

from e2e.demo_of_stubs import FAKES
from e2e.demo_process import TASKS, span_named
from zerostate.cli.demo.fork_server import nursery
from zerostate.cli.demo.inputs import prepare_task
from zerostate.cli.demo.network import connect_all, fork_servers, start_network
from zerostate.cli.demo.plan import (
    CHAIN_PROGRAM,
    DEFAULT_PORTS,
    LOOPBACK,
    NetworkPlan,
    Programs,
    chain_spec,
)
from zerostate.cli.demo.processes import Supervisor
from zerostate.cli.demo.run_dir import run_directory
from zerostate.cli.demo.scenario import Scenario
from zerostate.cli.failures import EXIT_ENVIRONMENT, EXIT_TASK, failure_of
from zerostate.cli.report import Report
from zerostate.errors import ZeroStateError

pytestmark = pytest.mark.e2e

COUNTS = """(module
  (memory (export "memory") 1)
  (func (export "_start") (local $n i32)
    (local.set $n (i32.const 800000000))
    (loop $again
      (br_if $again
        (local.tee $n (i32.sub (local.get $n) (i32.const 1)))))))
"""
"""Ends well, after some two seconds: long enough to kill somebody meanwhile."""

INPUT = b"from a pipe"

PROGRAMS = Programs(chain="stub_chain")


class Heard:
    """Hears a demo's progress, in place of a terminal."""

    def __init__(self):
        self.was_taken = asyncio.Event()

    def step(self, text):
        if " took task-" in text:
            self.was_taken.set()

    def doing(self, text):
        """Nobody waits."""


class Desk:
    """Has one network run tasks, each as a demo would."""

    def __init__(self, run_dir, supervisor, network, heard):
        self._run_dir = run_dir
        self._supervisor = supervisor
        self._network = network
        self._heard = heard

    async def run(self, module, task_input=None, **manifest):
        """Run a task; return the demo's report as JSON, and its exit code."""
        submission = await prepare_task(
            self._run_dir, module=module, task_input=task_input, members=2
        )
        report = Report()
        story = Scenario(self._network, report, self._heard)
        try:
            await story.run({**submission, "manifest": manifest})
        except ZeroStateError as exc:
            report.failure = failure_of(exc)
        return report.as_json(), report.failure and report.failure.exit_code

    async def give_up(self, module):
        """Begin a task and end the peers, as Ctrl-C does; return what is left of it."""
        submission = await prepare_task(
            self._run_dir, module=module, task_input=None, members=2
        )
        report = Report()
        story = Scenario(self._network, report, self._heard)
        telling = asyncio.create_task(story.run(submission))
        await self.wait_until_taken()
        telling.cancel()
        await self._supervisor.stop_clients()
        await story.salvage()
        return report.as_json()

    async def wait_until_taken(self):
        self._heard.was_taken.clear()
        await self._heard.was_taken.wait()

    async def start_chain(self):
        """Start a chain where the peers look for it."""
        places = [self._run_dir / name for name in ("requester", "executor")]
        config = json.loads((places[0] / "config.json").read_text())
        port = urlsplit(config["chain"]["url"]).port
        return await self._supervisor.start(chain_spec(self._run_dir, port, places))


@contextmanager
def _usual_chain_port_taken():
    """Have the network choose another one, where nobody else starts a chain.

    Once ours is killed, the peers would ask another demo's.
    """
    with socket.socket() as bound:
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        with suppress(OSError):
            bound.bind((LOOPBACK, DEFAULT_PORTS.chain))
            bound.listen(1)
        yield


@asynccontextmanager
async def open_desk(traces, forks):
    """Start the demo's network with all but a chain."""
    heard, supervisor = Heard(), Supervisor(*forks)
    with run_directory() as run_dir:
        plan = NetworkPlan(
            peers=3,
            data_dir=traces,
            is_data_dir_explicit=True,
            run_dir=run_dir,
            programs=PROGRAMS,
        )
        try:
            with _usual_chain_port_taken():
                network = await start_network(plan, supervisor, heard)
            await connect_all(network)
            yield Desk(run_dir, supervisor, network, heard)
        finally:
            await supervisor.stop()


async def nobody_works_without_a_chain(desk):
    report, exit_code = await desk.run(TASKS / "word_count.wasm")

    assert exit_code == EXIT_ENVIRONMENT
    assert report["error"]["code"] == "chain_unreachable"
    assert report["receipt"] is None
    assert report["payment"] is None
    run = span_named(report, "task.run")
    assert run["attributes"]["error.type"] == "chain_unreachable"


async def a_module_fails_in_its_execution(desk, name, code, **manifest):
    report, exit_code = await desk.run(TASKS / name, **manifest)

    assert exit_code == EXIT_TASK
    assert report["error"]["code"] == report["task"]["outcome"] == code
    failed = ("execution.wasm.execute", "execution.task", "task.result", "task.run")
    for span in (span_named(report, each) for each in failed):
        assert span["status"] == "ERROR"
        assert span["attributes"]["error.type"] == code
    assert report["payment"] is None


async def a_chain_that_dies_fails_the_payment_and_not_the_task(desk, directory, chain):
    module, pipe = directory / "counts.wasm", directory / "pipe"
    module.write_bytes(wasmtime.wat2wasm(COUNTS))
    # As in --input <(command): only the demo itself can read it.
    os.mkfifo(pipe)
    writing = asyncio.create_task(asyncio.to_thread(pipe.write_bytes, INPUT))
    running = asyncio.create_task(desk.run(module, pipe))
    await desk.wait_until_taken()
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


async def a_task_that_is_given_up_leaves_its_trace_so_far(desk):
    report = await desk.give_up(TASKS / "loop.wasm")

    root = span_named(report, "task.run")
    assert root["attributes"]["task.id"] == report["task"]["id"]


def test_each_failure_is_told_where_it_happened(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(FAKES)

    async def walk(forks):
        async with open_desk(tmp_path / "traces", forks) as desk:
            await nobody_works_without_a_chain(desk)
            chain = await desk.start_chain()
            await a_module_fails_in_its_execution(desk, "trap.wasm", "trap")
            await a_module_fails_in_its_execution(
                desk, "memory_bomb.wasm", "memory_limit"
            )
            await a_module_fails_in_its_execution(
                desk, "loop.wasm", "out_of_fuel", limits={"fuel": 1000}
            )
            await a_chain_that_dies_fails_the_payment_and_not_the_task(
                desk, tmp_path, chain
            )
            await a_task_that_is_given_up_leaves_its_trace_so_far(desk)

    with (
        fork_servers(PROGRAMS) as (of_network, of_stack),
        nursery([CHAIN_PROGRAM], dict(os.environ)) as of_chain,
    ):
        asyncio.run(walk([of_network, of_stack, of_chain]))
