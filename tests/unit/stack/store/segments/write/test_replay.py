"""The replay of the write-ahead log, and the detection of a catalog that is behind."""

import shutil
from contextlib import closing
from pathlib import Path

import pytest

from kit.stack.stores import FOUR_SPAN_SEGMENTS, numbers, one, with_store, write
from zerostate.errors import StoreCorruptError
from zerostate.stack.store.segments.format.segment_files import SegmentFiles
from zerostate.stack.store.segments.write import recovery
from zerostate.stack.store.segments.write.catalog import Catalog
from zerostate.stack.store.segments.write.manifest import write_acknowledged
from zerostate.stack.store.segments.write.repair import REPAIRED
from zerostate.stack.store.segments.write.signal import SPANS

SEGMENT = str(SegmentFiles(Path()).path(1))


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


def open_catalog(directory, *, read_only):
    return closing(recovery.open_catalog(directory, SPANS, None, read_only=read_only))


@pytest.fixture
def sealed(tmp_path):
    """A directory with a segment, and a copy of its catalog from before the seal."""

    async def seal(store):
        await store.tidy()

    data = tmp_path / "data"
    with_store(data, write(1, 2, 3, 4))
    shutil.copy(data / "catalog.db", tmp_path / "older.db")
    with_store(data, seal, FOUR_SPAN_SEGMENTS)
    return data


def test_reader_rejects_a_catalog_that_is_older_than_the_manifest(sealed):
    shutil.copy(sealed.with_name("older.db"), sealed / "catalog.db")

    with pytest.raises(StoreCorruptError, match="is older than the other files"):
        open_catalog(sealed, read_only=True)


def test_reader_rejects_a_catalog_that_lacks_an_acknowledged_request(tmp_path):
    with closing(Catalog(tmp_path / "catalog.db")) as catalog:
        catalog.append([b"a"])
    write_acknowledged(tmp_path, 2)

    with pytest.raises(StoreCorruptError, match="its log is incomplete"):
        open_catalog(tmp_path, read_only=True)


def test_reader_uses_a_repaired_catalog_that_is_not_installed_yet(sealed):
    (sealed / "catalog.db").rename(sealed / REPAIRED)

    with open_catalog(sealed, read_only=True) as catalog:
        assert len(catalog.segments()) == 1
        assert catalog.read_only
    assert not (sealed / "catalog.db").exists()


@pytest.mark.parametrize("evidence", [SEGMENT, "MANIFEST", "ACKNOWLEDGED"])
def test_missing_catalog_is_not_created_over_any_sign_of_data(
    sealed, tmp_path, evidence
):
    rest = tmp_path / "rest"
    (rest / evidence).parent.mkdir(parents=True)
    (sealed / evidence).rename(rest / evidence)

    with pytest.raises(StoreCorruptError, match="has held data"):
        open_catalog(rest, read_only=False)
    assert not (rest / "catalog.db").exists()


def test_repair_at_startup_logs_the_loss_as_an_error(sealed, caplog):
    write_acknowledged(sealed, 5)

    with open_catalog(sealed, read_only=False):
        errors = [r.getMessage() for r in caplog.records if r.levelname == "ERROR"]

    assert len(errors) == 1
    assert "lost 1 acknowledged request" in errors[0]


def test_truncated_segment_is_marked_as_damaged_at_startup(sealed):
    SegmentFiles(sealed).path(1).write_bytes(b"")

    async def damaged_files(store):
        return store.counters.damaged_files

    assert with_store(sealed, damaged_files) == 1


def test_sealing_replayed_requests_leaves_none_in_the_log(tmp_path):
    async def seal(store):
        await store.tidy()
        return store.counters.replayed_spans

    with_store(tmp_path, write(1, 2, 3, 4))

    assert with_store(tmp_path, seal, FOUR_SPAN_SEGMENTS) == 4
    with open_catalog(tmp_path, read_only=True) as catalog:
        assert list(catalog.logged()) == []
