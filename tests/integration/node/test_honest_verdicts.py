"""Verdicts on the traces of honest peers: failures, retries, clock offsets and reruns."""

from dataclasses import replace

import pytest
import trio

from kit.node.blocking_workers import block_for_workers
from kit.node.printing_modules import PRINTS_AND_LOOPS, PRINTS_AND_TRAPS
from kit.node.reruns import rerun
from kit.node.task_world import IDENTITIES, open_world
from kit.stack.recorded_task import recording_of
from zerostate.execution.examples import sha256_module
from zerostate.execution.session import TaskSession
from zerostate.node.task.queue import QueueEntry
from zerostate.semconv import attributes as attr
from zerostate.stack.otlp import Resource

ENDLESS = {"limits": {"fuel": 10**14, "wall_s": 600}}
QUEUED_ATTEMPTS = 20
EXECUTOR = IDENTITIES["executor"].peer_id


def verdict_of(recording):
    result = recording.verify().result
    return result.verdict, result.rerun


async def test_task_that_loses_every_executor_is_not_contradicted(
    tmp_path, monkeypatch
):
    monkeypatch.setattr("zerostate.node.task.requester.MAX_EXECUTORS", 2)
    async with open_world(tmp_path, member={"capabilities": ("wasm",)}) as world:

        async def progress(stage, text, data=None):
            if stage == "task.accepted":
                await world.network.find(text.split()[0]).vanish()

        world.progress = progress
        report = await world.run(PRINTS_AND_LOOPS, manifest=ENDLESS)

    assert report.error_code == "peer_lost"
    assert verdict_of(recording_of(world, report)) == ("no evidence", "none")


async def test_retry_on_the_same_executor_is_verified(tmp_path, monkeypatch):
    monkeypatch.setattr("zerostate.node.task.supervision.DISCONNECT_GRACE_S", 0)
    async with open_world(tmp_path) as world:
        executor = world.layers["executor"].peers
        recorder = world.recorders["executor"]

        async def progress(stage, text, data=None):
            world.stages.append(stage)
            if stage == "task.accepted" and "task.lost" not in world.stages:
                await until_recorded(recorder, "execution.wasm.instantiate")
                await world.network.find(EXECUTOR).vanish()
            elif stage == "task.lost":
                await until_recorded(recorder, "execution.task")
                await world.layers["requester"].peers.connect(executor.addresses[0])

        world.progress = progress
        limits = {"fuel": 10**14, "wall_s": 0.5}
        report = await world.run(
            PRINTS_AND_LOOPS, manifest={"limits": limits}, members=1
        )

    recording = recording_of(world, report)
    assert [span.name for span in recording.spans()].count("execution.task") == 2
    assert report.error_code == "deadline"
    assert verdict_of(recording) == ("verified", "none")


async def test_verdict_on_several_tasks_describes_their_payments(tmp_path):
    parent = {"trace_headers": {"traceparent": f"00-{'ab' * 16}-{'cd' * 8}-01"}}
    priced = {"price": {"base": 1000, "per_gigafuel": 0, "max_total": 1000}}
    async with open_world(tmp_path) as world:
        await world.run(PRINTS_AND_TRAPS, **parent)
        for _ in range(2):
            report = await world.run(sha256_module(), manifest=priced, **parent)
    recording = recording_of(world, report)

    lines = [line for line, _ in recording.verify().lines()]
    page = recording.answer(f"/api/zs/tasks/{report.trace_id}/verdict")

    verdict = "The trace is verified: signed as claimed, and paid as signed."
    totals = "Tasks: 3 verified. Signed payments: 2,000."
    assert (lines[1].startswith(totals), lines[-1]) == (True, verdict)
    assert (page["judgement"], page["text"]) == ("confirmed", f"{verdict} {totals}")


async def until_recorded(recorder, name):
    while all(span.name != name for span in recorder.spans):  # noqa: ASYNC110  # no event to wait on
        await trio.sleep(0.005)


@pytest.mark.slow
async def test_task_that_times_out_in_the_queue_is_not_contradicted(
    tmp_path, monkeypatch
):
    decline = QueueEntry.decline

    async def expire_at_second_rejection(entry, error):
        # How many attempts fit into a fixed time depends on the machine's load.
        if entry.has_waited:
            entry.deadline_s = trio.current_time()
        await decline(entry, error)

    monkeypatch.setattr(QueueEntry, "decline", expire_at_second_rejection)
    async with open_world(tmp_path) as world, trio.open_nursery() as nursery:
        nursery.start_soon(lambda: world.run(PRINTS_AND_LOOPS, manifest=ENDLESS))
        await until_recorded(world.recorders["executor"], "execution.wasm.instantiate")
        report = await world.run(sha256_module(), queue_s=300)
        nursery.cancel_scope.cancel()

    recording = recording_of(world, report)
    assert [span.name for span in recording.spans()].count("guild.create") > 1
    assert world.failed(report.trace_id)["task.queue"] == "executor_busy"
    assert verdict_of(recording) == ("no evidence", "none")


@pytest.fixture(scope="module")
def rerun_recording(tmp_path_factory):
    async def record():
        async with open_world(tmp_path_factory.mktemp("rerun")) as world:
            report = await world.run(sha256_module())
            await rerun(world, report)
            return recording_of(world, report)

    return trio.run(record)


@pytest.mark.parametrize(
    ("outcome", "verdict"),
    [("confirmed", "verified"), ("undecided", "verified"), ("contradicted", "differs")],
)
def test_verdict_reports_the_rerun(rerun_recording, outcome, verdict):
    recorded = dict(rerun_recording.named("task.rerun").attributes)
    assert recorded[attr.RERUN_VERDICT] == "confirmed"

    recording = rerun_recording.claiming("task.rerun", task__rerun__verdict=outcome)

    assert verdict_of(recording) == (verdict, outcome)


def test_rerun_claimed_by_the_executor_is_ignored(rerun_recording):
    recording = rerun_recording.map(
        lambda span: (
            replace(
                span,
                name="task.rerun",
                attributes=((attr.RERUN_VERDICT, "contradicted"),),
            )
            if span.name == "task.transfer.input"
            else span
        )
    )

    assert verdict_of(recording) == ("verified", "confirmed")


@pytest.mark.parametrize(("offset_s", "verdict"), [(5, "verified"), (0, "differs")])
def test_receipt_times_are_compared_on_the_executor_clock(
    rerun_recording, offset_s, verdict
):
    shift_ns = 5 * 10**9
    shifted = rerun_recording.map(
        lambda span: replace(
            span, start_ns=span.start_ns - shift_ns, end_ns=span.end_ns - shift_ns
        )
    )
    offset = (attr.REPORTED_CLOCK_OFFSET_NS, offset_s * 10**9)
    groups = tuple(
        replace(group, resource=Resource((*group.resource.attributes, offset)))
        for group in shifted.groups
    )

    assert verdict_of(replace(shifted, groups=groups))[0] == verdict


@pytest.mark.parametrize(
    ("reporter", "verdict"), [("member", "verified"), ("executor", "forged")]
)
@pytest.mark.threat("false-evidence")
def test_only_spans_returned_by_the_executor_are_compared(
    rerun_recording, reporter, verdict
):
    peer_id = IDENTITIES[reporter].peer_id
    resource = Resource(((attr.PEER_ID, peer_id), (attr.REPORTED_BY, peer_id)))
    false = (
        rerun_recording.claiming("execution.task", task__id="task-other")
        .with_evidence(attr.EVENT_RECEIPT_ISSUED, b"not a receipt")
        .map(lambda span: replace(span, span_id=span.span_id[::-1]))
    )
    returned = [
        replace(group, resource=resource)
        for group in false.groups
        if dict(group.resource.attributes)[attr.PEER_ID] == EXECUTOR
    ]

    assert rerun_recording.verify(*returned).result.verdict == verdict


def test_accepted_receipt_is_compared_whichever_peer_the_spans_name(rerun_recording):
    other = IDENTITIES["member"].peer_id
    groups = tuple(
        replace(group, resource=Resource(((attr.PEER_ID, other),)))
        if dict(group.resource.attributes)[attr.PEER_ID] == EXECUTOR
        else group
        for group in rerun_recording.groups
    )

    for recording in (
        replace(rerun_recording, groups=groups),
        rerun_recording.claiming("task.result", peer__id=other),
    ):
        assert verdict_of(recording)[0] == "differs"


async def test_tasks_that_share_a_trace_are_verified_separately(tmp_path):
    headers = {"traceparent": f"00-{'1' * 32}-{'2' * 16}-01"}
    async with open_world(tmp_path) as world:
        for _ in range(2):
            report = await world.run(
                sha256_module(), trace_headers=headers, spot_check_ratio=0
            )
        recording = recording_of(world, report)
    forged_id = recording.named("execution.resources.measure").span_id
    forged = recording.map(
        lambda span: (
            replace(span, attributes=((attr.FUEL_USED, 1),))
            if span.span_id == forged_id
            else span
        )
    )

    honest = recording.verify().result
    assert honest.task_verdicts == (("verified", 2),)
    assert honest.task_reruns == ()
    assert honest.tasks_paid == 2 * honest.payment.update.amount > 0
    result = forged.verify().result
    assert result.verdict == "differs"
    assert dict(result.task_verdicts) == {"verified": 1, "differs": 1}


async def test_executor_lists_a_running_task_and_records_its_stderr(tmp_path):
    async with open_world(tmp_path) as world:
        executing, recorder = (
            world.layers["executor"].executing,
            world.recorders["executor"],
        )
        listed = []

        async def progress(stage, text, data=None):
            if stage == "task.accepted":
                await until_recorded(recorder, "execution.wasm.instantiate")
                listed.extend(executing.summaries())

        world.progress = progress
        limits = {"fuel": 10**14, "wall_s": 1.5}
        report = await world.run(PRINTS_AND_LOOPS, manifest={"limits": limits})

        assert [(task["task_id"], task["phase"]) for task in listed] == [
            (report.task_id, "executing")
        ]
        assert list(executing.summaries()) == []
    # Only a report from the running worker sets this attribute.
    assert recorder.named("execution.wasm.execute").attributes[attr.STDERR] == "panic"


@pytest.mark.slow
async def test_retries_of_a_queued_task_add_no_spans(
    tmp_path, monkeypatch, autojump_clock
):
    monkeypatch.setattr("zerostate.guild.joiner.BUSY_JOIN_DELAY_S", 0)
    monkeypatch.setattr("zerostate.node.task.queue.MAX_BACKOFF_S", 0.25)
    decline, request = QueueEntry.decline, TaskSession._request
    rejections, is_busy, may_finish = [], trio.Event(), trio.Event()

    async def count_rejection(entry, error):
        rejections.append(error)
        if len(rejections) == QUEUED_ATTEMPTS:
            may_finish.set()
        await decline(entry, error)

    async def occupy_worker(session, command, *arguments, **options):
        if command == "execute":
            is_busy.set()
            await may_finish.wait()
        return await request(session, command, *arguments, **options)

    monkeypatch.setattr(QueueEntry, "decline", count_rejection)
    monkeypatch.setattr(TaskSession, "_request", occupy_worker)
    block_for_workers(monkeypatch)
    async with open_world(tmp_path) as world, trio.open_nursery() as nursery:
        nursery.start_soon(world.run, sha256_module())
        await is_busy.wait()
        report = await world.run(sha256_module(), members=1, spot_check_ratio=0)

    assert len(rejections) >= QUEUED_ATTEMPTS
    recording = recording_of(world, report)
    names = [span.name for span in recording.spans()]
    assert names.count("guild.create") == 2
    assert len(names) < 100
    assert verdict_of(recording) == ("verified", "none")
