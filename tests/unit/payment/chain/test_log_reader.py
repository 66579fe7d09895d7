"""`LogReader` against nodes that limit the block range of log queries."""

import pytest

from zerostate.errors import ChainError, ChainUnreachableError
from zerostate.payment.chain.node import MAX_BLOCKS, PAGE_REQUESTS, LogReader


class Node:
    """A node with one event per block and a maximum range of `limit` blocks."""

    def __init__(self, limit, rejects_every=10**9):
        self.limit = limit
        self.rejects_every = rejects_every
        self.ranges = []
        self.fails = None

    async def logs(self, _contract, first, last):
        self.ranges.append(last - first + 1)
        if self.fails is not None:
            raise self.fails
        if len(self.ranges) % self.rejects_every == 0:
            raise ChainError("internal error")
        if last - first + 1 > self.limit:
            raise ChainError("block range is too large")
        return tuple(range(first, last + 1))


async def read(reader, first, last):
    return list(await reader.read("0x", first, last))


@pytest.mark.parametrize("limit", [1, 2, 5, 50, 800, 1000])
async def test_every_block_is_read_once_under_any_range_limit(limit, autojump_clock):
    node = Node(limit)
    reader = LogReader(node)

    assert await read(reader, 7, 5006) == list(range(7, 5007))
    # Rejected requests add little overhead to the minimum.
    assert len(node.ranges) <= 1.2 * 5000 / limit + 40


@pytest.mark.parametrize("limit", [1, 5, 50, 1000])
async def test_transient_errors_do_not_shrink_range(limit, autojump_clock):
    node = Node(limit, rejects_every=3)
    reader = LogReader(node)

    assert await read(reader, 0, 4999) == list(range(5000))
    assert len(node.ranges) <= 2 * 5000 / limit + 40


async def test_working_range_is_reused(autojump_clock):
    node = Node(5)
    reader = LogReader(node)
    await read(reader, 0, 99)
    node.ranges.clear()

    await read(reader, 100, 199)

    assert set(node.ranges) == {5}
    assert reader.page_blocks == PAGE_REQUESTS * 5


async def test_range_grows_after_limit_is_lifted(autojump_clock):
    node = Node(5)
    reader = LogReader(node)
    await read(reader, 0, 99)
    node.limit = 10_000

    await read(reader, 0, 100_000)

    assert max(node.ranges) > 0.9 * MAX_BLOCKS


async def test_rejected_single_block_query_raises(autojump_clock):
    node = Node(0)
    with pytest.raises(ChainError, match="too large"):
        await read(LogReader(node), 0, 99)

    assert node.ranges[-3:] == [3, 1, 1]


async def test_range_is_halved_after_timeout():
    node = Node(1000)
    reader = LogReader(node)
    node.fails = ChainUnreachableError("timed out")
    for _ in range(3):
        with pytest.raises(ChainUnreachableError):
            await read(reader, 0, 999)
    node.fails = None

    assert await read(reader, 0, 999) == list(range(1000))
    assert node.ranges[:4] == [1000, 500, 250, 125]
    assert reader.page_blocks == MAX_BLOCKS
