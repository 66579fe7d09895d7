"""The spans of a task whose requester or executor stops."""

from contextlib import asynccontextmanager

import pytest
import trio
import trio.testing

from unit.node.spans.test_returned_span_validation import TASK, open_scene
from zerostate.node.signals import delaying_cancellation
from zerostate.node.tracing import NodeTracer
from zerostate.semconv import attributes as attr


@asynccontextmanager
async def open_running_task():
    """Yield a scene in which bob has accepted a task, and a function that makes him reply."""
    async with open_scene(sharing="all") as scene, trio.open_nursery() as nursery:
        alice, bob = scene.alice.node, scene.bob.node
        tracer = scene.bob.returns.provider.get_tracer("test")
        accepted, may_reply, replied = trio.Event(), trio.Event(), trio.Event()

        async def execute():
            with tracer.start_as_current_span("execution.task"):
                await bob.request(alice.peer_id, "task_accept", b"")
                accepted.set()
                await may_reply.wait()
                await bob.request(alice.peer_id, "task_accept", b"")
                replied.set()
                await trio.sleep_forever()

        async def acknowledge(_message):
            return b""

        async def reply():
            may_reply.set()
            await replied.wait()

        alice.handle("task_accept", acknowledge)
        scene.work = lambda: nursery.start_soon(execute)
        with NodeTracer(scene.alice.returns.provider).trace_task(TASK):
            await alice.request(bob.peer_id, "task_request", b"")
        await accepted.wait()
        yield scene, reply
        nursery.cancel_scope.cancel()


def execution_in(trace):
    assert not trace.missing_parents()
    return next(span for span in trace.spans if span.name == "execution.task")


async def test_stopping_requester_exports_the_open_spans_of_its_executor():
    async with open_running_task() as (scene, _):
        await scene.alice.returns.close()
        execution = execution_in(scene.alice.exporter.trace(scene.trace_id))

    assert execution.resource[attr.REPORTED_UNFINISHED] is True
    assert attr.CANCELLED not in execution.attributes


async def test_message_after_the_requester_stopped_is_not_traced():
    async with open_running_task() as (scene, reply):
        await scene.alice.returns.close()
        await reply()
        traces = [p.exporter.trace(scene.trace_id) for p in (scene.alice, scene.bob)]

    assert not traces[0].missing_parents()
    assert [span.name for span in traces[1].spans].count("p2p.message.task_accept") == 1


async def test_stopping_executor_returns_its_open_spans_as_cancelled():
    async with open_running_task() as (scene, _):
        await scene.bob.returns.close()
        execution = execution_in(scene.alice.exporter.trace(scene.trace_id))

    assert execution.attributes[attr.CANCELLED] is True


async def test_last_step_runs_before_the_cancellation():
    steps = []

    async def last_step():
        await trio.testing.wait_all_tasks_blocked()
        steps.append("step")

    with trio.CancelScope() as scope:
        async with delaying_cancellation() as before_cancellation:
            before_cancellation(last_step)
            await trio.testing.wait_all_tasks_blocked()
            scope.cancel()
            try:
                await trio.sleep_forever()
            finally:
                steps.append("cancelled")

    assert steps == ["step", "cancelled"]


@pytest.mark.parametrize(("stopping", "silent"), [("alice", "bob"), ("bob", "alice")])
async def test_silent_peer_delays_a_shutdown_by_at_most_a_second(
    stopping, silent, autojump_clock
):
    async def ignore(_message):
        await trio.sleep_forever()

    async with open_running_task() as (scene, _):
        getattr(scene, silent).node.handle("task_spans", ignore)
        started_s = trio.current_time()
        await getattr(scene, stopping).returns.close()

        assert 0 < trio.current_time() - started_s <= 1
