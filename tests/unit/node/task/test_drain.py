"""An executor that finishes its tasks before it stops, in virtual time."""

import pytest
import trio

from kit.node.executor_world import manifest, open_executor
from zerostate.errors import ExecutorBusyError
from zerostate.node.task.executor import PAYMENT_WAIT_S


@pytest.mark.parametrize(("pays_s", "ends_s"), [(15, 15), (90, 10 + PAYMENT_WAIT_S)])
async def test_drain_waits_for_the_result_and_its_payment(
    autojump_clock, pays_s, ends_s
):
    async def pay():
        await trio.sleep(pays_s)
        harness.earnings.paid.add(harness.task_id)

    async with open_executor() as harness, trio.open_nursery() as nursery:
        harness.runner.takes_s = 10
        nursery.start_soon(lambda: harness.send(manifest=manifest()))
        await harness.accepted.wait()
        started_s = trio.current_time()
        nursery.start_soon(pay)
        await harness.executor.drain()

        assert harness.results[-1][1].output == b"output"
        assert ends_s <= trio.current_time() - started_s < ends_s + 1
        nursery.cancel_scope.cancel()


async def test_draining_executor_declines_tasks_as_busy(autojump_clock):
    async with open_executor() as harness:
        await harness.executor.drain()
        bid = await harness.offer()
        await harness.send(manifest=manifest())

        assert bid.refusal == harness.results[0][1].outcome == ExecutorBusyError.code
        assert not harness.runner.orders


async def test_drain_waits_for_delivery_when_no_payment_is_due(autojump_clock):
    async with open_executor() as harness, trio.open_nursery() as nursery:
        harness.earnings.paid.add(harness.task_id)
        acknowledged = trio.Event()
        harness.on_result.append(acknowledged.wait)
        nursery.start_soon(lambda: harness.send(manifest=manifest()))
        await harness.accepted.wait()
        with trio.move_on_after(3) as waiting:
            await harness.executor.drain()

        assert harness.results
        assert waiting.cancelled_caught
        acknowledged.set()
        with trio.fail_after(1):
            await harness.executor.drain()
        nursery.cancel_scope.cancel()
