import shutil
from pathlib import Path

import pytest

from kit.systems import IS_WINDOWS
from zerostate._base.platform.files import is_private
from zerostate.errors import ConfigError
from zerostate.telemetry.export import SpoolConfig, spool_file
from zerostate.telemetry.export import spool as spool_module
from zerostate.telemetry.export.spool import MAX_CORRUPT_FILES, Spool

PAYLOAD = b"span" * 25  # 100 bytes, 116 on disk


def open_spool(directory: Path, max_bytes: int = 10_000, name: str = "otlp") -> Spool:
    return Spool(SpoolConfig(directory=str(directory), max_bytes=max_bytes), name)


def read_all(spool: Spool) -> list[bytes | None]:
    payloads = []
    while (entry := spool.oldest()) is not None:
        payloads.append(payload := spool.load(entry))
        if payload is not None:
            spool.remove(entry)
    return payloads


def files(directory: Path, pattern: str = "*.otlp") -> list[Path]:
    return sorted(directory.glob(f"*/*/{pattern}"))


def never(entry) -> None:
    raise AssertionError(f"{entry.path} was evicted")


def yes() -> bool:
    return True


def test_batches_are_recovered_oldest_first(tmp_path: Path) -> None:
    spool = open_spool(tmp_path)
    for number in range(12):
        spool.write(b"%d" % number, number + 1, never, written=yes)
    spool.close()

    again = open_spool(tmp_path)

    assert again.recovered_spans == sum(range(1, 13))
    assert read_all(again) == [b"%d" % number for number in range(12)]
    assert files(tmp_path) == []
    again.close()


def test_files_are_owner_only(tmp_path: Path) -> None:
    spool = open_spool(tmp_path / "new" / "place")
    spool.write(PAYLOAD, 5, never, written=yes)

    [file] = files(tmp_path / "new" / "place")
    assert is_private(file)
    assert is_private(file.parent)
    spool.close()


def test_written_callback_runs_after_durable_write(tmp_path: Path) -> None:
    spool = open_spool(tmp_path)
    payloads: list[bytes | None] = []

    def written() -> bool:
        [file] = files(tmp_path)
        payloads.append(spool_file.read(file))
        return True

    spool.write(PAYLOAD, 5, never, written=written)

    assert payloads == [PAYLOAD]
    spool.close()


def test_batch_is_deleted_if_written_callback_returns_false(tmp_path: Path) -> None:
    spool = open_spool(tmp_path)

    spool.write(PAYLOAD, 5, never, written=lambda: False)

    assert len(spool) == 0
    assert files(tmp_path) == []
    spool.close()


def test_eviction_skips_batch_in_use(tmp_path: Path) -> None:
    spool = open_spool(tmp_path, max_bytes=350)
    evicted: list[int] = []
    for spans in (1, 2, 3):
        spool.write(PAYLOAD, spans, never, written=yes)
    spool.oldest()  # in use from here

    spool.write(PAYLOAD, 4, lambda entry: evicted.append(entry.spans), written=yes)

    assert evicted == [2]
    assert sum(file.stat().st_size for file in files(tmp_path)) <= 350
    spool.close()


def test_oversized_batch_raises_and_leaves_no_file(tmp_path: Path) -> None:
    spool = open_spool(tmp_path, max_bytes=100)

    with pytest.raises(OSError, match="full"):
        spool.write(PAYLOAD, 1, never, written=yes)

    assert files(tmp_path) == []
    spool.close()


@pytest.mark.parametrize(
    "damage",
    [
        lambda data: data[:-1],
        lambda data: data + b"x",
        lambda data: data[:-1] + bytes([data[-1] ^ 1]),
        lambda data: b"ZSP9" + data[4:],
        lambda data: b"",
    ],
)
def test_corrupt_batch_is_quarantined(tmp_path: Path, damage) -> None:
    spool = open_spool(tmp_path)
    spool.write(PAYLOAD, 5, never, written=yes)
    spool.write(b"good", 1, never, written=yes)
    first = files(tmp_path)[0]
    first.write_bytes(damage(first.read_bytes()))

    assert read_all(spool) == [None, b"good"]

    assert len(files(tmp_path, "*.corrupt")) == 1
    assert len(spool) == 0
    spool.close()


def test_quarantined_files_are_limited(tmp_path: Path) -> None:
    spool = open_spool(tmp_path)
    for _ in range(MAX_CORRUPT_FILES + 3):
        spool.write(PAYLOAD, 5, never, written=yes)
    for file in files(tmp_path):
        file.write_bytes(b"")

    read_all(spool)

    assert len(files(tmp_path, "*.corrupt")) == MAX_CORRUPT_FILES
    spool.close()


def test_partial_file_is_removed_on_open(tmp_path: Path) -> None:
    open_spool(tmp_path).close()
    partial = tmp_path / "otlp" / "000" / "0000000000000000-5.otlp.partial"
    partial.write_bytes(b"ZSP1")

    spool = open_spool(tmp_path)

    assert not partial.exists()
    assert len(spool) == 0
    spool.close()


def test_unrelated_files_are_ignored(tmp_path: Path) -> None:
    open_spool(tmp_path).close()
    unrelated = tmp_path / "otlp" / "000" / "notes.txt"
    unrelated.write_text("mine")

    spool = open_spool(tmp_path)

    assert read_all(spool) == []
    assert unrelated.exists()
    spool.close()


def test_spools_sharing_directory_are_isolated(tmp_path: Path) -> None:
    first, second = open_spool(tmp_path), open_spool(tmp_path)

    first.write(b"one", 1, never, written=yes)

    assert read_all(second) == []
    assert read_all(first) == [b"one"]
    first.close()
    second.close()


def test_batches_of_dead_process_are_adopted(tmp_path: Path) -> None:
    first, second = open_spool(tmp_path), open_spool(tmp_path)
    first.write(b"one", 1, never, written=yes)
    second.write(b"two", 2, never, written=yes)
    second.close()

    third = open_spool(tmp_path, name="otlp")
    fourth = open_spool(tmp_path)

    assert read_all(third) == [b"two"]
    assert read_all(fourth) == []
    for spool in (first, third, fourth):
        spool.close()


def test_orphans_in_other_slots_are_adopted(tmp_path: Path) -> None:
    first, second = open_spool(tmp_path), open_spool(tmp_path)
    first.write(b"one", 1, never, written=yes)
    second.write(b"two", 2, never, written=yes)
    first.close()
    second.close()

    spool = open_spool(tmp_path)

    assert read_all(spool) == [b"one", b"two"]
    spool.close()


def test_destinations_do_not_share_batches(tmp_path: Path) -> None:
    first = open_spool(tmp_path, name="one")
    first.write(b"one", 1, never, written=yes)
    first.close()

    second = open_spool(tmp_path, name="two")

    assert read_all(second) == []
    second.close()


def test_unusable_directory_error_names_path(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("not a directory")

    with pytest.raises(ConfigError, match=r"spool\.directory: .*file"):
        open_spool(tmp_path / "file")


def test_deleted_file_does_not_block_later_batches(tmp_path: Path) -> None:
    spool = open_spool(tmp_path)
    for number in range(3):
        spool.write(b"%d" % number, 1, never, written=yes)
    files(tmp_path)[0].unlink()

    assert read_all(spool) == [None, b"1", b"2"]
    assert len(spool) == 0
    spool.close()


def test_forget_missing_skips_batch_in_use(tmp_path: Path) -> None:
    spool = open_spool(tmp_path)
    for spans in range(1, 5):
        spool.write(PAYLOAD, spans, never, written=yes)
    spool.oldest()
    for path in files(tmp_path)[:3]:
        path.unlink()

    assert [entry.spans for entry in spool.drop_missing_batches()] == [2, 3]
    assert spool.drop_missing_batches() == []
    assert len(spool) == 2
    spool.close()


@pytest.mark.skipif(IS_WINDOWS, reason="deletes a directory with an open file")
def test_deleted_directory_is_recreated(tmp_path: Path) -> None:
    spool = open_spool(tmp_path / "spool")
    spool.write(b"lost", 1, never, written=yes)
    shutil.rmtree(tmp_path / "spool")

    spool.write(b"kept", 2, never, written=yes)

    assert read_all(spool) == [None, b"kept"]
    spool.close()


@pytest.mark.skipif(IS_WINDOWS, reason="deletes a directory with an open file")
def test_slot_taken_by_another_spool_is_not_reused(tmp_path: Path) -> None:
    first = open_spool(tmp_path / "spool")
    first.write(b"lost", 1, never, written=yes)
    shutil.rmtree(tmp_path / "spool")
    second = open_spool(tmp_path / "spool")
    second.write(b"theirs", 1, never, written=yes)

    first.write(b"ours", 1, never, written=yes)

    assert read_all(second) == [b"theirs"]
    assert read_all(first) == [None, b"ours"]
    first.close()
    second.close()


def test_reacquired_slot_retains_its_batches(tmp_path: Path) -> None:
    first = open_spool(tmp_path)
    first.write(b"mine", 1, never, written=yes)
    next(tmp_path.glob("*/*/LOCK")).unlink()

    first.write(b"more", 1, never, written=yes)

    assert read_all(first) == [b"mine", b"more"]
    first.close()


@pytest.mark.skipif(IS_WINDOWS, reason="deletes a directory with an open file")
def test_close_while_slot_is_reacquired_releases_the_new_slot(
    tmp_path: Path, monkeypatch
) -> None:
    spool = open_spool(tmp_path / "spool")
    shutil.rmtree(tmp_path / "spool")
    acquire = spool_module._acquire_slot

    def close_and_acquire(base):
        spool.close()
        return acquire(base)

    with monkeypatch.context() as patch:
        patch.setattr(spool_module, "_acquire_slot", close_and_acquire)
        spool.write(b"late", 1, never, written=yes)

    successor = open_spool(tmp_path / "spool")
    assert read_all(successor) == [b"late"]
    successor.close()
