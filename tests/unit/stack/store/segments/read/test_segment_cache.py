"""The cache of decoded segments gives way in a process that is short of memory."""

import pytest

from kit.stack.spans import batch, of_service, span
from zerostate.stack.server.memory_budget import MemoryBudget
from zerostate.stack.store.segments.format import parquet
from zerostate.stack.store.segments.read import segment_cache
from zerostate.stack.store.segments.write.signal import SPANS


class Files(dict):
    def path(self, number):
        return self[number]

    def read(self, segment):
        return self[segment.number].read_bytes()


@pytest.fixture
def stored(tmp_path):
    files, segments = Files(), []
    for number in (1, 2, 3):
        body = batch(of_service("shop", span(number, 1))).payload
        segment = SPANS.segment(SPANS.decode([body])[0])
        files[number] = tmp_path / str(number)
        files[number].write_bytes(contents := parquet.to_parquet(segment.table))
        segments.append(segment.on_disk(number, number, contents))
    return segments, files


@pytest.mark.parametrize(("spare_mb", "is_newest_kept"), [(-50, True), (-51, False)])
def test_shrunk_cache_keeps_the_newest_segment_unless_memory_is_tight(
    stored, monkeypatch, spare_mb, is_newest_kept
):
    segments, files = stored
    cache = segment_cache.SegmentCache()

    def cached():
        return [cache.table(each, segments, files) is not None for each in segments]

    assert cached() == [True, True, True]

    with monkeypatch.context() as patch:
        patch.setattr(segment_cache, "_MIN_BYTES", cache.used_bytes // 3)
        patch.setattr(MemoryBudget, "spare_bytes", lambda _: spare_mb * 10**6)
        cache.shrink(0)
        assert cached() == [False, False, is_newest_kept]

    assert cached() == [True, True, True]


def test_idle_cache_keeps_no_segment(stored):
    segments, files = stored
    cache = segment_cache.SegmentCache()
    assert cache.table(segments[-1], segments, files) is not None

    cache.evict_idle()

    assert cache.used_bytes == 0


def test_segment_is_admitted_by_the_size_of_its_distinct_values(tmp_path, monkeypatch):
    # Long values are written without a dictionary if they need several row groups.
    monkeypatch.setattr(parquet, "_LARGE_COLUMN_BYTES", 1_000)
    monkeypatch.setattr(parquet, "_ROW_GROUP_BYTES", 100_000)
    attributes = (("db.query.text", "SELECT " + "name, " * 250),)
    spans = [span(trace, 1, attributes=attributes) for trace in range(1, 201)]
    body = batch(of_service("shop", *spans)).payload
    segment = SPANS.segment(SPANS.decode([body])[0])
    files = Files({1: tmp_path / "1"})
    files[1].write_bytes(contents := parquet.to_parquet(segment.table))
    segment = segment.on_disk(1, 1, contents)

    cache = segment_cache.SegmentCache(max_bytes=100_000)

    assert cache.table(segment, [segment], files) is not None
