"""stack.store.grouped_writes: each request is answered, whoever else writes."""

import asyncio

import pytest

from zerostate.errors import OtlpDecodeError, StoreUnavailableError
from zerostate.stack.store.group_commit import MAX_WAITING_BYTES, GroupedWrites
from zerostate.stack.store.records import Accepted
from zerostate.stack.store.request_dedup import KnownRequests

STORED = Accepted(1)


class Groups:
    """Stores nothing, and remembers what it was given."""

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


def run(test, *, at_once=1):
    async def with_writes():
        groups = Groups()
        writes = GroupedWrites(groups, group_bytes=10, at_once=at_once)
        try:
            await test(writes, groups)
        finally:
            await writes.aclose()

    asyncio.run(asyncio.wait_for(with_writes(), 10))


@pytest.mark.parametrize("at_once", [1, 2])
def test_who_was_answered_may_write_again_at_once(at_once):
    async def test(writes, groups):
        for number in range(10):
            assert await writes.write(bytes([number])) == STORED
        assert groups.sizes == [1] * 10

    run(test, at_once=at_once)


def test_each_request_of_a_group_has_its_own_outcome():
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
def test_a_group_that_fails_is_told_so_and_the_next_is_stored(error):
    async def test(writes, groups):
        groups.error = error
        with pytest.raises(StoreUnavailableError):
            await writes.write(b"")
        groups.error = None
        assert await writes.write(b"") == STORED
        assert writes.failed == 1

    run(test)


def test_what_is_too_much_or_too_late_is_refused():
    async def test(writes, groups):
        with pytest.raises(StoreUnavailableError, match="does not keep up"):
            await writes.write(bytes(MAX_WAITING_BYTES + 1))
        await writes.aclose()
        with pytest.raises(StoreUnavailableError, match="closed"):
            await writes.write(b"")
        assert groups.sizes == []

    run(test)


def test_a_request_that_comes_again_is_acknowledged_and_stored_once():
    async def test(writes, groups):
        at_once = [writes.write(b"same"), writes.write(b"same")]
        assert await asyncio.gather(*at_once) == [STORED, STORED]
        assert await writes.write(b"same") == STORED
        assert (groups.sizes, writes.repeated) == ([1], 2)

    run(test)


def test_a_request_that_was_not_stored_is_tried_again():
    async def test(writes, groups):
        groups.error = StoreUnavailableError("full")
        with pytest.raises(StoreUnavailableError):
            await writes.write(b"same")
        groups.error = None
        assert await writes.write(b"same") == STORED
        assert (groups.sizes, writes.repeated) == ([1], 0)

    run(test)


def test_whoever_sends_again_is_answered_when_the_first_sender_has_gone():
    async def test(writes, groups):
        first = asyncio.create_task(writes.write(b"same"))
        await asyncio.sleep(0)
        again = asyncio.create_task(writes.write(b"same"))
        await asyncio.sleep(0)
        first.cancel()
        assert await again == STORED
        assert groups.sizes == [1]

    run(test)


def test_the_oldest_requests_are_forgotten_first():
    known = KnownRequests(most=2)
    for body in (b"1", b"2", b"3"):
        known.add(body, STORED)
    known.add(b"empty", Accepted(0))

    assert [known.find(body) for body in (b"1", b"2", b"3", b"empty")] == [
        None,
        STORED,
        STORED,
        None,
    ]
