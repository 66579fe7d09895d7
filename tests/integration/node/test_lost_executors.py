"""Failover when an executor disconnects: the task is completed and paid once."""

import pytest
import trio

from kit.node.task_world import IDENTITIES, open_world
from kit.stack.recorded_task import recording_of
from zerostate.errors import WorkerLostError
from zerostate.execution.examples import sha256_module
from zerostate.execution.session import TaskSession
from zerostate.node.storage.earnings import UnpaidSummary

PRICE = {"price": {"base": 11, "per_gigafuel": 0, "max_total": 11}}
TWO_EXECUTORS = {
    # After one failure, the first executor ranks below the second.
    "executor": {"price_base": 10, "price_per_gigafuel": 0},
    "member": {"capabilities": ("wasm",), "price_base": 11, "price_per_gigafuel": 0},
}
FIRST, SECOND = (IDENTITIES[name].peer_id for name in TWO_EXECUTORS)


def assert_verified(world, report):
    """Assert that the first executor's spans do not contradict the final receipt."""
    verification = recording_of(world, report).verify().result
    assert (verification.verdict, verification.reasons) == ("verified", ())
    assert verification.receipt.receipt.executor == report.executor


async def paid_by(world):
    views = await world.layers["requester"].payments.channels.views()
    return {view.peer_id: view.paid for view in views if view.paid}


async def test_task_fails_over_to_second_executor(tmp_path):
    async with open_world(tmp_path, **TWO_EXECUTORS) as world:
        record_progress = world.progress

        async def progress(stage, text, data=None):
            await record_progress(stage, text, data)
            if stage == "task.accepted" and FIRST in text:
                await world.network.find(FIRST).vanish()

        world.progress = progress
        report = await world.run(sha256_module(), manifest=PRICE)
        assert report.error_code is None, report.error_message
        assert report.executor == SECOND
        assert await paid_by(world) == {SECOND: 11}
        assert_verified(world, report)
        spans = world.spans(report.trace_id)

    assert world.stages.count("task.accepted") == 2
    assert world.stages.count("task.lost") == 1
    (root,) = [span for span in spans if span.name == "task.run"]
    results = [span for span in spans if span.name == "task.result"]
    assert [span.attributes.get("error.type") for span in results] == [
        "peer_lost",
        None,
    ]
    assert {span.parent.span_id for span in results} == {root.context.span_id}


async def test_executor_reconnecting_with_result_is_paid(tmp_path):
    async with open_world(tmp_path) as world:
        executor = IDENTITIES["executor"].peer_id
        earnings = world.layers["executor"].earnings
        record = earnings.record

        async def note_and_vanish(*earned):
            await record(*earned)
            await world.network.find(executor).vanish()

        earnings.record = note_and_vanish
        record_progress = world.progress

        async def progress(stage, text, data=None):
            await record_progress(stage, text, data)
            if stage == "task.lost":
                peers = world.layers["requester"].peers
                await peers.connect(world.layers["executor"].peers.addresses[0])

        world.progress = progress
        report = await world.run(sha256_module(), manifest=PRICE)

        assert report.error_code is None, report.error_message
        assert report.payment.amount == 11
        assert await paid_by(world) == {executor: 11}
        names = [span.name for span in world.spans(report.trace_id)]
        assert names.count("execution.task") == 1
    assert "task.returned" in world.stages


async def test_input_transfer_resumes_after_reconnect(tmp_path):
    async with open_world(tmp_path) as world:
        executor = world.layers["executor"].peers
        record_progress = world.progress

        async def progress(stage, text, data=None):
            await record_progress(stage, text, data)
            if stage == "task.accepted":  # accepting also fetches the first chunk
                await world.network.find(executor.peer_id).vanish()
                await executor.connect(world.layers["requester"].peers.addresses[0])

        world.progress = progress
        report = await world.run(
            sha256_module(), task_input=bytes(3 << 20), manifest=PRICE
        )

        assert report.error_code is None, report.error_message
        assert await paid_by(world) == {executor.peer_id: 11}
    assert "task.lost" not in world.stages
    assert world.stages.count("task.accepted") == 1


async def test_executor_reconnecting_after_failover_writes_off_task(
    tmp_path,
):
    async with open_world(tmp_path, **TWO_EXECUTORS) as world:
        earnings = world.layers["executor"].earnings
        record, write_off = earnings.record, earnings.write_off
        written_off = trio.Event()

        async def note_and_vanish(*earned):
            await record(*earned)
            await world.network.find(FIRST).vanish()

        async def write_off_and_notify(task_id):
            await write_off(task_id)
            written_off.set()

        earnings.record, earnings.write_off = note_and_vanish, write_off_and_notify
        record_progress = world.progress

        async def progress(stage, text, data=None):
            await record_progress(stage, text, data)
            if stage == "task.accepted" and SECOND in text:
                peers = world.layers["requester"].peers
                await peers.connect(world.layers["executor"].peers.addresses[0])

        world.progress = progress
        report = await world.run(sha256_module(), manifest=PRICE)
        assert report.error_code is None, report.error_message
        assert report.executor == SECOND
        assert await paid_by(world) == {SECOND: 11}
        with trio.fail_after(10):
            await written_off.wait()
        assert earnings.all_unpaid() == UnpaidSummary(0, 0, (), unwanted=1)
        assert await paid_by(world) == {SECOND: 11}
        assert_verified(world, report)


@pytest.mark.parametrize(
    ("broken", "settings", "outcome"),
    [
        (["executor"], TWO_EXECUTORS, "ok"),
        pytest.param(["executor"], {}, "worker_lost", marks=pytest.mark.slow),
        pytest.param(
            ["executor", "member"],
            TWO_EXECUTORS,
            "worker_lost",
            marks=pytest.mark.slow,
        ),
    ],
    ids=["another executor", "no other", "all broken"],
)
async def test_task_is_reassigned_after_its_worker_is_lost(
    tmp_path, monkeypatch, broken, settings, outcome
):
    request, crashes = TaskSession._request, []

    async def crash(session, command, *arguments, **options):
        name = session._config.cache_dir.parent.name
        if command == "execute" and name in broken:
            crashes.append(name)
            if outcome != "ok" and crashes == broken:
                timeout = "zerostate.node.task.executor_selection.FORMATION_TIMEOUT_S"
                monkeypatch.setattr(timeout, 0.2)
            raise WorkerLostError("the worker was killed by signal 9")
        return await request(session, command, *arguments, **options)

    monkeypatch.setattr(TaskSession, "_request", crash)
    async with open_world(tmp_path, **settings) as world:
        report = await world.run(sha256_module(), manifest=PRICE)

        assert (report.outcome, crashes) == (outcome, broken)
        assert report.error_code == (None if outcome == "ok" else outcome)
        assert report.kept_in is not None
        assert await paid_by(world) == ({SECOND: 11} if outcome == "ok" else {})
        assert len(world.layers["requester"].pending) == 0
        assert_verified(world, report)


async def test_task_leaves_an_executor_that_cannot_store_its_result(
    tmp_path, monkeypatch
):
    monkeypatch.setattr("zerostate.node.task.results.WRITE_DELAY_S", 0)
    async with open_world(tmp_path, **TWO_EXECUTORS) as world:
        (results,) = tmp_path.glob("executor*/results")
        results.rmdir()
        results.touch()
        report = await world.run(sha256_module(), manifest=PRICE)
        assert (report.error_code, report.executor) == (None, SECOND)
        assert await paid_by(world) == {SECOND: 11}
        assert_verified(world, report)
    assert world.stages.count("task.accepted") == 2
