"""Caches that are limited in bytes."""

import numpy as np
import pytest

from zerostate._base import caches
from zerostate._base.caches import LruCache, deep_size_bytes, memoise, shrink_caches

MB = 10**6


def test_deep_size_counts_shared_objects_once():
    text, array = "x" * MB, np.zeros(MB, np.uint8)

    assert 2 * MB < deep_size_bytes([{text: 1}, (text,), array[:1], len]) < 2.1 * MB


def test_lru_cache_evicts_least_recently_used_entry():
    cache = LruCache(2.5 * MB)
    cache.put("a", "a" * MB)
    cache.put("b", "b" * MB)
    cache.put("b", "B" * MB)
    cache.get("a")
    cache.put("c", "c", size_bytes=MB)

    assert [key for key in "abc" if cache.get(key)] == ["a", "c"]


def test_lru_cache_rejects_value_above_its_limit():
    cache = LruCache(MB)
    cache.put("a", 1)
    cache.put("b", 2)
    cache.put("b", "x" * MB)

    assert (cache.get("a"), cache.get("b")) == (1, None)


def test_memoised_function_forgets_results_when_full():
    calls = []

    @memoise(2.5 * MB)
    def repeated(letter):
        calls.append(letter)
        return letter * MB

    assert [repeated(letter)[0] for letter in "abacca"] == list("abacca")
    assert calls == list("abca")


@pytest.mark.parametrize(
    ("excess_mb", "min_mb", "kept"),
    [
        (0, 0, [1, 6, 10]),
        (3.5, 0, [1, 6, 6]),
        (9.5, 0, [1, 3, 3]),
        (99, 5.5, [1, 2, 2]),
    ],
)
def test_shrink_caches_evicts_from_the_largest(monkeypatch, excess_mb, min_mb, kept):
    monkeypatch.setattr(caches, "_caches", set())
    filled = {count: LruCache(20 * MB) for count in (1, 6, 10)}
    for count, cache in filled.items():
        for key in range(count):
            cache.put(key, key, size_bytes=MB)

    shrink_caches(int(excess_mb * MB), int(min_mb * MB))

    assert [cache.used_bytes // MB for cache in filled.values()] == kept
    assert filled[10].get(9) == 9


def test_shrink_caches_clears_memoised_functions(monkeypatch):
    monkeypatch.setattr(caches, "_caches", set())
    calls = []
    recorded = memoise(MB)(lambda key: calls.append(key))  # noqa: PLW0108  # needs a name
    recorded(1)
    recorded(1)

    shrink_caches(MB, 0)
    recorded(1)

    assert calls == [1, 1]
