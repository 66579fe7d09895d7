"""Pools, memtables and caches follow the memory limit."""

import asyncio
import os
from unittest.mock import Mock, patch

import pytest

from kit.stack.spans import batch, of_service, span
from zerostate._base import caches
from zerostate._base.caches import LruCache, shrink_caches
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.server import allocator, memory_budget
from zerostate.stack.server.memory_budget import MemoryBudget
from zerostate.stack.store.context import result_memory
from zerostate.stack.store.segments.write import memtable

MB = 10**6


def _budget(limit_mb):
    budget = MemoryBudget()
    with patch.dict(os.environ):
        budget.set_limit(limit_mb * MB)
    return budget


@pytest.mark.parametrize(
    ("limit_mb", "sizes_mb"),
    [(300, [50, 50, 40]), (600, [84, 160, 128]), (2_000, [84, 160, 128])],
)
def test_only_a_lower_limit_resizes_the_pools(monkeypatch, limit_mb, sizes_mb):
    budget = _budget(limit_mb)
    monkeypatch.setattr(result_memory, "MEMORY", budget)
    request_bytes = result_memory.ResultMemory().request_bytes

    sizes_bytes = budget.bodies.free_bytes, budget.results.free_bytes, request_bytes
    assert [round(each / MB) for each in sizes_bytes] == sizes_mb


def test_exports_displace_queries_within_a_low_limit():
    budget = _budget(300)

    assert budget.bodies.change(50 * MB)
    assert 0 < budget.results.free_bytes < 20 * MB


@pytest.mark.parametrize(("limit_mb", "is_full"), [(300, True), (600, False)])
def test_memtable_is_full_sooner_with_a_low_limit(monkeypatch, limit_mb, is_full):
    monkeypatch.setattr(memtable, "MEMORY", _budget(limit_mb))
    bodies = [batch(of_service("shop", *(span(n, 1) for n in range(1, 21)))).payload]
    table = memtable.Memtable()
    table.decode(bodies)
    table.publish(bodies, range(1, 2))

    assert table.is_full(StoreBounds(generation_spans=100)) is is_full


@pytest.mark.parametrize("hard_mb", [300, 2_000])
def test_budget_is_exhausted_only_near_its_hard_limit(monkeypatch, hard_mb):
    used_bytes = Mock(return_value=0)
    monkeypatch.setattr(memory_budget, "used_bytes", used_bytes)
    for name in ("gc", "release_library_pages", "shrink_caches"):
        monkeypatch.setattr(memory_budget, name, Mock())
    budget, states = _budget(300), []
    budget.set_limit(300 * MB, hard_mb * MB)

    for used_mb in (hard_mb - 40, hard_mb - 5, 200):
        used_bytes.return_value = used_mb * MB
        asyncio.run(budget.check())
        states.append(budget.is_exhausted)

    assert states == [False, True, False]


def test_pinned_cache_is_limited_only_by_its_own_size(monkeypatch):
    monkeypatch.setattr(caches, "_caches", set())
    pinned, other = LruCache(3 * MB), LruCache(3 * MB)
    pinned.is_pinned = True
    for cache in (pinned, other):
        cache.put("old", 1, 2 * MB)
        cache.put("new", 2, 2 * MB)

    shrink_caches(100 * MB, 0)

    assert (pinned.get("old"), pinned.get("new"), other.get("new")) == (None, 2, None)


def _mapping(page, mode="r-xp", path="/lib/a.so.1", modified_kb=0, swapped_kb=0):
    return (
        f"{page:x}000-{page + 1:x}000 {mode} 00000000 08:01 7    {path}\n"
        f"Rss:    4 kB\nAnonymous:    {modified_kb} kB\nLazyFree:    0 kB\n"
        f"Swap:    {swapped_kb} kB\nSwapPss:    0 kB\nVmFlags: rd mr\n"
    ).encode()


def test_only_unmodified_pages_of_loaded_libraries_are_released(monkeypatch):
    loaded = (
        _mapping(1, "r--p", modified_kb=4)
        + _mapping(2)
        + _mapping(3, "r--p", swapped_kb=4)
        + _mapping(4, "rw-p")
        + _mapping(5, path="")
        + _mapping(6, path="/data/a.sorted")
        + _mapping(10, "r--p", path="/lib/b.so")
    )
    path, madvise = Mock(), Mock()
    path().read_bytes.side_effect = loaded + _mapping(11), loaded + _mapping(12)
    monkeypatch.setattr(allocator, "Path", path)
    monkeypatch.setattr(allocator, "c_function", {"madvise": madvise}.get)

    allocator.release_library_pages()

    released = {(e.args[0].value, e.args[1].value) for e in madvise.call_args_list}
    assert released == {(0x2000, 0x1000), (0xA000, 0x1000)}
