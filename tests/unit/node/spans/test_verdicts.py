"""The decision about a task or a message, between peers that sample by outcome."""

from contextlib import asynccontextmanager, suppress
from time import time_ns

import pytest
import trio
from opentelemetry.trace import get_current_span

from kit.node.sampled_tasks import BY_CHANCE, CERTAIN, RATE, draw_traces, spans_in
from unit.node.spans.test_lost_spans import LOST_S, open_execution
from unit.node.spans.test_returned_span_validation import TASK, open_scene
from unit.node.spans.test_shared_backend import SHARED
from zerostate.errors import P2PError, RemoteError, TaskFailedError
from zerostate.evidence.identity import Identity
from zerostate.node.sampling import node_sampler
from zerostate.node.spans import collector, limits, program_logs, verdicts
from zerostate.node.tracing import NodeTracer, TaskSpanRecorder, untraced
from zerostate.p2p import P2PTracer
from zerostate.p2p.types import Message
from zerostate.payment.tracing import PaymentTracer
from zerostate.semconv import attributes as attr
from zerostate.telemetry import TraceCarrier
from zerostate.telemetry.recorder import RecorderProvider
from zerostate.telemetry.recorder import span as recorder_span
from zerostate.telemetry.recorder import tracer as recorder_tracer
from zerostate.telemetry.sampling import durations
from zerostate.telemetry.trust import Relation, TrustGate
from zerostate.units import NS_PER_S

PARTIAL = f"{CERTAIN},zerostate=partial"
FAILED = {"status": {"code": 2}}
SWEEP_S = 1


@pytest.fixture(autouse=True)
def _unsampled(monkeypatch):
    draw_traces(monkeypatch, is_sampled=False)


@asynccontextmanager
async def open_sampling(background_rate=0.0, **options):
    async with open_scene(
        sampler=node_sampler(RATE, background_rate), **options
    ) as scene:
        scene.tracer = NodeTracer(scene.alice.returns.provider)
        yield scene


def states(peer, name=None):
    """Return the tracestates of the exported spans."""
    spans = spans_in(peer.exporter.payload())
    return [span.trace_state for span in spans if name in (None, span.name)]


@pytest.mark.parametrize("is_sampled", [False, True])
async def test_error_in_a_members_last_report_gives_the_task_weight_one(
    monkeypatch, is_sampled, autojump_clock
):
    draw_traces(monkeypatch, is_sampled=is_sampled)
    async with open_sampling() as scene:
        await scene.start_task()
        await trio.sleep(SWEEP_S)
        await scene.send(scene.span(**FAILED))
        await trio.sleep(SWEEP_S)

        assert states(scene.alice, "task.run") == [CERTAIN]
        assert states(scene.alice, "work") == [CERTAIN]


async def test_healthy_sampled_task_is_exported_after_it_has_settled(
    monkeypatch, autojump_clock
):
    draw_traces(monkeypatch, is_sampled=True)
    async with open_sampling() as scene:
        await scene.start_task()
        await trio.sleep(verdicts.SETTLE_S + SWEEP_S)

        assert states(scene.alice, "task.run") == [BY_CHANCE]


@pytest.mark.parametrize(("delay_s", "expected"), [(-2, [CERTAIN]), (2, [])])
async def test_unsampled_task_awaits_a_reason_while_its_spans_are_accepted(
    delay_s, expected, autojump_clock
):
    async with open_sampling() as scene:
        await scene.start_task()
        await trio.sleep(limits.LINGER_S + delay_s)
        scene.alice.returns.keep(TASK)
        await trio.sleep(SWEEP_S)

        assert states(scene.alice, "task.run") == expected


async def test_oldest_ended_task_is_dropped_at_the_memory_limit(
    monkeypatch, autojump_clock
):
    monkeypatch.setattr(verdicts, "MAX_HELD_BYTES", 10 * verdicts.SPAN_BYTES)
    async with open_sampling() as scene:
        await scene.start_task()
        await scene.send(scene.span(name="x", status={"message": "x" * 4_000}))
        await scene.start_task("task-2")
        await trio.sleep(SWEEP_S)
        for task_id in TASK, "task-2":
            scene.alice.returns.keep(task_id)
        await trio.sleep(SWEEP_S)

        assert states(scene.alice, "task.run") == [CERTAIN]
        assert states(scene.alice, "x") == []


async def test_task_is_kept_when_it_has_run_for_the_longest_wait(autojump_clock):
    async with open_sampling() as scene:
        with scene.tracer.trace_task(TASK) as root:
            await trio.sleep(verdicts.MAX_WAIT_S - SWEEP_S)
            assert not root.is_kept()
            await trio.sleep(2 * SWEEP_S)
            assert root.is_kept()


async def test_task_with_a_backup_is_kept():
    async with open_sampling() as scene:
        with scene.tracer.trace_task(TASK):
            for executor in "bob", "carol":
                with scene.tracer.trace_result(TASK, executor=executor):
                    pass

        assert states(scene.alice) == [CERTAIN] * 3


async def test_attempts_of_a_call_share_its_verdict():
    async with open_sampling() as scene:
        with scene.tracer.trace_call(TraceCarrier()):
            call = TraceCarrier.inject()
            with (
                suppress(TaskFailedError),
                scene.tracer.trace_task("task-1", within=call) as failed,
            ):
                raise TaskFailedError("the executor was lost")
            assert TaskSpanRecorder(failed).is_recorded
            with scene.tracer.trace_task("task-2", within=call):
                pass

        assert states(scene.alice) == [CERTAIN] * 3


async def test_failed_deferred_payment_keeps_its_task(autojump_clock):
    async with open_sampling() as scene:
        within = await scene.start_task()
        await trio.sleep(10)
        payments = PaymentTracer(scene.alice.returns.provider)
        with suppress(P2PError), payments.trace_payment_flow(TASK, "b", within=within):
            raise P2PError("unreachable")

        assert states(scene.alice, "task.run") == [CERTAIN]
        assert states(scene.alice, "payment.flow") == [CERTAIN]


async def test_payment_and_result_of_a_forgotten_task_are_kept():
    within = TraceCarrier(f"00-{'ab' * 8}{'00' * 7}01-{'cd' * 8}-02")
    async with open_sampling() as scene:
        scene.tracer.keep_task = scene.alice.returns.keep
        payments = PaymentTracer(scene.alice.returns.provider)
        with payments.trace_payment_flow(TASK, "bob", within=within):
            pass
        with scene.tracer.trace_late_result("task-2", "bob", within):
            pass

        assert states(scene.alice) == [PARTIAL] * 3


@pytest.mark.parametrize("is_sampled", [False, True])
async def test_job_and_its_tasks_are_exported_without_waiting(is_sampled):
    caller = TraceCarrier(f"00-{'ff' * 16}-{'cd' * 8}-0{is_sampled:d}", BY_CHANCE)
    async with open_sampling() as scene:
        with scene.tracer.trace_job("job", "name", caller, {}):
            await scene.start_task(within=TraceCarrier.inject())
            expected = BY_CHANCE if is_sampled else CERTAIN
            assert states(scene.alice, "task.run") == [expected]


async def test_running_spans_and_logs_are_exported_only_for_a_kept_task(
    monkeypatch, autojump_clock
):
    heartbeats, logs = [], []
    monkeypatch.setattr(
        collector, "forward_heartbeat", lambda _, b: heartbeats.append(b)
    )
    monkeypatch.setattr(program_logs, "forward_log", lambda *a, **_: logs.append(a))
    async with open_sampling() as scene:
        await scene.start_task()
        span = scene.span()
        span.events.add(
            name=attr.EVENT_PROGRAM_LOG, time_unix_nano=span.end_time_unix_nano
        )
        span.end_time_unix_nano += 2 * NS_PER_S
        await scene.send(running=[span])
        assert heartbeats == logs == []

        scene.alice.returns.keep(TASK)
        await trio.sleep(SWEEP_S)
        await scene.send(running=[span])

    assert [span.trace_state for span in spans_in(*heartbeats)] == [CERTAIN]
    assert len(logs) == 1


@pytest.mark.parametrize("is_kept", [False, True])
async def test_spans_of_a_lost_executor_follow_the_verdict(is_kept, autojump_clock):
    async with open_execution(sampler=node_sampler(RATE, 0.0)) as execution:
        alice = execution.scene.alice
        await trio.sleep(SWEEP_S)
        await execution.partition()
        await trio.sleep(LOST_S)
        if is_kept:
            alice.returns.keep(TASK)
            await trio.sleep(SWEEP_S)
            execution.assert_one_tree("alice")

        assert states(alice, "execution.task") == [CERTAIN] * is_kept


async def test_both_peers_keep_the_task_of_a_requester_that_stops(autojump_clock):
    may_end = trio.Event()
    async with (
        open_sampling(sharing="all", backends=SHARED) as scene,
        trio.open_nursery() as nursery,
    ):
        tracer = scene.bob.returns.provider.get_tracer("test")

        async def execute():
            with tracer.start_as_current_span("execution.task"):
                await may_end.wait()

        scene.work = lambda: nursery.start_soon(execute)
        with scene.tracer.trace_task(TASK):
            await scene.alice.node.request(scene.bob.node.peer_id, "task_request", b"")
            await trio.sleep(SWEEP_S)
            await scene.alice.returns.close()
        await scene.alice.node.disconnect(scene.bob.node.peer_id)
        may_end.set()

    assert states(scene.alice, "task.run") == [CERTAIN]
    assert states(scene.alice, "execution.task") == []
    assert states(scene.bob, "execution.task") == [PARTIAL]


async def fail(_message):
    raise P2PError("broken")


async def test_failed_message_outside_a_task_is_kept_by_both_peers():
    async with open_sampling() as scene:
        scene.bob.node.handle("task_request", fail)
        with pytest.raises(RemoteError):
            await scene.alice.node.request(scene.bob.node.peer_id, "task_request", b"")

        for peer in scene.alice, scene.bob:
            assert states(peer, "p2p.message.task_request") == [PARTIAL]


async def test_untraced_messages_of_a_kept_task_are_not_recorded():
    recorded = []

    async def on_chunk(_message):
        recorded.append(get_current_span().is_recording())
        return b""

    async with open_sampling(sharing="all") as scene:
        for peer in scene.alice, scene.bob:
            peer.node.handle("task_accept", on_chunk)
        with scene.tracer.trace_task(TASK), untraced():
            await scene.alice.node.request(scene.bob.node.peer_id, "task_accept", b"")
            await scene.bob.node.request(scene.alice.node.peer_id, "task_accept", b"")

    assert recorded == [False, False]


@pytest.mark.parametrize(("background_rate", "expected"), [(0.05, [PARTIAL]), (0, [])])
async def test_failed_periodic_check_is_kept_unless_background_work_is_off(
    background_rate, expected
):
    async with open_sampling(background_rate) as scene:
        tracer = P2PTracer(scene.alice.returns.provider)
        with suppress(P2PError), tracer.trace_health_check("bob", is_background=True):
            raise P2PError("no response")

        assert states(scene.alice, "p2p.health_check") == expected


async def test_failures_that_a_stranger_causes_are_only_sampled():
    stranger = Identity.generate().peer_id
    carrier = TraceCarrier(f"00-{'ab' * 8}{'00' * 7}01-{'cd' * 8}-02")
    admission = TrustGate().admit(carrier, author=stranger, relation=Relation.STRANGER)
    message = Message(
        id=bytes(16),
        type="task_request",
        author=stranger,
        to=None,
        topic=None,
        sent_unix_ns=0,
        expires_unix_ns=0,
        carrier=carrier,
        body=b"",
        sequence=0,
        wants_spans=TASK,
        is_undecided=True,
    )
    async with open_sampling(sharing="all") as scene:
        tracer = P2PTracer(scene.bob.returns.provider, scene.bob.returns)
        for block in (
            tracer.trace_handling(message, admission=admission),
            tracer.trace_relay("forward", stranger, stranger),
        ):
            with suppress(P2PError), block:
                raise P2PError("rejected")

        assert states(scene.bob) == []


async def test_duration_of_tasks_that_were_kept_while_running_is_learned(
    monkeypatch, autojump_clock
):
    now_ns = [time_ns()]
    monkeypatch.setattr(durations, "UNKNOWN_LIMIT_NS", NS_PER_S)
    for module in (verdicts, recorder_tracer, recorder_span):
        monkeypatch.setattr(module, "time_ns", lambda: now_ns[0])
    async with open_sampling() as scene:
        for number in range(2 * durations.BATCH_SIZE):
            with scene.tracer.trace_task(f"task-{number}"):
                now_ns[0] += 3 * NS_PER_S
                await trio.sleep(SWEEP_S)

        assert states(scene.alice, "task.run") == [CERTAIN] * durations.BATCH_SIZE


async def test_each_program_has_its_own_limit_of_slowness(monkeypatch, autojump_clock):
    now_ns = [time_ns()]
    monkeypatch.setattr(durations, "UNKNOWN_LIMIT_NS", 100 * NS_PER_S)
    for module in (verdicts, recorder_tracer, recorder_span):
        monkeypatch.setattr(module, "time_ns", lambda: now_ns[0])
    usual = [("render", 20), ("resize", 1)] * durations.BATCH_SIZE
    async with open_sampling() as scene:
        for number, (program, time_s) in enumerate([*usual, ("resize", 5)]):
            with scene.tracer.trace_task(f"task-{number}") as span:
                TaskSpanRecorder(span).program(program)
                now_ns[0] += time_s * NS_PER_S

        assert states(scene.alice, "task.run") == [CERTAIN]


@pytest.mark.parametrize("load_s", [0, 2])
async def test_running_task_is_judged_by_a_learned_limit(
    load_s, monkeypatch, autojump_clock
):
    now_ns = [time_ns()]
    monkeypatch.setattr(durations, "UNKNOWN_LIMIT_NS", NS_PER_S)
    for module in (verdicts, recorder_tracer, recorder_span):
        monkeypatch.setattr(module, "time_ns", lambda: now_ns[0])
    async with open_sampling() as scene:
        for number in range(2 * durations.BATCH_SIZE):
            with scene.tracer.trace_task(f"task-{number}") as span:
                now_ns[0] += load_s * NS_PER_S
                await trio.sleep(SWEEP_S)
                TaskSpanRecorder(span).program("render")
                now_ns[0] += 3 * NS_PER_S
                await trio.sleep(SWEEP_S)

        assert states(scene.alice, "task.run") == [CERTAIN] * durations.BATCH_SIZE


async def test_failed_task_does_not_wait_for_the_next_batch(monkeypatch):
    timeouts_ms = []
    async with open_sampling() as scene:
        monkeypatch.setattr(
            RecorderProvider, "force_flush", lambda _, ms: timeouts_ms.append(ms)
        )
        with suppress(TaskFailedError), scene.tracer.trace_task(TASK):
            raise TaskFailedError("the program trapped")

        assert timeouts_ms == [0]


async def test_end_of_a_task_that_was_kept_while_running_is_flushed(monkeypatch):
    flushed = []
    async with open_sampling() as scene:
        monkeypatch.setattr(
            RecorderProvider,
            "force_flush",
            lambda *_: flushed.append(len(work.local.held)),
        )
        with scene.tracer.trace_task(TASK) as span:
            work = verdicts.work_of(span)
            work.verdicts.decide(work, verdicts.Reason.SLOW)

        assert flushed == [0, 0]
