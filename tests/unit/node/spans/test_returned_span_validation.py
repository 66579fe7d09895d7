"""Returned spans as untrusted input, between peers on an in-memory network."""

import time
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass

import pytest
import trio
from opentelemetry.proto.trace.v1 import trace_pb2 as otlp

from kit.node.returned_spans import Exporter, NamedBackend
from zerostate.clock import SystemClock
from zerostate.errors import RemoteError
from zerostate.evidence.identity import Identity
from zerostate.node.spans import SpanReturns, limits, tasks
from zerostate.node.spans import messages_pb2 as pb
from zerostate.node.tracing import NodeTracer
from zerostate.p2p import P2PConfig, P2PTracer, PeerNode, open_peer_node
from zerostate.p2p.background import Supervisor
from zerostate.telemetry import TraceCarrier
from zerostate.testing.network import MemoryNetwork
from zerostate.units import NS_PER_S

IDENTITIES = [Identity.generate() for _ in range(3)]
TASK = "task-" + "1" * 32


class SkewedClock(SystemClock):
    def wall_ns(self):
        return super().wall_ns() + 5 * NS_PER_S


@dataclass
class Peer:
    node: PeerNode
    exporter: Exporter
    returns: SpanReturns
    backend: NamedBackend | None


class Scene:
    """A requester, and two peers that record the contexts that they receive."""

    def __init__(self, peers):
        self.alice, self.bob, self.carol = peers
        self.contexts = {}
        self.work = lambda: None
        for peer in (self.bob, self.carol):
            for message_type in ("task_request", "receipt_witness"):
                peer.node.handle(message_type, self._record)

    async def _record(self, message):
        _, self.trace_id, span_id, _ = message.carrier.traceparent.split("-")
        self.contexts[message.to] = bytes.fromhex(span_id)
        self.work()
        return b""

    async def start_task(self, task_id=TASK, within=None):
        tracer = NodeTracer(self.alice.returns.provider)
        with tracer.trace_task(task_id, within=within) as root:
            self.root_id = root.span_id.to_bytes(8)
            await self.alice.node.request(self.bob.node.peer_id, "task_request", b"")
            await self.alice.node.request(
                self.carol.node.peer_id, "receipt_witness", b""
            )
            with tracer.trace_result(task_id, executor=self.bob.node.peer_id) as span:
                span.set_attribute("receipt.sha256", "aa" * 32)
            return TraceCarrier.inject()

    def span(self, number=1, *, by=None, **fields):
        now_ns = time.time_ns()
        defaults = {
            "trace_id": bytes.fromhex(self.trace_id),
            "span_id": number.to_bytes(8),
            "parent_span_id": self.contexts[(by or self.bob).node.peer_id],
            "name": "work",
            "start_time_unix_nano": now_ns,
            "end_time_unix_nano": now_ns + 1,
        }
        return otlp.Span(**defaults | fields)

    async def send(self, *spans, by=None, running=(), resource=None, **fields):
        def encode(items):
            attributes = [
                {"key": key, "value": {"string_value": value}}
                for key, value in (resource or {"service.name": "bob"}).items()
            ]
            group = {"resource": {"attributes": attributes}}
            group["scope_spans"] = [{"spans": items}]
            return otlp.TracesData(resource_spans=[group]).SerializeToString()

        report = {"task_id": TASK, "finished": encode(spans)}
        report["running"] = encode(running)
        body = pb.ReturnedSpans(
            tasks=[report | {"asks_first": True} | fields]
        ).SerializeToString()
        await self.send_body(body, by=by)

    async def send_body(self, body, *, by=None):
        await (by or self.bob).node.request(self.alice.node.peer_id, "task_spans", body)

    def returned(self):
        spans = self.alice.exporter.trace(self.trace_id).spans
        return [span for span in spans if "zerostate.reported.by" in span.resource]

    def violations(self):
        counts = self.alice.returns.stats().items()
        return {k.split(".")[-1]: n for k, n in counts if ".rejected." in k}


@asynccontextmanager
async def open_scene(
    *, sharing="none", bob_clock=None, backends=(), resource=(), sampler=None
):
    network, peers = MemoryNetwork(), []
    known = frozenset(identity.peer_id for identity in IDENTITIES)
    config = P2PConfig(known=known, health_interval_s=0, dht=False)
    async with AsyncExitStack() as stack:
        for name, identity in zip(("alice", "bob", "carol"), IDENTITIES, strict=True):
            clock = (bob_clock if name == "bob" else None) or SystemClock()
            exporter = Exporter(name, sampler=sampler, **dict(resource))
            backend = NamedBackend(backends[name]) if name in backends else None
            returns = SpanReturns(
                exporter.provider, sharing=sharing, collects=True, backend=backend
            )
            node = await stack.enter_async_context(
                open_peer_node(
                    config,
                    identity,
                    tracer=P2PTracer(returns.provider, returns),
                    clock=clock,
                    opener=network.opener(identity),
                )
            )
            await stack.enter_async_context(returns.serve(node, clock, Supervisor()))
            peers.append(Peer(node, exporter, returns, backend))
        for peer in peers[1:]:
            await peers[0].node.connect(peer.node.addresses[0])
        yield Scene(peers)


@pytest.fixture
async def scene():
    async with open_scene() as scene:
        await scene.start_task()
        yield scene


@pytest.mark.threat("foreign-spans")
async def test_span_of_another_trace_is_rejected(scene):
    link = {"trace_id": b"x" * 16, "span_id": b"y" * 8}
    await scene.send(
        scene.span(1, trace_id=b"x" * 16), scene.span(2, links=[link]), scene.span(3)
    )

    assert scene.violations() == {"other_trace": 2}
    assert [int(span.span_id, 16) for span in scene.returned()] == [3]


@pytest.mark.threat("foreign-spans")
async def test_span_outside_context_sent_to_signer_is_rejected(scene):
    await scene.send(scene.span(9, by=scene.carol), by=scene.carol)
    parents = (b"", scene.root_id, (9).to_bytes(8), (4).to_bytes(8))
    spans = [scene.span(n, parent_span_id=p) for n, p in enumerate(parents, 1)]
    await scene.send(*spans, scene.span(5, by=scene.carol))
    await scene.send(scene.span(6), task_id="task-" + "2" * 32)

    assert scene.violations() == {"unknown_parent": 5, "unknown_task": 1}
    assert len(scene.returned()) == 1


@pytest.mark.threat("foreign-spans")
async def test_span_cannot_replace_existing_span(scene):
    await scene.send(scene.span(1, by=scene.carol), by=scene.carol)
    await scene.send(scene.span(2), running=[scene.span(3)])
    child = scene.span(4, parent_span_id=scene.root_id)
    replacements = [scene.span(span_id=scene.root_id), scene.span(1), scene.span(2)]
    await scene.send(*replacements, child, scene.span(3))

    assert scene.violations() == {"id_collision": 3, "unknown_parent": 1}
    assert sorted(int(span.span_id, 16) for span in scene.returned()) == [1, 2, 3]


@pytest.mark.threat("impersonation")
async def test_peer_cannot_pose_as_another_peer_or_service(scene):
    alice, bob = scene.alice.node.peer_id, scene.bob.node.peer_id
    claimed = dict.fromkeys(("peer.id", "zerostate.reported.by", "host.name"), alice)
    claimed |= {"service.name": "alice", "service.namespace": "shop"}
    await scene.send(scene.span(), resource=claimed)

    assert scene.returned()[0].resource == {
        "service.name": f"alice@{bob[-8:]}",
        "service.namespace": "zerostate",
        "service.instance.id": bob,
        "peer.id": bob,
        "zerostate.reported.by": bob,
    }


async def test_roster_names_the_peer_but_not_the_service_of_its_spans(scene):
    names, bob = scene.alice.returns.peer_names, scene.bob.node.peer_id
    await scene.send(scene.span(1))
    assert names.name_of(bob) == "bob"

    names.members = lambda: {bob: "laptop"}
    assert names.name_of(bob) == "laptop"
    await scene.send(scene.span(2))
    assert scene.returned()[-1].resource["service.name"] == "bob"


@pytest.mark.threat("false-evidence")
async def test_peer_cannot_report_spans_of_another_role(scene):
    carol, receipt = scene.carol, {"name": "receipt.issued"}
    receipt["time_unix_nano"] = time.time_ns()
    await scene.send(
        scene.span(1, by=carol, name="execution.task"),
        scene.span(2, by=carol, events=[receipt]),
        by=carol,
    )
    await scene.send(
        scene.span(3, name="task.result"),
        scene.span(4, name="payment.transaction"),
        scene.span(5, name="execution.task", events=[receipt]),
    )
    await scene.send(scene.span(6), receipt_sha256=b"\xbb" * 32)

    assert scene.violations() == {"reserved_name": 4, "other_receipt": 1}
    assert [span.name for span in scene.returned()] == ["execution.task"]


@pytest.mark.threat("foreign-spans")
async def test_limits_of_returned_spans_are_enforced_per_task(scene):
    def large(number, size_bytes):
        return scene.span(number, status={"message": "x" * size_bytes})

    await scene.send(*(scene.span(n) for n in range(1, limits.MAX_SPANS)))
    await scene.send(large(5000, limits.MAX_FINISHED_BYTES - 10_000))
    await scene.send(running=[large(5001, limits.MAX_RUNNING_BYTES)])
    await scene.send(scene.span(5002), scene.span(5003))
    with pytest.raises(RemoteError):
        await scene.send(large(5004, limits.MAX_MESSAGE_BYTES))

    assert scene.violations() == {"too_large": 3, "too_many": 1}
    assert len(scene.returned()) == limits.MAX_SPANS


@pytest.mark.threat("foreign-spans")
async def test_malformed_span_is_rejected(scene):
    await scene.send(
        scene.span(span_id=b"short"),
        scene.span(span_id=bytes(8)),
        scene.span(1, name=""),
        scene.span(2, kind=9),
        scene.span(3, end_time_unix_nano=2**64 - 1),
        scene.span(4, start_time_unix_nano=1),
        scene.span(5, events=[{"time_unix_nano": 1}]),
    )
    await scene.send(finished=b"\xff")
    with pytest.raises(RemoteError):
        await scene.send_body(b"\xff")

    assert scene.violations() == {"malformed": 6, "bad_time": 3}
    assert not scene.returned()


@pytest.mark.threat("impersonation")
async def test_peer_cannot_choose_sampling_weight(scene):
    await scene.send(scene.span(trace_state="ot=th:ffffff"))

    assert b"th:ffffff" not in scene.alice.exporter.queue[-1].span


@pytest.mark.threat("foreign-spans")
async def test_spans_are_rejected_long_after_task_ended(scene, monkeypatch):
    late = scene.span()
    monkeypatch.setattr(limits, "LINGER_S", 0)
    monkeypatch.setattr(tasks, "_SWEEP_INTERVAL_S", 0)
    await scene.start_task("task-" + "2" * 32)
    await scene.send(late)

    assert scene.violations() == {"unknown_task": 1}


async def test_measured_clock_offset_is_subtracted():
    async with open_scene(bob_clock=SkewedClock()) as scene:
        await scene.start_task()
        now_ns = time.time_ns()
        times = dict.fromkeys(
            ("start_time_unix_nano", "end_time_unix_nano"), now_ns + 5 * NS_PER_S
        )
        await scene.send(scene.span(**times))
        report = scene.alice.node.health.reports()[scene.bob.node.peer_id]

    (span,) = scene.returned()
    assert abs(span.start_ns - now_ns) <= report.clock_error_ns
    assert span.resource["zerostate.reported.clock_offset_ns"] == report.clock_offset_ns


async def test_forwarded_span_has_the_bytes_that_its_peer_exports():
    async with open_scene(sharing="all") as scene:
        await scene.start_task()
        await scene.bob.returns.flush()

    forwarded = [s.span for s in scene.alice.exporter.queue if isinstance(s, tuple)]
    own = scene.bob.exporter.payload() + scene.carol.exporter.payload()
    assert len(forwarded) == 2
    assert all(span in own for span in forwarded)


async def test_sender_limits_each_task_of_a_trace_and_reserves_room_for_phases():
    async with open_scene(sharing="all") as scene:
        tracer = scene.bob.returns.provider.get_tracer("tests")

        def work():
            for _ in range(limits.MAX_SPANS):
                tracer.start_span("detail").end()
            with tracer.start_as_current_span("detail"):
                tracer.start_span("execution.task").end()

        scene.work = work
        first = await scene.start_task()
        await scene.start_task("task-" + "2" * 32, within=first)
        await scene.bob.returns.flush()
        returned = [span for span in scene.returned() if span.service == "bob"]

    phases = [span for span in returned if span.name == "execution.task"]
    omitted = sum(s.resource["zerostate.reported.omitted_spans"] for s in phases)
    assert len(phases) == 2
    assert len(returned) + omitted == 2 * (limits.MAX_SPANS + 3)
    assert scene.violations() == {}
    assert not scene.alice.exporter.trace(scene.trace_id).missing_parents()


async def test_open_spans_are_reported_periodically(autojump_clock):
    async with open_scene(sharing="all") as scene:
        tracer, opened = scene.bob.returns.provider.get_tracer("tests"), []
        start = {"start_time": time.time_ns() - 3 * NS_PER_S}
        start["attributes"] = {"wasm.stderr": "50%", "server.address": "10.0.0.1"}
        scene.work = lambda: opened.append(tracer.start_span("long", **start))
        await scene.start_task()
        await trio.sleep(1)
        (running,) = scene.alice.returns.running(TASK)
        opened[0].end()
        await trio.sleep(1)

        assert (running.name, running.attributes) == ("long", {"wasm.stderr": "50%"})
        assert scene.alice.returns.running(TASK) == ()
        assert "long" in [span.name for span in scene.returned()]


@pytest.mark.parametrize(
    ("name", "author", "linked", "is_accepted"),
    [
        ("execution.task", "bob", ["bob"], True),
        ("execution.task", "bob", [], False),
        ("execution.task", "carol", ["bob"], False),
        ("execution.task", "carol", ["carol"], False),
        ("work", "bob", ["bob"], False),
    ],
)
@pytest.mark.threat("foreign-spans")
async def test_child_of_root_must_be_an_execution_linked_to_its_request(
    scene, name, author, linked, is_accepted
):
    span = scene.span(name=name, parent_span_id=scene.root_id)
    for recipient in linked:
        context = scene.contexts[getattr(scene, recipient).node.peer_id]
        span.links.add(trace_id=span.trace_id, span_id=context)
    await scene.send(span, by=getattr(scene, author))

    assert len(scene.returned()) == is_accepted
    assert scene.violations() == ({} if is_accepted else {"unknown_parent": 1})


@pytest.mark.parametrize(("claimed", "exported"), [("here", "here"), ("there", None)])
async def test_returned_span_has_a_host_only_if_it_is_the_requesters(claimed, exported):
    async with open_scene(resource={"host.name": "here"}) as scene:
        await scene.start_task()
        await scene.send_body(pb.ReturnedSpans(host_name=claimed).SerializeToString())
        await scene.send(scene.span())

        assert scene.returned()[0].resource.get("host.name") == exported
