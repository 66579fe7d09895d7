"""The replay of the write-ahead log, and the detection of a catalog that is behind."""

from contextlib import closing

import pytest

from kit.stack.stores import numbers, one, with_store
from zerostate.stack.store.segments.write import recovery
from zerostate.stack.store.segments.write.catalog import Catalog


def test_undecodable_requests_are_counted_and_skipped(tmp_path, caplog):
    with_store(tmp_path, numbers)
    with closing(Catalog(tmp_path / "catalog.db")) as catalog:
        catalog.append([one(1).payload, b"\xff" * 3, one(2).payload, b"\xff" * 4])

    async def work(store):
        return await numbers(store), store.counters

    stored, counters = with_store(tmp_path, work)

    assert stored == [1, 2]
    assert counters.replayed_spans == 2
    assert (counters.corrupt_regions, counters.corrupt_bytes) == (2, 7)
    assert "skipped an undecodable request of 3 bytes" in caplog.text


@pytest.mark.parametrize(
    ("sizes", "lengths"),
    [
        ([], []),
        ([1] * 65, [32, 32, 1]),
        ([2**19, 2**19, 2**20 - 1, 1, 1], [2, 2, 1]),
        ([2**20 - 1, 1, 2**20, 1], [2, 1, 1]),
    ],
    ids=["empty", "requests", "bytes", "large request"],
)
def test_batches_are_limited_in_requests_and_bytes(sizes, lengths):
    logged = list(enumerate(map(bytes, sizes)))

    batches = list(recovery._batches(logged))

    assert [len(batch) for batch in batches] == lengths
    assert [entry for batch in batches for entry in batch] == logged


def test_catalog_is_behind_only_if_it_lacks_an_acknowledged_request(tmp_path):
    with closing(Catalog(tmp_path / "catalog.db")) as catalog:
        assert not recovery.is_behind(catalog, None, None)
        catalog.append([b"a", b"b"])

        assert not recovery.is_behind(catalog, None, 2)
        assert recovery.is_behind(catalog, None, 3)
