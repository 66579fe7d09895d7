"""The spans that a killed or partitioned executor leaves open."""

from collections import Counter
from contextlib import asynccontextmanager

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from unit.node.spans.test_returned_span_validation import TASK, open_scene
from unit.node.spans.test_shared_backend import SHARED
from zerostate.errors import P2PError, PeerUnreachableError
from zerostate.node.spans import holds, limits, lost_spans
from zerostate.node.spans import messages_pb2 as pb
from zerostate.node.tracing import NodeTracer
from zerostate.semconv import attributes as attr
from zerostate.trace_analysis.reading.span_state import STATE_ATTRIBUTE

LOST_S = lost_spans.DISCONNECTED_S + 2


class Execution:
    """A task on bob, with a finished child and a message to alice."""

    def __init__(self, scene):
        self.scene, self.may_end = scene, trio.Event()
        self.alice, self.bob = scene.alice.node, scene.bob.node

    async def run(self, *, task_status):
        tracer = self.scene.bob.returns.provider.get_tracer("test")
        with tracer.start_as_current_span("execution.task"):
            with tracer.start_as_current_span("execution.wasm.compile"):
                await self.bob.request(self.alice.peer_id, "task_accept", b"")
            task_status.started()
            await self.may_end.wait()

    async def partition(self):
        async def unreachable(*_arguments, **_options):
            raise PeerUnreachableError("partitioned")

        self.bob.request = unreachable
        await self.alice.disconnect(self.bob.peer_id)
        await wait_all_tasks_blocked()

    async def heal(self):
        del self.bob.request
        await self.alice.connect(self.bob.addresses[0])
        await trio.sleep(2)

    def exported(self, *names):
        peers = (getattr(self.scene, name) for name in names or ("alice", "bob"))
        return [s for p in peers for s in p.exporter.trace(self.scene.trace_id).spans]

    def executions(self, *names):
        return [span for span in self.exported(*names) if span.name == "execution.task"]

    def assert_one_tree(self, *names):
        spans = self.exported(*names)
        counts = Counter(span.span_id for span in spans)
        assert set(counts.values()) == {1}
        assert [s.name for s in spans if s.parent_span_id not in counts] == ["task.run"]


@asynccontextmanager
async def open_execution(backends=SHARED, sampler=None):
    """Yield an execution; its task has ended on alice, as it does after a failover."""
    async with (
        open_scene(sharing="all", backends=backends, sampler=sampler) as scene,
        trio.open_nursery() as nursery,
    ):
        execution = Execution(scene)

        async def on_request(message):
            scene.trace_id = message.carrier.traceparent.split("-")[1]
            await nursery.start(execution.run)
            return b""

        async def acknowledge(_message):
            return b""

        execution.bob.handle("task_request", on_request)
        execution.alice.handle("task_accept", acknowledge)
        with NodeTracer(scene.alice.returns.provider).trace_task(TASK):
            await execution.alice.request(execution.bob.peer_id, "task_request", b"")
        yield execution
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(("backends", "names"), [(SHARED, ()), ({}, ("alice",))])
async def test_open_span_of_a_lost_executor_is_completed_and_marked(
    backends, names, autojump_clock
):
    async with open_execution(backends) as execution:
        await execution.scene.bob.returns.flush()
        await execution.partition()
        await trio.sleep(LOST_S)

        execution.assert_one_tree(*names)
        (span,) = execution.executions(*names)
        assert span.service == "bob"
        assert span.resource[attr.REPORTED_UNFINISHED] is True
        assert span.attributes[STATE_ATTRIBUTE] == "abandoned"


@pytest.mark.parametrize(("backends", "names"), [(SHARED, ()), ({}, ("alice",))])
@pytest.mark.parametrize("ends_while_partitioned", [True, False])
async def test_completed_span_is_not_exported_again_after_a_partition(
    backends, names, ends_while_partitioned, autojump_clock
):
    async with open_execution(backends) as execution:
        await execution.scene.bob.returns.flush()
        await execution.partition()
        if ends_while_partitioned:
            execution.may_end.set()
        await trio.sleep(600 if ends_while_partitioned else LOST_S)
        await execution.heal()
        execution.may_end.set()
        await trio.sleep(2)
        await execution.scene.bob.returns.close()

        execution.assert_one_tree(*names)
        exporter = execution.scene.bob.exporter
        assert exporter.ledger.snapshot().ended == len(exporter.queue)


async def test_executor_exports_its_own_span_after_a_short_partition(autojump_clock):
    async with open_execution() as execution:
        await execution.scene.bob.returns.flush()
        await execution.partition()
        execution.may_end.set()
        await trio.sleep(2)
        await execution.heal()
        await trio.sleep(2 * lost_spans.SILENT_S)

        execution.assert_one_tree()
        assert len(execution.executions("bob")) == 1


async def test_sender_of_a_handled_message_is_completed_without_any_report(
    autojump_clock,
):
    async with open_execution({}) as execution:
        await execution.partition()
        await trio.sleep(LOST_S)

        execution.assert_one_tree("alice")
        (span,) = (
            s for s in execution.exported("alice") if STATE_ATTRIBUTE in s.attributes
        )
        assert span.name == "p2p.message.task_accept"


async def test_open_span_of_a_connected_executor_is_completed_only_after_long_silence(
    autojump_clock,
):
    async with open_execution() as execution:
        await execution.scene.bob.returns.flush()
        # Heartbeats are due by the wall clock, which the test does not advance.
        await trio.sleep(LOST_S)
        assert not execution.executions()
        await trio.sleep(lost_spans.SILENT_S)
        assert len(execution.executions("alice")) == 1


async def test_stopping_requester_completes_the_spans_of_a_lost_executor(
    autojump_clock,
):
    async with open_execution() as execution:
        await execution.scene.bob.returns.flush()
        await execution.partition()
        await execution.scene.alice.returns.close()

        execution.assert_one_tree()


@pytest.mark.parametrize("stops", [False, True])
async def test_executor_exports_a_held_span_if_the_requester_never_returns(
    stops, autojump_clock
):
    async with open_execution() as execution:
        await execution.scene.bob.returns.flush()
        await execution.partition()
        execution.may_end.set()
        await trio.sleep(60)
        assert not execution.executions("bob")
        if stops:
            await execution.scene.bob.returns.close()
        else:
            await trio.sleep(holds.MAX_HOLD_S)
        assert len(execution.executions("bob")) == 1


async def test_span_is_not_completed_while_its_task_runs(autojump_clock):
    async with open_scene() as scene:
        await scene.start_task()
        (task,) = scene.alice.returns._tasks
        ended_ns, task.root.end_time = task.root.end_time, None
        await scene.send(running=[scene.span()])
        await scene.alice.node.disconnect(scene.bob.node.peer_id)
        await trio.sleep(2 * lost_spans.SILENT_S)
        task.root.end_time = ended_ns

        assert not scene.returned()


async def test_claimed_span_is_left_to_its_owner(autojump_clock):
    async with open_scene() as scene:
        await scene.start_task()
        span = scene.span()
        await scene.send(running=[span], is_exported=True)
        claim = pb.ReturnedSpans(claims=[int.from_bytes(span.span_id)])
        await scene.send_body(claim.SerializeToString())
        await scene.alice.node.disconnect(scene.bob.node.peer_id)
        await trio.sleep(LOST_S)

        assert not scene.returned()


async def test_released_hold_makes_room_for_another(monkeypatch):
    monkeypatch.setattr(holds, "MAX_HOLDS", 1)
    held = holds.Holds()
    assert held.add("alice", 1)
    assert held.add("alice", 2) is None

    held.release("alice", [1])

    assert held.add("alice", 3)


async def test_unreachable_requester_delays_only_promised_spans():
    held = holds.Holds()
    for span_id in (1, 2):
        hold = held.add("alice", span_id)
        hold.finish, hold.ended_s = lambda _: None, trio.current_time()
    held.promise("alice", 1)

    held.release_unanswered("alice")

    assert held.claimable("alice", with_open=False) == [1]


async def test_message_with_too_many_claims_is_rejected():
    body = pb.ReturnedSpans(claims=range(limits.MAX_CLAIMS + 1)).SerializeToString()
    async with open_scene() as scene:
        with pytest.raises(P2PError, match="claims more than"):
            await scene.send_body(body)
