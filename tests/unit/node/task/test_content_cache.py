"""Transfer by hash: shared ranges and the executor's cache."""

import hashlib

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st

from kit.node.assignments import FILES
from zerostate.errors import EvidenceError, PeerLostError, WireError
from zerostate.evidence.identity import Identity
from zerostate.execution.bundle import pack
from zerostate.node import messages_pb2 as pb
from zerostate.node.submission import TaskFiles
from zerostate.node.task import content_cache
from zerostate.node.task.content_cache import (
    ContentCache,
    shared_ranges,
    without_ranges,
)

IDENTITY = Identity.generate()
KIB = 1024


def data(size_bytes, seed):
    return hashlib.shake_128(str(seed).encode()).digest(size_bytes)


MODULE = data(100 * KIB, "module")


def task(stdin=b"input", module=MODULE, **files):
    manifest = FILES.manifest.model_copy(update={"files": bool(files)})
    return TaskFiles(module, pack(stdin, files) if files else stdin, manifest)


async def transfer(cache, files, requester="alice", before=trio.lowlevel.checkpoint):
    """Fetch a task through `cache`, and return the number of bytes sent."""
    sent = []

    async def fetch(cached):
        await before()
        remainder = without_ranges(files, cached)
        sent.append(remainder.size_bytes)
        return remainder.module, remainder.input

    request = pb.TaskRequest(
        module_bytes=len(files.module),
        input_bytes=len(files.input),
        shared=shared_ranges(files),
    )
    assert await cache.fetch(requester, request, fetch) == (files.module, files.input)
    return sum(sent)


@pytest.fixture
def cache(tmp_path):
    return ContentCache(tmp_path / "cache", IDENTITY)


async def test_module_and_files_are_sent_once_even_across_restarts(cache, tmp_path):
    files = {"a": data(3 * KIB, 1), "b": data(3 * KIB, 2), "c": data(70 * KIB, 3)}
    first, second = task(b"1", **files), task(b"second", **files)
    assert await transfer(cache, first) == first.size_bytes
    assert await transfer(cache, second) < 100
    assert await transfer(ContentCache(tmp_path / "cache", IDENTITY), second) < 100


async def test_cache_is_scoped_by_requester(cache):
    await transfer(cache, task())
    assert await transfer(cache, task(), "bob") == task().size_bytes


async def test_cache_evicts_the_least_recently_used_entry(tmp_path):
    cache = ContentCache(tmp_path / "cache", IDENTITY, max_bytes=250 * KIB)
    tasks = [task(b"", data(100 * KIB, seed)) for seed in range(3)]
    for files in tasks:
        await transfer(cache, files)
    assert len(list((tmp_path / "cache").iterdir())) == 2
    assert [await transfer(cache, files) for files in tasks[::-1]] == [0, 0, 100 * KIB]


async def test_corrupt_entry_is_fetched_again(cache, tmp_path):
    await transfer(cache, task())
    (entry,) = (tmp_path / "cache").iterdir()
    entry.write_bytes(entry.read_bytes()[:-1])
    restarted = ContentCache(tmp_path / "cache", IDENTITY)
    assert await transfer(restarted, task()) == task().size_bytes


@pytest.mark.parametrize("first_fails", [False, True])
async def test_concurrent_task_waits_for_the_transfer_in_flight(cache, first_fails):
    proceed, sent = trio.Event(), []

    async def stall():
        await proceed.wait()
        if first_fails:
            raise PeerLostError("gone")

    async def run(**options):
        try:
            sent.append(await transfer(cache, task(b""), **options))
        except PeerLostError:
            assert options

    async with trio.open_nursery() as nursery:
        nursery.start_soon(lambda: run(before=stall))
        await trio.testing.wait_all_tasks_blocked()
        nursery.start_soon(run)
        await trio.testing.wait_all_tasks_blocked()
        proceed.set()
    assert sorted(sent) == ([len(MODULE)] if first_fails else [0, len(MODULE)])


async def test_range_with_wrong_hash_is_rejected_and_not_cached(cache):
    async def fetch(_cached):
        return bytes(len(MODULE)), b""

    request = pb.TaskRequest(module_bytes=len(MODULE), shared=shared_ranges(task()))
    with pytest.raises(EvidenceError, match="does not match its hash"):
        await cache.fetch("alice", request, fetch)
    assert await transfer(cache, task()) == task().size_bytes


@pytest.mark.threat("greedy-requester")
async def test_cached_ranges_count_towards_the_size_limit(cache):
    module = bytes(3 << 20)
    await transfer(cache, task(module=module))
    (shared,) = shared_ranges(task(module=module))
    ranges = [
        pb.Range(offset=n * len(module), size_bytes=len(module), sha256=shared.sha256)
        for n in range(32)
    ]

    async def fetch(_cached):
        return b"", b""

    request = pb.TaskRequest(input_bytes=32 * len(module), shared=ranges)
    with pytest.raises(WireError, match="too large"):
        await cache.fetch("alice", request, fetch)


@pytest.mark.parametrize(
    "ranges",
    [[(0, 0)], [(5, 2)], [(6, 6)], [(0, 3), (2, 2)], [(6, 1), (0, 1)], [(0, 1)] * 33],
)
def test_invalid_ranges_are_rejected(ranges):
    cached = [pb.Range(offset=offset, size_bytes=size) for offset, size in ranges]
    with pytest.raises(WireError):
        without_ranges(FILES, cached)


@given(
    sizes=st.lists(st.sampled_from([0, 1, 5 * KIB, 64 * KIB]), max_size=40),
    module_bytes=st.sampled_from([0, 8, 5 * KIB]),
    selection=st.integers(0, 2**32 - 1),
)
def test_splice_inverts_without_ranges(sizes, module_bytes, selection):
    named = {f"f{n:02}": data(size, n) for n, size in enumerate(sizes)}
    files = task(b"stdin", data(module_bytes, "module"), **named)
    both = (files.module, files.input)
    cached = [r for n, r in enumerate(shared_ranges(files)) if selection >> n & 1]
    remainder = without_ranges(files, cached)
    parts = [(shared, content_cache._extract(both, shared)) for shared in cached]
    received = (remainder.module, remainder.input)
    assert content_cache._splice(received, parts, module_bytes) == both
