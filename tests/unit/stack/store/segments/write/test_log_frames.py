"""The format, the allocation and the syncs of log files, without a catalog."""

import errno
import os
import struct
import zlib
from io import FileIO

import pytest

from zerostate.stack.store.segments.write import log_files
from zerostate.stack.store.segments.write.log_files import (
    LogFiles,
    find_log_files,
    read_log,
)

MARKER = bytes(range(1, 9))
MIB = 2**20


def frame(first_id, *bodies, marker=MARKER):
    sizes = [len(body) for body in bodies]
    rest = struct.pack(f"<QI{len(sizes)}I", first_id, len(sizes), *sizes)
    rest += b"".join(bodies)
    return marker + struct.pack("<I", zlib.crc32(rest)) + rest


def put(catalog, first_id, contents):
    path = catalog.with_name(f"{catalog.name}-log-{first_id:012d}-{MARKER.hex()}")
    path.write_bytes(contents)
    return path


def first_ids(catalog):
    return [file.first_id for file in find_log_files(catalog)]


def size_bytes(catalog):
    return find_log_files(catalog)[-1].path.stat().st_size


def fail(*_arguments, **_keywords):
    raise OSError(errno.EIO, "Input/output error")


@pytest.fixture
def catalog(tmp_path):
    return tmp_path / "catalog.db"


@pytest.fixture
def log(catalog):
    log = LogFiles(catalog, 0)
    yield log
    log.close_file()


@pytest.fixture
def syncs(monkeypatch):
    """Record each sync instead of performing it."""
    calls = []

    def sync_file(descriptor, *, data_only=False):
        calls.append((os.fstat(descriptor).st_size, data_only))

    monkeypatch.setattr(log_files, "sync_file", sync_file)
    monkeypatch.setattr(log_files, "sync_path", calls.append)
    monkeypatch.setattr(log_files, "sync_directory", calls.append)
    return calls


def test_file_has_the_documented_name_and_frames(catalog, log):
    assert log.append([b"a", b"bb"]) == range(1, 3)
    assert log.append([b"c"]) == range(3, 4)

    [file] = find_log_files(catalog)
    assert file.path.name == f"catalog.db-log-000000000001-{file.marker.hex()}"
    assert file.path.read_bytes().rstrip(b"\0") == (
        frame(1, b"a", b"bb", marker=file.marker) + frame(3, b"c", marker=file.marker)
    )


def test_only_files_of_this_catalog_are_found_oldest_first(catalog):
    for first_id in (10**12, 2, 9 * 10**11):
        put(catalog, first_id, b"")
    put(catalog.with_name("other.db"), 1, b"")
    catalog.with_name("catalog.db-log-spare").touch()

    assert first_ids(catalog) == [2, 9 * 10**11, 10**12]


@pytest.mark.parametrize(
    "damaged",
    [MARKER, MARKER + bytes(12) + b"\xff" * 4, frame(1, b"ab")[:-1] + b"?"],
    ids=["bare marker", "count", "checksum"],
)
def test_reading_resumes_after_a_damaged_frame(catalog, damaged):
    put(catalog, 1, damaged + frame(2, b"b") + damaged)

    assert list(read_log(find_log_files(catalog), 0)) == [(2, b"b")]


def test_frame_inside_a_body_is_no_entry(catalog):
    put(catalog, 1, frame(1, frame(2, b"b")))

    assert list(read_log(find_log_files(catalog), 0)) == [(1, frame(2, b"b"))]


@pytest.mark.parametrize("after_id", range(5))
def test_later_file_overrides_the_remains_of_a_failed_commit(catalog, after_id):
    put(catalog, 1, frame(1, b"a", b"b") + frame(3, b"failed"))
    put(catalog, 3, frame(3, b"c"))
    put(catalog, 4, frame(4, b"d"))

    entries = read_log(find_log_files(catalog), after_id)

    assert list(entries) == [(1, b"a"), (2, b"b"), (3, b"c"), (4, b"d")][after_id:]


def test_file_that_was_removed_meanwhile_has_no_entries(catalog):
    path = put(catalog, 1, frame(1, b"a"))
    files = find_log_files(catalog)
    path.unlink()

    assert list(read_log(files, 0)) == []


def test_missing_entry_is_a_gap_unless_the_catalog_has_taken_it(catalog):
    put(catalog, 1, frame(1, b"a") + frame(3, b"c", b"d"))

    logs = [LogFiles(catalog, taken_id) for taken_id in (0, 2)]

    assert [(log.last_id, log.has_gap) for log in logs] == [(1, True), (4, False)]


@pytest.mark.parametrize("rest", [b"", frame(3, b"c")], ids=["end", "middle"])
def test_entry_that_is_lost_after_opening_is_an_error(catalog, rest):
    put(catalog, 1, frame(1, b"a", b"b", b"c"))
    entries = LogFiles(catalog, 0).entries(0)
    put(catalog, 1, frame(1, b"a") + rest)

    assert next(entries) == (1, b"a")
    with pytest.raises(OSError, match="entry 2 is damaged"):
        next(entries)


def test_newest_file_of_a_killed_process_is_synced_once(catalog, syncs):
    paths = [put(catalog, number, frame(number, b"a")) for number in (1, 2, 3)]
    log = LogFiles(catalog, 0)

    log.resume()
    log.resume()

    assert syncs == paths[-1:]


def test_files_without_entries_are_replaced(catalog, syncs):
    paths = [put(catalog, number, frame(number, b"a")) for number in (1, 2)]
    empty = put(catalog, 3, b"")
    log = LogFiles(catalog, 0)

    assert log.append([b"c"]) == range(3, 4)
    log.close_file()

    assert first_ids(catalog) == [1, 2, 3]
    assert not empty.exists()
    assert syncs[:2] == [paths[-1], catalog.parent]


def test_space_is_allocated_ahead_and_every_commit_is_synced(catalog, log, syncs):
    # With its header of 28 bytes, each frame has 100.
    for _ in range(6):
        log.append([bytes(72)])

    assert syncs == [catalog.parent, *[(500, True)] * 5, (3000, True)]


def test_allocation_is_limited_and_skipped_for_large_frames(catalog, log):
    log.append([bytes(MIB // 4 + 1 - 28)])
    assert size_bytes(catalog) == MIB // 4 + 1

    log.append([bytes(MIB // 4 - 28)])
    assert size_bytes(catalog) == MIB // 2 + 1 + MIB


def test_failed_commit_is_truncated_and_its_ids_are_reused(catalog, log, monkeypatch):
    log.append([bytes(72)])
    with monkeypatch.context() as patch:
        patch.setattr(log_files, "sync_file", fail)
        with pytest.raises(OSError, match="Input/output"):
            log.append([b"rejected"])
    assert size_bytes(catalog) == 100

    assert log.append([bytes(72)]) == range(2, 3)
    assert size_bytes(catalog) == 1000


def test_commit_fails_if_its_new_file_is_not_durable(catalog, log, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(log_files, "sync_directory", fail)
        with pytest.raises(OSError, match="Input/output"):
            log.append([b"rejected"])

    assert log.append([b"a"]) == range(1, 2)
    assert first_ids(catalog) == [1]


@pytest.mark.parametrize(
    ("taken_id", "kept"), list(enumerate([[1, 3, 5]] * 2 + [[3, 5]] * 2 + [[5], []]))
)
def test_file_is_discarded_once_its_last_entry_is_taken(catalog, log, taken_id, kept):
    for bodies in ([b"a", b"b"], [b"c", b"d"], [b"e"]):
        log.close_file()
        log.append(bodies)

    log.discard(taken_id)

    assert first_ids(catalog) == kept
    assert log.append([b"f"]) == range(6, 7)
    assert first_ids(catalog) == (kept or [6])


def test_discarding_tolerates_a_file_that_is_already_gone(catalog):
    log = LogFiles(catalog, 0)
    log.append([b"a"])
    log.close_file()
    find_log_files(catalog)[0].path.unlink()

    log.discard(1)

    assert not list(catalog.parent.iterdir())


def test_recycled_file_keeps_its_space_until_it_is_erased(catalog, log, syncs):
    log.append([bytes(172)])
    log.discard(1)
    log.append([bytes(72)])
    assert size_bytes(catalog) == 1000
    log.append([bytes(72)])
    syncs.clear()

    log.erase(1)
    assert syncs == [(200, False), catalog.parent]

    log.append([bytes(72)])
    log.erase(1)
    assert size_bytes(catalog) == 1500


def test_erasure_leaves_the_space_of_a_new_file(catalog, log):
    log.append([bytes(72)])

    log.erase(0)

    assert size_bytes(catalog) == 500


def test_frame_inside_a_later_body_is_no_entry(catalog):
    put(catalog, 1, frame(1, b"a", frame(9, b"b")))

    assert [log_id for log_id, _ in read_log(find_log_files(catalog), 0)] == [1, 2]


def test_newest_file_has_no_limit_on_its_ids(catalog):
    put(catalog, 2**63, frame(2**63, b"a"))

    assert list(read_log(find_log_files(catalog), 0)) == [(2**63, b"a")]


def test_commit_that_fits_a_recycled_file_does_not_extend_it(catalog, log):
    log.append([bytes(72)])
    log.discard(1)

    log.append([bytes(472)])

    assert size_bytes(catalog) == 500


def limit_files(monkeypatch, max_bytes):
    """Make the disk full at `max_bytes` per file, and make truncation fail."""

    class LimitedFile(FileIO):
        def write(self, data):
            if self.tell() >= max_bytes:
                raise OSError(errno.ENOSPC, "No space left on device")
            return super().write(data[: max_bytes - self.tell()])

        truncate = fail

    monkeypatch.setattr(log_files, "FileIO", LimitedFile)


def test_commit_succeeds_if_only_the_allocation_does_not_fit(log, monkeypatch):
    limit_files(monkeypatch, 100)

    assert log.append([bytes(72)]) == range(1, 2)


def test_commit_that_does_not_fit_reports_the_first_error(log, monkeypatch):
    limit_files(monkeypatch, 99)

    with pytest.raises(OSError, match="No space left"):
        log.append([bytes(72)])
    assert log.last_id == 0
