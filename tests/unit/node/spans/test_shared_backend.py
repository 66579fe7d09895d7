"""The export of a member's spans, if the requester may share its backend."""

import time

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from unit.node.spans.test_returned_span_validation import SkewedClock, open_scene
from zerostate.errors import P2PError
from zerostate.node.spans import comparison
from zerostate.node.spans import messages_pb2 as pb
from zerostate.node.spans.equality import EqualityTest
from zerostate.semconv import attributes as attr
from zerostate.units import NS_PER_S

SHARED = {"alice": "ours", "bob": "ours"}


def exported_by(peer, scene):
    """Return bob's spans among those that `peer` exports."""
    return [s for s in peer.exporter.trace(scene.trace_id).spans if s.service == "bob"]


async def run_task(scene, *task_id):
    await scene.start_task(*task_id)
    await scene.bob.returns.flush()
    return len(exported_by(scene.alice, scene)), len(exported_by(scene.bob, scene))


@pytest.mark.parametrize(
    ("backends", "forwarded"),
    [
        (SHARED, 0),
        ({"alice": "hers", "bob": "his"}, 1),
        ({"alice": None, "bob": None}, 1),
        ({"alice": "ours"}, 1),
        ({"bob": "ours"}, 1),
    ],
)
async def test_requester_forwards_spans_unless_the_backend_is_shared(
    backends, forwarded
):
    async with open_scene(sharing="all", backends=backends) as scene:
        assert await run_task(scene) == (forwarded, 1)
        assert scene.alice.returns.names[scene.bob.node.peer_id] == "bob"


async def test_only_the_requester_exports_spans_while_the_members_export_fails():
    async with open_scene(sharing="all", backends=SHARED) as scene:
        scene.bob.backend.is_failing = lambda: True
        assert await run_task(scene) == (1, 0)


@pytest.mark.parametrize(("backend", "offset_s"), [("ours", 5), ("hers", 0)])
@pytest.mark.threat("suppressed-spans")
async def test_member_corrects_its_clock_only_for_a_shared_backend(backend, offset_s):
    backends = SHARED | {"alice": backend}
    async with open_scene(
        sharing="all", backends=backends, bob_clock=SkewedClock()
    ) as scene:
        started_ns = time.time_ns()
        await run_task(scene)
        (span,) = exported_by(scene.bob, scene)

    offset_ns = int(span.resource.get(attr.REPORTED_CLOCK_OFFSET_NS, 0))
    assert round(offset_ns / NS_PER_S) == offset_s
    assert started_ns <= span.start_ns + offset_ns <= time.time_ns()
    assert scene.bob.exporter.ledger.snapshot().ended == len(scene.bob.exporter.queue)


@pytest.mark.parametrize("stops", [False, True])
@pytest.mark.threat("suppressed-spans")
async def test_member_exports_its_spans_if_the_requester_is_silent(
    stops, autojump_clock
):
    async def ignore(_message):
        await trio.sleep_forever()

    async with open_scene(sharing="all", backends=SHARED) as scene:
        scene.alice.node.handle("task_spans", ignore)
        await scene.start_task()
        if not stops:
            await trio.sleep(comparison.TIMEOUT_S + 1)
            assert exported_by(scene.bob, scene)

    assert len(exported_by(scene.bob, scene)) == 1


async def test_backends_are_compared_once_per_connection(autojump_clock):
    async with open_scene(sharing="all", backends=SHARED) as scene:
        await run_task(scene)
        await trio.sleep(comparison.MAX_OFFSET_AGE_S)
        assert await run_task(scene, "task-2") == (0, 1)
        assert scene.bob.returns.stats()["spans.backend.shared"] == 1

        await scene.alice.node.disconnect(scene.bob.node.peer_id)
        await wait_all_tasks_blocked()
        scene.alice.backend.name = "another"
        await scene.alice.node.connect(scene.bob.node.addresses[0])
        assert await run_task(scene, "task-3") == (1, 1)


async def test_pending_decision_compares_again_after_a_reconnection(
    monkeypatch, autojump_clock
):
    async with open_scene(sharing="all", backends=SHARED) as scene:
        await run_task(scene)
        await trio.sleep(comparison.MAX_OFFSET_AGE_S)
        is_back = trio.Event()
        monkeypatch.setattr(scene.bob.node, "wait_here", lambda _: is_back.wait())
        await scene.start_task("task-2")

        await scene.alice.node.disconnect(scene.bob.node.peer_id)
        await wait_all_tasks_blocked()
        scene.alice.backend.name = "another"
        await scene.alice.node.connect(scene.bob.node.addresses[0])
        is_back.set()
        await wait_all_tasks_blocked()

        assert scene.bob.returns.stats()["spans.backend.separate"] == 1


@pytest.mark.threat("endpoint-guessing")
async def test_comparisons_are_limited_per_peer_and_in_total(
    monkeypatch, autojump_clock
):
    monkeypatch.setattr(comparison, "MAX_GUESSES_PER_PEER", 2)
    monkeypatch.setattr(comparison, "MAX_GUESSES", 3)
    monkeypatch.setattr(comparison, "GUESS_WINDOW_S", 10)
    point = EqualityTest("x", member="a", requester="b").point
    body = pb.ReturnedSpans(comparison=point).SerializeToString()
    async with open_scene(backends=SHARED) as scene:
        for peer, allowed in (scene.bob, 2), (scene.carol, 1):
            for _ in range(allowed):
                await scene.send_body(body, by=peer)
            with pytest.raises(P2PError, match="too many backend comparisons"):
                await scene.send_body(body, by=peer)
        await trio.sleep(10)
        await scene.send_body(body)
