"""A job that runs in virtual time while a seeded schedule of faults hits its peers."""

import asyncio
import random
import time
from contextlib import suppress
from dataclasses import dataclass
from types import MappingProxyType

import trio
import trio.testing

from kit.guild.world import TrioClock
from kit.node.fault_peers import TRAPS, Peer
from kit.node.task_world import TASKS
from zerostate.cli.task import map_run
from zerostate.errors import PeerUnreachableError, ZeroStateError
from zerostate.jobs.job_directory import label_inputs, open_job_directory
from zerostate.jobs.options import TaskOptions
from zerostate.jobs.program import Program
from zerostate.jobs.runner import JobRunner
from zerostate.p2p.background import open_background
from zerostate.testing.network import MemoryHost, MemoryNetwork

INPUTS = {f"in{n}": bytes(range(65, 65 + 3 * (n // 2 + 1))) for n in range(6)} | {
    "bad": TRAPS
}
"""Inputs with equal run times come in pairs, so that their payments are batched."""

NAMES = ("alice", "bob", "carol")

JOB_STEPS = 3000
"""About the number of scheduler steps that the job takes without a fault."""

TICK_S = 0.1

MAX_S = 3600

MAX_OUTAGE_S = 40

SETTLE_S = 10
"""Time for the last spans and late results to arrive."""


@dataclass(frozen=True)
class Fault:
    step: int
    """Number of scheduler steps since the start of the job or the previous fault."""
    kind: str
    """``kill``, ``suspend``, ``partition``, or ``interrupt`` for Ctrl-C in the client."""
    peer: str
    duration_s: float


def schedule(seed):
    rng = random.Random(seed)
    count = rng.randint(1, 4)
    return [
        Fault(
            rng.randrange(1, JOB_STEPS // count),
            rng.choice(("kill", "kill", "kill", "suspend", "partition", "interrupt")),
            rng.choice(("alice", *NAMES)),
            rng.choice((0.5, 3, 8, MAX_OUTAGE_S)),
        )
        for _ in range(count)
    ]


class VirtualLoop(asyncio.SelectorEventLoop):
    """The client's event loop, which trio advances."""

    def __init__(self, clock):
        super().__init__()
        self.time = lambda: clock.monotonic_ns() / 1e9

    def advance(self):
        while True:
            self.call_soon(self.stop)
            self.run_forever()
            if not self._ready:
                return


class FaultWorld(trio.abc.Instrument):
    """The requester alice, who exports spans, and the executors bob and carol.

    Attributes:
        exported: The OTLP requests that the stack has received.
        has_shared_stack: Whether the executors export their spans instead of returning them.
        summary: The summary of the job's last run.
    """

    has_shared_stack = False
    inputs = INPUTS
    executors = MappingProxyType({"bob": 2, "carol": 1})
    """The number of workers of each executor."""
    options = TaskOptions(
        module=TASKS / "word_count.wasm", input=None, manifest=None, queue_s=600
    )

    def __init__(self, directory, faults, monkeypatch):
        self.directory, self.faults = directory, list(faults)
        self.network, self.exported, self.steps = MemoryNetwork(), [], 0
        self._isolated, self._is_interrupted = set(), False
        connect = MemoryHost.connect

        async def connect_unless_isolated(host, address):
            if any(p == host.peer_id or address.endswith(p) for p in self._isolated):
                raise PeerUnreachableError("partitioned")
            await connect(host, address)

        monkeypatch.setattr(MemoryHost, "connect", connect_unless_isolated)
        (directory / "in").mkdir()
        for name, data in self.inputs.items():
            (directory / "in" / name).write_bytes(data)

    def run(self):
        trio.run(self._run, clock=trio.testing.MockClock(autojump_threshold=0))
        return self

    async def _run(self):
        # Receipts have the real time, like spans, and must not appear to have expired.
        self.clock = TrioClock(time.time_ns())
        self._loop = VirtualLoop(self.clock)
        alice = Peer("alice", self, exported=self.exported)
        executor = {"capabilities": ("wasm",), "bootstrap": (alice.address,)}
        if self.has_shared_stack:
            executor |= {"exported": self.exported, "share_spans": "none"}
        self.peers = {"alice": alice} | {
            name: Peer(name, self, workers=workers, **executor)
            for name, workers in self.executors.items()
        }
        try:
            async with open_background() as self._nursery:
                for peer in self.peers.values():
                    self._nursery.start_soon(peer.run)
                await trio.sleep(2)
                with trio.fail_after(MAX_S):
                    trio.lowlevel.add_instrument(self)
                    while await self._run_job():
                        pass
                    trio.lowlevel.remove_instrument(self)
                    await self._settle()
                for peer in self.peers.values():
                    peer.process.force_flush()
        finally:
            self._loop.close()

    async def _settle(self):
        await trio.sleep(MAX_OUTAGE_S + SETTLE_S)
        for _ in range(MAX_S // SETTLE_S):
            if not self.peers["alice"].process.layers.debts:
                return
            await trio.sleep(SETTLE_S)

    async def _run_job(self):
        """Run ``task map`` once; return whether it was interrupted."""
        program, output_dir = Program.load(self.options), self.directory / "out"
        inputs = label_inputs([self.directory / "in"], output_dir)
        self._is_interrupted = was_interrupted = False
        with open_job_directory(output_dir, program.fingerprint) as directory:
            cost = sum(directory.prices.values())
            runner = JobRunner(self, retries=10, budget=None, cost=cost)
            span = {"name": "reverse", "inputs": len(inputs)}
            job = map_run._Job(self, runner, program, directory, span)
            running = self._loop.create_task(
                job.run(directory.bind(inputs, has_files=False))
            )
            while asyncio.all_tasks(self._loop):
                if self._is_interrupted and not was_interrupted:
                    was_interrupted = running.cancel()
                self._loop.advance()
                await trio.sleep(TICK_S)
            with suppress(asyncio.CancelledError):
                running.result()
        self.summary = job.summary(len(inputs))
        return was_interrupted or not self.summary["trace_id"]

    async def call(self, method, params, *, timeout_s, on_progress=None):
        """Implement `ControlClient.call` for the job, on its event loop."""
        del timeout_s
        future, scope = self._loop.create_future(), trio.CancelScope()

        async def forward():
            with scope:
                try:
                    future.set_result(
                        await self.peers["alice"].call(method, params, on_progress)
                    )
                except ZeroStateError as exc:
                    future.set_exception(exc)

        self._nursery.start_soon(forward)
        try:
            return await asyncio.shield(future)
        finally:
            scope.cancel()

    def after_task_step(self, task):
        if task.name.endswith("FaultWorld._run") or task.name == "<init>":
            return
        self.steps += 1
        if not self.faults or self.steps < self.faults[0].step:
            return
        fault = self.faults[0]
        peer = self.peers[fault.peer]
        if not peer.is_up or not peer.host._thawed.is_set():
            return
        del self.faults[0]
        self.steps = 0
        if fault.kind == "kill":
            peer.kill(fault.duration_s)
        elif fault.kind == "interrupt":
            self._is_interrupted = True
        else:
            peer.host.freeze()
            self._nursery.start_soon(self._end_outage, peer, peer.host, fault)

    async def _end_outage(self, peer, host, fault):
        if fault.kind == "partition":
            self._isolated.add(peer.identity.peer_id)
            await host.vanish()
            host.thaw()
        await trio.sleep(fault.duration_s)
        self._isolated.discard(peer.identity.peer_id)
        host.thaw()
