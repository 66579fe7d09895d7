"""Caches that are limited in bytes."""

import numpy as np

from zerostate._base.caches import LruCache, deep_size_bytes, memoise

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

    assert [key for key, _ in cache.items()] == ["a", "c"]


def test_lru_cache_rejects_value_above_its_limit():
    cache = LruCache(MB)
    cache.put("a", 1)
    cache.put("b", 2)
    cache.put("b", "x" * MB)

    assert cache.items() == [("a", 1)]


def test_memoised_function_forgets_results_when_full():
    calls = []

    @memoise(2.5 * MB)
    def repeated(letter):
        calls.append(letter)
        return letter * MB

    assert [repeated(letter)[0] for letter in "abacca"] == list("abacca")
    assert calls == list("abca")
