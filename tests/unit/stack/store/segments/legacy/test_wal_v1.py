"""Intact, torn and corrupt log files of format 1."""

import pytest

from kit.stack.released_logs import MAGIC, record
from zerostate.errors import StoreCorruptError
from zerostate.stack.store.segments.legacy import wal_v1
from zerostate.stack.store.segments.legacy.wal_v1 import LogContents, read_log

MARKER = b"marker:)"
HEADER = MAGIC + MARKER
A, B, C = (record(MARKER, payload) for payload in (b"a", b"bb", b"ccc"))


def test_intact_file_yields_every_payload():
    contents = HEADER + A + B

    assert read_log(contents, "log") == LogContents([b"a", b"bb"], len(contents))
    assert read_log(HEADER, "log") == LogContents([], len(HEADER))


@pytest.mark.parametrize("size", [0, 3, 8, 15])
def test_incomplete_header_is_a_torn_write(size):
    assert read_log(HEADER[:size], "log") == LogContents([], 0, size, 0, 0)


@pytest.mark.parametrize("contents", [b"text", b"ZSWAL\0\0\2" + MARKER + A])
def test_file_of_another_format_is_rejected(contents):
    with pytest.raises(StoreCorruptError, match=r"7\.wal is not a format 1"):
        read_log(contents, "7.wal")


def test_incomplete_last_record_is_a_torn_write():
    for size in range(len(B)):
        read = read_log(HEADER + A + B[:size], "log")

        assert read == LogContents([b"a"], len(HEADER + A), torn_bytes=size)


@pytest.mark.parametrize(
    "damaged",
    [b"?", B[:-1] + b"?", B[:9], record(MARKER, b""), record(b"forged:(", b"bb")],
    ids=["stray byte", "checksum", "cut", "empty", "marker"],
)
def test_reading_resumes_after_each_corrupt_region(damaged):
    contents = HEADER + damaged + A + damaged + C

    assert read_log(contents, "log") == LogContents(
        [b"a", b"ccc"], len(contents), corrupt_regions=2, corrupt_bytes=2 * len(damaged)
    )


def test_record_above_the_size_limit_is_corrupt(monkeypatch):
    monkeypatch.setattr(wal_v1, "MAX_PAYLOAD_BYTES", 2)

    assert read_log(HEADER + C + B, "log").payloads == [b"bb"]


def test_record_whose_length_exceeds_the_file_is_torn():
    overlong = B[:8] + b"\3" + B[9:]

    assert read_log(HEADER + overlong, "log").payloads == []
