"""Compilation on the executor suspends the requester's deadline."""

import pytest
import trio

from kit.node.fault_peers import VirtualRunner, use_virtual_time
from kit.node.task_world import TASKS, open_world
from zerostate.node.task import assignment_state
from zerostate.semconv import spans

MODULE = (TASKS / "word_count.wasm").read_bytes()


@pytest.mark.parametrize(
    ("compile_s", "run_s", "error_code"),
    [(8, 1, None), (3, 5, "task_deadline"), (15, 1, "task_deadline")],
)
async def test_deadline_starts_after_compilation_of_limited_duration(
    tmp_path, monkeypatch, autojump_clock, *, compile_s, run_s, error_code
):
    execute, phases, statuses = VirtualRunner.execute, {}, []

    async def compile_and_execute(runner, order):
        phases[order.task_id] = spans.EXECUTION_COMPILE.name
        await trio.sleep(1)
        statuses.append(world.layers["requester"].requester.transfer(order.task_id))
        await trio.sleep(compile_s - 1)
        phases.clear()
        return await execute(runner, order)

    use_virtual_time(monkeypatch)
    monkeypatch.setattr(VirtualRunner, "execute", compile_and_execute)
    monkeypatch.setattr(VirtualRunner, "current_span", phases.get)
    monkeypatch.setattr(assignment_state, "MAX_COMPILE_TIMEOUT_S", 10)
    monkeypatch.setattr("zerostate.node.task.requester.MAX_EXECUTORS", 1)
    async with open_world(tmp_path) as world:
        report = await world.run(MODULE, task_input=bytes(10 * run_s), deadline_s=2)

    assert report.error_code == error_code
    assert statuses == ["compiling the module"]
