import asyncio
from dataclasses import replace
from time import time_ns

import pytest

from kit.stack.cli_client import store_client
from kit.stack.logs import log_request, text_record
from kit.stack.temp_store import async_temporary_store
from zerostate.cli.stack import log_follow
from zerostate.cli.stack.log_follow import SeenRecords
from zerostate.stack.store.segments.logs.log_store import LogStore

A, B, LATE = ({"timeUnixNano": time} for time in ("2", "3", "1"))


def test_follow_reports_late_and_identical_records_once():
    seen = SeenRecords([A], [A])
    assert seen.fresh([B, A, A, LATE], is_complete=True) == [B, A, LATE]
    assert seen.fresh([B, A, A], is_complete=True) == []


def test_follow_does_not_repeat_records_after_partial_result():
    seen = SeenRecords([B, A])
    assert seen.fresh([B], is_complete=False) == []
    assert seen.fresh([B, A], is_complete=True) == []


class Follower:
    def __init__(self, store, client, filters):
        self.logs, self._client, self._filters = store.logs, client, filters

    async def send(self, *texts, time_ns=1):
        records = (text_record(text, time_ns) for text in texts)
        await self.logs.write_protobuf(log_request(*records))

    async def start(self):
        records, self._source = await log_follow._start(
            self._client, self._filters, self._filters
        )
        return bodies(records)

    async def poll(self):
        poll = await self._source.poll(self._client, self._filters)
        assert not poll.is_cut
        return bodies(poll.records)


def bodies(records):
    return [record["body"]["stringValue"] for record in reversed(records)]


def follow(scenario, **filters):
    async def run():
        async with async_temporary_store() as store, store_client(store) as client:
            await scenario(Follower(store, client, filters))

    asyncio.run(run())


@pytest.mark.parametrize("is_flushed", [False, True])
def test_follow_prints_each_arrival_once_whatever_its_timestamp(is_flushed):
    async def scenario(follower):
        await follower.send("before", time_ns=time_ns())
        assert await follower.start() == ["before"]
        for old_ns in (10, 20, 30):
            await follower.send("future", time_ns=2 * time_ns())
            assert await follower.poll() == ["future"]
            await follower.send("late", "late", time_ns=old_ns)
            if is_flushed:
                await follower.logs.store.flush()
                await follower.logs.tidy()
            await follower.send("next", time_ns=old_ns + 1)
            assert await follower.poll() == ["late", "late", "next"]
            assert await follower.poll() == []

    follow(scenario)


def test_follow_applies_filters_and_starts_before_the_first_record():
    async def scenario(follower):
        assert await follower.start() == []
        await follower.send("card declined", "paid")
        assert await follower.poll() == ["card declined"]

    follow(scenario, words="declined")


def test_follow_keeps_its_place_among_pages_while_records_arrive(monkeypatch):
    monkeypatch.setattr(log_follow, "_PAGE_SIZE", 2)

    async def scenario(follower):
        await follower.start()
        await follower.send("a", "b", "c", time_ns=5)
        printed = await follower.poll()
        await follower.send("d", time_ns=1)
        await follower.send("e", time_ns=9)
        for _ in range(3):
            printed += await follower.poll()
        assert printed == ["a", "b", "c", "d", "e"]

    follow(scenario)


def test_follow_uses_timestamps_if_the_store_has_no_order_of_arrival(monkeypatch):
    find = LogStore.find

    async def without_position(self, query):
        return replace(await find(self, query), position=None)

    monkeypatch.setattr(LogStore, "find", without_position)

    async def scenario(follower):
        await follower.send("before", time_ns=time_ns())
        assert await follower.start() == ["before"]
        await follower.send("new", time_ns=time_ns())
        assert await follower.poll() == ["new"]
        assert await follower.poll() == []

    follow(scenario)
