"""Order, errors and cancellation of a store's blocking calls."""

import threading

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from zerostate.node.storage.io_queue import IoQueue


async def test_io_queue_continues_after_an_error():
    queue = IoQueue()
    with pytest.raises(ZeroDivisionError):
        await queue.run(divmod, 1, 0)
    assert await queue.run(divmod, 7, 2) == (3, 1)


async def test_io_queue_cancels_only_calls_that_have_not_started():
    queue, proceed, results = IoQueue(), threading.Event(), []

    async def run_first():
        results.append(await queue.run(proceed.wait))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(run_first)
        await wait_all_tasks_blocked()
        nursery.start_soon(queue.run, results.append, "second")
        await wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
        proceed.set()
    assert results == [True]
