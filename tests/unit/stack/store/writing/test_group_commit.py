"""Group commit: every request gets its own outcome, regardless of concurrent writes."""

import asyncio

import pytest

from zerostate.errors import OtlpDecodeError, StoreUnavailableError
from zerostate.stack.store.model.records import Accepted
from zerostate.stack.store.writing.group_commit import (
    MAX_QUEUED_BYTES,
    GroupCommitQueue,
)
from zerostate.stack.store.writing.request_dedup import RequestCache

STORED = Accepted(1)


class FakeStorage:
    """A fake storage callback that records group sizes."""

    def __init__(self):
        self.sizes = []
        self.error = None

    def __call__(self, bodies):
        if self.error is not None:
            raise self.error
        self.sizes.append(len(bodies))
        return [
            OtlpDecodeError(body.decode()) if body[:3] in (b"odd", b"too") else STORED
            for body in bodies
        ]


def run(test, *, concurrency=1):
    async def with_writes():
        groups = FakeStorage()
        writes = GroupCommitQueue(groups, group_bytes=10, concurrency=concurrency)
        try:
            await test(writes, groups)
        finally:
            await writes.aclose()

    asyncio.run(asyncio.wait_for(with_writes(), 10))


@pytest.mark.parametrize("concurrency", [1, 2])
def test_client_can_write_again_immediately_after_acknowledgement(concurrency):
    async def test(writes, groups):
        for number in range(10):
            assert await writes.write(bytes([number])) == STORED
        assert groups.sizes == [1] * 10

    run(test, concurrency=concurrency)


def test_each_request_in_group_gets_own_outcome():
    async def test(writes, groups):
        outcomes = await asyncio.gather(
            *map(writes.write, [b"1", b"odd", b"2", b"too long for one"]),
            return_exceptions=True,
        )
        assert [outcome == STORED for outcome in outcomes] == [True, False] * 2
        assert [str(outcome) for outcome in outcomes[1::2]] == [
            "odd",
            "too long for one",
        ]
        assert groups.sizes == [3, 1]

    run(test)


@pytest.mark.parametrize("error", [StoreUnavailableError("full"), ZeroDivisionError()])
def test_failed_group_does_not_affect_next_group(error):
    async def test(writes, groups):
        groups.error = error
        with pytest.raises(StoreUnavailableError):
            await writes.write(b"")
        groups.error = None
        assert await writes.write(b"") == STORED
        assert writes.failed == 1

    run(test)


def test_write_is_rejected_when_overloaded_or_closed():
    async def test(writes, groups):
        with pytest.raises(StoreUnavailableError, match="write queue is full"):
            await writes.write(bytes(MAX_QUEUED_BYTES + 1))
        await writes.aclose()
        with pytest.raises(StoreUnavailableError, match="closed"):
            await writes.write(b"")
        assert groups.sizes == []

    run(test)


def test_duplicate_request_is_acknowledged_and_stored_once():
    async def test(writes, groups):
        concurrent = [writes.write(b"same"), writes.write(b"same")]
        assert await asyncio.gather(*concurrent) == [STORED, STORED]
        assert await writes.write(b"same") == STORED
        assert (groups.sizes, writes.repeated) == ([1], 2)

    run(test)


def test_retry_of_failed_request_is_stored():
    async def test(writes, groups):
        groups.error = StoreUnavailableError("full")
        with pytest.raises(StoreUnavailableError):
            await writes.write(b"same")
        groups.error = None
        assert await writes.write(b"same") == STORED
        assert (groups.sizes, writes.repeated) == ([1], 0)

    run(test)


def test_duplicate_is_acknowledged_when_first_sender_is_cancelled():
    async def test(writes, groups):
        first = asyncio.create_task(writes.write(b"same"))
        await asyncio.sleep(0)
        retry = asyncio.create_task(writes.write(b"same"))
        await asyncio.sleep(0)
        first.cancel()
        assert await retry == STORED
        assert groups.sizes == [1]

    run(test)


def test_request_cache_evicts_oldest_first():
    cache = RequestCache(max_size=2)
    for body in (b"1", b"2", b"3"):
        cache.add(body, STORED)
    cache.add(b"empty", Accepted(0))

    assert [cache.find(body) for body in (b"1", b"2", b"3", b"empty")] == [
        None,
        STORED,
        STORED,
        None,
    ]


@pytest.mark.parametrize(
    ("linger_bytes", "expected"), [(10, [3, 3, 3]), (1, [3, 1, 2, 1, 2])]
)
def test_small_group_waits_for_the_clients_of_the_previous_one(linger_bytes, expected):
    async def test():
        groups = FakeStorage()
        writes = GroupCommitQueue(
            groups,
            group_bytes=10,
            concurrency=1,
            linger_s=60,
            linger_bytes=linger_bytes,
        )
        await asyncio.gather(*(writes.write(body) for body in (b"a", b"b", b"c")))
        for first, *others in ((b"d", b"e", b"f"), (b"g", b"h", b"i")):
            early = asyncio.create_task(writes.write(first))
            for _ in range(3):
                await asyncio.sleep(0)
            await asyncio.gather(early, *map(writes.write, others))
        await writes.aclose()
        return groups.sizes

    assert asyncio.run(asyncio.wait_for(test(), 10)) == expected


def test_worker_survives_a_base_exception():
    class Panic(BaseException):
        """Native libraries raise such exceptions."""

    async def test(writes, groups):
        groups.error = Panic()
        with pytest.raises(StoreUnavailableError, match="Panic"):
            await writes.write(b"a")
        with pytest.raises(Panic):
            await writes.run(lambda: groups([]))
        groups.error = None
        assert await writes.write(b"b") == STORED

    run(test)
