"""The cache of decoded segments gives way in a process that is short of memory."""

import pytest

from kit.stack.spans import batch, of_service, span
from zerostate.stack.store.segments.format.parquet import to_parquet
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
        files[number].write_bytes(contents := to_parquet(segment.table))
        segments.append(segment.on_disk(number, number, contents))
    return segments, files


def test_shrunk_cache_keeps_the_newest_segment_until_there_is_room(stored, monkeypatch):
    segments, files = stored
    cache = segment_cache.SegmentCache()

    def cached():
        return [cache.table(each, segments, files) is not None for each in segments]

    monkeypatch.setattr(segment_cache.MEMORY, "total_bytes", 10**12)
    assert cached() == [True, True, True]

    monkeypatch.setattr(segment_cache, "_MIN_BYTES", cache.used_bytes // 3)
    monkeypatch.setattr(segment_cache.MEMORY, "total_bytes", 0)
    cache.shrink(0)
    assert cached() == [False, False, True]

    monkeypatch.setattr(segment_cache.MEMORY, "total_bytes", 10**12)
    assert cached() == [True, True, True]
