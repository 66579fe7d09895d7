"""A requester's node that ends in the midst of a task: what becomes of that is known."""

from contextlib import asynccontextmanager

import pytest
import trio

from kit.node.task_world import IDENTITIES, TASKS, open_world
from zerostate.node.control.recovery import Resumption
from zerostate.node.control.server import CommandError
from zerostate.node.control.tasks import TaskCommands

PRICE = {"base": 10, "per_gigafuel": 0, "max_total": 10}


async def hear(_stage, _text, _data=None):
    """Be told, and do nothing about it."""


@asynccontextmanager
async def commanded(layers):
    """Let a node's tasks be asked about as after its start."""
    async with trio.open_nursery() as nursery:
        tasks = TaskCommands(layers, nursery)
        layers.debts.paid_later = tasks.paid_later
        layers.requester.late.came = tasks.came
        resumption = Resumption(layers, tasks)
        await resumption.take_up()
        nursery.start_soon(layers.debts.run)
        nursery.start_soon(resumption.run)
        with trio.fail_after(60):
            yield tasks
        nursery.cancel_scope.cancel()


def submission(directory, module="word_count.wasm"):
    (directory / "input").write_bytes(b"two words")
    return {
        "module_path": str(TASKS / module),
        "input_path": str(directory / "input"),
        "members": 2,
        "deadline_s": 20,
        "manifest": {"price": PRICE},
    }


class Killed:
    """Ends a node when something of a task is kept, and keeps nothing after that."""

    def __init__(self, store, method, times=1):
        self.store, self.method, self.left = store, method, times
        self.keep = getattr(store, method)
        self.dead = trio.Event()

    async def __call__(self, *args):
        if self.dead.is_set():
            await trio.sleep_forever()
        answer = await self.keep(*args)
        self.left -= 1
        if not self.left:
            self.dead.set()
            await trio.sleep_forever()
        return answer


async def submit_and_die(layers, directory, store, method, times):
    """Submit a task to a node that ends right after a write; return the task's id."""
    killed = Killed(store, method, times)
    setattr(store, method, killed)
    async with commanded(layers) as tasks:
        if store is layers.begun and times == 1:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(tasks.submit, submission(directory), hear)
                await killed.dead.wait()
                nursery.cancel_scope.cancel()
        else:
            await tasks.submit(submission(directory), hear)
            await killed.dead.wait()
    setattr(store, method, killed.keep)
    (task_id,) = layers.begun.all()
    layers.requester._assignments._assigned.pop(task_id, None)
    return task_id


async def until_paid(tasks, task_id):
    while (await tasks.result({"task_id": task_id}, hear))["payment"] is None:  # noqa: ASYNC110  # what others write has no event
        await trio.sleep(0.01)


async def paid_by(layers):
    return sum(view.paid for view in await layers.payments.channels.views())


async def test_a_task_that_nobody_was_asked_to_run_is_run_after_a_restart(tmp_path):
    async with open_world(tmp_path) as world:
        layers = world.layers["requester"]
        task_id = await submit_and_die(layers, tmp_path, layers.begun, "keep", 1)
        trace_id = layers.begun.get(task_id).trace_id
        # Its files are the user's: they may be gone by now.
        (tmp_path / "input").unlink()
        async with commanded(layers) as tasks:
            result = await tasks.result({"task_id": task_id}, hear)
        assert result["task"]["output_preview"] == "0 2 9\n"
        assert result["payment"]["amount"] == await paid_by(layers) == 10
        assert result["trace_id"] == trace_id
        assert len(layers.begun) == 0


async def test_a_task_of_which_not_all_was_kept_has_failed_and_costs_nothing(tmp_path):
    async with open_world(tmp_path) as world:
        layers = world.layers["requester"]
        task_id = await submit_and_die(layers, tmp_path, layers.begun, "keep", 1)
        layers.begun._submissions.drop(task_id)
        async with commanded(layers) as tasks:
            with pytest.raises(CommandError, match="it costs nothing") as failure:
                await tasks.result({"task_id": task_id}, hear)
            assert failure.value.reported_code == "task_interrupted"
            assert failure.value.data["trace_id"] != "0" * 32
        assert len(layers.begun) == 0


async def test_a_result_that_was_kept_is_told_and_paid_once(tmp_path):
    async with open_world(tmp_path) as world:
        layers = world.layers["requester"]
        task_id = await submit_and_die(layers, tmp_path, layers.archive, "keep", 1)
        assert await paid_by(layers) == 0
        async with commanded(layers) as tasks:
            result = await tasks.result({"task_id": task_id}, hear)
            assert result["task"]["outcome"] == "ok"
            assert result["task"]["executor"] == IDENTITIES["executor"].peer_id
            assert result["receipt"]["verified"]
            await until_paid(tasks, task_id)
        assert await paid_by(layers) == 10
        assert len(layers.begun) == 0


async def test_a_task_that_was_paid_and_not_noted_is_not_paid_again(tmp_path):
    async with open_world(tmp_path) as world:
        layers = world.layers["requester"]
        task_id = await submit_and_die(layers, tmp_path, layers.archive, "remove", 1)
        assert await paid_by(layers) == 10
        async with commanded(layers) as tasks:
            await until_paid(tasks, task_id)
        assert await paid_by(layers) == 10
        assert len(await layers.payments.channels.views()) == 1
