"""Tests of shared rounds and their order, with consumers that derive nothing."""

import asyncio
import math

import pytest

from kit.stack.incidents import watched
from zerostate.errors import StoreUnavailableError
from zerostate.stack.derived.consumer import Consumer
from zerostate.stack.derived.data import DerivedData
from zerostate.stack.derived.scheduler import Scheduler


class _Consumer(Consumer):
    """A consumer that reads one span per round, once `may_finish` is set."""

    name = "test"
    backlog = 0
    cursor = 0

    def __init__(self, data: DerivedData) -> None:
        super().__init__(data)
        self.fails = False
        self.has_started = asyncio.Event()
        self.may_finish = asyncio.Event()
        self.may_finish.set()

    async def erase_deleted(self) -> None:
        pass

    async def _run_round(self) -> None:
        self.has_started.set()
        await self.may_finish.wait()
        if self.fails:
            raise StoreUnavailableError("the query failed")
        self.backlog = max(0, self.backlog - 1)


async def _start_read(consumer: _Consumer) -> asyncio.Task[bool]:
    """Return a reader whose round has started, and ends when the caller next waits."""
    consumer.may_finish.clear()
    reader = asyncio.create_task(consumer.catch_up(math.inf))
    await consumer.has_started.wait()
    consumer.may_finish.set()
    return reader


def test_read_waits_for_a_round_that_starts_after_it() -> None:
    async def run() -> None:
        async with watched() as stack:
            consumer = _Consumer(stack.analyses.data)
            earlier = await _start_read(consumer)

            assert await consumer.catch_up(math.inf)
            assert await earlier
            assert consumer.health.rounds == 2

    asyncio.run(run())


def test_feed_keeps_the_removals_that_any_consumer_lacks(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    cursors: list[int] = []

    async def drop_empty(cursor: int) -> None:
        cursors.append(cursor)

    async def run() -> None:
        async with watched() as stack:
            data = stack.analyses.data
            monkeypatch.setattr(data.feed, "drop_empty", drop_empty)
            ahead = _Consumer(data)
            ahead.cursor = 7
            behind = _Consumer(data)
            behind.cursor = 3
            await Scheduler(data, urgent=[ahead], deferred=[behind]).advance()

    asyncio.run(run())

    assert cursors == [3]


def test_waiting_read_does_not_restart_a_stopped_round() -> None:
    async def run() -> None:
        async with watched() as stack:
            consumer = _Consumer(stack.analyses.data)
            reader = await _start_read(consumer)
            consumer.stop()

            assert not await reader
            assert consumer.health.rounds == 0

    asyncio.run(run())


def test_lasting_failure_pauses_the_backlog_of_others_only_once() -> None:
    async def run() -> None:
        async with watched() as stack:
            data = stack.analyses.data
            healthy = _Consumer(data)
            healthy.backlog = 5
            failing = _Consumer(data)
            failing.backlog = 1
            failing.fails = True
            scheduler = Scheduler(data, urgent=[healthy, failing], deferred=[])

            for remaining in (4, 0):
                with pytest.raises(StoreUnavailableError):
                    await scheduler._run_due()
                assert healthy.backlog == remaining

    asyncio.run(run())
