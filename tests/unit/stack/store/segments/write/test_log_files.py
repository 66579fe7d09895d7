"""The log files of a store that is running or was killed."""

import errno
import shutil
import sqlite3
import zlib
from contextlib import closing

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kit.stack.stores import FOUR_SPAN_SEGMENTS, numbers, one, with_store, write
from zerostate.errors import StoreCorruptError, StoreUnavailableError
from zerostate.stack.store import DurableStore
from zerostate.stack.store.segments.write import log_files
from zerostate.stack.store.segments.write.backup import back_up
from zerostate.stack.store.segments.write.catalog import Catalog
from zerostate.stack.store.segments.write.catalog_file import FORMAT, open_unlocked
from zerostate.stack.store.segments.write.log_files import find_log_files
from zerostate.stack.store.segments.write.manifest import Manifest, write_acknowledged
from zerostate.stack.store.segments.write.repair import repair
from zerostate.stack.store.segments.write.retention_clock import ClockReading

NOW = ClockReading(1, 1)


@pytest.fixture
def killed(tmp_path):
    """A directory as a killed process leaves it: 1 to 4 are sealed, and 5 to 7 logged."""

    async def work(store):
        await write(*range(1, 8))(store)
        await store.tidy()
        return shutil.copytree(tmp_path / "live", tmp_path / "killed")

    return with_store(tmp_path / "live", work, FOUR_SPAN_SEGMENTS)


def damage(directory, number):
    [file] = find_log_files(directory / "catalog.db")
    data, body = file.path.read_bytes(), one(number).payload
    assert body in data
    file.path.write_bytes(data.replace(body, bytes(len(body))))


def contents(directory):
    return b"".join(path.read_bytes() for path in directory.glob("*-log-*"))


def test_closing_leaves_the_log_in_the_catalog(killed):
    assert with_store(killed, write(8)) == [*range(1, 9)]

    assert not list(killed.glob("*-log-*"))
    assert with_store(killed, numbers) == [*range(1, 9)]


def test_torn_frame_that_was_not_acknowledged_is_no_damage(killed, caplog):
    damage(killed, 7)
    (killed / "ACKNOWLEDGED").unlink()

    assert with_store(killed, write(8)) == [1, 2, 3, 4, 5, 6, 8]
    assert not caplog.text


@pytest.mark.parametrize(("number", "is_recorded"), [(5, False), (6, False), (7, True)])
def test_damaged_frame_is_reported_and_loses_only_its_requests(
    killed, caplog, number, is_recorded
):
    damage(killed, number)
    if not is_recorded:
        (killed / "ACKNOWLEDGED").unlink()
    with pytest.raises(StoreCorruptError, match="zerostate repair"):
        DurableStore.open(killed, read_only=True)

    assert with_store(killed, numbers) == [n for n in range(1, 8) if n != number]
    assert "lost 1 acknowledged request" in caplog.text
    assert list(killed.glob("quarantine/*-log-*"))


def test_closing_does_not_hide_a_damaged_frame(tmp_path, caplog):
    async def work(store):
        await write(1, 2, 3)(store)
        damage(tmp_path, 2)

    with_store(tmp_path, work)

    assert with_store(tmp_path, numbers) == [1, 3]
    assert "lost 1 acknowledged request" in caplog.text


def test_replayed_request_is_synced_before_its_retry_is_acknowledged(
    killed, monkeypatch
):
    [file], synced = find_log_files(killed / "catalog.db"), []
    monkeypatch.setattr(log_files, "sync_path", synced.append)

    assert with_store(killed, write(7)) == [*range(1, 8)]
    assert synced == [file.path]


def test_repair_reports_an_unreadable_file(killed, monkeypatch):
    (killed / "ACKNOWLEDGED").unlink()
    monkeypatch.setattr(log_files, "read_file", _fail)

    [loss] = repair(killed)[0].losses

    assert "may be lost" in loss


@pytest.mark.parametrize(("is_damaged", "expected"), [(False, [8]), (True, [])])
def test_repair_ignores_the_remains_of_a_failed_commit(killed, is_damaged, expected):
    [file] = find_log_files(killed / "catalog.db")
    with closing(Catalog(killed / "catalog.db")) as catalog:
        [last_id] = catalog.append([one(8).payload])
    write_acknowledged(killed, last_id)
    # The frame that stays if both the sync and the truncation fail.
    rejected = [one(number).payload for number in (20, 21)]
    with file.path.open("ab") as output:
        output.write(log_files._frame(file.marker, last_id, rejected))
    if is_damaged:
        find_log_files(killed / "catalog.db")[-1].path.write_bytes(b"")

    report = repair(killed)[0]

    assert with_store(killed, numbers) == [*range(1, 8), *expected]
    assert bool(report.losses) == is_damaged


def test_repair_refuses_a_newer_format_that_is_only_in_the_wal_file(killed):
    (killed / "MANIFEST").unlink()
    with closing(sqlite3.connect(killed / "catalog.db")) as db:
        db.execute(f"pragma user_version={FORMAT + 1}")
        newer = shutil.copytree(killed, killed.with_name("newer"))

    with pytest.raises(StoreCorruptError, match="newer"):
        repair(newer)


def test_older_repairs_see_the_format_in_the_manifest_and_the_main_file(killed):
    with open_unlocked(killed / "catalog.db", with_wal=False) as db, closing(db):
        assert db.execute("pragma user_version").fetchone() == (FORMAT,)
    path, manifest = killed / "MANIFEST", Manifest.read(killed)
    assert path.read_bytes().startswith(b"ZSM%d" % FORMAT)

    older = b"ZSM3" + path.read_bytes()[4:-4]
    path.write_bytes(older + zlib.crc32(older).to_bytes(4, "little"))

    assert manifest
    assert Manifest.read(killed) == manifest


@pytest.mark.parametrize("is_recorded", [True, False])
def test_backup_has_the_logged_requests_or_is_incomplete(killed, tmp_path, is_recorded):
    if not is_recorded:
        (killed / "ACKNOWLEDGED").unlink()
    assert not back_up(killed, tmp_path / "intact").damaged
    assert with_store(tmp_path / "intact", numbers) == [*range(1, 8)]
    damage(killed, 6)

    assert "damaged" in back_up(killed, tmp_path / "b").damaged[killed / "catalog.db"]


def test_format_4_is_upgraded_with_its_log_and_rollups(tmp_path):
    async def work(store):
        await write(*range(1, 6))(store)
        await store.tidy()

    with_store(tmp_path, work, FOUR_SPAN_SEGMENTS)
    with closing(sqlite3.connect(tmp_path / "catalog.db")) as db:
        db.execute("pragma user_version=4")

    with closing(Catalog(tmp_path / "catalog.db")) as catalog:
        assert catalog.has_rollups(1)
    with closing(sqlite3.connect(tmp_path / "catalog.db")) as db:
        assert db.execute("pragma user_version").fetchone() == (FORMAT,)
    assert with_store(tmp_path, write(6)) == [*range(1, 7)]


def test_erasure_removes_sealed_entries_from_a_recycled_file(tmp_path):
    with closing(Catalog(tmp_path / "catalog.db")) as catalog:
        catalog.replace(NOW, logged=catalog.append([b"secret" * 100]))
        catalog.append([b"kept"])
        assert b"secret" in contents(tmp_path)

        assert catalog.erase_deleted(free_pages=False)

        assert b"secret" not in contents(tmp_path)
        catalog.append([b"later"])
        assert list(catalog.logged()) == [(2, b"kept"), (3, b"later")]


def test_file_of_a_killed_process_is_not_recycled(tmp_path):
    with closing(Catalog(tmp_path / "catalog.db")) as catalog:
        catalog.replace(NOW, logged=catalog.append([b"expired" * 100]))
        ids = catalog.append([b"kept"])

    with closing(Catalog(tmp_path / "catalog.db")) as catalog:
        assert catalog.erase_deleted(free_pages=False)
        catalog.replace(NOW, logged=ids)

    assert b"expired" not in contents(tmp_path)


def _fail(*_arguments, **_keywords):
    raise OSError(errno.EIO, "Input/output error")


_BODIES = st.lists(st.binary(min_size=1, max_size=40), min_size=1, max_size=3)
_STEPS = st.one_of(
    st.tuples(st.sampled_from(["append", "fail"]), _BODIES),
    st.tuples(st.sampled_from(["rotate", "kill", "close", "erase"]), st.none()),
    st.tuples(st.just("seal"), st.integers(0, 3)),
)


@given(steps=st.lists(_STEPS, min_size=4, max_size=20))
def test_log_holds_exactly_the_unsealed_entries(tmp_path_factory, steps):
    path = tmp_path_factory.mktemp("log") / "catalog.db"
    catalog, unsealed, last_id = Catalog(path), [], 0
    try:
        for step, argument in steps:
            if step == "append":
                ids = catalog.append(argument)
                assert ids.start == last_id + 1
                unsealed.append((ids, argument))
                last_id = ids[-1]
            elif step == "fail":
                with pytest.MonkeyPatch.context() as patch:
                    patch.setattr(log_files, "sync_file", _fail)
                    with pytest.raises(StoreUnavailableError, match="Input/output"):
                        catalog.append(argument)
            elif step == "rotate":
                catalog.log_files.close_file()
            elif step == "erase":
                assert catalog.erase_deleted(free_pages=False)
            elif step == "seal" and unsealed:
                ids, _ = unsealed.pop(argument % len(unsealed))
                catalog.replace(NOW, logged=ids)
            elif step in ("kill", "close"):
                if step == "close":
                    catalog.absorb_log_files()
                catalog.close()
                catalog = Catalog(path)
            expected = [e for group in unsealed for e in zip(*group, strict=True)]
            assert list(catalog.logged()) == expected
            assert not catalog.log_files.has_gap
        for ids, _ in unsealed:
            catalog.replace(NOW, logged=ids)
        assert catalog.erase_deleted(free_pages=False)
        assert not contents(path.parent)
    finally:
        catalog.close()
