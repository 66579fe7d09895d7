"""Task recovery after the requester's node stops mid-task."""

from contextlib import asynccontextmanager
from dataclasses import replace

import pytest
import trio

from kit.node.task_world import IDENTITIES, TASKS, open_world
from zerostate.node.control.recovery import TaskRecovery
from zerostate.node.control.server import CommandError
from zerostate.node.control.tasks import TaskCommands
from zerostate.units import NS_PER_S

PRICE = {"base": 10, "per_gigafuel": 0, "max_total": 10}


async def ignore_progress(_stage, _text, _data=None): ...


@asynccontextmanager
async def recovered_commands(layers):
    """Run task recovery as at node startup, and yield the task commands."""
    async with trio.open_nursery() as nursery:
        tasks = TaskCommands(layers, nursery)
        layers.debts.on_deferred_payment = tasks.on_deferred_payment
        layers.requester.late.on_late_result = tasks.on_late_result
        recovery = TaskRecovery(layers, tasks)
        await recovery.restore()
        nursery.start_soon(layers.debts.run)
        nursery.start_soon(recovery.run)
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


class CrashAfter:
    """Store method wrapper that simulates a crash after the given number of calls."""

    def __init__(self, store, method, times=1):
        self.store, self.method, self.left = store, method, times
        self.save = getattr(store, method)
        self.dead = trio.Event()

    async def __call__(self, *args):
        if self.dead.is_set():
            await trio.sleep_forever()
        result = await self.save(*args)
        self.left -= 1
        if not self.left:
            self.dead.set()
            await trio.sleep_forever()
        return result


async def submit_and_die(layers, directory, store, method, times):
    """Submit a task to a node that crashes right after a write; return the task id."""
    killed = CrashAfter(store, method, times)
    setattr(store, method, killed)
    async with recovered_commands(layers) as tasks:
        if store is layers.pending and times == 1:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(tasks.submit, submission(directory), ignore_progress)
                await killed.dead.wait()
                nursery.cancel_scope.cancel()
        else:
            await tasks.submit(submission(directory), ignore_progress)
            await killed.dead.wait()
    setattr(store, method, killed.save)
    (task_id,) = layers.pending.all()
    layers.requester._assignments._assigned.pop(task_id, None)
    return task_id


async def until_paid(tasks, task_id):
    params = {"task_id": task_id}
    while (await tasks.result(params, ignore_progress))["payment"] is None:  # noqa: ASYNC110  # no event to wait on
        await trio.sleep(0.01)


async def paid_by(layers):
    return sum(view.paid for view in await layers.payments.channels.views())


async def test_unassigned_task_runs_after_restart(tmp_path):
    async with open_world(tmp_path) as world:
        layers = world.layers["requester"]
        task_id = await submit_and_die(layers, tmp_path, layers.pending, "save", 1)
        trace_id = layers.pending.get(task_id).trace_id
        # The user may have deleted the original files.
        (tmp_path / "input").unlink()
        async with recovered_commands(layers) as tasks:
            result = await tasks.result({"task_id": task_id}, ignore_progress)
        assert result["task"]["output_preview"] == "0 2 9\n"
        assert result["payment"]["amount"] == await paid_by(layers) == 10
        assert result["trace_id"] == trace_id
        assert len(layers.pending) == 0


async def test_task_without_stored_submission_fails_free_of_charge(tmp_path):
    async with open_world(tmp_path) as world:
        layers = world.layers["requester"]
        task_id = await submit_and_die(layers, tmp_path, layers.pending, "save", 1)
        layers.pending._submissions.drop(task_id)
        async with recovered_commands(layers) as tasks:
            with pytest.raises(CommandError, match="nothing was charged") as failure:
                await tasks.result({"task_id": task_id}, ignore_progress)
            assert failure.value.reported_code == "task_interrupted"
            assert failure.value.data["trace_id"] != "0" * 32
        assert len(layers.pending) == 0


async def test_archived_result_is_reported_and_paid_once_after_restart(tmp_path):
    async with open_world(tmp_path) as world:
        layers = world.layers["requester"]
        task_id = await submit_and_die(layers, tmp_path, layers.archive, "save", 1)
        assert await paid_by(layers) == 0
        async with recovered_commands(layers) as tasks:
            result = await tasks.result({"task_id": task_id}, ignore_progress)
            assert result["task"]["outcome"] == "ok"
            assert result["task"]["executor"] == IDENTITIES["executor"].peer_id
            assert result["receipt"]["verified"]
            await until_paid(tasks, task_id)
        assert await paid_by(layers) == 10
        assert len(layers.pending) == 0


async def test_unrecorded_payment_is_not_repeated_after_restart(tmp_path):
    async with open_world(tmp_path) as world:
        layers = world.layers["requester"]
        task_id = await submit_and_die(layers, tmp_path, layers.archive, "remove", 1)
        assert await paid_by(layers) == 10
        async with recovered_commands(layers) as tasks:
            await until_paid(tasks, task_id)
        assert await paid_by(layers) == 10
        assert len(await layers.payments.channels.views()) == 1


async def test_run_time_of_a_resumed_task_includes_that_before_the_restart(
    tmp_path, monkeypatch
):
    async with open_world(tmp_path) as world:
        layers = world.layers["requester"]
        task_id = await submit_and_die(layers, tmp_path, layers.pending, "save", 2)
        pending = layers.pending.get(task_id)
        since_ns = pending.since_unix_ns - 600 * NS_PER_S
        await layers.pending.save(task_id, replace(pending, since_unix_ns=since_ns))
        send, receive = trio.open_memory_channel(1)

        async def observe(_selector, _assignments, _task, failed, *_cause, **_options):
            await send.send(trio.current_time() - failed.assignment.offered_s)
            await trio.sleep_forever()

        monkeypatch.setattr("zerostate.node.task.requester.find_another", observe)
        async with recovered_commands(layers):
            assert await receive.receive() >= 600
