"""The cache of results that depend on a few segments."""

from zerostate.stack.store.segments.read.partial_cache import PartialCache


class FakeSegment:
    """The cache needs only a weak reference."""


def test_put_evicts_the_entries_of_removed_segments():
    cache, kept, removed = PartialCache(), FakeSegment(), FakeSegment()
    cache.put("kept", [kept], 1, 0)
    cache.put("both", [kept, removed], 2, 0)

    del removed
    assert cache.get("both") == ([kept, None], 2)
    cache.put("new", [kept], 3, 0)

    assert [cache.get(key) for key in ("kept", "both")] == [([kept], 1), None]


def test_removed_segment_does_not_evict_the_replacement_of_its_entry():
    cache, old, new = PartialCache(), FakeSegment(), FakeSegment()
    cache.put("key", [old], 1, 0)
    cache.put("key", [new], 2, 0)

    del old
    cache.put("other", [new], 3, 0)

    assert cache.get("key") == ([new], 2)
