"""Peers that record with ZeroState's own recorder, and so exchange spans."""

from contextlib import AsyncExitStack, asynccontextmanager

from trio.testing import wait_all_tasks_blocked

from kit.node.task_world import EXTRA, IDENTITIES, World
from zerostate.node.app import open_layers
from zerostate.node.sampling import node_sampler
from zerostate.telemetry.export import SpanLedger
from zerostate.telemetry.export.otlp_json import document
from zerostate.telemetry.recorder import RecorderProvider
from zerostate.telemetry.recorder.encode import SpanEncoder
from zerostate.telemetry.recorder.limits import SpanLimits
from zerostate.telemetry.sampling import parent_based
from zerostate.telemetry.sharing import encode_batch
from zerostate.verification.traces import parse_trace


class Exporter:
    """A provider, and the spans that it would export."""

    def __init__(self, service, *, exports=True, sampler=None, **resource):
        self.resource = {"service.name": service, **resource}
        self.queue = []
        self.put = self.queue.append
        self.ledger = SpanLedger()
        self.provider = RecorderProvider(
            resource=self.resource,
            sampler=sampler or parent_based(1.0),
            sink=self if exports else None,
            ledger=self.ledger,
            limits=SpanLimits(),
        )

    def payload(self):
        return encode_batch(SpanEncoder(self.resource), self.queue).payload

    def trace(self, trace_id):
        result = document(self.payload())
        for group in result.get("resourceSpans", ()):
            for scope in group["scopeSpans"]:
                scope["spans"] = [s for s in scope["spans"] if s["traceId"] == trace_id]
        return parse_trace({"result": result}, trace_id)


class NamedBackend:
    """A fake `Backend`; the name None is an uncertain identity."""

    def __init__(self, name):
        self.name = name

    async def identity(self, _path):
        return self.name

    def is_failing(self):
        return False


class SeparateWorld(World):
    """A `World` whose peers export to separate stacks."""

    async def trace(self, trace_id):
        """Return the trace as the requester exports it."""
        # Replies may still be in flight, so that their requests have not ended.
        await wait_all_tasks_blocked(0.01)
        for layers in self.layers.values():
            await layers.spans.flush()
        return self.recorders["requester"].trace(trace_id)


@asynccontextmanager
async def open_separate_world(directory, backend=None, **settings):
    world = SeparateWorld(directory, settings)
    identities = IDENTITIES | ({"extra": EXTRA} if "extra" in settings else {})
    for name, identity in identities.items():
        rate = settings.get(name, {}).get("sampling_rate")
        world.recorders[name] = Exporter(
            name,
            sampler=None if rate is None else node_sampler(rate, 0.0),
            **{"peer.id": identity.peer_id, "host.name": name},
        )
    async with AsyncExitStack() as stack:
        for name, identity in identities.items():
            provider = world.recorders[name].provider
            opener = world.network.opener(identity)
            world.layers[name] = await stack.enter_async_context(
                open_layers(
                    world.config(name),
                    identity,
                    provider,
                    opener=opener,
                    backend=backend,
                )
            )
        requester, *others = (layers.peers for layers in world.layers.values())
        for peers in others:
            await requester.connect(peers.addresses[0])
        yield world
