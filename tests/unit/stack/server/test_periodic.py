"""The runner of periodic work."""

import asyncio

from kit.stack.exposition import exposed_lines
from zerostate.errors import StoreUnavailableError
from zerostate.stack.app.background_health import (
    background_families,
    background_warnings,
)
from zerostate.stack.server.periodic import PERIODIC


def test_failure_is_isolated_recorded_and_logged_once(caplog):
    outcomes = [StoreUnavailableError("is full")] * 2 + [KeyError("bug"), None]
    seen, done = [], asyncio.Event()

    async def work():
        seen.append(background_warnings(None).get("tidying"))
        if not outcomes:
            done.set()
            return 3_600
        if error := outcomes.pop(0):
            raise error
        return None

    async def run():
        tasks = [
            asyncio.create_task(PERIODIC.repeat("stuck", asyncio.Event().wait, 0)),
            asyncio.create_task(PERIODIC.repeat("tidying", work, 0)),
        ]
        await done.wait()
        lines = exposed_lines(background_families(None))
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
        return lines

    lines = asyncio.run(run())

    full = "the periodic task tidying fails: is full"
    assert seen == [None, full, full, "the periodic task tidying fails: 'bug'", None]
    assert 'zerostate_periodic_task_failures_total{task="tidying"} 3.0' in lines
    assert 'zerostate_periodic_task_runs_total{task="tidying"} 5.0' in lines
    assert 'zerostate_periodic_task_runs_total{task="stuck"} 0.0' in lines
    assert [bool(each.exc_info) for each in caplog.records] == [False, True, False]
    assert PERIODIC.tasks == []


def test_wakeup_ends_the_wait():
    async def run():
        wakeup, runs = asyncio.Event(), asyncio.Queue()

        async def work():
            runs.put_nowait(wakeup.is_set())

        task = asyncio.create_task(PERIODIC.repeat("a", work, 3_600, wakeup=wakeup))
        await runs.get()
        wakeup.set()
        assert await runs.get() is False
        task.cancel()

    asyncio.run(run())
