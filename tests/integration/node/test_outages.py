"""Tasks that outlast a disconnect, a timeout or a restart of their requester."""

import pytest
import trio
import trio.testing

from integration.node.test_interrupted_tasks import (
    ignore_progress,
    recovered_commands,
    submission,
)
from integration.node.test_lost_executors import (
    FIRST,
    PRICE,
    SECOND,
    TWO_EXECUTORS,
    assert_verified,
    paid_by,
)
from kit.node.task_world import open_world
from zerostate.errors import NoExecutorError
from zerostate.execution.examples import sha256_module
from zerostate.node.control.server import CommandError
from zerostate.node.task import supervision


class Gate:
    """Holds the first executor's runs until `opened` is set."""

    def __init__(self, world):
        self.entered, self.opened, self.runs = trio.Event(), trio.Event(), 0
        runner = world.layers["executor"].executing._runner
        self._execute, runner.execute = runner.execute, self

    async def __call__(self, order):
        self.runs += 1
        self.entered.set()
        await self.opened.wait()
        return await self._execute(order)


async def disconnect_briefly(world, gate):
    await gate.entered.wait()
    await world.network.find(FIRST).vanish()
    await trio.testing.wait_all_tasks_blocked()
    address = world.layers["executor"].peers.addresses[0]
    await world.layers["requester"].peers.connect(address)


async def test_executor_keeps_its_task_through_a_disconnect(tmp_path):
    async with open_world(tmp_path) as world, trio.open_nursery() as nursery:
        gate = Gate(world)

        async def progress(stage, _text, _data=None):
            if stage == "task.returned":
                gate.opened.set()

        world.progress = progress
        nursery.start_soon(disconnect_briefly, world, gate)
        report = await world.run(sha256_module(), manifest=PRICE)

        assert (report.error_code, gate.runs) == (None, 1)
        assert await paid_by(world) == {FIRST: 11}
        assert_verified(world, report)


async def test_task_that_times_out_is_requeued(tmp_path):
    async with open_world(tmp_path, **TWO_EXECUTORS) as world:
        Gate(world)
        # The second executor must not time out as well on a busy host.
        wait = world.layers["requester"].requester._assignments.wait_for_result
        world.layers["requester"].requester._assignments.wait_for_result = (
            lambda assignment, _deadline_s: wait(
                assignment, 0.1 if assignment.executor == FIRST else 20
            )
        )
        report = await world.run(sha256_module(), manifest=PRICE)

        assert (report.error_code, report.executor) == (None, SECOND)
        assert await paid_by(world) == {SECOND: 11}


async def wait_until_idle(world):
    with trio.fail_after(10):
        while list(world.layers["executor"].executing.summaries()):
            await trio.lowlevel.checkpoint()


async def test_task_that_failed_during_an_outage_is_stopped(tmp_path, monkeypatch):
    reachable = trio.Event()

    async def dial_when_reachable(peers, _requester):
        await reachable.wait()
        await peers.connect(layers.peers.addresses[0])

    monkeypatch.setattr(supervision, "keep_dialling", dial_when_reachable)
    async with open_world(tmp_path) as world:
        gate, layers = Gate(world), world.layers["requester"]
        async with recovered_commands(layers) as tasks:
            ids = await tasks.submit(submission(tmp_path), ignore_progress)
            await gate.entered.wait()
            layers.requester._selector.find = find_nobody
            await world.network.find(FIRST).vanish()
            with pytest.raises(CommandError, match="no other executor"):
                await tasks.result(ids, ignore_progress)
            reachable.set()
            await wait_until_idle(world)

        assert await paid_by(world) == {}


async def find_nobody(*_arguments, **_options):
    raise NoExecutorError("all are asleep")


async def test_task_that_expires_after_a_disconnect_is_stopped(tmp_path):
    async with open_world(tmp_path) as world, trio.open_nursery() as nursery:
        gate, requester = Gate(world), world.layers["requester"].requester

        wait = requester._assignments.wait_for_result

        async def expire(assignment, _deadline_s):
            requester._selector.find = find_nobody
            return await wait(assignment, 0)

        async def progress(stage, _text, _data=None):
            if stage == "task.returned":
                requester._assignments.wait_for_result = expire

        world.progress = progress
        nursery.start_soon(disconnect_briefly, world, gate)
        report = await world.run(sha256_module(), manifest=PRICE)

        assert report.error_code == "task_deadline"
        await wait_until_idle(world)


async def test_running_task_is_requeued_after_a_restart(tmp_path, monkeypatch):
    monkeypatch.setattr("zerostate.node.task.requester.RESULT_WAIT_S", 0)
    async with open_world(tmp_path) as world:
        gate, layers = Gate(world), world.layers["requester"]
        async with recovered_commands(layers) as tasks:
            ids = await tasks.submit(submission(tmp_path), ignore_progress)
            await gate.entered.wait()
        gate.opened = trio.Event()
        gate.opened.set()
        async with recovered_commands(layers) as tasks:
            result = await tasks.result(ids, ignore_progress)

        assert result["task"]["output_preview"] == "0 2 9\n"
        assert await paid_by(world) == {FIRST: 10}


@pytest.mark.slow
async def test_operator_can_raise_the_duration_limit(tmp_path):
    settings = {**TWO_EXECUTORS}
    settings["member"] = {**settings["member"], "max_task_wall_s": 7200}
    async with open_world(tmp_path, **settings) as world:
        manifest = {**PRICE, "limits": {"wall_s": 7200}}
        report = await world.run(sha256_module(), manifest=manifest, deadline_s=7230)

    # The cheaper executor has the default limit.
    assert (report.error_code, report.executor) == (None, SECOND)
