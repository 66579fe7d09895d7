"""Peers on the in-memory network that can be killed between any two scheduler steps.

They have the real layers, stores and control methods. Only the sandbox is replaced, by
one that takes virtual time, and blocking calls run inline.
"""

import hashlib
import json
import shutil
import subprocess
import time
from contextlib import asynccontextmanager
from types import SimpleNamespace

import trio

from zerostate.errors import NodeNotRunningError, TrapError, ZeroStateError
from zerostate.evidence.identity import Identity
from zerostate.evidence.receipt import Receipt, receipt_sha256, seal_receipt
from zerostate.execution.runner import TaskRun
from zerostate.execution.signed_manifest import open_manifest
from zerostate.execution.tracing import record_outcome, record_receipt
from zerostate.jobs.control import ControlError
from zerostate.node import app
from zerostate.node.config import NodeConfig
from zerostate.node.control.jobs import JobCommands
from zerostate.node.control.recovery import TaskRecovery
from zerostate.node.control.tasks import TaskCommands
from zerostate.node.sampling import node_sampler
from zerostate.node.spans import peer_resource
from zerostate.node.tracing import NodeTracer
from zerostate.p2p.background import open_background, start_clean
from zerostate.telemetry.export.ledger import SpanLedger
from zerostate.telemetry.recorder import RecorderProvider
from zerostate.telemetry.recorder.limits import SpanLimits
from zerostate.telemetry.sharing import encode_batch, export_encoder

EXPORT_DELAY_S = 5

RERUN_S = 0.1

TRAPS = b"trap"
"""The input on which the program fails. It reverses all others."""


def sha256(data):
    return hashlib.sha256(data).hexdigest()


class VirtualRunner:
    """Runs each task for as many tenths of a second as its input has bytes."""

    def __init__(self, identity, tracer):
        self._identity, self.tracer = identity, tracer

    def current_span(self, _task_id):
        return None

    async def run_again(self, _manifest, _module, task_input):
        await trio.sleep(RERUN_S)
        traps = task_input == TRAPS
        return TaskRun(
            started_unix_ns=0,
            ended_unix_ns=0,
            output=b"" if traps else bytes(task_input)[::-1],
            exit_code=0,
            trap="",
            usage=SimpleNamespace(fuel_used=10**6, memory_peak_bytes=1 << 16),
            failure=TrapError("unreachable") if traps else None,
        )

    async def execute(self, order):
        manifest = open_manifest(order.manifest, requester=order.requester)
        with self.tracer.trace_task_execution(
            order.task_id, order.guild_id, input_bytes=len(order.input)
        ) as span:
            started_ns = time.time_ns()
            await trio.sleep(len(order.input) / 10)
            outcome = "trap" if order.input == TRAPS else "ok"
            output = bytes(order.input)[::-1] if outcome == "ok" else b""
            receipt = Receipt(
                task_id=order.task_id,
                trace_id=order.trace_id,
                guild_id=order.guild_id,
                requester=order.requester,
                executor=self._identity.peer_id,
                manifest_sha256=sha256(order.manifest),
                module_sha256=manifest.module_sha256,
                input_sha256=sha256(order.input),
                output_sha256=sha256(output),
                outcome=outcome,
                exit_code=0,
                fuel_used=10**6,
                memory_peak_bytes=1 << 16,
                cpu_time_ns=1,
                wall_time_ns=1,
                started_unix_ns=started_ns,
                ended_unix_ns=time.time_ns(),
                engine_version="virtual 1",
                engine_config_sha256=sha256(b""),
                price=manifest.price.price(10**6, outcome),
                input_bytes=len(order.input),
                output_bytes=len(output),
            )
            with self.tracer.trace_receipt_generation(outcome=outcome) as signing:
                sealed = seal_receipt(self._identity, receipt)
                record_receipt(signing, envelope=sealed, sha256=receipt_sha256(sealed))
            record_outcome(
                span, outcome=outcome, output_sha256=sha256(output), size=len(output)
            )
            if outcome != "ok":
                failure = TrapError("unreachable")
                failure.receipt = sealed
                raise failure
        return SimpleNamespace(output=output, receipt=sealed, stderr=b"")


async def run_inline(function, *arguments, limiter=None, abandon_on_cancel=False):
    """Replace `trio.to_thread.run_sync`, so that no other task runs during the call."""
    del limiter, abandon_on_cancel
    await trio.lowlevel.checkpoint_if_cancelled()
    try:
        return function(*arguments)
    finally:
        await trio.lowlevel.cancel_shielded_checkpoint()


def use_virtual_time(monkeypatch):
    @asynccontextmanager
    async def open_runner(_config, identity, *, tracer, **_others):
        yield VirtualRunner(identity, tracer)

    monkeypatch.setattr(app, "open_runner", open_runner)
    monkeypatch.setattr(trio.to_thread, "run_sync", run_inline)


class Process:
    """One run of a peer. It is also the span sink, whose buffer a kill discards."""

    def __init__(self, peer, sampling_rate=1.0):
        self.scope, self.has_died = trio.CancelScope(), trio.Event()
        self.layers = self.methods = self.nursery = None
        self._exported, self._buffer = peer.exported, []
        self.provider = RecorderProvider(
            resource={
                "service.name": peer.name,
                **peer_resource(peer.identity.peer_id),
            },
            sampler=node_sampler(sampling_rate, 0.0),
            sink=None if peer.exported is None else self,
            ledger=SpanLedger(),
            limits=SpanLimits(),
        )
        self._encoder = export_encoder(self.provider)

    def put(self, span):
        self._buffer.append(span)

    def force_flush(self, _timeout_s=0):
        if self._buffer and not self.has_died.is_set():
            self._exported.append(encode_batch(self._encoder, self._buffer).payload)
        self._buffer.clear()
        return True

    shutdown = force_flush


class Peer:
    """A peer that restarts after each `kill`. It exports spans to the list `exported`."""

    def __init__(self, name, world, *, exported=None, **settings):
        self.name, self.exported, self._world = name, exported, world
        self.identity = Identity(hashlib.sha256(name.encode()).digest())
        self.data_dir = world.directory / name
        self.data_dir.mkdir(mode=0o700)
        self.config = NodeConfig(
            service_name=name, data_dir=self.data_dir, dht=False, **settings
        )
        self.process = None
        self._downtime_s = 0

    @property
    def address(self):
        return f"/ip4/127.0.0.1/tcp/1/p2p/{self.identity.peer_id}"

    @property
    def is_up(self):
        process = self.process
        return process and process.methods and not process.has_died.is_set()

    @property
    def host(self):
        return self._world.network.find(self.identity.peer_id)

    def kill(self, downtime_s):
        """Stop at once. Nothing that the process writes or sends from now on survives."""
        subprocess.run(
            ["cp", "-a", self.data_dir, f"{self.data_dir}.killed"], check=True
        )
        self._downtime_s = downtime_s
        self.host.freeze()
        self.process.has_died.set()
        self.process.scope.cancel()

    async def run(self):
        while True:
            process = self.process = Process(self)
            with process.scope:
                await self._serve(process)
            shutil.rmtree(self.data_dir)
            shutil.move(f"{self.data_dir}.killed", self.data_dir)
            await trio.sleep(self._downtime_s)

    async def _serve(self, process):
        world = self._world
        opener = world.network.opener(self.identity)
        async with (
            app.open_layers(
                self.config,
                self.identity,
                process.provider,
                opener=opener,
                clock=world.clock,
            ) as layers,
            open_background() as nursery,
        ):
            tasks = TaskCommands(layers, nursery)
            layers.debts.on_deferred_payment = tasks.on_deferred_payment
            layers.requester.late.on_late_result = tasks.on_late_result
            recovery = TaskRecovery(layers, tasks)
            await recovery.restore()
            jobs = JobCommands(
                layers, tasks, NodeTracer(layers.spans.provider), lambda _: None
            )

            async def info(_params, _progress):
                return {"suspects": sorted(layers.requester.suspects())}

            process.nursery, process.layers = nursery, layers
            process.methods = tasks.methods() | jobs.methods() | {"info": info}
            start_clean(nursery, layers.debts.run)
            start_clean(nursery, recovery.run)
            if layers.earnings is not None:
                start_clean(nursery, layers.earnings.run)
            while True:
                await trio.sleep(EXPORT_DELAY_S)
                process.force_flush()

    async def call(self, method, params, on_progress):
        """Call a control method, with the errors of `ControlClient.call`."""
        process, outcome, connection = self.process, [], trio.CancelScope()

        async def progress(stage, text, data=None):
            if on_progress and not process.has_died.is_set():
                on_progress(stage, text, data or {})

        async def serve():
            try:
                with connection:
                    outcome.append(await process.methods[method](params, progress))
            except ZeroStateError as exc:
                code, data = (
                    getattr(exc, "reported_code", exc.code),
                    getattr(exc, "data", {}),
                )
                outcome.append(
                    ControlError(code, str(exc), json.loads(json.dumps(data)))
                )
            waiting.cancel()

        if self.is_up:
            with trio.CancelScope() as waiting:
                # As in a node, the call shares the nursery of the tasks that it starts.
                start_clean(process.nursery, serve)
                try:
                    await process.has_died.wait()
                finally:
                    connection.cancel()
        if not outcome or process.has_died.is_set():
            raise NodeNotRunningError("the node is not running")
        if isinstance(outcome[0], ControlError):
            raise outcome[0]
        return json.loads(json.dumps(outcome[0]))
