"""A job in virtual time whose executors misreport their runs, each in its own way."""

import math
import random
from collections import Counter
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from types import SimpleNamespace

import trio
from opentelemetry.proto.trace.v1.trace_pb2 import TracesData

from kit.node.fault_peers import sha256, use_virtual_time
from kit.node.fault_schedules import FaultWorld
from kit.node.job_network import attribute
from kit.node.virtual_spans import time_spans_by
from zerostate.errors import (
    DeadlineError,
    ExitCodeError,
    ModuleError,
    OutOfFuelError,
    SpotCheckDisputeError,
    TrapError,
    WorkerLostError,
)
from zerostate.evidence.receipt import Receipt, seal_receipt
from zerostate.execution._wasmtime.settings import engine_config_sha256, engine_version
from zerostate.execution.runner import TaskRun
from zerostate.execution.signed_manifest import open_manifest
from zerostate.node import app

FUEL = 10**8
MEMORY_BYTES = 1 << 16
RUN_S = 1
OTHER_ENGINE = "wasmtime 1.0.0"


@dataclass(frozen=True)
class Claim:
    """What an executor reports about a run."""

    output: bytes = b""
    failure: type | None = None
    trap: str = ""
    fuel: int = FUEL
    memory_bytes: int = MEMORY_BYTES
    engine: str = ""
    duration_ns: int = 1
    is_signed: bool = True
    is_silent: bool = False


def _failure(kind, **fields):
    return {"output": b"", "failure": kind, "trap": ""} | fields


OVERFLOW = _failure(TrapError, trap="stack_overflow")

HONEST = {
    "honest": {},
    "other-engine": {"engine": OTHER_ENGINE},
    "frugal-engine": {"engine": OTHER_ENGINE, "fuel": FUEL * 9 // 10},
}

LIES = {
    "output": {"output": b"wrong", "failure": None, "trap": ""},
    "exit-code": _failure(ExitCodeError),
    "trap": _failure(TrapError, trap="unreachable"),
    "overflow": OVERFLOW,
    "out-of-fuel": _failure(OutOfFuelError, engine=OTHER_ENGINE),
    "invalid-module": _failure(ModuleError),
    "deadline": _failure(DeadlineError),
    "crash": _failure(WorkerLostError),
    "unsigned": _failure(ExitCodeError, is_signed=False),
    "dispute": _failure(SpotCheckDisputeError, is_signed=False),
    "fuel": {"fuel": FUEL + FUEL // 100},
    "fuel-and-engine": {"fuel": FUEL + FUEL // 100, "engine": OTHER_ENGINE},
    "memory-and-engine": {"memory_bytes": 1, "engine": OTHER_ENGINE},
    "time": {"duration_ns": -1},
    "silence": {"is_silent": True},
}


def _true_claim(task_input):
    """Return the result of the program, which reverses most inputs."""
    if task_input.startswith(b"overflow"):
        return Claim(**OVERFLOW)
    return Claim(bytes(task_input)[::-1])


class _Runner:
    def __init__(self, identity, tracer, world):
        self._identity, self.tracer, self._world = identity, tracer, world

    def current_span(self, _task_id):
        return None

    async def run_again(self, _manifest, _module, task_input):
        claim = replace(_true_claim(task_input), **self._world.local_claim)
        return TaskRun(
            started_unix_ns=0,
            ended_unix_ns=0,
            output=claim.output,
            exit_code=0,
            trap=claim.trap,
            usage=SimpleNamespace(fuel_used=claim.fuel, memory_peak_bytes=MEMORY_BYTES),
            failure=claim.failure and claim.failure("failed"),
        )

    async def execute(self, order):
        name = self._world.name_of(self._identity.peer_id)
        self._world.executions.append((name, bytes(order.input)))
        claim = replace(_true_claim(order.input), **self._world.claims[name])
        await trio.sleep(math.inf if claim.is_silent else RUN_S)
        sealed = seal_receipt(self._identity, self._receipt(order, claim))
        if claim.failure is None:
            return SimpleNamespace(output=claim.output, receipt=sealed, stderr=b"")
        failure = claim.failure("failed")
        failure.receipt = sealed if claim.is_signed else None
        raise failure

    def _receipt(self, order, claim):
        manifest = open_manifest(order.manifest, requester=order.requester)
        outcome = claim.failure.code if claim.failure else "ok"
        now_ns = self._world.clock.wall_ns()
        return Receipt(
            task_id=order.task_id,
            trace_id=order.trace_id,
            guild_id=order.guild_id,
            requester=order.requester,
            executor=self._identity.peer_id,
            manifest_sha256=sha256(order.manifest),
            module_sha256=manifest.module_sha256,
            input_sha256=sha256(order.input),
            output_sha256=sha256(claim.output),
            outcome=outcome,
            exit_code=int(claim.failure is ExitCodeError),
            trap=claim.trap,
            fuel_used=claim.fuel,
            memory_peak_bytes=claim.memory_bytes,
            cpu_time_ns=1,
            wall_time_ns=1,
            started_unix_ns=now_ns,
            ended_unix_ns=now_ns + claim.duration_ns,
            engine_version=claim.engine or engine_version(),
            engine_config_sha256=engine_config_sha256(manifest.limits.stack_bytes),
            price=manifest.price.price(claim.fuel, outcome),
        )


class LyingWorld(FaultWorld):
    """The requester alice, and an executor with one worker for each entry of `claims`.

    Attributes:
        executions: The executor and the input of each execution.
        local_claim: How the requester's own runs differ from the true result.
        paid: The amount that each executor has received, by name.
    """

    def __init__(self, directory, monkeypatch, claims, inputs, *, seed=0, **options):
        @asynccontextmanager
        async def open_runner(_config, identity, *, tracer, **_others):
            yield _Runner(identity, tracer, self)

        use_virtual_time(monkeypatch)
        monkeypatch.setattr(app, "open_runner", open_runner)
        monkeypatch.setattr(trio._core._run, "_ALLOW_DETERMINISTIC_SCHEDULING", True)
        trio._core._run._r.seed(seed)
        names = random.Random(seed).sample(sorted(claims), len(claims))
        self.claims, self.executors = claims, dict.fromkeys(names, 1)
        self.inputs = {data.decode(): data for data in inputs}
        self.options = replace(self.options, **options)
        self.local_claim, self._monkeypatch = {}, monkeypatch
        self.executions, self.paid = [], Counter()
        super().__init__(directory, [], monkeypatch)

    def run(self):
        with self._monkeypatch.context() as patches:
            time_spans_by(lambda: self.clock.wall_ns(), patches)  # noqa: PLW0108  # the clock is created later
            return super().run()

    def name_of(self, peer_id):
        return next(n for n, p in self.peers.items() if p.identity.peer_id == peer_id)

    @property
    def outputs(self):
        paths = (self.directory / "out").glob("[!.]*")
        return {path.name: path.read_bytes() for path in paths}

    @property
    def named(self):
        """The executors of which the summary warns."""
        peer_ids = {**self.summary["mismatches"], **self.summary["unreproduced"]}
        return set(map(self.name_of, peer_ids))

    @property
    def failed_checks(self):
        """The subject and the error of each failed ``task.executor.check``."""
        spans = (
            span
            for group in TracesData.FromString(b"".join(self.exported)).resource_spans
            for scope in group.scope_spans
            for span in scope.spans
        )
        return {
            (self.name_of(attribute(span, "peer.id")), error)
            for span in spans
            if span.name == "task.executor.check"
            and (error := attribute(span, "error.type"))
        }

    async def _settle(self):
        await super()._settle()
        for view in await self.peers["alice"].process.layers.payments.channels.views():
            self.paid += {self.name_of(view.peer_id): view.paid}
