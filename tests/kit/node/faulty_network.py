"""A task network in virtual time, whose spans cover a series of injected faults.

The peers are complete nodes with real workers. Only the transport, the chain and the
clock are fakes. Links and programs get a duration, because work takes no virtual time.
The scheduler and the jitter are seeded, so every run has the same spans at the same times.
"""

import random
import secrets
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import pytest
import trio
from opentelemetry.sdk import trace as sdk
from opentelemetry.sdk.resources import Resource
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.sdk.trace.sampling import ALWAYS_ON, ParentBased, TraceIdRatioBased

from kit.jumping_clock import JumpingClock
from kit.node.blocking_workers import block_for_workers
from kit.node.virtual_spans import time_spans_by
from kit.payment.memory_chain import Blocks, MemoryChain
from zerostate.errors import WorkerLostError, ZeroStateError
from zerostate.evidence.identity import Identity
from zerostate.execution.examples import sha256_module
from zerostate.execution.session import TaskSession
from zerostate.node import channels
from zerostate.node.app import Layers, open_layers
from zerostate.node.config import NodeConfig
from zerostate.node.spans import peer_resource
from zerostate.node.submission import JobPart, TaskSubmission
from zerostate.payment import open_channels
from zerostate.payment.config import KEY_FILE
from zerostate.payment.keys.key_file import load_or_create_key
from zerostate.semconv import attributes as attr
from zerostate.testing.network import MemoryNetwork, MemoryStream
from zerostate.units import NS_PER_S, Minor

EXECUTORS = ("bob", "carol", "dave")
RELAYED = ("carol", "dave")
IDENTITIES = {
    name: Identity(bytes([number]) * 32)
    for number, name in enumerate(("hub", *EXECUTORS, "alice"), 1)
}
"""The requester "alice" reaches the `RELAYED` executors only through the relay "hub"."""

START_S = 1_790_000_000
WARM_UP_S = 120
RECOVERY_S = 70
FAULT_S = 50
LINK_S = 0.01
PROGRAM_S = 2.0
BLOCK_S = 2.0
WITHDRAWAL_INTERVAL_S = 12


@dataclass(frozen=True)
class Fault:
    kind: str
    target: str
    start_s: float
    """Seconds since the Unix epoch. The fault lasts for `FAULT_S`."""


class VirtualClock:
    def wall_ns(self) -> int:
        return START_S * NS_PER_S + self.monotonic_ns()

    def monotonic_ns(self) -> int:
        return round(trio.current_time() * NS_PER_S)


class BackgroundSampler(TraceIdRatioBased):
    """A node's default sampling, for the SDK: a share of the background traces."""

    def should_sample(self, *, attributes, **arguments):
        sampler = super() if (attributes or {}).get(attr.BACKGROUND) else ALWAYS_ON
        return sampler.should_sample(attributes=attributes, **arguments)


class FaultyNetwork:
    def __init__(self, directory: Path, nursery: trio.Nursery) -> None:
        self.spans: list[sdk.ReadableSpan] = []
        self._directory = directory
        self._nursery = nursery
        self._network = MemoryNetwork()
        self._blocks = Blocks(time_s=START_S)
        self._random = random.Random(1)
        self._layers: dict[str, Layers] = {}
        self._stops: dict[str, trio.Event] = {}
        self._fault: tuple[str, str] | None = None
        self._recovered = trio.Event()

    async def play(self, faults: Sequence[tuple[str, str]]) -> list[Fault]:
        for name in IDENTITIES:
            await self._start(name)
        (self._directory / "module").write_bytes(sha256_module())
        injected = []
        async with trio.open_nursery() as clients:
            for name in EXECUTORS:
                clients.start_soon(self._submit_tasks)
                clients.start_soon(self._withdraw_earnings, name)
            await trio.sleep(WARM_UP_S)
            for kind, target in faults:
                injected.append(Fault(kind, target, START_S + trio.current_time()))
                self._fault, self._recovered = (kind, target), trio.Event()
                if kind == "vanished":
                    self._stops[target].set()
                await trio.sleep(FAULT_S)
                self._fault = None
                self._recovered.set()
                if kind == "vanished":
                    await self._start(target)
                await trio.sleep(RECOVERY_S)
            for stop in self._stops.values():
                stop.set()
            clients.cancel_scope.cancel()
        return injected

    def patch(self, patches: pytest.MonkeyPatch) -> None:
        """Add the durations and the faults to links, workers and the chain."""
        write, request = MemoryStream.write, TaskSession._request
        confirm = MemoryChain.confirm

        async def delayed_write(stream, data):
            is_slow = stream.link.relay is not None and self._fault == ("slow", "hub")
            await self._sleep(0.4 if is_slow else LINK_S)
            await write(stream, data)

        async def delayed_request(session, *arguments, **options):
            if session.current_span.name == "execution.wasm.execute":
                name = session._config.cache_dir.parent.name
                is_slow = self._fault == ("slow", name)
                await self._sleep(PROGRAM_S * (3 if is_slow else 1))
                if self._fault == ("failing", name):
                    raise WorkerLostError("the worker was killed by signal 9")
            return await request(session, *arguments, **options)

        async def delayed_confirm(chain, *arguments, **options):
            await self._sleep(BLOCK_S)
            if self._fault == ("stalled", "chain"):
                await self._recovered.wait()
            return await confirm(chain, *arguments, **options)

        time_spans_by(VirtualClock().wall_ns, patches)
        block_for_workers(patches)
        patches.setattr(MemoryStream, "write", delayed_write)
        patches.setattr(TaskSession, "_request", delayed_request)
        patches.setattr(MemoryChain, "confirm", delayed_confirm)
        patches.setattr(channels, "open_channels", self._open_channels)

    def _open_channels(self, config, identity, **options):
        config.data_dir.mkdir(mode=0o700, exist_ok=True)
        address = load_or_create_key(config.data_dir / KEY_FILE).address
        self._blocks.fund(address, 10**18)
        chain = MemoryChain(self._blocks, address)
        return open_channels(config, identity, chain=chain, **options)

    async def _sleep(self, mean_s: float) -> None:
        await trio.sleep(mean_s * self._random.uniform(0.7, 1.3))

    async def _start(self, name: str) -> None:
        self._stops[name] = trio.Event()
        await self._nursery.start(self._run_peer, name)
        if name in RELAYED:
            await trio.sleep(1)  # Until the relay has granted a reservation.
        if "alice" in self._layers:
            for executor in EXECUTORS:
                address = self._layers[executor].peers.addresses[0]
                await self._layers["alice"].peers.connect(address)

    async def _run_peer(self, name: str, task_status) -> None:
        identity, exporter = IDENTITIES[name], InMemorySpanExporter()
        config = NodeConfig(
            service_name=name,
            data_dir=self._directory / name,
            known=tuple(each.peer_id for each in IDENTITIES.values()),
            capabilities=("wasm",) if name in EXECUTORS else (),
            relay_service=name == "hub",
            relays=self._layers["hub"].peers.addresses if name in RELAYED else (),
            collect_spans=False,
        )
        config.data_dir.mkdir(exist_ok=True)
        provider = sdk.TracerProvider(
            ParentBased(BackgroundSampler(config.background_sampling_rate)),
            Resource({"service.name": name, **peer_resource(identity.peer_id)}),
            shutdown_on_exit=False,
        )
        provider.add_span_processor(SimpleSpanProcessor(exporter))
        opener = self._network.opener(identity, listens=name not in RELAYED)
        with trio.CancelScope() as scope:
            async with open_layers(
                config, identity, provider, opener=opener, clock=VirtualClock()
            ) as self._layers[name]:
                task_status.started()
                await self._stops[name].wait()
                # Like a killed process, the peer reports nothing about its end.
                self.spans += exporter.get_finished_spans()
                await self._network.find(identity.peer_id).vanish()
                scope.cancel()

    async def _submit_tasks(self) -> None:
        submission = partial(
            TaskSubmission, self._directory / "module", None, {}, 1, 60
        )
        while True:
            await self._sleep(0.3)
            task = submission(job=JobPart("job"))
            await self._layers["alice"].requester.run(task, _ignore_progress)

    async def _withdraw_earnings(self, name: str) -> None:
        while True:
            await self._sleep(WITHDRAWAL_INTERVAL_S)
            manager = self._layers[name].payments.channels
            if not self._stops[name].is_set():
                with suppress(ZeroStateError):  # The spans record it.
                    for view in await manager.views():
                        await manager.withdraw(view.channel_id, to_payee=Minor(1))


def record_faults(
    directory: Path, faults: Sequence[tuple[str, str]]
) -> tuple[list[sdk.ReadableSpan], list[Fault]]:
    """Inject each (kind, target) in turn; return all peers' spans and the faults."""

    async def play(patches):
        async with trio.open_nursery() as nursery:
            network = FaultyNetwork(directory, nursery)
            network.patch(patches)
            injected = await network.play(faults)
        return network.spans, injected

    with pytest.MonkeyPatch.context() as patches:
        patches.setattr(trio._core._run, "_ALLOW_DETERMINISTIC_SCHEDULING", True)
        patches.setattr(trio._core._run, "_r", random.Random(1))
        # Jitter and the SDK's ids, which decide the sampling.
        seeded = random.Random(1)
        for name in ("getrandbits", "uniform"):
            patches.setattr(random, name, getattr(seeded, name))
        # The sample of results that the requester checks.
        patches.setattr(secrets, "SystemRandom", partial(random.Random, 1))
        return trio.run(play, patches, clock=JumpingClock())


async def _ignore_progress(stage: str, text: str, data: object = None) -> None:
    pass
