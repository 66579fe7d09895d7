"""The shares of the memory budget, and the order in which they give way."""

import asyncio
from unittest.mock import Mock

import pytest

from zerostate._base import caches
from zerostate._base.caches import LruCache
from zerostate.stack.pipelines.processors.memory_limiter import (
    MemoryLimiter,
    MemoryLimiterSettings,
)
from zerostate.stack.server import memory_budget
from zerostate.stack.server.memory_budget import MemoryBudget
from zerostate.stack.store.context.result_memory import (
    MemoryContendedError,
    ResultMemory,
    reserve,
)

MB = 10**6


@pytest.fixture(autouse=True)
def mmap_threshold(monkeypatch):
    """Keep the setting from outlasting a test."""
    monkeypatch.setattr(memory_budget, "set_mmap_threshold", setter := Mock())
    return setter


@pytest.fixture
def cache(monkeypatch):
    """Return the only cache, with 200 MB, of a process that uses 300 MB besides."""
    monkeypatch.setattr(caches, "_caches", set())
    cache = LruCache(10**9)
    for key in range(200):
        cache.put(key, None, MB - caches._ENTRY_BYTES)
    monkeypatch.setattr(
        memory_budget, "used_bytes", lambda: 300 * MB + cache.used_bytes
    )
    return cache


def test_queries_get_less_during_a_burst_of_exports():
    budget = MemoryBudget()
    memory = ResultMemory(pool=budget.results)
    assert budget.bodies.change(80 * MB)
    with memory.request():
        reserve(120 * MB)
        with pytest.raises(MemoryContendedError):
            reserve(1)
        budget.bodies.change(-80 * MB)
        reserve(1)
    assert budget.results.free_bytes == 160 * MB


def test_queries_never_take_the_share_of_exports():
    budget = MemoryBudget()
    assert budget.results.change(160 * MB)
    assert budget.bodies.change(80 * MB)
    assert budget.results.change(-MB)
    assert budget.results.free_bytes == 0


@pytest.mark.parametrize(("needed_mb", "cached_mb"), [(0, 150), (120, 30)])
def test_caches_leave_room_for_a_peak(cache, needed_mb, cached_mb):
    MemoryBudget().make_room(needed_mb * MB)

    assert cache.used_bytes == cached_mb * MB


@pytest.mark.parametrize(("total_mb", "cached_mb"), [(610, 160), (400, 32)])
def test_caches_keep_a_minimum_when_the_process_is_over_budget(
    cache, total_mb, cached_mb
):
    budget = MemoryBudget()
    budget.total_bytes = total_mb * MB
    budget.make_room()

    assert cache.used_bytes == cached_mb * MB


def test_growth_without_a_query_is_checked_often_and_released(cache):
    cache.shrink(100 * MB)
    budget = MemoryBudget()
    assert asyncio.run(budget.check()) is None

    cache.put("new", None, 80 * MB)

    assert asyncio.run(budget.check()) == memory_budget.WATCH_INTERVAL_S
    assert 140 * MB < cache.used_bytes <= 150 * MB


def test_process_just_within_its_budget_is_checked_often(cache, monkeypatch):
    collect = Mock()
    monkeypatch.setattr(memory_budget, "gc", Mock(collect=collect))
    budget = MemoryBudget()
    budget.make_room()
    cached_bytes = cache.used_bytes

    assert asyncio.run(budget.check()) == memory_budget.WATCH_INTERVAL_S
    assert cache.used_bytes == cached_bytes
    collect.assert_not_called()


@pytest.mark.parametrize(
    ("limit_mb", "used_mb", "is_watched"),
    [(600, 410, False), (600, 440, True), (300, 230, False)],
)
def test_margin_for_frequent_checks_scales_with_the_budget(
    monkeypatch, limit_mb, used_mb, is_watched
):
    monkeypatch.setattr(memory_budget, "used_bytes", lambda: used_mb * MB)
    monkeypatch.setattr(memory_budget, "disable_thread_caches", Mock())
    budget = MemoryBudget()
    budget.set_limit(limit_mb * MB)

    assert (asyncio.run(budget.check()) is not None) is is_watched


def test_a_process_that_stays_large_is_not_trimmed_again(cache, monkeypatch):
    trim = Mock()
    monkeypatch.setattr(memory_budget, "trim_allocators", trim)
    budget = MemoryBudget()

    cache.put("small", None, 10 * MB)
    asyncio.run(budget.check())
    trim.assert_not_called()

    cache.put("more", None, 10 * MB)
    asyncio.run(budget.check())
    trim.assert_called()


def test_growth_is_trimmed_although_the_budget_has_room(cache, monkeypatch):
    trim = Mock()
    monkeypatch.setattr(memory_budget, "trim_allocators", trim)
    cache.shrink(0)
    budget = MemoryBudget()

    cache.put("new", None, 20 * MB)

    assert asyncio.run(budget.check()) is None
    trim.assert_called_once()
    assert cache.used_bytes > 20 * MB


def test_library_pages_are_released_only_at_a_new_peak(monkeypatch):
    release, used_bytes = Mock(), Mock(return_value=0)
    monkeypatch.setattr(memory_budget, "release_library_pages", release)
    monkeypatch.setattr(memory_budget, "used_bytes", used_bytes)
    budget, counts = MemoryBudget(), []

    for used_mb in (200, 150, 230, 240):
        used_bytes.return_value = used_mb * MB
        asyncio.run(budget.check())
        counts.append(release.call_count)

    assert counts == [1, 1, 1, 2]


@pytest.mark.parametrize(("has_viewer", "cached_mb"), [(False, 10), (True, 100)])
def test_idle_entries_are_evicted_only_without_a_viewer(
    cache, monkeypatch, has_viewer, cached_mb
):
    monotonic = Mock(return_value=0)
    monkeypatch.setattr(memory_budget, "monotonic", monotonic)
    cache.shrink(100 * MB)
    budget = MemoryBudget()
    if has_viewer:
        budget.note_query()

    for now_s in (61, 122):
        monotonic.return_value = now_s
        for key in range(150, 160):
            cache.get(key)
        asyncio.run(budget.check())

    assert cache.used_bytes == cached_mb * MB


def test_large_blocks_are_unmapped_only_while_the_process_is_quiet(
    cache, monkeypatch, mmap_threshold
):
    monotonic, process_time = Mock(return_value=0), Mock(return_value=0)
    monkeypatch.setattr(memory_budget, "monotonic", monotonic)
    monkeypatch.setattr(memory_budget, "process_time", process_time)
    budget = MemoryBudget()

    for cpu_s in (3, 30, 3):
        monotonic.return_value += 61
        process_time.return_value += cpu_s
        asyncio.run(budget.check())

    sizes_mib = [each.args[0] / 2**20 for each in mmap_threshold.call_args_list]
    assert sizes_mib == [1, 32, 1]


def test_garbage_is_collected_only_once_per_interval(cache, monkeypatch):
    collect, monotonic = Mock(), Mock(return_value=0)
    monkeypatch.setattr(memory_budget, "evict_idle_entries", Mock())
    monkeypatch.setattr(memory_budget, "gc", Mock(collect=collect))
    monkeypatch.setattr(memory_budget, "monotonic", monotonic)
    budget, counts = MemoryBudget(), []

    for now_s in (0, 119, 121):
        monotonic.return_value = now_s
        cache.put(f"new at {now_s}", None, 40 * MB)
        assert budget.has_grown()  # A query notices the growth first.
        asyncio.run(budget.check())
        counts.append(collect.call_count)

    assert counts == [1, 1, 2]


def test_memory_limiter_evicts_caches_before_it_refuses_data(cache):
    settings = MemoryLimiterSettings(check_interval=1, limit_mib=500)
    used = Mock(return_value=0)
    limiter = MemoryLimiter("limiter", settings, None, None, used)
    used.side_effect = memory_budget.used_bytes

    asyncio.run(limiter.check())

    assert 0 < cache.used_bytes < 100 * MB
    assert not limiter._is_refusing


def test_growth_is_measured_from_the_lowest_size(cache):
    budget = MemoryBudget()
    cache.shrink(150 * MB)
    assert not budget.has_grown()
    cache.put("new", None, 40 * MB)
    assert budget.has_grown()
